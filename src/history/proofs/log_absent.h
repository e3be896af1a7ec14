/* The events of an export that lack their payloads, and which of them an erasure names
 * (docs/reference/proofs.md). `replay` finds the erasures to carry with it, and `check` finds the
 * payloads that were withheld. It takes 18 bytes for each such event. */
#ifndef HISTORY_PROOFS_LOG_ABSENT_H
#define HISTORY_PROOFS_LOG_ABSENT_H

#include "base/buf.h"
#include "base/err.h"
#include "base/uuid.h"

enum : unsigned { ABSENT_SOURCES_MAX = 32 }; /* that a report can name */

/* Zero it to begin. */
struct log_absent {
    struct buf entries;   /* in the order of their IDs */
    struct buf sources;   /* each followed by a line feed */
    uint64_t erased;      /* entries that an erasure names */
    uint64_t unaccounted; /* the other entries */
};

/* Takes the events in the order of their IDs. `source` is a JSON string, with its quotes. Returns 0
 * or ERR_NO_MEMORY. */
int log_absent_add(struct log_absent *a, const struct uuid *id, struct slice source,
                   struct err *e) MUST_CHECK;
/* Takes an erasure event, which accounts for the earlier events that its payload names. Returns
 * whether no other erasure had named one of them. */
bool log_absent_take_erasure(struct log_absent *a, const struct uuid *erasure_id,
                             struct slice payload);
/* Removes the event if it is the last one added, and no erasure names it. */
void log_absent_excuse(struct log_absent *a, const struct uuid *id);
/* The two below need a->unaccounted > 0. */
void log_absent_first_unaccounted(const struct log_absent *a, char id[UUID_TEXT_LEN + 1]);
/* Appends the sources of the entries that no erasure names, separated by commas. */
void log_absent_put_sources(const struct log_absent *a, struct buf *out);
void log_absent_free(struct log_absent *a);

#endif
