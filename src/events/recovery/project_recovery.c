/* The staged events are read by month, in pages of their table's key. An event is inserted unless
 * it is suppressed or the destination has any row of it, so nothing newer is replaced and a
 * repeated run inserts only the rest. */
#include "events/recovery/project_recovery.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/timefmt.h"
#include "events/parts/guard_internal.h"
#include "events/schema/persons_schema.h"
#include "events/schema/property_schema.h"
#include "store/mutations/suppression.h"
#include "store/projects/event_retention.h"
#include "store/projects/project_deletion.h"
#include "json/read.h"

#define PAGE_ROWS        4000 /* their UUIDs fit in one statement */
#define BATCH_BYTES      (8u << 20)
#define OUTPUT_BYTES_MAX (128u << 20)

#define REVISIONS RECOVERY_DATABASE ".revisions"

struct candidate {
    struct uuid uuid; /* first, for compare_uuids */
    int64_t received_ms;
    unsigned shard; /* its home, counted from 1 */
    bool present;
};

struct run {
    struct project_recovery *request;
    struct sqlite3 *db;
    struct sqlite3_stmt *suppression;
    struct script source, destination;
    struct returning_event event;
    int64_t created_ms; /* older events are of a deleted project */
    int64_t expired_ms; /* the retention deletes older events */
    uint64_t month;
    bool sorted;                                         /* the staged table is in time order */
    char after[POSITION_BYTES], through[POSITION_BYTES]; /* the page's range */
    struct shard_layout layout;
    size_t count, batch_bytes;
    struct {
        struct buf rows;
        size_t count;
    } batch[SHARDS_MAX];
    struct candidate page[PAGE_ROWS];
};

static int compare_uuids(const void *a, const void *b)
{
    return uuid_cmp(a, b);
}

static int unexpected_row(struct err *e)
{
    return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
}

/* ---- the destination ---- */

static void note_retention(void *ctx, const struct event_retention *retention)
{
    struct run *t = ctx;
    int64_t cutoff_ms = retention->days > 0 ? event_retention_cutoff(retention->days) : 0;

    t->expired_ms = cutoff_ms > retention->deleting_ms ? cutoff_ms : retention->deleting_ms;
}

static int check_destination(struct run *t, struct err *e)
{
    struct slice name = t->event.project[1];
    int64_t found[2] = {0};
    int r = sql_numbers(t->db,
                        "SELECT id, iif(" PROJECT_ID_WAS_USED ", created_ms, 0) FROM projects"
                        " WHERE name = ?1 AND " PROJECT_IS_LIVE("id"),
                        SQL_ARGS(SQL_TEXT(name)), found, e);

    if (r == 0 && found[0] == 0) {
        return err_set(e, ERR_NOT_FOUND,
                       "there is no project %.*s; create one, and name it with --into",
                       (int)name.len, name.ptr);
    }
    t->request->into_id = found[0];
    t->created_ms = t->request->into.len == 0 ? found[1] : 0;
    if (r == 0 && !script_may(&t->destination, t->destination.use)) {
        return err_set(e, ERR_CONFLICT, "%s", t->destination.result.text);
    }
    r = r != 0 ? r : shard_layout_read(t->db, &t->layout, e);
    /* The table can still list a shard that was taken away unused. */
    t->layout.count = MIN(t->layout.count, shard_count(t->destination.target));
    return r != 0 ? r : event_retention_each(t->db, found[0], note_retention, t, e);
}

/* An expired event can be present while its deletion is in progress. */
static int check_age(const struct run *t, const struct candidate *c, struct err *e)
{
    char time[TIMEFMT_MS_LEN + 1];

    if (!c->present && c->received_ms < t->created_ms) {
        return err_set(e, ERR_CONFLICT,
                       "the backup has events of a deleted project with this ID. To give them to "
                       "the present one, name it with --into");
    }
    if (c->received_ms < t->expired_ms) {
        timefmt_ms(time, (uint64_t)t->expired_ms);
        return err_set(e, ERR_CONFLICT,
                       "the project's retention would delete some of the events, or is still "
                       "deleting them. Lengthen or clear it and run `tallyman wait`, or leave them "
                       "out with --from %.10s",
                       time);
    }
    return 0;
}

