/* Events are removed with ALTER TABLE ... DELETE, which rewrites only the parts that hold them,
 * runs in the background, and is proved by a count of zero. ClickHouse keeps that statement, so it
 * names events by UUID and never the user. Tombstones stay. The person tables are merged. */
#include "events/cleanup/erasure_purge.h"

#include <errno.h>
#include <stdio.h>

#include "events/clickhouse/statement.h"
#include "events/guard/guard.h"
#include "events/guard/parts.h"
#include "events/mutations/mutation_row.h"
#include "events/query_table/query_table.h"
#include "events/schema/activity_schema.h"
#include "events/schema/persons_schema.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define UUIDS_PER_STATEMENT "4000"
#define CODE_UNKNOWN_TABLE  60
#define SLOW_NS             (UINT64_C(600) * 1000000000)
#define REPEAT_NS           (6 * SLOW_NS)
#define MERGE_MS            3600000u
/* The query table also hides duplicates with rows that are marked as deleted. */
#define HAS_CONTENT "(is_deleted = 0 OR distinct_id != '' OR original != '')"

/* Runs and frees sql. Any table but events_v2 may be missing, and then has no rows. */
static int run(const struct erasure_purge *p, const char *table, struct buf *sql, struct buf *rows,
               struct err *e)
{
    struct sink_result result = {0};
    const struct statement statement = {
        .sql = sql, .output = rows, .cancel = p->cancel, .timeout_ms = rows == NULL ? MERGE_MS : 0};
    bool done = statement_run(p->target, &statement, &result);

    buf_free(sql);
    if (!done && rows != NULL) {
        buf_clear(rows);
    }
    return done || (result.code == CODE_UNKNOWN_TABLE && strcmp(table, EVENTS_TABLE) != 0)
               ? 0
               : err_set(e, ERR_ENGINE_UNAVAILABLE, "%s: %s", table, result.text);
}

static int select_number(const struct erasure_purge *p, const char *table, struct buf *sql,
                         int64_t *n, struct err *e)
{
    struct buf row = {0};
    int r = run(p, table, sql, &row, e);

    *n = statement_number(buf_slice(&row), "n");
    buf_free(&row);
    return r;
}

/* ---- rows ---- */

/* Selects deleted events that still have content in the table. The condition stays empty if there
 * are none. Later deletions are left out, so that the erasure ends. */
static int find_hidden(struct erasure_purge *p, const struct user_erasure *x, const char *table,
                       struct err *e)
{
    struct buf own = {0}, sql = {0}, found = {0};
    struct buf *condition = &p->condition;
    size_t count = 0;

    buf_put_cstr(&own, "project = ");
    statement_put_string(&own, slice_cstr(x->project_name));
    sql.failed = own.failed;
    buf_printf(&sql, "SELECT DISTINCT uuid FROM " EVENTS_DATABASE ".%s WHERE ", table);
    buf_put_slice(&sql, buf_slice(&own));
    buf_put_cstr(&sql, " AND " HAS_CONTENT " AND uuid IN (SELECT uuid FROM " EVENTS_DATABASE
                       "." EVENTS_TABLE " WHERE is_deleted = 1 AND ");
    buf_put_slice(&sql, buf_slice(&own));
    buf_printf(&sql,
               " AND (revision <= %lld OR toUnixTimestamp64Milli(corrected_at) <= %lld))"
               " LIMIT " UUIDS_PER_STATEMENT " SETTINGS final = 0",
               (long long)x->revision, (long long)p->began_ms);
    int r = run(p, table, &sql, &found, e);
    buf_free(condition);
    for (struct slice rows = buf_slice(&found), row; r == 0 && statement_next_row(&rows, &row);) {
        struct uuid uuid;

        if (!mutation_row_uuid(row, &uuid)) {
            r = err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
            break;
        }
        if (count++ == 0) {
            buf_put_slice(condition, buf_slice(&own));
        }
        buf_put_cstr(condition, count == 1 ? " AND " HAS_CONTENT " AND uuid IN (" : ",");
        statement_put_uuid(condition, &uuid);
    }
    buf_put_cstr(condition, count != 0 ? ")" : "");
    buf_free(&own);
    buf_free(&found);
    return r == 0 && condition->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : r;
}

static int start_deletion(struct erasure_purge *p, const struct user_erasure *x, const char *table,
                          struct err *e)
{
    struct buf sql = {0};
    int r = find_hidden(p, x, table, e);

    if (r != 0 || p->condition.len == 0) {
        return r;
    }
    if (p->target->embedded) {
        disk_reserve_release();
    }
    buf_printf(&sql, "ALTER TABLE " EVENTS_DATABASE ".%s DELETE WHERE ", table);
    buf_put_slice(&sql, buf_slice(&p->condition));
    buf_put_cstr(&sql, " SETTINGS mutations_sync = 0");
    r = run(p, table, &sql, NULL, e);
    p->table = r == 0 ? table : NULL;
    p->started_ns = os_clock_mono_ns();
    return r != 0 ? r : 1;
}

