/* One statement is one POST. The SQL travels in the body, except for an insert, whose rows do. */
#include "events/clickhouse/script.h"

#include <stdio.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/clickhouse/fixed_settings.h"
#include "events/clickhouse/reconcile_request.h"
#include "os/os.h"
#include "json/read.h"

#define INSERT_SETTINGS "input_format_skip_unknown_fields=0&max_partitions_per_insert_block=0"
#define ALL_REPLICAS_MS 30000u

/* A replica can only be told to catch up where it is reached by its URL. A statement on all shards
 * refuses one that has lacked a part for a second, so it waits until the confirmed parts are that
 * old. The rest is for the difference between the replicas' clocks. */
#define CONFIRMED_AGE_NS (1200 * NS_PER_MS)
#define SHARDS_SETTINGS                            \
    "&max_replica_delay_for_distributed_queries=1" \
    "&fallback_to_stale_replicas_for_distributed_queries=0"

/* False if an exception follows the first rows, or if something other than ClickHouse responded. */
static bool holds_only_rows(struct slice body)
{
    struct slice row;

    while (statement_next_row(&body, &row)) {
        if (!slice_starts(row, SLICE("{\"")) || row.ptr[row.len - 1] != '}' ||
            slice_starts(row, SLICE("{\"exception\":"))) {
            return false;
        }
    }
    return body.len == 0;
}

/* A replica that has lost Keeper learns of no new part, so it reports no delay. */
#define BLIND_REPLICAS                                                                            \
    "SELECT count() AS n FROM clusterAllReplicas('%s', system.replicas) WHERE database = "        \
    "'" EVENTS_DATABASE "' AND table = '" EVENTS_TABLE "' AND is_readonly AND absolute_delay = 0" \
    " SETTINGS skip_unavailable_shards = 1"

/* False, with s->result, if a statement on all shards could read a replica that lacks rows. */
static bool await_confirmed_parts(struct script *s)
{
    uint64_t until_ns = 0, now_ns = os_clock_mono_ns();

    for (unsigned i = 0; i < shard_count(s->target); i++) {
        const struct events_table *table = shard_at(s->target, i)->table;
        uint64_t inserted_ns = table != NULL ? table->replicated_insert_ns : 0;

        if (inserted_ns != 0) {
            until_ns = MAX(until_ns, inserted_ns + CONFIRMED_AGE_NS);
        }
    }
    if (until_ns == 0) {
        return true; /* no shard has replicas */
    }
    if (until_ns > now_ns) {
        (void)os_poll(NULL, 0, (int)((until_ns - now_ns) / NS_PER_MS));
    }
    struct script check = {
        .target = shard_at(s->target, 0), .cancel = s->cancel, .skip_table_check = true};
    if (script_count(&check, BLIND_REPLICAS, s->target->shards->cluster) != 0) {
        check.failed = true;
        check.result = (struct sink_result){
            .verdict = SINK_RETRY,
            .code = CODE_TABLE_IS_READ_ONLY,
            .text = "a replica has lost Keeper, and could give old rows; reconnect or stop it"};
    }
    script_end(&check);
    s->result = check.result;
    return !check.failed;
}

struct insert {
    struct slice rows;
    size_t count;
    bool into_events;
};

/* False, and the script fails, if earlier statements or this one are for an unreplicated table. */
static bool suits_replicas(struct script *s)
{
    if (s->unreplicated) {
        s->unreplicated = false;
        script_fail(s, "the table has changed");
    } else if (s->connection->needs_cluster && clickhouse_creates_table(buf_slice(&s->sql))) {
        script_fail(s, "a table is missing beside the replicated " EVENTS_TABLE
                       "; run the output of `tallyman clickhouse ddl`");
    }
    return !s->failed;
}

