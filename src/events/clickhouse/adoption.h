/* adoption: the external tables from which this server may remove events. It delivers to others
 * too. docs/internals/removals.md explains the design. */
#ifndef CLICKHOUSE_ADOPTION_H
#define CLICKHOUSE_ADOPTION_H

#include <stdatomic.h>

#include "base/buf.h"
#include "store/shard_layout.h"

/* What all connections of a server share. */
struct adoption {
    uint64_t requests;       /* a checksum of the requests to remove events, at startup; never 0 */
    atomic_bool takes_first; /* a new or restored directory adopts the first table it uses */
    bool moved;              /* the previous run used another URL or database */
    atomic_bool refused;     /* a removal was, in this run */
    atomic_uint changes;     /* when this rises, every connection checks its table again */
    atomic_bool blocked[SHARDS_MAX];
    atomic_bool was_missing[SHARDS_MAX]; /* so an empty table there is one that this run created */
};
struct clickhouse_options;
/* Fills target->adoption. */
int adoption_open(const struct clickhouse_options *target, struct sqlite3 *db,
                  struct err *e) MUST_CHECK;

#define ADOPTED_HEADING "adopted"
#define ADOPTED_MAX     128

/* A table is known by several keys, each a hash of one way to identify it. */
struct adopted_keys {
    size_t count;
    struct adopted_key {
        uint64_t key;
        uint64_t left_at; /* `requests` when the server moved to another table, or 0 */
    } item[ADOPTED_MAX];
};

uint64_t adopted_key(struct slice identity, const char *location);
/* A table that the server has left counts until a removal is requested in another one. With
 * `requests` 0, it does not count. */
bool adopted_has(const struct adopted_keys *keys, uint64_t key, uint64_t requests);
void adopted_add(struct adopted_keys *keys, uint64_t key);
void adopted_remove(struct adopted_keys *keys, uint64_t key);
void adopted_leave_all(struct adopted_keys *keys, uint64_t requests);
/* The text after ADOPTED_HEADING. Damage ends the list, so that its tables are not adopted. */
void adopted_parse(struct adopted_keys *keys, const char *text);
void adopted_put(const struct adopted_keys *keys, struct buf *out);

#endif