static int await_deletion(struct erasure_purge *p, struct err *e)
{
    uint64_t waited_ns = os_clock_mono_ns() - p->started_ns;
    struct buf sql = {0};
    int64_t rows;

    buf_printf(&sql, "SELECT count() AS n FROM " EVENTS_DATABASE ".%s WHERE ", p->table);
    buf_put_slice(&sql, buf_slice(&p->condition));
    buf_put_cstr(&sql, " SETTINGS final = 0");
    int r = select_number(p, p->table, &sql, &rows, e);
    if (r == 0 && (rows == 0 || waited_ns >= REPEAT_NS)) {
        p->table = NULL;
        return 0;
    }
    if (r == 0 && waited_ns >= SLOW_NS) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "ClickHouse has not finished deleting from %s; it may lack disk space",
                       p->table);
    }
    return r != 0 ? r : 1;
}

static int merge(const struct erasure_purge *p, const char *table, struct err *e)
{
    struct buf sql = {0};

    buf_printf(&sql,
               "OPTIMIZE TABLE " EVENTS_DATABASE ".%s FINAL" DISCARD_SUMMARIES
               " SETTINGS optimize_throw_if_noop = 1, optimize_skip_merged_partitions = 0",
               table);
    return run(p, table, &sql, NULL, e);
}

int erasure_purge_rows(struct erasure_purge *p, const struct user_erasure *x, struct err *e)
{
    int r = guard_is_recovering() ? 1 : p->table != NULL ? await_deletion(p, e) : 0;

    p->began_ms = p->began_ms != 0 ? p->began_ms : (int64_t)os_clock_real_ms();
    r = r != 0 ? r : start_deletion(p, x, EVENTS_TABLE, e);
    /* A backfill may have read rows before they were deleted. */
    if (r == 0 && !query_table_wait_for_copy(p->target->query_table, p->cancel)) {
        return 1;
    }
    r = r != 0 ? r : start_deletion(p, x, QUERY_TABLE, e);
    r = r != 0 ? r : merge(p, PERSONS_TABLE, e);
    return r != 0 ? r : merge(p, PERSON_IDS_TABLE, e);
}

/* ---- replaced parts ---- */

static int list_replaced(struct erasure_purge *p, struct err *e)
{
    int r = 0;

    buf_free(&p->parts);
    for (enum engine_table table = 0; r == 0 && table < ENGINE_TABLES; table++) {
        struct buf all = {0};

        r = parts_list(p->target->data, table, &all, e);
        FOR_EACH_PART (part, &all) {
            if (part->place != PLACE_DETACHED && !part_is_active(&all, part)) {
                parts_add(&p->parts, part);
            }
        }
        buf_free(&all);
    }
    return r == 0 && p->parts.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : r;
}

static bool exists(const char *data, const struct part *part)
{
    char path[OS_PATH_BYTES];
    struct os_stat st;

    part_path(path, data, part);
    return os_stat(path, &st) != -ENOENT;
}

/* The engine renames a part before it removes the files. */
static bool any_part_remains(const struct erasure_purge *p)
{
    FOR_EACH_PART (part, &p->parts) {
        struct part renamed = *part;

        (void)snprintf(renamed.name, sizeof renamed.name, "delete_tmp_%.100s", part->name);
        if (exists(p->target->data, part) || exists(p->target->data, &renamed)) {
            return true;
        }
    }
    return false;
}

static int count_external(const struct erasure_purge *p, struct err *e)
{
    struct buf sql = {0};
    int64_t parts;

    buf_put_cstr(&sql, "SELECT count() AS n FROM system.parts WHERE NOT active AND database = ");
    statement_put_string(
        &sql, slice_cstr(p->target->database != NULL ? p->target->database : EVENTS_DATABASE));
    buf_printf(&sql,
               " AND table IN ('" EVENTS_TABLE "', '" QUERY_TABLE "', '" PERSONS_TABLE
               "', '" PERSON_IDS_TABLE "') AND toUnixTimestamp(remove_time) <= %lld",
               (long long)p->replaced_s);
    int r = select_number(p, EVENTS_TABLE, &sql, &parts, e);
    return r != 0 ? r : parts != 0;
}

int erasure_purge_parts(struct erasure_purge *p, struct err *e)
{
    int r = 0;

    if (!p->listed && p->target->embedded) {
        r = list_replaced(p, e);
    } else if (!p->listed) {
        struct buf sql = {0};

        buf_put_cstr(&sql, "SELECT toUnixTimestamp(now()) AS n");
        r = select_number(p, EVENTS_TABLE, &sql, &p->replaced_s, e);
    }
    p->listed = r == 0;
    return r != 0 ? r : p->target->embedded ? any_part_remains(p) : count_external(p, e);
}

void erasure_purge_reset(struct erasure_purge *p)
{
    buf_free(&p->condition);
    buf_free(&p->parts);
    *p = (struct erasure_purge){.target = p->target, .cancel = p->cancel};
}
