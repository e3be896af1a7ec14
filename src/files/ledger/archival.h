/* archival: the steps that move released records into the ledger. Each is durable before the next
 * begins, and can be repeated after a crash.
 *
 *   1  archival_prepare     copies the records that are due into the chain's pending part
 *   2  the deliverer        sends the part and verifies its checksum at the destination
 *   3  ledger_proof_write   records where it is
 *   4  archival_commit      gives the part its name, and marks its records as archived
 *   5  archival_remove      deletes their delivery rows, then proofs, then receipts
 *
 * Until step 4 a part is only a copy. That step checks each package again, so a release that was
 * withdrawn meanwhile keeps its receipt. The caller holds ledger_lock for steps 3 to 5. */
#ifndef ARTIFACT_LEDGER_ARCHIVAL_H
#define ARTIFACT_LEDGER_ARCHIVAL_H

#include "files/ledger/ledger.h"
#include "files/package/delivery_index.h"

/* A chain's last committed part; zero if there is none. */
struct archival_head {
    int64_t sequence, created_ms;
    char checksum[LEDGER_CHECKSUM_SIZE];
};
int archival_read_head(struct ledger *l, const char *chain, struct archival_head *out,
                       struct err *e) MUST_CHECK;

struct archival_request {
    struct uploads *uploads;
    const char *project, *chain;
    int64_t released_by_ms, verified_by_ms; /* later ones are not due */
    int64_t interval_ms; /* the least time since the previous part, unless this one is full */
};
/* Reads the pending part, writing it first if there is none. ERR_NOT_FOUND: nothing is due. */
int archival_prepare(struct ledger *l, const struct archival_request *request,
                     struct ledger_part *part, struct err *e) MUST_CHECK;
/* Commits the part after the head if it has a proof. Returns 1 if it did, 0 or an error. Repeated
 * on a new ledger.sqlite, this rebuilds the index. */
int archival_commit(struct ledger *l, const char *chain, struct err *e) MUST_CHECK;
/* Removes one batch. Returns 1 if there may be more, 0 or an error. */
int archival_remove(struct ledger *l, struct delivery_index *index, struct err *e) MUST_CHECK;

#endif
