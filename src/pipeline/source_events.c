/* The source `events`. A position is an event id, so the commit that accepts an event also queues
 * it for every webhook.
 *
 * Normally SQLite has all that is needed (store/held.h). For evicted events and replays, a range is
 * read from SQLite and then from ClickHouse, and merged by id. Events only move in that direction,
 * so none can be missed by both reads. */
#include <stdio.h>
#include <stdlib.h>

#include "base/problem.h"
#include "events/clickhouse/event_parts.h"
#include "events/clickhouse/page_rows.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/clickhouse/script.h"
#include "events/schema/events_schema.h"
#include "pipeline/event_item.h"
#include "pipeline/loss_check.h"
#include "store/pipelines/held.h"
#include "store/projects/control.h"
#include "store/queue/imports.h"

/* The table is not ordered by event id, so a query may scan the project and should bring much. */
#define REMOTE_ROWS_MAX      10000
#define REMOTE_BYTES_MAX     (16u << 20)
#define REMOTE_ROW_BYTES_MAX (512u << 20)
/* Across all webhooks, so that ClickHouse keeps room for inserts and other queries. */
#define REMOTE_READS_MAX 2

static atomic_uint remote_reads;

#define LAST_REVISION "SELECT value FROM meta WHERE name = 'last_revision'"
/* An undo counts in the high bits, once it has cleared the queue. */
#define MUTATIONS_WAITING                                                             \
    "SELECT count(*) + (SELECT count(*) << 32 FROM imports INDEXED BY imports_undone" \
    " WHERE step > 0 AND step > 1 AND project = ?1) FROM mutation_outbox WHERE project = ?1"

static int64_t id_of(const struct position *position)
{
    return strtoll(position->text, NULL, 10);
}

static struct position position_at(int64_t id)
{
    struct position position = {0};

    (void)snprintf(position.text, sizeof position.text, "%lld", (long long)id);
    return position;
}

static int read_head(const struct pipelines *all, struct sqlite3 *db, struct position *out,
                     struct err *e)
{
    int64_t id = 0;
    int r = db_number(db, "SELECT value - 1 FROM meta WHERE name = 'next_event_id'", 0, &id, e);

    (void)all;
    *out = position_at(id);
    return r;
}

static bool is_position(const char *text)
{
    return text[0] != '-' && strcmp(position_at(strtoll(text, NULL, 10)).text, text) == 0;
}

/* ---- SQLite ---- */

struct local_read {
    struct page *page;
    struct event_parts parts;
};

/* Ends the page at a damaged copy, and has it completed from ClickHouse. */
static int replace_damaged(struct page *page, int64_t id)
{
    static const struct problem_kind damaged = {
        .code = "held_event_damaged",
        .title = "An event held for a webhook is damaged",
        .remedy = "Check the disk and run `tallyman verify`. The webhook reads the event from "
                  "ClickHouse instead. A restart clears this problem."};

    problem_raise(&damaged, "", "event %lld has a wrong checksum", (long long)id);
    if (!page->from_clickhouse && !page->peek) {
        atomic_fetch_add(&remote_reads, 1);
    }
    page->from_clickhouse = page->more = true;
    return 1;
}

static int add_local(void *ctx, const struct held_event *held, struct err *e)
{
    struct local_read *read = ctx;
    const struct queue_event *event = &held->event;
    int64_t id = held->id;

    if (!page_advance(read->page, position_at(id))) {
        return 1;
    }
    if (held->damaged) { /* delivery reports those that are still queued */
        return held->delivered ? replace_damaged(read->page, id) : 0;
    }
    if (!page_wants(read->page, event->event)) {
        return 0;
    }
    int r = event_parts_read(&read->parts, event, e);
    if (r == 0) {
        event_item_add(read->page, &(struct event_item){.id = id,
                                                        .columns = *event,
                                                        .properties = read->parts.properties,
                                                        .context = read->parts.context});
    }
    return r;
}

/* Runs in one snapshot. Lowers *through to where ClickHouse is needed, if it is, and then counts
 * itself in remote_reads. */
