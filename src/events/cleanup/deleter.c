/* Rows are removed with ALTER TABLE ... DELETE, which rewrites only the parts that hold them and
 * leaves every part's block range covered, so the engine guard sees no loss. It runs in the
 * background and is polled, because waiting for it would hold up inserts on the embedded engine.
 *
 * A deletion is complete when no insert from before it is still running, each table counts zero
 * such rows, and every replica has finished. */
#include "events/cleanup/deleter.h"

#include <stdio.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "events/parts/parts.h"
#include "events/table/query_table_internal.h"
#include "events/table/sessions/session_table.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define POLL_MS_MIN     100u
#define POLL_MS_MAX     30000u
#define INSERTS_POLL_MS 500u
#define STALL_NS        (600 * NS_PER_S) /* without a fall in the count */
#define CONFIRM_MS      30000

constexpr uint64_t START_NS = 5 * NS_PER_S; /* in which the embedded engine begins a rewrite */
constexpr uint64_t MIB = 1 << 20;

static struct deleter_shard *shard_of(const struct job *job)
{
    return &job->deleter->shard[shard_index(job->clickhouse->target)];
}

/* An insert can still be running after a timeout or a crash on our side. The embedded engine
 * ends together with the server. */
static int await_inserts(struct job *job, const struct deletion *deletion, struct err *e)
{
    struct script *s = job->clickhouse;

    if (s->target->embedded) {
        return 0;
    }
    buf_printf(&s->sql,
               "SELECT count() AS n FROM system.processes WHERE user = currentUser()"
               " AND startsWith(replaceAll(query, '`', ''), 'INSERT INTO %s.')"
               " AND elapsed * 1e9 >= %llu",
               s->target->database,
               (unsigned long long)(os_clock_mono_ns() - job->deleter->quiet_since_ns));
    if (!script_send(s) && script_allow(s, CODE_ACCESS_DENIED) && deletion->needs_processes) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "the ClickHouse user needs SELECT on system.processes");
    }
    if (script_column(s, "n") != 0) {
        return job_waits(job, INSERTS_POLL_MS, "an earlier insert is still running in ClickHouse");
    }
    return script_error(s, "", e);
}

static int result_on(struct script *s, const char *table, struct err *e)
{
    if (s->failed && strcmp(table, EVENTS_TABLE) != 0) {
        (void)script_allow(s, CODE_UNKNOWN_TABLE);
    }
    return script_error(s, "", e);
}

/* Returns the number of rows, or an error. */
static int64_t count(struct script *s, const char *table, const struct buf *condition,
                     struct err *e)
{
    int64_t rows = script_count(
        s, "SELECT count() AS n FROM " EVENTS_DATABASE ".%s WHERE %s SETTINGS final = 0", table,
        script_embed(s, condition));

    return result_on(s, table, e) != 0 ? e->code : rows;
}

/* With no rows left, the statement is a confirmation, and waits for all replicas. */
static int send_delete(struct script *s, const struct deletion *deletion, const char *table,
                       const struct buf *condition, int64_t rows, struct err *e)
{
    ensure(condition->len != 0 && !condition->failed);
    if (s->target->embedded) {
        disk_reserve_release();
    }
    (void)removal_run(s, &(struct removal){deletion->request, REMOVE_ROWS, table,
                                           buf_slice(condition), rows, rows == 0 ? 2 : 0});
    return result_on(s, table, e);
}

static int poll_later(struct job *job)
{
    uint64_t waited_ms = (os_clock_mono_ns() - shard_of(job)->sent_ns) / NS_PER_MS;

    return job_waits(job, MIN(POLL_MS_MIN + waited_ms / 4, POLL_MS_MAX),
                     "ClickHouse is deleting rows");
}

static bool is_running(const struct deleter_shard *d, const struct buf *condition)
{
    return d->table != NULL && slice_starts(buf_slice(&d->condition), buf_slice(condition));
}

bool deleter_is_running(const struct deleter *d, const struct buf *condition)
{
    bool running = false;

    for (size_t i = 0; i < SHARDS_MAX; i++) {
        running = running || is_running(&d->shard[i], condition);
    }
    return running;
}

void deleter_abandon(struct deleter *d, const struct buf *condition)
{
    for (size_t i = 0; i < SHARDS_MAX; i++) {
        if (is_running(&d->shard[i], condition)) {
            d->shard[i].table = NULL;
        }
    }
}

void deleter_free(struct deleter *d)
{
    for (size_t i = 0; i < SHARDS_MAX; i++) {
        buf_free(&d->shard[i].condition);
    }
}

