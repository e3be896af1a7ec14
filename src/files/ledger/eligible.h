/* eligible: whether a package's records may leave delivery.sqlite. All its files must be released
 * and purged, and no webhook may still need them. */
#ifndef ARTIFACT_LEDGER_ELIGIBLE_H
#define ARTIFACT_LEDGER_ELIGIBLE_H

#include "files/ledger/ledger.h"

struct eligibility {
    struct sqlite3 *delivery;
    struct sqlite3_stmt *package;
    char feed[17];
    char passed[48];                /* the feed position that every webhook has reached */
    struct buf dead;                /* sorted int64_t feed numbers that have a dead letter */
    int64_t verified_at, purged_at; /* of the package last found eligible */
};

/* Close it in every case. */
int eligibility_open(struct eligibility *el, const char *data, const char *chain,
                     struct err *e) MUST_CHECK;
void eligibility_close(struct eligibility *el);
/* 1, 0 or an error. `released` is the number of the package's files that are released. */
int eligibility_check(struct eligibility *el, const char *package_id, int64_t released,
                      struct err *e) MUST_CHECK;

#endif
