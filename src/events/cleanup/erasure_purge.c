/* ClickHouse keeps the statement that deletes the events, so it names them by UUID and never the
 * user. Tombstones stay. The person tables are merged. */
#include "events/cleanup/erasure_purge.h"

#include <errno.h>
#include <stdio.h>
#include <sys/param.h>

#include "events/cleanup/deleter.h"
#include "events/engine/cold.h"
#include "events/engine/files.h"
#include "events/parts/guard.h"
#include "events/parts/parts.h"
#include "events/persons/link_table.h"
#include "events/schema/persons_schema.h"
#include "events/table/sessions/session_table.h"
#include "events/table/sessions/working_set.h"
#include "events/table/visits/visit_table.h"
#include "os/file.h"
#include "os/os.h"
#include "os/tree.h"
#include "store/disk_reserve.h"

#define UUIDS_PER_STATEMENT "4000"
#define HAS_CONTENT         "(is_deleted = 0 OR distinct_id != '' OR original != '')"

/* ---- rows ---- */

struct search {
    struct job *job;
    const struct user_erasure *erasure;
    struct erasure_purge *purge;
    struct buf project; /* the condition */
};

/* Selects deleted events that still have content in the table. Later deletions are left out, so
 * that the erasure ends. */
static int find_hidden(void *ctx, const char *table, struct buf *condition, struct err *e)
{
    const struct search *search = ctx;
    struct script *s = search->job->clickhouse;
    int64_t merged = search->purge->merged_revision;
    size_t count = 0;

    script_run(s,
               "SELECT DISTINCT uuid FROM " EVENTS_DATABASE ".%s WHERE %s AND uuid IN"
               " (SELECT uuid FROM " TABLE_NAME " WHERE is_deleted = 1 AND project = %s"
               " AND (revision <= %lld OR toUnixTimestamp64Milli(corrected_at) <= %lld)"
               " AND revision <= %lld)"
               " LIMIT " UUIDS_PER_STATEMENT " SETTINGS final = 0",
               table, script_embed(s, condition),
               script_quote(s, slice_cstr(search->erasure->project_name)),
               (long long)search->erasure->revision, (long long)search->purge->began_ms,
               (long long)(merged != 0 ? merged : INT64_MAX));
    if (s->failed && strcmp(table, EVENTS_TABLE) != 0) {
        (void)script_allow(s, CODE_UNKNOWN_TABLE);
    }
    for (struct slice rows = buf_slice(&s->output), row; statement_next_row(&rows, &row);) {
        struct uuid uuid;

        if (!statement_uuid(row, "uuid", &uuid)) {
            script_fail(s, "ClickHouse returned an unexpected row");
            break;
        }
        buf_put_cstr(condition, count++ == 0 ? " AND uuid IN (" : ",");
        statement_put_uuid(condition, &uuid);
    }
    buf_put_cstr(condition, count != 0 ? ")" : " AND 0");
    return script_error(s, "", e);
}

/* A merge may take an hour, so a replica that lags is found before it. */
static int merge(struct script *s, const char *table, struct err *e)
{
    bool may_have_replicas = s->replicated || s->target->shard != 0;

    if (may_have_replicas) {
        script_await_replicas(s, table);
    }
    s->timeout_ms = SCRIPT_SLOW_MS;
    script_run(s,
               "OPTIMIZE TABLE " EVENTS_DATABASE ".%s FINAL"
               " SETTINGS optimize_throw_if_noop = 1, optimize_skip_merged_partitions = 0%s",
               table, may_have_replicas ? ", alter_sync = 2" : "");
    s->timeout_ms = 0;
    (void)script_allow(s, CODE_UNKNOWN_TABLE);
    return script_error(s, "cannot merge the person tables: ", e);
}

/* The merged part must also be small enough for a deletion on a full disk. Parts in the cold tier
 * need no local space. */
static bool merge_fits(const char *data, const struct buf *parts, const char *day)
{
    struct os_disk disk;
    uint64_t bytes = 0;

    FOR_EACH_PART (part, parts) {
        if (part->place == PLACE_LOCAL && strcmp(part->partition, day) == 0 &&
            part_is_active(parts, part)) {
            bytes += part_bytes(data, part);
        }
    }
    return bytes == 0 ||
           (os_disk(data, &disk) == 0 && bytes <= disk.bytes / PARTS_PER_DISK &&
            disk_reserve_check(data, bytes, DISK_FOR_MAINTENANCE, &(struct err){}) == 0);
}

/* The deleter rewrites a day for each statement, and with a cold tier it copies every part. One
 * merge of a day leaves only the tombstones, and touches no other day. The deleter then finds
 * nothing, or removes what a merge could not. It leaves the rows under later tombstones to their
 * own pass. */
