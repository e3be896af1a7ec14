/* Reads a window from ClickHouse one file at a time, in the table's order.
 *
 * The cursor has a position in UUID order, a space and a position in time order. Either may be
 * empty, and releases stored only the first. The remaining rows lie after both, so the order can
 * change in the middle of a window.
 *
 * One query measures the next range, and another encodes it. The rows in the encoded bytes must
 * equal the measured count. Memory depends on the size of a file, not on that of the window. */
#define ZLIB_CONST
#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>
#include <zlib.h>

#include "events/clickhouse/script.h"
#include "events/schema/events_schema.h"
#include "os/os.h"
#include "pipeline/export_internal.h"
#include "pipeline/loss_check.h"
#include "pipeline/parquet.h"
#include "json/read.h"

#define FILE_BYTES   (INT64_C(32) << 20) /* before compression */
#define ROW_OVERHEAD 400                 /* the column names and punctuation of a JSON line */
#define FILE_ROWS    (FILE_BYTES / ROW_OVERHEAD)
#define READERS_MAX  2
#define GZIP_LEVEL   3
#define GZIP_WINDOW  (MAX_WBITS + 16)

#define TIME       "fromUnixTimestamp64Milli(toInt64(%" PRId64 "), 'UTC')"
#define PROJECT(q) script_quote(&(q)->script, slice_cstr((q)->x->run->row.project_name))
#define SETTINGS                                        \
    " SETTINGS max_threads = 1, max_block_size = 4096," \
    " do_not_merge_across_partitions_select_final = 0"
#define AS_PARQUET                                  \
    ", output_format_parquet_string_as_string = 1," \
    " output_format_parquet_compression_method = 'zstd' FORMAT Parquet"
#define AS_JSON_LINES \
    ", date_time_output_format = 'iso', output_format_parallel_formatting = 0 FORMAT JSONEachRow"

/* All windows end at the same moments, so the pipelines take turns to bound their memory. */
static atomic_int readers;

struct reading {
    struct export_step *x;
    struct script script;
    int64_t earliest_ms;
    bool sorted;
    const char *at[2]; /* the cursor, indexed by `sorted` */
    char through[POSITION_BYTES];
};

static int run_query(struct reading *q, bool verbatim, struct err *e)
{
    struct script *s = &q->script;

    s->target = q->x->run->all->clickhouse;
    s->cancel = q->x->run->cancel;
    s->verbatim = verbatim;
    s->output_bytes_max = EXPORT_OBJECT_MAX;
    if (script_send(s) && s->output.len == 0) {
        script_fail(s, "the result is empty");
    }
    if (s->failed && s->result.code == CODE_MEMORY_LIMIT) {
        q->x->state->file_rows = q->x->state->file_rows / 2 + 1;
    }
    return script_error(s, "ClickHouse: ", e);
}

/* Finds the oldest late row, so that the other queries can skip everything before it. */
static int find_earliest(struct reading *q, struct err *e)
{
    const struct export_run *w = &q->x->window;

    q->earliest_ms = w->start_ms;
    if (w->mark == w->previous_mark || w->start_ms == q->x->bucket.settings.start_ms) {
        return 0;
    }
    buf_printf(
        &q->script.sql,
        "SELECT count() AS n, toUnixTimestamp64Milli(min(received_at)) AS ms FROM " TABLE_NAME
        " WHERE event_id > %" PRId64 " AND event_id <= %" PRId64 " AND received_at >= " TIME
        " AND received_at < " TIME " AND project = %s",
        w->previous_mark, w->mark, q->x->bucket.settings.start_ms, w->start_ms, PROJECT(q));
    int r = run_query(q, false, e);
    if (script_column(&q->script, "n") > 0) {
        q->earliest_ms = script_column(&q->script, "ms");
    }
    return r;
}

int export_is_outdated(struct export_step *x, bool *outdated, struct err *e)
{
    const struct export_run *w = &x->window;
    struct reading q = {.x = x};
    int64_t mutated = 0;
    int r =
        sql_numbers(x->run->db,
                    "SELECT 1 FROM mutation_audit WHERE project = ?1 AND revision > ?2"
                    " AND event_id <= ?3 LIMIT 1",
                    SQL_ARGS(SQL_INT(x->run->row.project), SQL_INT(w->revision), SQL_INT(w->mark)),
                    &mutated, e);

    if (r == 0 && mutated != 0) {
        buf_printf(&q.script.sql,
                   "SELECT count() AS n FROM " TABLE_NAME " WHERE revision > %" PRId64
                   " AND event_id <= %" PRId64 " AND received_at >= " TIME
                   " AND received_at < " TIME " AND (received_at >= " TIME " OR event_id > %" PRId64
                   ") AND project = %s",
                   w->revision, w->mark, x->bucket.settings.start_ms, w->end_ms, w->start_ms,
                   w->previous_mark, PROJECT(&q));
        r = run_query(&q, false, e);
    }
    *outdated = r == 0 && script_column(&q.script, "n") != 0;
    script_end(&q.script);
    return r;
}