/* Appends a condition for one shard's missing events, or with 0 for all. Returns their number. */
static size_t put_missing_uuids(const struct run *t, unsigned shard, struct buf *sql)
{
    size_t count = 0;

    for (const struct candidate *c = t->page; c < t->page + t->count; c++) {
        if (!c->present && (shard == 0 || shard == c->shard)) {
            buf_put_cstr(sql, count++ == 0 ? " AND uuid IN (" : ",");
            statement_put_uuid(sql, &c->uuid);
        }
    }
    buf_put_char(sql, ')');
    return count;
}

/* In time order, a backup can have a UUID under two receipt times. */
static void sort_page(struct run *t)
{
    size_t kept = 0;

    qsort(t->page, t->count, sizeof *t->page, compare_uuids);
    for (size_t i = 0; i < t->count; i++) {
        if (kept == 0 || compare_uuids(&t->page[kept - 1], &t->page[i]) != 0) {
            t->page[kept++] = t->page[i];
        }
    }
    t->count = kept;
}

/* Returns the number of the page's events that the destination lacks, or an error. */
static int find_missing(struct run *t, struct err *e)
{
    struct script *s = &t->destination;
    int missing = 0, r = 0;

    sort_page(t);
    buf_put_cstr(&s->sql, "SELECT DISTINCT uuid FROM " TABLE_NAME " WHERE project = ");
    statement_put_string(&s->sql, t->event.project[1]);
    (void)put_missing_uuids(t, 0, &s->sql);
    if (!script_run(s, READ_SETTINGS)) {
        return script_error(s, "", e);
    }
    for (struct slice rest = buf_slice(&s->output), row; statement_next_row(&rest, &row);) {
        struct uuid uuid;
        struct candidate *c = statement_uuid(row, "uuid", &uuid)
                                  ? bsearch(&uuid, t->page, t->count, sizeof *c, compare_uuids)
                                  : NULL;
        if (c == NULL) {
            return unexpected_row(e);
        }
        c->present = true;
        t->request->present++;
    }
    for (const struct candidate *c = t->page; r == 0 && c < t->page + t->count; c++) {
        missing += !c->present;
        r = t->request->step == RECOVERY_COUNT_QUEUED ? 0 : check_age(t, c, e);
    }
    return r != 0 ? r : missing;
}

static int insert_rows(struct run *t, struct err *e)
{
    struct script *s = &t->destination;

    FOR_EACH_SHARD (s, !s->failed) {
        if (t->batch[nth].count != 0) {
            buf_printf(&s->sql, "INSERT INTO " TABLE_NAME " (%s) FORMAT RowBinary", ALL_COLUMNS);
            s->sql.failed |= t->batch[nth].rows.failed;
            (void)script_insert(s, buf_slice(&t->batch[nth].rows), t->batch[nth].count, true);
        }
        buf_free(&t->batch[nth].rows);
        t->batch[nth].count = 0;
    }
    t->batch_bytes = 0;
    return script_error(s, "", e);
}

/* ---- the backup ---- */

/* Continues a SELECT with the staged events whose month compares to t->month in this way. */
static void put_staged(struct run *t, const char *comparison)
{
    struct buf *sql = &t->source.sql;

    buf_printf(sql,
               " FROM %s FINAL WHERE is_deleted = 0 AND project = %s"
               " AND toYYYYMM(received_at) %s %" PRIu64 " AND toUnixTimestamp64Milli(received_at)"
               " BETWEEN %" PRId64 " AND %" PRId64 " AND revision >= joinGet('" REVISIONS
               "', 'newest', uuid)",
               t->request->step == RECOVERY_COUNT_QUEUED ? RECOVERY_QUEUED : STAGED,
               script_quote(&t->source, t->event.project[0]), comparison, t->month,
               t->request->from_ms, t->request->until_ms - 1);
    statement_put_range(sql, t->after, t->through);
}

