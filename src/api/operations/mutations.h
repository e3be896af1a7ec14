/* What the operations on events and mutations share. */
#ifndef API_OPERATIONS_MUTATIONS_H
#define API_OPERATIONS_MUTATIONS_H

#include "api/call.h"
#include "store/mutations/mutation.h"

#define LOOKUP_BYTES_MAX (32u << 20) /* of the result of mutations_select */

#define REASON_FIELD(...)                                                                        \
    FIELD(TEXT, "reason", "Kept in the audit permanently; leave personal data out", .max = 1000, \
          .optional = true, __VA_ARGS__)

void mutations_put_uuid(struct buf *b, const struct uuid *uuid);
/* In work: runs SELECT columns FROM the project's rows WHERE `rest`, and frees `rest`. Tombstones
 * are included unless `final` is set. The rows are left in call->scratch. */
int mutations_select(struct call *call, const char *columns, bool final, struct buf *rest,
                     struct err *e) MUST_CHECK;
/* The head that such a row describes; all zero for an empty one. */
struct event_head mutations_remote_head(struct slice row);
/* The caller, as the audit names it. */
void mutations_name_actor(const struct call *call, char *out, size_t size);
/* In write: mutation_accept with the call's project, caller and input "reason". */
int mutations_accept(struct call *call, const struct event_head *head, struct mutation *m,
                     struct err *e) MUST_CHECK;
/* A reply phase that starts delivery. */
operation_fn mutations_wake;

#endif