static int merge_days(struct search *search, struct err *e)
{
    struct script *s = search->job->clickhouse;
    struct buf days = {0}, parts = {};

    if (!s->target->embedded) {
        return 0;
    }
    int64_t revision = script_count(s,
                                    "SELECT max(revision) AS n FROM " TABLE_NAME
                                    " WHERE %s AND is_deleted = 1" READ_SETTINGS,
                                    script_embed(s, &search->project));
    search->purge->merged_revision = MAX(revision, search->erasure->revision);
    const char *project = script_embed(s, &search->project);
    script_run(s,
               "SELECT DISTINCT toUInt32(_partition_id) AS day FROM " TABLE_NAME
               " WHERE %s AND " HAS_CONTENT " AND uuid IN (SELECT uuid FROM " TABLE_NAME
               " WHERE %s AND is_deleted = 1) SETTINGS final = 0",
               project, project);
    script_take_output(s, &days);
    int r = parts_list(search->job->env->data, ENGINE_EVENTS, &parts, e);
    s->timeout_ms = SCRIPT_SLOW_MS;
    for (struct slice rows = buf_slice(&days), row; r == 0 && statement_next_row(&rows, &row);) {
        const char *day = NUMBER_TEXT(statement_number(row, "day"));

        if (merge_fits(search->job->env->data, &parts, day)) {
            script_run(s,
                       "OPTIMIZE TABLE " TABLE_NAME
                       " PARTITION ID '%s' FINAL SETTINGS optimize_skip_merged_partitions = 0",
                       day);
        }
    }
    s->timeout_ms = 0;
    buf_free(&days);
    buf_free(&parts);
    return r != 0 ? r : script_error(s, "cannot merge the days with deleted events: ", e);
}

static int delete_events(struct search *search, struct err *e)
{
    static const char *const tables[] = {EVENT_TABLES, NULL};
    struct buf condition = {.failed = search->project.failed};

    buf_put_slice(&condition, buf_slice(&search->project));
    buf_put_cstr(&condition, " AND " HAS_CONTENT);
    const struct deletion deletion = {
        {REMOVAL_ERASURE, search->erasure->id}, tables, &condition, find_hidden, .ctx = search};
    int r = deleter_run(search->job, &deletion, e);
    buf_free(&condition);
    return r;
}

static int repair_sessions(struct search *search, struct err *e)
{
    return session_table_repair(search->job, &search->project, false, e);
}

static int purge_visits(struct search *search, struct err *e)
{
    return visit_table_purge(search->job, search->erasure->project_name, e);
}

static int drop_working_sets(struct search *search, struct err *e)
{
    return working_set_drop(search->job->clickhouse, search->erasure->project_name, e);
}

static int merge_persons(struct search *search, struct err *e)
{
    struct script *s = search->job->clickhouse;
    int r = 0;

    FOR_EACH_SHARD (s, r == 0) {
        (void)script_require_adopted(s); /* this also finds out whether there are replicas */
        link_table_drop_copy(s);
        r = merge(s, PERSONS_TABLE, e);
        r = r != 0 ? r : merge(s, PERSON_IDS_TABLE, e);
    }
    return r;
}

/* The deleter paces its own attempts, and leaves no failed script behind. */
static bool awaited_replica(const struct script *s)
{
    return s->failed && (s->result.code == CODE_UNFINISHED || s->replicas_unfinished);
}

int erasure_purge_rows(struct job *job, struct erasure_purge *p, const struct user_erasure *x,
                       struct err *e)
{
    static int (*const stages[])(struct search *, struct err *) = {
        merge_days, delete_events, repair_sessions, purge_visits, merge_persons, drop_working_sets};
    struct search search = {job, x, p, {0}};
    int r = replica_wait_begin(&p->wait, job->clickhouse, true, e);

    p->began_ms = p->began_ms != 0 ? p->began_ms : (int64_t)os_clock_real_ms();
    buf_put_cstr(&search.project, "project = ");
    statement_put_string(&search.project, slice_cstr(x->project_name));
    while (r == 0 && p->stage < sizeof stages / sizeof *stages) {
        r = stages[p->stage](&search, e);
        if (r == 0) {
            p->stage++;
            p->wait = (struct replica_wait){0};
        } else if (r < 0 && awaited_replica(job->clickhouse)) {
            r = replica_wait_fail(&p->wait, job->clickhouse, e);
        }
    }
    buf_free(&search.project);
    return r;
}

/* ---- abandoned copies ---- */

