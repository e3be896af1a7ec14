/* Reads the UUIDs that ClickHouse holds under the event ids that restores have skipped.
 *
 * They go into a Bloom filter, so that capture looks up only likely duplicates. The filter is in
 * memory and is read again at each start. It ignores projects; the lookup does not. */
#include "events/clickhouse/statement.h"
#include "events/ingest/internal.h"
#include "events/mutations/mutation_row.h"
#include "events/schema/events_schema.h"
#include "store/restored.h"
#include "worker/worker.h"

#define PAGE_ROWS     100000
#define ROW_BYTES_MAX 100

static int put_gap(void *sql, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    buf_printf(sql, " OR event_id >= %lld AND event_id < %lld", sqlite3_column_int64(row, 0),
               sqlite3_column_int64(row, 1));
    return 0;
}

static int add_rows(struct gap_filter *g, struct slice rows, struct err *e)
{
    size_t count = 0;

    for (struct slice row; statement_next_row(&rows, &row); count++) {
        struct uuid uuid;
        int r = mutation_row_uuid(row, &uuid)
                    ? pruned_filter_add(&g->uuids, 0, &uuid, e)
                    : err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an invalid UUID");

        if (r != 0) {
            return r;
        }
        g->last_id = statement_number(row, "event_id");
    }
    g->complete = count < PAGE_ROWS;
    return 0;
}

static int read_page(struct worker *worker, struct gap_filter *g, struct err *e)
{
    struct buf sql = {0}, rows = {0};
    struct sink_result result;
    const struct statement select = {.sql = &sql,
                                     .output = &rows,
                                     .output_bytes_max = (uint64_t)PAGE_ROWS * ROW_BYTES_MAX,
                                     .cancel = worker_cancel(worker),
                                     .unchecked = true};

    buf_put_cstr(&sql, "SELECT uuid, event_id FROM " EVENTS_DATABASE "." EVENTS_TABLE " WHERE (0");
    int r = store_each_gap(store_reader_db(worker_reader(worker)), put_gap, &sql, e);
    buf_printf(&sql, ") AND event_id > %lld ORDER BY event_id LIMIT %d SETTINGS final = 0",
               (long long)g->last_id, PAGE_ROWS);
    if (r == 0) {
        r = statement_run(g->target, &select, &result)
                ? add_rows(g, buf_slice(&rows), e)
                : err_set(e, ERR_ENGINE_UNAVAILABLE,
                          "cannot read the UUIDs of events from after the backup: %s", result.text);
    }
    buf_free(&sql);
    buf_free(&rows);
    return r;
}

static uint64_t step(struct worker *worker, void *ctx)
{
    struct gap_filter *g = ctx;
    struct err e = {0};

    if (!g->complete && read_page(worker, g, &e) != 0) {
        return worker_failed(worker, e.text);
    }
    worker_succeeded(worker);
    return g->complete ? WORKER_IDLE : 0;
}

static int note_gap(void *found, struct sqlite3_stmt *row, struct err *e)
{
    (void)row;
    (void)e;
    *(bool *)found = true;
    return 0;
}

int capture_start_gap_filter(struct capture *c, struct http_server *server, struct worker **out,
                             struct err *e)
{
    const struct worker_options options = {.name = "restored-uuids",
                                           .data = c->clickhouse->data,
                                           .store = c->store,
                                           .server = server,
                                           .step = step,
                                           .ctx = &c->gaps};
    int r = store_each_gap(store_db(c->store), note_gap, &c->gaps.active, e);

    c->gaps.target = c->clickhouse;
    return r != 0 || !c->gaps.active ? r : worker_start(&options, out, e);
}

bool gap_filter_maybe(const struct gap_filter *g, const struct uuid *uuid)
{
    return !g->complete || pruned_filter_maybe(&g->uuids, 0, uuid);
}
