/* refusals: reports each project that has met a limit as a problem, until it has stopped meeting
 * it for a while. Event loop only. */
#ifndef STORE_REFUSALS_H
#define STORE_REFUSALS_H

#include "store/projects/control.h"
#include "store/store.h"

/* A retention keeps at least a day, so it frees nothing after a flood of today. */
#define REMEDY_DELETE_EVENTS                                                                       \
    "After a flood, replace the project's public token, and then delete the flood with "           \
    "`tallyman event erase ID --distinct-id USER`; docs/operations/troubleshooting.md shows how "  \
    "to find its IDs, or to delete many. `tallyman event-retention set ID --days N` deletes only " \
    "events older than N days."

enum refusal_kind {
    REFUSAL_QUEUE,
    REFUSAL_OUTBOX,
    REFUSAL_RATE,
    REFUSAL_STORAGE,
    REFUSAL_ALLOWANCE,
    REFUSAL_REJECTED_LIST,
    REFUSAL_ENDPOINT,
    REFUSAL_ANONYMOUS_UPLOAD,
    REFUSAL_COOKIELESS, /* the events are stored, but get no visitor ID */
    REFUSAL_ONE_ADDRESS /* they are stored, but their visitors probably share IDs */
};

/* The problem's detail is why->text. Returns why->code. */
int refusals_report(struct store *s, enum refusal_kind kind, int64_t project,
                    const struct err *why);
/* Call it when the operator has applied the remedy. */
void refusals_forget(struct store *s, enum refusal_kind kind, int64_t project);
void refusals_forget_project(const char *name);

#endif
