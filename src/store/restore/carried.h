/* carried: repeats in a restored tallyman.sqlite the public keys, revocations, deletions,
 * erasures, page groups, exclusions and closed uploads that only a newer copy of it has. No server
 * may be running. */
#ifndef STORE_CARRIED_H
#define STORE_CARRIED_H

#include "store/store.h"

/* In DATA, with the reason: a restore could not do this. The operator removes it by confirming. */
#define UNREVIEWED_FILE "restore-unreviewed"

struct carried {
    int64_t keys, events, ids, payloads, files, public_keys;
    int64_t lost_keys;   /* later keys and grants that are not carried forward */
    int64_t corrections; /* these are only counted, since their content is in ClickHouse */
};

/* Migrates and changes the newer copy, for store_carry_decisions. Its erasures and deletions from
 * undo_from_ms on are removed. */
int store_prepare_newer(const char *path, uint64_t undo_from_ms, struct err *e) MUST_CHECK;
/* Migrates DATA/tallyman.sqlite, unless only keys have to be changed. Durable on return.
 * ERR_REFUSED, with nothing changed, if the newer copy is another server's. */
int store_carry_decisions(const char *data, const char *newer, struct carried *out,
                          struct err *e) MUST_CHECK;

#endif
