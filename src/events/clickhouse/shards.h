/* shards: an external ClickHouse of several shards, each with a URL and the whole schema.
 * docs/internals/shards.md explains the design.
 *
 * A target is either one shard or all of them. A script on all of them can only read events_v2, and
 * does so through the first shard. One server has no `struct shards`, and is both. */
#ifndef CLICKHOUSE_SHARDS_H
#define CLICKHOUSE_SHARDS_H

#include "events/clickhouse/clickhouse.h"
#include "store/shard_layout.h"

/* In the data directory: how many shards the latest `tallyman clickhouse copy` filled. */
#define COPIED_FILE "clickhouse-copy"

struct shards {
    const char *cluster; /* the name in remote_servers */
    const char *const *urls;
    unsigned count;
    struct clickhouse_options *all;
    struct clickhouse_options each[SHARDS_MAX];
    _Atomic int64_t tables[SHARDS_MAX]; /* identifies events_v2 behind each URL; 0: unknown */
    atomic_bool verified;               /* shards_check has passed at some time */
};

#define CLUSTER_RULE "must be letters, digits, _ and -, and begin with a letter or _"
bool shards_name_is_valid(const char *cluster);

/* With two URLs or more, makes *all stand for these shards. It borrows the arguments. */
void shards_init(struct shards *shards, struct clickhouse_options *all, const char *const *urls,
                 unsigned count, const char *cluster);

static inline unsigned shard_count(const struct clickhouse_options *target)
{
    return target != NULL && target->shards != NULL ? target->shards->count : 1;
}

/* `index` counts from 0. */
static inline const struct clickhouse_options *shard_at(const struct clickhouse_options *target,
                                                        unsigned index)
{
    return target->shards != NULL ? &target->shards->each[index] : target;
}

/* Whether scans should go in time order. Either order gives right results on any table. */
static inline bool scans_by_time(const struct clickhouse_options *target)
{
    return target != NULL && shard_at(target, 0)->table != NULL &&
           shard_at(target, 0)->table->sorted;
}

static inline unsigned shard_index(const struct clickhouse_options *target)
{
    return target->shard != 0 ? target->shard - 1 : 0;
}

static inline bool spans_shards(const struct clickhouse_options *target)
{
    return shard_count(target) > 1 && target->shard == 0;
}

/* Whether a statement with this ClickHouse code may have failed because a shard did. */
bool shards_may_have_failed(int code);
/* Appends the statement, with all shards' events_v2 in place of the first one's. */
void shards_put_statement(struct buf *out, struct slice sql, const char *cluster);

struct script;
/* True if every shard responds, and remote_servers leads to the same tables as the URLs. Otherwise
 * *r has the culprit, a colon and the cause. It takes the target and the options of `like`. */
bool shards_check(const struct script *like, struct sink_result *r);
/* Returns ERR_ENGINE_UNAVAILABLE with the culprit alone, which any project may see. */
int shards_error(const struct sink_result *r, struct err *e);

#endif
