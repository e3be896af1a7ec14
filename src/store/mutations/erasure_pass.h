/* erasure_pass: the rows of the erasures that share a physical pass (jobs/erasure_passes.c).
 *
 * A pass has no row of its own. Its members are a project's erasures at one step, and they move
 * together. A repeated request goes back to the first step, and so leaves the pass. */
#ifndef STORE_ERASURE_PASS_H
#define STORE_ERASURE_PASS_H

#include "store/mutations/user_erasure.h"

struct erasure_pass {
    int64_t project; /* 0: there is no pass */
    enum erasure_step step;
};

/* ---- on any connection ---- */

/* Reads the member with the highest revision. out->id is 0 if none is left. */
int erasure_pass_leader(struct sqlite3 *db, const struct erasure_pass *pass,
                        struct user_erasure *out, struct err *e) MUST_CHECK;
/* Counts the project's physical erasures that are being hidden, and that nothing holds up. */
int erasure_pass_count_coming(struct sqlite3 *db, int64_t project, int64_t *count,
                              struct err *e) MUST_CHECK;
/* Counts the erasures at these steps whose recorded obstacle is not `waiting`. */
int erasure_pass_count_unaware(struct sqlite3 *db, struct erasure_steps steps, const char *waiting,
                               int64_t *count, struct err *e) MUST_CHECK;
/* Counts the erasures at ERASURE_LIFETIME whose parts were all replaced before this time. */
int erasure_pass_count_outlived(struct sqlite3 *db, int64_t oldest_s, int64_t *count,
                                struct err *e) MUST_CHECK;

/* ---- inside a store job ---- */

/* Makes members of the project's erasures that are at ERASURE_ROWS now, and counts them. */
int erasure_pass_begin(struct store *s, int64_t project, int64_t *count, struct err *e) MUST_CHECK;
/* Moves the members. `replaced_s` is stored when they leave ERASURE_PARTS. Only those that have
 * such a time move to ERASURE_LIFETIME. */
int erasure_pass_move(struct store *s, const struct erasure_pass *pass, enum erasure_step to,
                      int64_t replaced_s, struct err *e) MUST_CHECK;
/* These two change all projects' erasures at the steps. */
int erasure_pass_send_back(struct store *s, struct erasure_steps steps, enum erasure_step to,
                           struct err *e) MUST_CHECK;
int erasure_pass_set_waiting(struct store *s, struct erasure_steps steps, const char *waiting,
                             bool blocked, struct err *e) MUST_CHECK;

#endif