static int is_being_written(void *, const char *name)
{
    return slice_starts(slice_cstr(name), SLICE("tmp_mut_")) ||
           slice_starts(slice_cstr(name), SLICE("tmp_merge_"));
}

/* The size of the table's largest local part. 0 while the engine is writing one. */
static uint64_t largest_idle_part(const char *data, const char *table)
{
    char folder[OS_PATH_BYTES];
    struct buf parts = {};
    struct part place;
    enum engine_table kind = 0;
    uint64_t largest = 0;

    while (kind < ENGINE_TABLE_NAMES && strcmp(engine_table_names[kind], table) != 0) {
        kind++;
    }
    if (kind == ENGINE_TABLE_NAMES ||
        parts_find_table(data, EVENTS_DATABASE, table, &place, &(struct err){}) != 0 ||
        place.table_id[0] == '\0') {
        return 0;
    }
    part_path(folder, data, &place);
    if (os_list(folder, is_being_written, nullptr) == 0 &&
        parts_list(data, kind, &parts, &(struct err){}) == 0) {
        FOR_EACH_PART (part, &parts) {
            if (part->place == PLACE_LOCAL && part_is_active(&parts, part)) {
                largest = MAX(largest, part_bytes(data, part));
            }
        }
    }
    buf_free(&parts);
    return largest;
}

/* The embedded engine leaves a part alone, without an error, until the free space exceeds its size
 * by a tenth. The amount that is asked for has room for other writes too. */
static int check_space(const char *data, const char *table, struct err *e)
{
    struct os_disk disk;

    disk_reserve_release();
    uint64_t largest = largest_idle_part(data, table), needed = largest + largest / 4;
    if (os_disk(data, &disk) != 0 || disk.bytes == 0 || disk.free_bytes >= needed) {
        return 0;
    }
    uint64_t missing_mib = (needed - disk.free_bytes) / MIB + 1;
    return err_set(e, ERR_CONFLICT,
                   "the engine lacks the space to rewrite a part of %s; free %llu MiB more on the "
                   "data disk",
                   table, (unsigned long long)missing_mib);
}

/* Returns 0 once no statement is in progress. A stalled one may have been killed, or have missed a
 * late row, so it is repeated at doubling intervals. Another deletion's may be obsolete by then. */
static int await_statement(struct job *job, const struct deletion *deletion, struct err *e)
{
    struct deleter_shard *d = shard_of(job);
    int64_t rows = d->table != NULL ? count(job->clickhouse, d->table, &d->condition, e) : 0;
    uint64_t now_ns = os_clock_mono_ns();

    if (rows < 0) {
        return (int)rows;
    }
    if (rows < d->rows) {
        d->rows = rows;
        d->progress_ns = now_ns;
        d->patience_ns = STALL_NS;
    }
    bool stalled = now_ns - d->progress_ns >= STALL_NS;
    if (rows == 0 || (stalled && !is_running(d, deletion->condition))) {
        d->table = NULL;
        return 0;
    }
    if (job->clickhouse->target->embedded && now_ns - d->progress_ns >= START_NS &&
        check_space(job->env->data, d->table, e) != 0) {
        return e->code;
    }
    if (!stalled) {
        return poll_later(job);
    }
    if (now_ns - d->progress_ns >= d->patience_ns) {
        if (send_delete(job->clickhouse, deletion, d->table, &d->condition, rows, e) != 0) {
            return e->code;
        }
        d->patience_ns *= 2;
    }
    return err_set(e, ERR_ENGINE_UNAVAILABLE,
                   "ClickHouse has not finished deleting from %s; it may lack disk space",
                   d->table);
}

static int put_condition(const struct deletion *deletion, const char *table, struct buf *out,
                         struct err *e)
{
    *out = (struct buf){.failed = deletion->condition->failed};
    buf_put_slice(out, buf_slice(deletion->condition));
    int r = deletion->narrow != NULL ? deletion->narrow(deletion->ctx, table, out, e) : 0;
    return r == 0 && out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : r;
}

static int start_statement(struct job *job, const struct deletion *deletion, const char *table,
                           struct buf *condition, int64_t rows, struct err *e)
{
    struct deleter_shard *d = shard_of(job);

    ensure(d->table == NULL);
    d->unconfirmed = true;
    if (send_delete(job->clickhouse, deletion, table, condition, rows, e) != 0) {
        return e->code;
    }
    buf_free(&d->condition);
    d->condition = *condition;
    *condition = (struct buf){0};
    d->table = table;
    d->rows = rows;
    d->sent_ns = d->progress_ns = os_clock_mono_ns();
    d->patience_ns = STALL_NS;
    return poll_later(job);
}