static void execute(struct script *s, const struct insert *insert)
{
    struct clickhouse *c = s->connection;
    struct buf query = {0}, body = {0};

    if (c->replicated && !suits_replicas(s)) {
        return;
    }
    s->unreplicated |= s->table_verified && !c->replicated && !spans_shards(s->target);
    if (s->job != NULL && s->replica == REPLICA_ANY && !s->target->embedded &&
        !spans_shards(s->target)) {
        (void)replica_survey_update(c, SURVEY_ROUTINE, s->cancel, &(struct sink_result){0});
    }
    if (spans_shards(s->target) && clickhouse_needs_sync(buf_slice(&s->sql)) &&
        !await_confirmed_parts(s)) {
        return;
    }
    if (c->replicated && s->replica == REPLICA_ANY) {
        c->session[0] = '\0';
    }
    buf_put_cstr(&query, insert != NULL ? INSERT_SETTINGS : "default_format=JSONEachRow");
    fixed_settings_put(&query, insert != NULL ? FOR_ROWS : FOR_STATEMENTS, c->to.embedded);
    if (spans_shards(s->target)) {
        struct buf sql = {.failed = s->sql.failed};

        ensure(insert == NULL);
        buf_put_cstr(&query, SHARDS_SETTINGS);
        shards_put_statement(&sql, buf_slice(&s->sql), s->target->shards->cluster);
        buf_free(&s->sql);
        s->sql = sql;
    }
    if (insert != NULL) {
        clickhouse_put_query(c, &query, buf_slice(&s->sql));
    } else {
        database_rename(&body, buf_slice(&s->sql), c->to.database, c->to.shard != 0 && !s->outer);
    }
    buf_put_char(&query, '\0');
    if (query.failed || body.failed || s->sql.failed) {
        script_fail(s, "out of memory");
    } else if (insert != NULL && insert->into_events) {
        clickhouse_insert_events(c, query.ptr, insert->rows, insert->count, true, s->cancel,
                                 &s->result);
    } else if (insert != NULL) {
        clickhouse_execute(c, query.ptr, insert->rows, insert->count, s->cancel, NULL, &s->result);
    } else if (!c->replicated ||
               clickhouse_sync_replica(c, buf_slice(&s->sql), s->replica, s->cancel, &s->result)) {
        clickhouse_execute(c, query.ptr, buf_slice(&body), 0, s->cancel, &s->output, &s->result);
    }
    s->replicated |= c->replicated;
    buf_free(&query);
    buf_free(&body);
    if (s->result.verdict == SINK_DELIVERED && insert == NULL && !s->verbatim &&
        !holds_only_rows(buf_slice(&s->output))) {
        s->result =
            (struct sink_result){.verdict = SINK_UNKNOWN, .text = "the result is incomplete"};
    }
}

static void disconnect(struct script *s)
{
    clickhouse_free(s->connection);
    s->connection = NULL;
    s->table_verified = false;
}

/* An external table is checked once for each connection. */
static bool open_connection(struct script *s)
{
    if (s->connection == NULL && clickhouse_new(s->target, &s->connection, &(struct err){0}) != 0) {
        script_fail(s, "out of memory");
        return false;
    }
    s->connection->timeout_ms = s->timeout_ms;
    s->connection->response_bytes_max = s->output_bytes_max;
    if (!s->table_verified && spans_shards(s->target)) {
        s->table_verified = shards_check(s, &s->result);
        return s->table_verified;
    }
    if (!spans_shards(s->target) && clickhouse_check_is_outdated(s->connection)) {
        s->table_verified = false;
    }
    if (s->table_verified || s->skip_table_check || s->target->embedded) {
        return true;
    }
    s->table_verified = clickhouse_recheck_table(s->connection, s->cancel, &s->result);
    return s->table_verified;
}

/* The check names the shard that a statement has lost. */
static void find_culprit(struct script *s)
{
    struct sink_result result;

    if (s->table_verified && (s->result.code == 0 || shards_may_have_failed(s->result.code)) &&
        !shards_check(s, &result)) {
        s->result = result;
    }
}

static bool send_statement(struct script *s, const struct insert *insert)
{
    if (insert == NULL) {
        buf_free(&s->output);
    }
    if (!s->failed && script_may(s, s->use)) {
        if (open_connection(s)) {
            execute(s, insert);
        }
        s->failed = s->result.verdict != SINK_DELIVERED;
        if (s->failed && spans_shards(s->target)) {
            find_culprit(s);
        } else if (s->failed) {
            clickhouse_name_shard(s->target->shard, &s->result);
        }
        s->unreachable = s->failed && s->result.code == 0;
        if (s->failed && clickhouse_is_starting(s->target)) {
            s->hold = HOLD_STARTING;
        }
        if (s->result.prepare) {
            disconnect(s);
        }
    }
    if (s->failed && insert == NULL) {
        buf_free(&s->output);
    }
    buf_free(&s->sql);
    arena_free(&s->arguments);
    return !s->failed;
}

