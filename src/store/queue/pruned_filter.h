/* pruned_filter: a persistent Bloom filter of the receipts that bounded mode has removed. "No" is
 * certain; "maybe" must be settled by ClickHouse. A receipt is removed only after the filter that
 * holds it has been saved.
 *
 * One thread adds and saves; any thread may query. A zeroed filter is empty. */
#ifndef STORE_PRUNED_FILTER_H
#define STORE_PRUNED_FILTER_H

#include <stdatomic.h>

#include "base/uuid.h"
#include "store/store.h"

struct pruned_filter {
    _Atomic int64_t keys; /* a positive value publishes bits and seed */
    _Atomic uint8_t *bits;
    uint64_t seed[2];
    int64_t saved_keys;     /* set by the caller after the commit of a whole save */
    int64_t damaged_blocks; /* found by the load; they say "maybe" to everything */
};

int pruned_filter_load(struct pruned_filter *f, struct sqlite3 *db, struct err *e) MUST_CHECK;
void pruned_filter_free(struct pruned_filter *f);
bool pruned_filter_maybe(const struct pruned_filter *f, int64_t project, const struct uuid *uuid);
int pruned_filter_add(struct pruned_filter *f, int64_t project, const struct uuid *uuid,
                      struct err *e) MUST_CHECK;
/* Inside a job: writes one slice. Start with *block at 0, and repeat on STORE_AGAIN. */
int pruned_filter_save(const struct pruned_filter *f, struct sqlite3 *db, int64_t *block,
                       struct err *e) MUST_CHECK;

#endif