/* Paths are below the data directory. A command holds `lock` while it uses the copy. */
static const struct copy {
    const char *dir, *name, *lock;
    const char *statement; /* NULL: the files are removed */
} copies[] = {
    {"engine/data/shadow", "tallyman_backup", "engine/data", NULL},
    {"engine", COLD_BACKUP_DIR, "engine/data", NULL},
    {"engine/data/metadata", RECOVERY_DATABASE ".sql", "engine/data",
     "DROP DATABASE IF EXISTS " RECOVERY_DATABASE " SYNC"},
    {"offsite", "recovery", "offsite", NULL},
    {".", RECOVERY_DIR, ".", NULL},
};

static int remove_copy(struct job *job, const struct copy *copy, struct err *e)
{
    char dir[OS_PATH_BYTES];
    struct script *s = job->clickhouse;
    int r = path_join(dir, job->env->data, copy->dir, e);

    if (r != 0 || os_is_missing(dir, copy->name) ||
        (copy->statement != NULL && !s->target->embedded)) {
        return r;
    }
    int fd = os_lock_dir(job->env->data, copy->lock);
    if (fd == -EWOULDBLOCK) {
        s->hold = HOLD_COPY;
        return JOB_AGAIN;
    }
    if (fd < 0) {
        return err_os(e, fd, "lock", copy->lock);
    }
    if (copy->statement != NULL) {
        script_run(s, "%s", copy->statement);
        r = script_error(s, "", e);
    } else {
        r = os_remove_tree(dir, copy->name, e);
    }
    (void)os_close(fd);
    return r;
}

/* ---- replaced parts ---- */

static int list_replaced(const char *data, struct buf *replaced, struct err *e)
{
    int r = 0;

    buf_free(replaced);
    for (enum engine_table table = 0; r == 0 && table < ENGINE_TABLE_NAMES; table++) {
        struct buf all = {0};

        r = parts_list(data, table, &all, e);
        FOR_EACH_PART (part, &all) {
            if (part->place != PLACE_DETACHED && !part_is_active(&all, part)) {
                parts_add(replaced, part);
            }
        }
        buf_free(&all);
    }
    return r == 0 && replaced->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : r;
}

static bool exists(const char *data, const struct part *part)
{
    char path[OS_PATH_BYTES];

    part_path(path, data, part);
    return !path_is_missing(path);
}

/* The engine renames a part before it removes the files. */
static bool any_part_remains(const char *data, const struct buf *replaced)
{
    FOR_EACH_PART (part, replaced) {
        struct part renamed = *part;

        (void)snprintf(renamed.name, sizeof renamed.name, "delete_tmp_%.100s", part->name);
        if (exists(data, part) || exists(data, &renamed)) {
            return true;
        }
    }
    return false;
}

/* system.parts lists the parts whose files are being removed only if a query names `_state`. */
int erasure_oldest_replaced(struct script *s, int64_t *oldest_s, struct err *e)
{
    *oldest_s = INT64_MAX;
    FOR_EACH_SHARD (s, !s->failed) {
        int64_t parts = script_count(
            s, "SELECT count() AS n, min(toUnixTimestamp(remove_time)) AS oldest FROM system.parts"
               " WHERE _state IN ('Outdated', 'Deleting')"
               " AND database = '" EVENTS_DATABASE "' AND table IN ('" EVENTS_TABLE
               "', '" NEXT_TABLE "', '" RETIRED_TABLE "', '" SORTED_TABLE "', '" REPLACED_TABLE
               "', '" PERSONS_TABLE "', '" PERSON_IDS_TABLE "', '" SESSIONS_TABLE "')");

        if (parts != 0) {
            *oldest_s = MIN(*oldest_s, script_column(s, "oldest"));
        }
    }
    return script_error(s, "system.parts: ", e);
}

/* The latest of the shards' clocks, since a later time only waits for more parts. */
static int read_clock(struct script *s, int64_t *now_s, struct err *e)
{
    FOR_EACH_SHARD (s, !s->failed) {
        int64_t own_s = script_count(s, "SELECT toUnixTimestamp(now()) AS n");

        if (own_s == 0) {
            script_fail(s, "ClickHouse did not return its time");
        }
        *now_s = MAX(*now_s, own_s);
    }
    return script_error(s, "", e);
}

int erasure_purge_parts(struct job *job, struct erasure_purge *p, int64_t *replaced_s,
                        struct err *e)
{
    *replaced_s = 0;
    for (size_t i = 0; !p->listed && i < sizeof copies / sizeof *copies; i++) {
        int r = remove_copy(job, &copies[i], e);
        if (r != 0) {
            return r;
        }
    }
    if (!job->clickhouse->target->embedded) {
        return read_clock(job->clickhouse, replaced_s, e);
    }
    if (!p->listed && list_replaced(job->env->data, &job->kept, e) != 0) {
        return e->code;
    }
    p->listed = true;
    return any_part_remains(job->env->data, &job->kept) ? JOB_AGAIN : 0;
}