/* The session table's job can add a project's state row afterwards. The next count finds it. */
static int delete_sessions(struct job *job, const struct buf *condition, struct err *e)
{
    struct script *s = job->clickhouse;

    shard_of(job)->unconfirmed = true;
    if (s->target->embedded) {
        disk_reserve_release();
    }
    session_table_drop_projects(s, condition);
    (void)script_allow(s, CODE_UNKNOWN_TABLE);
    int r = script_error(s, "", e);
    return r != 0 ? r : job_waits(job, POLL_MS_MIN, "ClickHouse is deleting rows");
}

static int delete_from(struct job *job, const struct deletion *deletion, const char *table,
                       struct err *e)
{
    struct script *s = job->clickhouse;
    struct buf condition;

    int r = put_condition(deletion, table, &condition, e);
    int64_t rows = r != 0 ? r : count(s, table, &condition, e);
    r = rows <= 0 ? (int)rows : await_statement(job, deletion, e);
    if (rows > 0 && r == 0 && strcmp(table, SESSIONS_TABLE) == 0) {
        r = delete_sessions(job, &condition, e);
    } else if (rows > 0 && r == 0) {
        r = start_statement(job, deletion, table, &condition, rows, e);
    }
    buf_free(&condition);
    return r;
}

/* A count covers one replica. Each replica runs mutations in order, so one more that waits for all
 * of them proves the rest. An erasure's last condition matches no row, so it can be withdrawn. */
static int confirm_on_replicas(struct job *job, const struct deletion *deletion, struct err *e)
{
    struct replica_wait *wait = &shard_of(job)->wait;
    struct script *s = job->clickhouse;
    int r = replica_wait_begin(wait, s, deletion->request.reason == REMOVAL_ERASURE, e);

    if (r != 0 || !script_require_replicated(s)) {
        return r != 0 ? r : script_error(s, "", e);
    }
    for (const char *const *table = deletion->tables; r == 0 && *table != NULL; table++) {
        struct buf condition;

        r = put_condition(deletion, *table, &condition, e);
        s->timeout_ms = CONFIRM_MS;
        r = r != 0 ? r : send_delete(s, deletion, *table, &condition, 0, e);
        s->timeout_ms = 0;
        buf_free(&condition);
    }
    if (r == 0) {
        *wait = (struct replica_wait){0};
    }
    return r == 0 ? 0 : replica_wait_fail(wait, s, e);
}

static int delete_on_shard(struct job *job, const struct deletion *deletion, struct err *e)
{
    struct script *s = job->clickhouse;
    struct query_table *t = table_of(s);

    /* That another table has no such rows does not finish a deletion. */
    if (!deletion->recurring && !script_require_adopted(s)) {
        return script_error(s, "", e);
    }
    int r = await_inserts(job, deletion, e);
    /* Meanwhile, no rows are copied to another table, and events_v2 is not replaced. */
    if (r != 0 || !script_lock(s, &t->copying)) {
        return r != 0 ? r : JOB_AGAIN;
    }
    /* The statement in progress went to a table that has been replaced. */
    if (shard_of(job)->generation != t->generation) {
        shard_of(job)->generation = t->generation;
        shard_of(job)->table = NULL;
    }
    if (is_running(shard_of(job), deletion->condition)) {
        r = await_statement(job, deletion, e);
    }
    for (const char *const *table = deletion->tables; r == 0 && *table != NULL; table++) {
        r = delete_from(job, deletion, *table, e);
    }
    script_unlock(&t->copying);
    shard_of(job)->replicated = s->replicated;
    return r;
}

int deleter_run(struct job *job, const struct deletion *deletion, struct err *e)
{
    struct script *s = job->clickhouse;
    int r = 0;

    ensure(s->use == USE_DELETE);
    if (!script_may(s, USE_DELETE)) {
        return JOB_AGAIN;
    }
    if (job->deleter->quiet_since_ns == 0) {
        job->deleter->quiet_since_ns = os_clock_mono_ns();
    }
    FOR_EACH_SHARD (s, r >= 0) {
        int left = delete_on_shard(job, deletion, e);

        r = left != 0 ? left : r;
    }
    FOR_EACH_SHARD (s, r == 0) {
        struct deleter_shard *d = shard_of(job);

        if (d->replicated && (d->unconfirmed || !deletion->recurring)) {
            r = confirm_on_replicas(job, deletion, e);
        }
        d->unconfirmed = d->unconfirmed && r != 0;
    }
    if (r == 0) {
        ensure(!deleter_is_running(job->deleter, deletion->condition));
        job->deleter->quiet_since_ns = 0;
    }
    return r;
}