static int read_local(struct page *page, int64_t *through, struct err *e)
{
    enum { EVICTED_THROUGH, HAS_DELIVERED, REVISION, WAITING, COLUMNS };
    int64_t state[COLUMNS] = {0}, after = id_of(&page->after);
    struct local_read read = {.page = page};
    int r = sql_numbers(page->db,
                        "SELECT (SELECT evicted_through FROM held_totals WHERE project = ?1),"
                        " ?1 IN (SELECT project FROM delivery_state), (" LAST_REVISION "),"
                        " (" MUTATIONS_WAITING ")",
                        SQL_ARGS(SQL_INT(page->pipeline->project)), state, e);

    page->revision = state[REVISION];
    page->mutations_waiting = state[WAITING];
    page->from_clickhouse = page->past ? state[HAS_DELIVERED] != 0 : after < state[EVICTED_THROUGH];
    if (page->from_clickhouse && !page->peek) {
        page->postponed = atomic_fetch_add(&remote_reads, 1) >= REMOTE_READS_MAX;
        page->items_max = REMOTE_ROWS_MAX;
        page->bytes_max = REMOTE_BYTES_MAX;
        *through = page->through.text[0] == '\0' ? state[EVICTED_THROUGH] : *through;
    }
    if (r == 0 && !page->postponed) {
        r = held_read(page->db, page->pipeline->project, after, *through, add_local, &read, e);
    }
    event_parts_free(&read.parts);
    return r;
}

/* ---- ClickHouse ---- */

/* Reads the events up to *through, and lowers it if they are too many. It selects every stored
 * revision, each event's newest first, because FINAL would defeat the index on event_id. */
static int query_remote(const struct page *page, int64_t *through, struct buf *rows, struct err *e)
{
    struct script s = {.target = page->all->clickhouse, .cancel = page->cancel};
    struct slice row = {0};
    size_t limit = *page->remote_rows != 0 ? *page->remote_rows : PAGE_ROWS_FIRST, count = 0;

    /* A result that is too large fails, so try again with fewer rows. */
    for (; limit > 0; limit = page_rows_fewer(limit)) {
        script_recover(&s);
        s.output_bytes_max = limit > 1 ? REMOTE_BYTES_MAX : REMOTE_ROW_BYTES_MAX;
        if (script_run(
                &s,
                "SELECT %s, is_deleted FROM " TABLE_NAME " WHERE project = %s AND event_id > %lld"
                " AND event_id <= %lld ORDER BY event_id, revision DESC LIMIT %zu",
                EVENT_ITEM_SELECT, script_quote(&s, slice_cstr(page->pipeline->project_name)),
                (long long)id_of(&page->after), (long long)*through, limit)) {
            break;
        }
    }
    script_take_output(&s, rows);
    script_end(&s);
    if (s.failed) {
        return script_error(&s, "cannot read past events from ClickHouse: ", e);
    }
    for (struct slice rest = buf_slice(rows); statement_next_row(&rest, &row);) {
        count++;
    }
    if (count == limit) {
        size_t next = page_rows_next(count, rows->len, REMOTE_BYTES_MAX);

        *page->remote_rows = next < REMOTE_ROWS_MAX ? next : REMOTE_ROWS_MAX;
    }
    *through = count == limit ? statement_number(row, "event_id") : *through;
    return 0;
}

/* Adds the event unless its deletion is still on the way to ClickHouse. */
static int add_remote(struct page *page, const struct event_item *item, struct err *e)
{
    int64_t deleted = 0;
    int r = sql_numbers(page->db, "SELECT " EVENT_IS_UNDONE("?1"), SQL_ARGS(SQL_INT(item->id)),
                        &deleted, e);

    if (r == 0 && page->revision != 0) {
        r = sql_numbers(page->db,
                        "SELECT 1 FROM mutation_audit"
                        " WHERE project = ?1 AND uuid = ?2 AND kind = 'deletion'",
                        SQL_ARGS(SQL_INT(page->pipeline->project), SQL_UUID(&item->columns.uuid)),
                        &deleted, e);
    }
    if (r == 0 && deleted == 0) {
        event_item_add(page, item);
    }
    return r;
}

static int compare_items(const void *a, const void *b)
{
    return position_compare(&((const struct item *)a)->position,
                            &((const struct item *)b)->position);
}

