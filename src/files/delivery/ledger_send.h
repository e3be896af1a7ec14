/* ledger_send: delivers a ledger part through its project's sink. */
#ifndef DELIVERER_LEDGER_SEND_H
#define DELIVERER_LEDGER_SEND_H

#include "files/delivery/deliver_internal.h"
#include "files/ledger/part.h"

/* The progress of one part. It is lost at a restart, after which the adapter finds what is already
 * at the destination. Times are monotonic; 0 means not yet. */
struct ledger_sending {
    unsigned failures;
    uint64_t sent_ms, maybe_sent_ms;
    uint64_t due_ms; /* of the next attempt */
};

uint64_t ledger_now_ms(void);
/* Where the part goes. It is named by the project's templates like any file, with the first half of
 * its BLAKE3 as the object id, so parts of a restored instance cannot collide with later ones. */
int ledger_plan(const struct ledger_part *part, const char *project, const struct artifact_sink *to,
                struct delivery_plan *out, struct err *e) MUST_CHECK;
/* One attempt. Returns 0 once the checksum is verified at the destination, ERR_NOT_READY while the
 * part is not visible there yet, or another error. */
int ledger_send(struct deliver *d, const char *path, const struct delivery_plan *plan,
                struct ledger_sending *state, struct err *e) MUST_CHECK;

#endif