static int source_error(const struct run *t, struct err *e)
{
    return script_error(&t->source, "cannot read the backup's events: ", e);
}

static int select_page(struct run *t, struct err *e)
{
    struct buf *sql = &t->source.sql;

    memcpy(t->after, t->through, sizeof t->after);
    t->through[0] = '\0';
    buf_printf(sql,
               "SELECT %s AS position, uuid, revision, toUnixTimestamp64Milli(received_at) AS ms,"
               " byteSize(%s) AS bytes, " CHANGED_MS " AS changed_ms, event_id, " SHARD_ROUTE_SQL
               " AS route, joinGet('" RECOVERY_UNDONE "', 'revision', uuid) AS undone",
               SCAN_POSITION(t->sorted),
               t->request->step == RECOVERY_INSERT ? ALL_COLUMNS : "uuid");
    for (int i = 0; i < 2; i++) {
        buf_printf(sql, ", lower(hex(" ID_HASH("%s", USER_OF_ROW) ")) AS hash%d",
                   script_quote(&t->source, t->event.project[i]), i);
    }
    put_staged(t, "=");
    script_run(&t->source, " ORDER BY %s LIMIT %d" READ_SETTINGS ", max_block_size = %d",
               SCAN_KEY(t->sorted), PAGE_ROWS, PAGE_ROWS);
    return source_error(t, e);
}

/* Fills the page with events that may return. Returns 1, 0 at the end of the month, or an error. */
static int read_page(struct run *t, struct err *e)
{
    struct returning_event *event = &t->event;
    int64_t bytes = 0;
    int r = select_page(t, e);
    struct slice rest = buf_slice(&t->source.output), row;

    t->count = 0;
    while (r >= 0 && t->count < PAGE_ROWS && bytes < BATCH_BYTES &&
           statement_next_row(&rest, &row)) {
        if (!statement_uuid(row, "uuid", &event->uuid) ||
            !statement_uuid(row, "hash0", &event->id_hash[0]) ||
            !statement_uuid(row, "hash1", &event->id_hash[1]) ||
            !json_member_text(row, SLICE("position"), t->through, sizeof t->through)) {
            return unexpected_row(e);
        }
        event->revision = statement_number(row, "revision");
        event->undone_revision = statement_number(row, "undone");
        event->received_ms = statement_number(row, "ms");
        event->changed_ms = statement_number(row, "changed_ms");
        event->id = statement_number(row, "event_id");
        r = suppression_covers(t->db, &t->suppression, event, e);
        int64_t id = event->id, still_queued = 0;
        if (r == 0 && t->request->step == RECOVERY_COUNT_QUEUED) {
            r = sql_numbers(t->db, "SELECT 1 FROM events WHERE id = ?1 AND project = ?2",
                            SQL_ARGS(SQL_INT(id), SQL_INT(t->request->into_id)), &still_queued, e);
        }
        if (r == 0 && still_queued == 0) {
            unsigned home = shard_home(&t->layout, id, (uint64_t)statement_number(row, "route"));

            t->page[t->count++] = (struct candidate){event->uuid, event->received_ms, home, false};
            bytes += statement_number(row, "bytes");
        }
        t->request->suppressed += r == 1;
    }
    return r < 0 ? r : t->through[0] != '\0';
}

static int fetch_missing(struct run *t, unsigned index, struct err *e)
{
    struct script *s = &t->source;

    buf_printf(&s->sql, "SELECT %s, * EXCEPT project", script_quote(s, t->event.project[1]));
    put_staged(t, "=");
    size_t count = put_missing_uuids(t, index + 1, &s->sql);
    if (count == 0) {
        buf_clear(&s->sql);
        return 0;
    }
    s->verbatim = true;
    script_run(s, " LIMIT 1 BY uuid" READ_SETTINGS " FORMAT RowBinary");
    s->verbatim = false;
    buf_put_slice(&t->batch[index].rows, buf_slice(&s->output));
    t->batch[index].count += count;
    t->batch_bytes += s->output.len;
    return s->failed || t->batch_bytes < BATCH_BYTES ? source_error(t, e) : insert_rows(t, e);
}