bool script_send(struct script *s)
{
    return send_statement(s, NULL);
}

bool script_insert(struct script *s, struct slice rows, size_t count, bool into_events)
{
    ensure(s->use != USE_READ);
    return send_statement(s, &(struct insert){rows, count, into_events});
}

bool script_run(struct script *s, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    buf_vprintf(&s->sql, format, args);
    va_end(args);
    return script_send(s);
}

int64_t script_count(struct script *s, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    buf_vprintf(&s->sql, format, args);
    va_end(args);
    return script_send(s) ? script_column(s, "n") : 0;
}

const char *script_embed(struct script *s, const struct buf *sql)
{
    const char *copy = arena_copy(&s->arguments, buf_slice(sql));

    s->sql.failed |= sql->failed || copy == NULL;
    return copy != NULL ? copy : "";
}

const char *script_quote(struct script *s, struct slice text)
{
    struct buf literal = {0};

    statement_put_string(&literal, text);
    const char *copy = script_embed(s, &literal);
    buf_free(&literal);
    return copy;
}

bool script_visit(struct script *s, unsigned index, bool wanted)
{
    unsigned count = shard_count(s->target);
    bool visits = wanted && index < count;

    if (count > 1) {
        disconnect(s);
        s->replicated = s->unreplicated = false;
        s->target = visits ? shard_at(s->target, index) : s->target->shards->all;
    }
    return visits;
}

/* ---- results ---- */

int64_t script_column(const struct script *s, const char *name)
{
    return statement_number(buf_slice(&s->output), name);
}

bool script_text(const struct script *s, const char *name, char *out, size_t size)
{
    if (s->output.len != 0 &&
        json_member_text(buf_slice(&s->output), slice_cstr(name), out, size)) {
        return true;
    }
    out[0] = '\0';
    return false;
}

void script_take_output(struct script *s, struct buf *out)
{
    buf_free(out);
    *out = s->output;
    s->output = (struct buf){0};
}

/* ---- failures ---- */

bool script_may(struct script *s, unsigned use)
{
    enum hold hold = hold_of(s->target, use);

    if (hold != HOLD_NONE && !s->failed) {
        script_fail(s, hold_text(hold));
        s->hold = hold;
    }
    return hold == HOLD_NONE;
}

static bool shard_is_adopted(struct script *s)
{
    if (s->failed || !script_may(s, s->use) || s->target->embedded) {
        return !s->failed;
    }
    s->table_verified = s->table_verified && !s->skip_table_check;
    if (open_connection(s) &&
        (s->table_verified || clickhouse_inspect_table(s->connection, s->cancel, &s->result))) {
        s->replicated |= s->connection->replicated;
        return s->connection->adopted;
    }
    s->failed = true;
    s->unreachable = s->result.code == 0;
    clickhouse_name_shard(s->target->shard, &s->result);
    disconnect(s); /* a failed check leaves a session that no server has */
    return false;
}

bool script_is_adopted(struct script *s)
{
    bool adopted = true;

    if (!spans_shards(s->target)) {
        return shard_is_adopted(s);
    }
    FOR_EACH_SHARD (s, adopted) {
        adopted = shard_is_adopted(s);
    }
    return adopted;
}

bool script_require_adopted(struct script *s)
{
    if (!script_is_adopted(s) && !s->failed) {
        script_fail(s, hold_text(HOLD_UNADOPTED));
        s->hold = HOLD_UNADOPTED;
        if (!atomic_exchange(&s->target->adoption->refused, true)) {
            reconcile_soon(RECONCILE_CHANGES); /* it lists what waits in the status */
        }
    }
    return !s->failed;
}