static int merge_remote(struct page *page, int64_t through, struct err *e)
{
    struct buf rows = {0}, memory = {0};
    struct event_item item = {0};
    size_t local_count = page->count;
    int64_t previous_id = -1;
    int r = query_remote(page, &through, &rows, e);

    for (struct slice rest = buf_slice(&rows), row; r == 0 && statement_next_row(&rest, &row);) {
        int64_t id = statement_number(row, "event_id");
        bool superseded = id == previous_id;

        previous_id = id;
        if (superseded || statement_number(row, "is_deleted") != 0) {
            continue;
        }
        r = event_item_decode(row, &memory, &item, e);
        const struct item key = {.position = position_at(item.id)};
        page->end = key.position;
        if (r == 0 && page_wants(page, item.columns.event) &&
            (local_count == 0 ||
             bsearch(&key, page->items.ptr, local_count, sizeof key, compare_items) == NULL)) {
            r = add_remote(page, &item, e);
        }
    }
    buf_free(&rows);
    buf_free(&memory);
    if (page->count > 0) {
        qsort(page->items.ptr, page->count, sizeof(struct item), compare_items);
    }
    while (page->count > 0 && id_of(&page_item(page, page->count - 1)->position) > through) {
        page->count--;
    }
    page->end = position_at(through);
    page->more = true;
    return r;
}

/* Completes the page from ClickHouse, unless that would pass lost events. */
static int read_remote(struct page *page, int64_t through, struct err *e)
{
    struct event_range range = {.project = page->pipeline->project,
                                .all_from_ms = INT64_MAX,
                                .end_ms = INT64_MAX,
                                .after_id = id_of(&page->after),
                                .through_id = through};
    unsigned rollbacks = reconcile_rollbacks;
    int64_t deleted = 0;
    int r = loss_check_known(page->db, &range, e);

    r = r != 0 ? r : merge_remote(page, through, e);
    if (r != 0 || (page->last_only && page->count == 1)) { /* the only item wanted is there */
        return r;
    }
    range.through_id = id_of(&page->end);
    r = loss_check_now(page->db, &range, page->cancel, e);
    /* An erasure can finish while the check runs. */
    if (r == 0) {
        r = sql_numbers(page->db,
                        "SELECT 1 FROM mutation_audit WHERE project = ?1 AND revision > ?2"
                        " AND kind = 'deletion' AND event_id > ?3 AND event_id <= ?4 LIMIT 1",
                        SQL_ARGS(SQL_INT(range.project), SQL_INT(page->revision),
                                 SQL_INT(range.after_id), SQL_INT(range.through_id)),
                        &deleted, e);
    }
    if (deleted != 0 || rollbacks != reconcile_rollbacks) {
        page->postponed = true;
        page->count = 0;
    }
    return r;
}

static int read_page(struct page *page, struct err *e)
{
    int64_t through = page->through.text[0] != '\0' ? id_of(&page->through) : INT64_MAX;
    int r = db_exec(page->db, "BEGIN", e);

    if (r == 0) {
        r = read_local(page, &through, e);
        (void)sqlite3_exec(page->db, "COMMIT", NULL, NULL, NULL);
    }
    if (!page->from_clickhouse || page->peek) {
        return r;
    }
    if (r == 0 && !page->postponed) {
        r = read_remote(page, page->more ? id_of(&page->end) : through, e);
    }
    atomic_fetch_sub(&remote_reads, 1);
    return r;
}

/* True if a mutation was accepted or applied. Without new ones, the outbox can only shrink. */
static bool is_stale(const struct page *page)
{
    int64_t changed = 0;

    return sql_numbers(
               page->db,
               "SELECT EXISTS(SELECT 1 FROM mutation_audit WHERE project = ?1 AND revision > ?2)"
               " OR (" MUTATIONS_WAITING ") <> ?3",
               SQL_ARGS(SQL_INT(page->pipeline->project), SQL_INT(page->revision),
                        SQL_INT(page->mutations_waiting)),
               &changed, &(struct err){0}) != 0 ||
           changed != 0;
}

const struct source events_source = {.name = "events",
                                     .scope = SCOPE_QUERY_READ,
                                     .head = read_head,
                                     .is_position = is_position,
                                     .read = read_page,
                                     .is_stale = is_stale};