static int recover_month(struct run *t, struct err *e)
{
    int r;

    while ((r = read_page(t, e)) == 1) {
        r = t->count == 0 ? 0 : find_missing(t, e);
        t->request->missing += r > 0 ? (uint64_t)r : 0;
        if (r > 0 && t->request->step == RECOVERY_INSERT) {
            for (unsigned i = 0; r >= 0 && i < shard_count(t->destination.target); i++) {
                r = fetch_missing(t, i, e);
            }
        }
        if (r < 0) {
            return r;
        }
    }
    return r != 0 ? r : insert_rows(t, e);
}

/* FINAL does not hide a row whose next revision is in another partition or under another time. */
static void prepare_source(struct run *t)
{
    struct script *s = &t->source;

    script_run(s, RECOVERY_CREATE_UNDONE); /* The backup's database may be old or unreadable. */
    script_run(s, "DROP TABLE IF EXISTS " REVISIONS " SYNC");
    script_run(s,
               "CREATE TABLE " REVISIONS
               " (uuid UUID, newest UInt64) ENGINE = Join(ANY, LEFT, uuid) AS SELECT uuid,"
               " max(revision) FROM " STAGED " WHERE revision > 0 AND project = %s GROUP BY uuid",
               script_quote(s, t->event.project[0]));
    t->sorted = script_count(s, "SELECT count() AS n FROM system.columns WHERE database = "
                                "'" RECOVERY_DATABASE "' AND name = '" PROPERTY_VERSION "'") != 0;
}

static int recover(struct run *t, struct err *e)
{
    int r = check_destination(t, e);

    if (r != 0 || t->request->step == RECOVERY_CHECK) {
        return r;
    }
    prepare_source(t);
    while (r == 0) {
        t->after[0] = '\0';
        buf_put_cstr(&t->source.sql, "SELECT min(toYYYYMM(received_at)) AS n");
        put_staged(t, ">");
        t->month = (uint64_t)script_count(&t->source, READ_SETTINGS);
        if (t->month == 0) {
            return source_error(t, e);
        }
        r = recover_month(t, e);
    }
    return r;
}

int project_recovery_run(struct project_recovery *request, const struct clickhouse_options *target,
                         struct sqlite3 *db, const atomic_bool *cancel, struct err *e)
{
    char socket[OS_PATH_BYTES];
    const struct clickhouse_options own = {
        .url = "http://engine", .unix_socket = socket, .user = "", .embedded = true};

    if (target == NULL) {
        return err_set(e, ERR_CONFLICT, "%s", hold_text(HOLD_OFF));
    }
    int r = path_join(socket, target->data, RECOVERY_DIR "/engine/engine.sock", e);
    struct run *t = r != 0 ? NULL : calloc(1, sizeof *t);
    if (t == NULL) {
        return r != 0 ? r : err_set(e, ERR_NO_MEMORY, "out of memory for a recovery");
    }
    t->request = request;
    t->db = db;
    t->event.project[0] = request->project;
    t->event.project[1] = request->into.len != 0 ? request->into : request->project;
    t->source = (struct script){.target = target->embedded ? target : &own,
                                .cancel = cancel,
                                .timeout_ms = SCRIPT_SLOW_MS,
                                .output_bytes_max = OUTPUT_BYTES_MAX};
    t->destination =
        (struct script){.target = target, .cancel = cancel, .use = USE_WRITE | USE_SPACE};
    r = guard_begin_recovery(e);
    if (r == 0) {
        r = recover(t, e);
        guard_recovering = false;
    }
    sqlite3_finalize(t->suppression);
    script_end(&t->source);
    script_end(&t->destination);
    for (unsigned i = 0; i < SHARDS_MAX; i++) {
        buf_free(&t->batch[i].rows);
    }
    free(t);
    return r;
}