/* All revisions of an event share its receipt time, so that may be filtered before FINAL. */
static void put_window(struct reading *q)
{
    const struct export_run *w = &q->x->window;

    buf_printf(&q->script.sql,
               " FROM " TABLE_NAME " FINAL PREWHERE received_at >= " TIME " AND received_at < " TIME
               " WHERE is_deleted = 0 AND event_id <= %" PRId64 " AND (received_at >= " TIME
               " OR event_id > %" PRId64 ")",
               q->earliest_ms, w->end_ms, w->mark, w->start_ms, w->previous_mark);
    /* Under FINAL, a condition on the time alone does not skip monthly partitions. */
    buf_printf(&q->script.sql,
               " AND (length(_partition_id) != 6 OR _partition_id BETWEEN toString(toYYYYMM(" TIME
               "))"
               " AND toString(toYYYYMM(" TIME "))) AND project = %s",
               q->earliest_ms, w->end_ms, PROJECT(q));
}

static void put_remaining(struct reading *q)
{
    put_window(q);
    statement_put_range(&q->script.sql, q->at[false], "");
    statement_put_range(&q->script.sql, q->at[true], q->through);
}

/* Takes the longest range that fits a file, and at least one row. */
static int measure_range(struct reading *q, struct export_file *out, struct err *e)
{
    int64_t *limit = &q->x->state->file_rows;

    *limit = *limit > 0 && *limit < FILE_ROWS ? *limit : FILE_ROWS;
    buf_printf(&q->script.sql,
               "SELECT count() AS n, argMax(%s, before) AS last FROM ("
               "SELECT *, sum(size) OVER (ORDER BY %s) - size AS before FROM ("
               "SELECT received_at, uuid, byteSize(" EVENTS_VIEW_COLUMNS ") + %d AS size",
               SCAN_POSITION(q->sorted), SCAN_KEY(q->sorted), ROW_OVERHEAD);
    put_remaining(q);
    buf_printf(&q->script.sql,
               " ORDER BY project, %s LIMIT %" PRId64 ")) WHERE before < %" PRId64 SETTINGS,
               SCAN_KEY(q->sorted), *limit, FILE_BYTES);
    int r = run_query(q, false, e);
    out->rows = script_column(&q->script, "n");
    if (r == 0 && !script_text(&q->script, "last", q->through, sizeof q->through)) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse: the result is malformed");
    }
    (void)snprintf(out->cursor, sizeof out->cursor, "%s %s", q->sorted ? q->at[false] : q->through,
                   q->sorted ? q->through : q->at[true]);
    return r;
}

/* Deletions may lower the count while a window is written, but nothing may raise it. */
static int check_total(struct reading *q, struct err *e)
{
    buf_put_cstr(&q->script.sql, "SELECT count() AS n");
    put_window(q);
    buf_put_cstr(&q->script.sql, SETTINGS);
    int r = run_query(q, false, e);
    if (r == 0 && script_column(&q->script, "n") > q->x->window.rows) {
        return err_set(e, ERR_CHECKSUM_MISMATCH, "ClickHouse has more rows than were written");
    }
    return r;
}

/* Returns -1 unless every line is a complete event. */
static int64_t count_lines(struct slice rest)
{
    struct slice line, last_column;
    int64_t count = 0;

    for (; statement_next_row(&rest, &line); count++) {
        if (!json_member(line, SLICE("corrected_at"), &last_column) ||
            line.ptr[line.len - 1] != '}') {
            return -1;
        }
    }
    return rest.len == 0 ? count : -1;
}

static int gzip(struct slice text, struct buf *out, struct err *e)
{
    z_stream z = {.next_in = (const Bytef *)text.ptr, .avail_in = (uInt)text.len};
    int status =
        deflateInit2(&z, GZIP_LEVEL, Z_DEFLATED, GZIP_WINDOW, MAX_MEM_LEVEL, Z_DEFAULT_STRATEGY);

    while (status == Z_OK && buf_reserve(out, 64u << 10)) {
        z.next_out = (Bytef *)out->ptr + out->len;
        z.avail_out = (uInt)(out->cap - out->len);
        status = deflate(&z, Z_FINISH);
        out->len = z.total_out;
    }
    (void)deflateEnd(&z);
    return status == Z_STREAM_END ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for a file");
}

static int encode_range(struct reading *q, struct export_file *out, struct err *e)
{
    bool parquet = q->x->bucket.settings.parquet;

    /* Parquet readers and ClickHouse versions disagree on the UUID type. */
    buf_put_cstr(&q->script.sql,
                 "SELECT * REPLACE(toString(uuid) AS uuid) FROM (SELECT " EVENTS_VIEW_COLUMNS);
    put_remaining(q);
    buf_printf(&q->script.sql, ")" SETTINGS "%s", parquet ? AS_PARQUET : AS_JSON_LINES);
    int r = run_query(q, true, e);
    if (r != 0) {
        return r;
    }
    struct slice bytes = buf_slice(&q->script.output);
    if ((parquet ? parquet_row_count(bytes) : count_lines(bytes)) != out->rows) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "ClickHouse: a file does not hold the %" PRId64 " rows counted before",
                       out->rows);
    }
    q->x->state->file_rows = out->rows + out->rows / 4 + 1;
    if (!parquet) {
        return gzip(bytes, &out->bytes, e);
    }
    script_take_output(&q->script, &out->bytes);
    return 0;
}