void script_fail(struct script *s, const char *text)
{
    if (!s->failed) {
        s->failed = true;
        s->result = (struct sink_result){.verdict = SINK_RETRY};
        (void)snprintf(s->result.text, sizeof s->result.text, "%.*s",
                       (int)sizeof s->result.text - 1, text);
        clickhouse_name_shard(s->target != NULL ? s->target->shard : 0, &s->result);
    }
}

void script_recover(struct script *s)
{
    s->failed = s->unreachable = s->replicas_unfinished = false;
    s->hold = HOLD_NONE;
}

bool script_allow(struct script *s, int code)
{
    if (s->result.code == code) {
        script_recover(s);
    }
    return !s->failed;
}

int script_error(const struct script *s, const char *prefix, struct err *e)
{
    return s->failed ? err_set(e, ERR_ENGINE_UNAVAILABLE, "%s%s", prefix, s->result.text) : 0;
}

void script_reset(struct script *s, bool keep_connection)
{
    if (!keep_connection) {
        disconnect(s);
    }
    buf_free(&s->sql);
    buf_free(&s->output);
    arena_free(&s->arguments);
    *s = (struct script){.target = s->target,
                         .cancel = s->cancel,
                         .job = s->job,
                         .connection = s->connection,
                         .table_verified = s->table_verified};
}

void script_end(struct script *s)
{
    disconnect(s);
    buf_free(&s->sql);
    buf_free(&s->output);
    arena_free(&s->arguments);
}

bool script_lock(struct script *s, pthread_rwlock_t *lock)
{
    while (!s->failed) {
        struct timespec until;

        (void)timespec_get(&until, TIME_UTC);
        until.tv_sec++;
        if (s->cancel != NULL && atomic_load(s->cancel)) {
            script_fail(s, "the server is stopping");
        } else if (pthread_rwlock_timedwrlock(lock, &until) == 0) {
            return true;
        }
    }
    return false;
}

void script_unlock(pthread_rwlock_t *lock)
{
    int r = pthread_rwlock_unlock(lock);
    ensure(r == 0);
}

void script_keep_replica(struct script *s, const char *tables)
{
    s->replica = REPLICA_ANY;
    if (s->replicated && !spans_shards(s->target) &&
        script_run(s, "SELECT 1 AS n FROM %s LIMIT 0", tables)) {
        s->replica = REPLICA_SAME;
    }
}

enum replica_choice script_stay_on_replica(struct script *s)
{
    enum replica_choice before = s->replica;

    if (before == REPLICA_ANY) {
        if (s->connection != NULL && s->connection->replicated) {
            s->connection->session[0] = '\0';
        }
        s->replica = REPLICA_SAME;
    }
    return before;
}

bool script_require_replicated(struct script *s)
{
    char finding[sizeof s->result.text];

    if (replica_survey_unreplicated(s->target, finding, sizeof finding)) {
        script_fail(s, finding);
    }
    return !s->failed;
}

void script_await_replicas(struct script *s, const char *table)
{
    unsigned timeout_ms = s->timeout_ms;

    if (s->failed) {
        return;
    }
    s->timeout_ms = ALL_REPLICAS_MS;
    script_run(s, "ALTER TABLE " EVENTS_DATABASE ".%s DELETE WHERE 0 SETTINGS mutations_sync = 2",
               table);
    s->timeout_ms = timeout_ms;
    if (s->failed && s->result.verdict == SINK_UNKNOWN && s->hold == HOLD_NONE) {
        script_recover(s);
        script_fail(s, REPLICAS_UNFINISHED);
        s->replicas_unfinished = true;
    }
}

bool script_hold_inserts(struct script *s, const char *tables)
{
    script_keep_replica(s, tables);
    bool locked = script_lock(s, &s->target->table->inserts);
    s->replica = locked ? REPLICA_SAME_AT_ONCE : REPLICA_ANY;
    return locked;
}

void script_release_inserts(struct script *s)
{
    s->replica = REPLICA_ANY;
    script_unlock(&s->target->table->inserts);
}

const char *number_text(char out[NUMBER_BYTES], int64_t n)
{
    (void)snprintf(out, NUMBER_BYTES, "%lld", (long long)n);
    return out;
}
