/* adoption: the external tables from which this server may remove events. It delivers to others
 * too, because a wrong setting can point it at a table whose rows its requests were never about.
 *
 * A table is in one of three states:
 *
 *   not adopted  None of its keys is listed. Removals wait for `tallyman sinks adopt`.
 *   adopted      A key is listed with a `left_at` of 0. The server created the table, found it
 *                empty as its first, took it by `takes_first`, or the operator adopted it.
 *   left         The server has since adopted another table. `left_at` has the checksum of the
 *                requests at the start of that run. While a start finds the same checksum, the
 *                table is adopted again without a command. Otherwise it counts as not adopted.
 *
 * For example, a start with a misspelt database creates and adopts a table there. After the setting
 * is corrected, the real table is adopted again, unless a correction, a deletion or a change of
 * retention came in between.
 *
 * clickhouse_identity.c makes these changes, and replaces the file of the list atomically. */
#ifndef CLICKHOUSE_ADOPTION_H
#define CLICKHOUSE_ADOPTION_H

#include <stdatomic.h>

#include "base/buf.h"
#include "store/shard_layout.h"

/* What all connections of a server share. */
struct adoption {
    uint64_t requests;       /* a checksum of the requests to remove events, at startup; never 0 */
    atomic_bool takes_first; /* adopts the first table it uses; adoption_open says when */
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

/* A table is known by several keys, each a hash of one way to identify it: its UUID, or the
 * location that its replicas share. */
struct adopted_keys {
    size_t count;
    struct adopted_key {
        uint64_t key;
        uint64_t left_at; /* not a time: `requests` when the server left the table, or 0 */
    } item[ADOPTED_MAX];
};

uint64_t adopted_key(struct slice identity, const char *location);
/* A table that the server has left counts until a removal is requested in another one. With
 * `requests` 0, it does not count. */
bool adopted_has(const struct adopted_keys *keys, uint64_t key, uint64_t requests);
/* A full list forgets its oldest key. */
void adopted_add(struct adopted_keys *keys, uint64_t key);
void adopted_remove(struct adopted_keys *keys, uint64_t key);
void adopted_leave_all(struct adopted_keys *keys, uint64_t requests);
/* The text after ADOPTED_HEADING. Damage ends the list, so that its tables are not adopted. */
void adopted_parse(struct adopted_keys *keys, const char *text);
void adopted_put(const struct adopted_keys *keys, struct buf *out);

#endif