/* ---- lost events ---- */

/* Returns the window's count from before the last check, or -1. */
static int64_t counted_events(const struct export_step *x)
{
    const struct export_counts *counts = &x->state->counts;
    const struct export_run *w = &x->window;

    if (w->mark != counts->mark || w->start_ms < counts->start_ms || w->end_ms > counts->end_ms) {
        return -1;
    }
    return counts->events[(w->start_ms - counts->start_ms) / x->bucket.settings.every_ms];
}

/* Counts this window and the following ones that will have its mark. All revisions of an event have
 * its ID, so this needs no FINAL. A wrong count only costs the window a check of its own. */
static int count_windows(struct reading *q, struct export_counts *out, struct err *e)
{
    const struct export_run *w = &q->x->window;
    int64_t every_ms = q->x->bucket.settings.every_ms;
    int64_t windows = MIN(MAX((w->marked_ms - w->start_ms) / every_ms, 1), EXPORT_COUNTED_MAX);

    *out = (struct export_counts){
        .start_ms = w->start_ms, .end_ms = w->start_ms + windows * every_ms, .mark = w->mark};
    buf_printf(&q->script.sql,
               "SELECT greatest(toUnixTimestamp64Milli(received_at) - %" PRId64 ", 0) DIV %" PRId64
               " AS slot, groupBitmap(event_id) - groupBitmapIf(event_id, is_deleted = 1) AS n"
               " FROM " TABLE_NAME " WHERE received_at >= " TIME " AND received_at < " TIME
               " AND event_id <= %" PRId64 " AND (received_at >= " TIME " OR event_id > %" PRId64
               ") AND project = %s GROUP BY slot SETTINGS max_threads = 1",
               w->start_ms, every_ms, q->earliest_ms, out->end_ms, w->mark, w->start_ms,
               w->previous_mark, PROJECT(q));
    q->script.verbatim = false;
    q->script.timeout_ms = SCRIPT_SLOW_MS;
    (void)script_send(&q->script);
    for (struct slice rest = buf_slice(&q->script.output), row; statement_next_row(&rest, &row);) {
        int64_t slot = statement_number(row, "slot");

        if (slot >= 0 && slot < windows) {
            out->events[slot] = statement_number(row, "n");
        }
    }
    return script_error(&q->script, "ClickHouse: ", e);
}

/* ---- one file ---- */

static int read_file(struct export_step *x, struct export_file *out, struct export_counts *counts,
                     struct err *e)
{
    struct reading q = {.x = x, .sorted = scans_by_time(x->run->all->clickhouse)};
    char cursor[sizeof out->cursor], *by_time = cursor;

    (void)snprintf(cursor, sizeof cursor, "%.*s", (int)x->window.last_uuid.len,
                   x->window.last_uuid.len != 0 ? x->window.last_uuid.ptr : "");
    q.at[false] = strsep(&by_time, " ");
    q.at[true] = by_time != NULL ? by_time : "";
    if (x->run->all->clickhouse == NULL) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "the engine is off and clickhouse_url is not set");
    }
    while (atomic_fetch_add(&readers, 1) >= READERS_MAX && !atomic_load(x->run->cancel)) {
        atomic_fetch_sub(&readers, 1);
        (void)os_poll_in(-1, 20);
    }
    int r = find_earliest(&q, e);
    r = r != 0 ? r : measure_range(&q, out, e);
    if (r == 0 && out->rows > 0) {
        r = encode_range(&q, out, e);
    } else if (r == 0 && x->window.file_count > 0) {
        r = check_total(&q, e);
    }
    if (r == 0 && counted_events(x) < 0) {
        r = count_windows(&q, counts, e);
    }
    script_end(&q.script);
    atomic_fetch_sub(&readers, 1);
    return r;
}

int export_next_file(struct export_step *x, struct export_file *out, struct err *e)
{
    const struct export_run *w = &x->window;
    const struct event_range range = {.project = x->run->row.project,
                                      .from_ms = x->bucket.settings.start_ms,
                                      .all_from_ms = w->start_ms,
                                      .end_ms = w->end_ms,
                                      .after_id = w->previous_mark,
                                      .through_id = w->mark};
    struct export_counts counts = x->state->counts;
    int64_t counted = counted_events(x);
    int r = loss_check_known(x->run->db, &range, e);

    *out = (struct export_file){0};
    r = r != 0 ? r : read_file(x, out, &counts, e);
    if (r == 0 && (counted < 0 || (out->rows == 0 && w->rows != counted))) {
        r = loss_check_now(x->run->db, &range, x->run->cancel, e);
    }
    x->state->counts = r == 0 ? counts : (struct export_counts){0};
    return r;
}
