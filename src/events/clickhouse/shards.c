/* Every read across shards is preceded by one statement that asks each shard, through the cluster,
 * which table it has. So an entry in remote_servers that lacks a shard cannot give a partial
 * result. */
#include "events/clickhouse/shards.h"

#include <stdarg.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/schema/sql.h"

#define CHECK_MS 15000u
#define CLUSTER  "the cluster of shards: "
#define LETTERS  "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_"

/* Replicas share their path. Tables created ON CLUSTER share their UUID. */
#define TABLE_ID                                                                         \
    "SELECT bitShiftRight(max(hash), 2) AS id FROM (SELECT cityHash64(uuid, "            \
    "if(startsWith(engine, 'Shared'), uuid, serverUUID())) AS hash FROM system.tables "  \
    "WHERE database = '" EVENTS_DATABASE "' AND name = '" EVENTS_TABLE "' AND NOT "      \
    "startsWith(engine, 'Replicated') UNION ALL SELECT cityHash64(zookeeper_path) FROM " \
    "system.replicas WHERE database = '" EVENTS_DATABASE "' AND table = '" EVENTS_TABLE "')"

bool shards_name_is_valid(const char *cluster)
{
    return strspn(cluster, LETTERS) != 0 && cluster[strspn(cluster, LETTERS "0123456789-")] == '\0';
}

void shards_init(struct shards *shards, struct clickhouse_options *all, const char *const *urls,
                 unsigned count, const char *cluster)
{
    ensure(count <= SHARDS_MAX);
    if (count < 2) {
        return;
    }
    *shards = (struct shards){.cluster = cluster, .urls = urls, .count = count, .all = all};
    all->shards = shards;
    for (unsigned i = 0; i < count; i++) {
        shards->each[i] = *all;
        shards->each[i].url = urls[i];
        shards->each[i].shard = i + 1;
    }
}

bool shards_may_have_failed(int code)
{
    /* A lost connection gives one of the first two. */
    return code == CODE_READ_AFTER_EOF || code == CODE_CANNOT_READ_ALL_DATA ||
           code == CODE_SOCKET_TIMEOUT || code == CODE_NETWORK_ERROR ||
           code == CODE_ALL_CONNECTIONS_FAILED || code == CODE_ALL_REPLICAS_STALE;
}

void shards_put_statement(struct buf *out, struct slice sql, const char *cluster)
{
    struct sql_reader reader = {sql};
    const char *copied = sql.ptr;

    for (struct sql_token t = sql_next(&reader); t.kind != SQL_END && t.kind != SQL_BROKEN;
         t = sql_next(&reader)) {
        if (sql_is_text(&t, EVENTS_DATABASE) && slice_starts(reader.rest, SLICE("."))) {
            ensure(slice_starts(reader.rest, SLICE("." EVENTS_TABLE)));
            buf_put(out, copied, (size_t)(t.text.ptr - copied));
            buf_printf(out, "cluster('%s', " TABLE_NAME ")", cluster);
            copied = t.text.ptr + strlen(TABLE_NAME);
        }
    }
    buf_put(out, copied, (size_t)(sql.ptr + sql.len - copied));
}

__attribute__((format(printf, 2, 3))) static bool fail(struct sink_result *r, const char *format,
                                                       ...)
{
    va_list args;

    *r = (struct sink_result){.verdict = SINK_RETRY, .prepare = true};
    va_start(args, format);
    (void)vsnprintf(r->text, sizeof r->text, format, args);
    va_end(args);
    return false;
}

static struct script script_like(const struct script *like, unsigned index)
{
    unsigned timeout_ms = like->timeout_ms != 0 ? like->timeout_ms : CHECK_MS;

    return (struct script){.target = shard_at(like->target, index),
                           .cancel = like->cancel,
                           .timeout_ms = MIN(timeout_ms, CHECK_MS),
                           .skip_table_check = like->skip_table_check};
}

