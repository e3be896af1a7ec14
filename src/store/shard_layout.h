/* shard_layout: which shard of an external ClickHouse is an event's home. Shards count from 1.
 *
 * A shard takes events from its first event ID on, so adding one moves nothing. Without rows in the
 * table, every event belongs to shard 1. docs/internals/shards.md explains the design. */
#ifndef STORE_SHARD_LAYOUT_H
#define STORE_SHARD_LAYOUT_H

#include "store/sql.h"

#define SHARDS_MAX 32u

/* `route` is that of an event that was queued when its mutation was accepted. */
#define SCHEMA_SHARDS                                                            \
    "CREATE TABLE shards(number INTEGER PRIMARY KEY, url TEXT NOT NULL,"         \
    " first_event_id INTEGER NOT NULL, used INTEGER NOT NULL DEFAULT 0) STRICT;" \
    "ALTER TABLE mutation_outbox ADD COLUMN route INTEGER;"

struct shard_layout {
    unsigned count;
    int64_t first_event_id[SHARDS_MAX];
};

/* The events of one visitor and hour stay together, as they do in the session table. ClickHouse
 * computes the same from a row that is not a tombstone. */
uint64_t shard_route(int64_t event_id, struct slice distinct_id, int64_t received_ms);
#define SHARD_ROUTE_SQL                                                                        \
    "toUInt64(if((if(original = '', distinct_id, JSONExtractString(original, 'distinct_id')) " \
    "AS accepted_id) = '', event_id, CRC32(accepted_id)) + toRelativeHourNum(received_at))"

/* Among n shards, this is ClickHouse's jumpConsistentHash(route, n) + 1. */
unsigned shard_home(const struct shard_layout *layout, int64_t event_id, uint64_t route);

/* ERR_CORRUPT if the table is not a list of shards. */
int shard_layout_read(struct sqlite3 *db, struct shard_layout *out, struct err *e) MUST_CHECK;
/* ERR_USAGE if a shard that may hold events is missing from `urls` or has another place there. */
int shard_layout_check(struct sqlite3 *db, const char *const *urls, unsigned count,
                       struct err *e) MUST_CHECK;

/* These run inside a job. The first adds and removes rows to match `urls`. If there were none, the
 * first `copied` shards hold the earlier events, as `tallyman clickhouse copy` placed them. */
int shard_layout_update(struct sqlite3 *db, const char *const *urls, unsigned count,
                        unsigned copied, struct err *e) MUST_CHECK;
/* From now on, the shards up to this one cannot be removed. */
int shard_layout_use(struct sqlite3 *db, unsigned shard, struct err *e) MUST_CHECK;

/* The same for all, once their URLs are verified. Nothing else changes a used shard's URL. */
int shard_layout_confirm(struct sqlite3 *db, const char *const *urls, unsigned count,
                         struct err *e) MUST_CHECK;
/* Notes that this many shards have received all persons. */
int shard_layout_note_persons(struct sqlite3 *db, unsigned count, struct err *e) MUST_CHECK;
bool shard_layout_has_persons(struct sqlite3 *db, unsigned count);
/* ERR_ENGINE_UNAVAILABLE if one of `count` shards is new, and lacks some. */
int shard_layout_check_persons(struct sqlite3 *db, unsigned count, struct err *e) MUST_CHECK;

/* Bind its address with sqlite3_bind_pointer and the type SHARD_FILTER. */
struct shard_filter {
    struct shard_layout layout;
    unsigned shard;
    int64_t last_id; /* the highest that it was asked about */
};
#define SHARD_FILTER "shard_filter"

/* Adds the SQL function event_is_at(filter, id, distinct_id, received_ms). Returns SQLite's result
 * code. */
int shard_layout_add_function(struct sqlite3 *db) MUST_CHECK;

#endif
