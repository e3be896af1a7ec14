/* replan: replaces the plan of an undelivered package. Only the owner of the index calls these, on
 * its thread. All block on the disk and return the errors listed in delivery_index.h. */
#ifndef ARTIFACT_PACKAGE_REPLAN_H
#define ARTIFACT_PACKAGE_REPLAN_H

#include "files/package/delivery_index.h"

struct replan_candidate {
    bool in_progress;          /* a worker is building or sending it now */
    int64_t payload_sent_at;   /* when an attempt with an unknown outcome sent the payload, or 0 */
    struct delivery_work work; /* only package_id, artifact and plan are set */
};

/* Loads a package by its own id or a member's object id. Returns 1, or 0 if it is unknown, has no
 * plan yet, or is `sent` or `verified`. */
int replan_load(struct delivery_index *ix, const char *data, const char *id,
                struct replan_candidate *out, struct err *e) MUST_CHECK;

struct replan_cursor {
    unsigned state;
    int64_t due_ms;
    char package_id[DELIVERY_PACKAGE_LEN + 1];
};
/* Advances a zeroed cursor through the sealed packages that are not yet `sent`. Returns 1, or 0
 * after the last. */
int replan_next_waiting(struct delivery_index *ix, struct replan_cursor *cursor,
                        struct err *e) MUST_CHECK;

/* Records that a pending package may have arrived long ago. The cursor passes over it until it has
 * had an attempt. */
int replan_mark_maybe_delivered(struct delivery_index *ix, const char *package_id,
                                struct err *e) MUST_CHECK;

/* Makes `plan` the plan of its package, which must not be in progress, and queues the package.
 * After an error or a crash the package has the old plan or the new one. */
int replan_commit(struct delivery_index *ix, const char *data, const struct delivery_plan *plan,
                  int64_t now_ms, struct err *e) MUST_CHECK;

#endif