/* Asks a shard at its URL. Only a table that has passed its check is remembered. */
static bool ask_shard(const struct script *like, unsigned index, int64_t *table,
                      struct sink_result *r)
{
    struct script s = script_like(like, index);

    script_run(&s, TABLE_ID);
    *table = script_column(&s, "id");
    script_end(&s);
    if (s.failed) {
        return fail(r, "%s", s.result.text);
    }
    if (!s.skip_table_check) {
        s.target->shards->tables[index] = *table;
    }
    return *table != 0 || fail(r, "shard %u: it has no table " EVENTS_TABLE, index + 1);
}

/* Returns the number of shards that the cluster has. */
static unsigned ask_cluster(struct script *s, int64_t tables[SHARDS_MAX])
{
    unsigned count = 0;

    s->skip_table_check = true;
    script_run(s,
               "SELECT id FROM cluster('%s', view(" TABLE_ID ")) ORDER BY _shard_num"
               " SETTINGS skip_unavailable_shards = 0",
               s->target->shards->cluster);
    for (struct slice rows = buf_slice(&s->output), row; statement_next_row(&rows, &row); count++) {
        tables[MIN(count, SHARDS_MAX - 1)] = statement_number(row, "id");
    }
    script_end(s);
    return count;
}

static bool lacks_entry(const struct script *like, unsigned index)
{
    struct script s = script_like(like, index);

    int64_t hosts =
        script_count(&s, "SELECT count() AS n FROM system.clusters WHERE cluster = '%s'",
                     s.target->shards->cluster);
    script_end(&s);
    return !s.failed && hosts == 0;
}

static bool explain(const struct script *s, struct sink_result *r)
{
    int code = s->result.code;

    for (unsigned i = 0; i < s->target->shards->count; i++) {
        if (code == CODE_NO_CLUSTER || lacks_entry(s, i)) {
            return fail(r, CLUSTER "remote_servers on shard %u has no entry %s", i + 1,
                        s->target->shards->cluster);
        }
    }
    if (code == CODE_ACCESS_DENIED) {
        return fail(r, CLUSTER "clickhouse_user needs the privilege REMOTE");
    }
    if (code == 0) {
        return fail(r, "%s", s->result.text);
    }
    return fail(r,
                CLUSTER "every URL responds, but shard 1 cannot query the others (code %d); "
                        "check the hosts, ports and secret in remote_servers on each",
                code);
}

bool shards_check(const struct script *like, struct sink_result *r)
{
    struct shards *shards = like->target->shards;
    struct script s = script_like(like, 0);
    int64_t found[SHARDS_MAX] = {}, tables[SHARDS_MAX] = {};
    unsigned count = ask_cluster(&s, found);
    bool asked = false;

    for (unsigned i = 0; i < shards->count; i++) {
        tables[i] = shards->tables[i];
        if (tables[i] == 0 || tables[i] != found[i]) {
            asked = true;
            if (!ask_shard(like, i, &tables[i], r)) {
                return false;
            }
        }
    }
    if (asked) { /* that may have created a table, or a shard may be back */
        s = script_like(like, 0);
        count = ask_cluster(&s, found);
    }
    if (s.failed) {
        return explain(&s, r);
    }
    if (count != shards->count) {
        return fail(r, CLUSTER "remote_servers on shard 1 lists %u, and clickhouse_shards %u",
                    count, shards->count);
    }
    for (unsigned i = 0; i < count; i++) {
        if (found[i] != tables[i]) {
            return fail(r, "shard %u: remote_servers leads to another table than its URL", i + 1);
        }
        for (unsigned earlier = 0; earlier < i; earlier++) {
            if (tables[earlier] == tables[i]) {
                return fail(r, "shard %u: its URL leads to the table of shard %u", i + 1,
                            earlier + 1);
            }
        }
    }
    shards->verified = true;
    return true;
}

int shards_error(const struct sink_result *r, struct err *e)
{
    return err_set(e, ERR_ENGINE_UNAVAILABLE, "%.*s is not available; see tallyman status",
                   (int)strcspn(r->text, ":"), r->text);
}
