/* Counts the events in ClickHouse for a window of days and a page of projects at a time.
 *
 * SQLite is read first, in one snapshot, and the count leaves out the events that were not
 * delivered by then. Differences are added to the rows, so deliveries can continue meanwhile. */
#include <stdlib.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "events/reconcile/pass.h"
#include "os/os.h"

#define WINDOW_DAYS     31
#define PAGE_PROJECTS   200
#define UNDELIVERED_MAX 8000 /* their IDs fit in one statement */
#define REPLICA_LAG_MS  2000 /* a statement on all shards refuses replicas that lag a second */

struct cell {
    int64_t events, revisions, oldest_day, changed, first_id; /* in SQLite */
    bool ever_lost, explained;
    struct delivered_day found;
};

struct page {
    struct pass *pass;
    int64_t first_day, last_revision;
    struct buf days;
    struct sql_list projects, undelivered, gaps;
    bool unsettled; /* a surplus in this window could not be adopted */
    size_t saved;   /* projects */
    int64_t project[PAGE_PROJECTS];
    struct cell cell[PAGE_PROJECTS * WINDOW_DAYS]; /* by project, and then by day */
};

static bool is_due(const struct page *page, int64_t offset)
{
    return offset >= 0 && offset < WINDOW_DAYS && page->first_day + offset < DELIVERED_DAYS &&
           page->pass->days[page->first_day + offset].due;
}

static int cell_count(const struct page *page)
{
    return (int)page->projects.count * WINDOW_DAYS;
}

/* ---- reading ---- */

static int add_expected(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    enum { SLOT, PROJECT, DAY, EVENTS, REVISIONS, OLDEST_DAY, CHANGED, EVER_LOST, FIRST_ID };
    struct page *page = ctx;
    int64_t slot = sqlite3_column_int64(row, SLOT);
    int64_t offset = sqlite3_column_int64(row, DAY) - page->first_day;

    (void)e;
    ensure(slot >= 0 && slot < PAGE_PROJECTS);
    page->project[slot] = sqlite3_column_int64(row, PROJECT);
    if (is_due(page, offset)) {
        page->cell[slot * WINDOW_DAYS + offset] =
            (struct cell){.events = sqlite3_column_int64(row, EVENTS),
                          .revisions = sqlite3_column_int64(row, REVISIONS),
                          .oldest_day = sqlite3_column_int64(row, OLDEST_DAY),
                          .changed = sqlite3_column_int64(row, CHANGED),
                          .first_id = sqlite3_column_int64(row, FIRST_ID),
                          .ever_lost = sqlite3_column_int(row, EVER_LOST)};
    }
    return 0;
}

static int read_expected(struct page *page, struct err *e)
{
    struct pass *p = page->pass;
    struct sqlite3 *db = p->job->db;
    const struct sql_arg after = SQL_INT(page->projects.last), limit = SQL_INT(PAGE_PROJECTS);
    int r = db_exec(db, "BEGIN", e);

    r = r != 0 ? r : pass_list(p, "{{ID ranges}}", SQL_ARGS(after, limit), &page->projects, e);
    memset(page->cell, 0, (size_t)cell_count(page) * sizeof *page->cell);
    if (r == 0) {
        r = pass_each(db, "{{expected}}",
                      SQL_ARGS(after, limit, SQL_INT(page->first_day), SQL_INT(WINDOW_DAYS)),
                      add_expected, page, e);
    }
    if (r == 0) {
        r = pass_list(p, "{{undelivered IDs}}", SQL_ARGS(after, limit, SQL_INT(UNDELIVERED_MAX)),
                      &page->undelivered, e);
    }
    if (r == 0) {
        r = db_number(db, "SELECT max(revision) FROM mutation_audit WHERE applied_ms IS NOT NULL",
                      0, &page->last_revision, e);
    }
    int ended = db_exec(db, "COMMIT", r == 0 ? e : &(struct err){0});
    return r != 0 ? r : ended;
}

/* Returns 1 if ClickHouse has too few events on any day, 0, or an error. */
static int read_found(struct page *page, struct err *e)
{
    bool too_few = false;
    int r = pass_send(page->pass, "{{count}}",
                      SQL_VALUES({"projects", .text = &page->projects.text},
                                 {"undelivered", .text = &page->undelivered.text},
                                 {"outside gaps", .text = &page->gaps.text},
                                 {"days", .text = &page->days},
                                 {"last revision", .sql = NUMBER_TEXT(page->last_revision)}),
                      e);

    for (int i = 0; i < cell_count(page); i++) {
        page->cell[i].found = (struct delivered_day){0};
    }
    for (struct slice rest = buf_slice(&page->pass->s->output), row;
         statement_next_row(&rest, &row);) {
        size_t slot = (size_t)statement_number(row, "slot") - 1;
        int64_t offset = statement_number(row, "day") - page->first_day;

        if (slot >= page->projects.count || !is_due(page, offset)) {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
        }
        page->cell[slot * WINDOW_DAYS + (size_t)offset].found =
            (struct delivered_day){.events = statement_number(row, "events"),
                                   .revisions = statement_number(row, "revisions"),
                                   .first_id = statement_number(row, "first_id"),
                                   .last_id = statement_number(row, "last_id")};
    }
    for (int i = 0; i < cell_count(page); i++) {
        too_few |= page->cell[i].found.events < page->cell[i].events;
    }
    return r != 0 ? r : too_few;
}

/* Returns 1 if rows were deleted, so that the count is out of date. */
static int remove_replaced(struct page *page, struct err *e)
{
    for (int i = 0; i < cell_count(page); i++) {
        const struct cell *c = &page->cell[i];

        if (c->ever_lost && c->found.events > c->events) {
            int r = repairs_remove_replaced(page->pass, page->project[i / WINDOW_DAYS],
                                            page->first_day + i % WINDOW_DAYS, e);
            if (r != 0) {
                return r;
            }
        }
    }
    return 0;
}

static int explain(struct page *page, struct err *e)
{
    struct causes causes = {0};
    int r = causes_read(page->pass, &causes, e);

    for (int i = 0; i < cell_count(page); i++) {
        struct cell *c = &page->cell[i];

        c->explained = c->found.events < c->events &&
                       causes_explain(page->pass, &causes, page->first_day + i % WINDOW_DAYS,
                                      c->oldest_day, c->found.first_id != c->first_id);
    }
    buf_free(&causes.parts);
    return r;
}

/* ---- saving ---- */

static int save_cell(struct page *page, struct store *s, int offset, struct err *e)
{
    const struct cell *c = &page->cell[page->saved * WINDOW_DAYS + (size_t)offset];
    int64_t project = page->project[page->saved], live = 0;
    struct delivered_day change = c->found;

    change.day = page->first_day + offset;
    change.events -= c->events;
    change.revisions -= c->revisions;
    /* A surplus may be of undelivered events that the list has left out. */
    if (change.events > 0 && page->undelivered.count == UNDELIVERED_MAX) {
        page->unsettled = true;
        change.events = 0;
    }
    bool suspect = change.events != 0 || change.revisions != 0 ||
                   (page->pass->restarted && c->found.events != 0);
    if (!suspect && c->changed == 0) {
        return 0;
    }
    const struct sql_arg key[] = {SQL_INT(project), SQL_INT(change.day)};
    int r = sql_numbers(store_db(s), "SELECT 1 FROM projects WHERE id = ?1", SQL_ARGS(key[0]),
                        &live, e);
    if (r != 0 || live == 0) {
        return r;
    }
    r = delivered_save(s, project, &change, e);
    if (r == 0) {
        r = pass_each(store_db(s), "{{save the comparison}}",
                      SQL_ARGS(key[0], key[1], SQL_INT(change.events), SQL_INT(c->changed + 1),
                               SQL_INT(suspect)),
                      NULL, NULL, e);
    }
    if (r == 0 && change.events < 0) {
        r = pass_each(store_db(s), c->explained ? "{{save a removal}}" : "{{save a loss}}",
                      SQL_ARGS(key[0], key[1], SQL_INT(-change.events)), NULL, NULL, e);
        page->pass->went_back |= !c->explained && sqlite3_changes(store_db(s)) != 0;
    }
    return r;
}

static int save_page(void *ctx, struct store *s, struct err *e)
{
    struct page *page = ctx;
    uint64_t until_ns = os_clock_mono_ns() + 5 * NS_PER_MS;
    int r = 0;

    for (; r == 0 && page->saved < page->projects.count; page->saved++) {
        if (os_clock_mono_ns() >= until_ns) {
            return STORE_AGAIN;
        }
        for (int offset = 0; r == 0 && offset < WINDOW_DAYS; offset++) {
            r = save_cell(page, s, offset, e);
        }
    }
    bool complete = page->projects.count < PAGE_PROJECTS && !page->unsettled;
    for (int offset = 0; r == 0 && complete && offset < WINDOW_DAYS; offset++) {
        int64_t day = page->first_day + offset;

        if (is_due(page, offset)) {
            r = sql_run(store_db(s), "REPLACE INTO compared_days VALUES(?1, ?2)",
                        SQL_ARGS(SQL_INT(day), SQL_INT(page->pass->days[day].parts)), e);
        }
    }
    return r;
}

/* ---- all pages ---- */

static int count_page(struct page *page, struct err *e)
{
    int too_few, r;

    do {
        too_few = read_found(page, e);
        if (too_few == 1 && spans_shards(page->pass->s->target)) {
            (void)os_poll(NULL, 0, REPLICA_LAG_MS);
            too_few = read_found(page, e);
        }
        r = too_few < 0 ? too_few : remove_replaced(page, e);
    } while (r == 1);
    return r == 0 && too_few == 1 ? explain(page, e) : r;
}

static int compare_window(struct page *page, struct err *e)
{
    int r;

    buf_clear(&page->days);
    for (int offset = 0; offset < WINDOW_DAYS; offset++) {
        if (is_due(page, offset)) {
            buf_printf(&page->days, "%stoDate(%lld)", offset == 0 ? "" : ",",
                       (long long)page->first_day + offset);
        }
    }
    page->projects.last = 0;
    page->unsettled = false;
    do {
        page->saved = 0;
        r = read_expected(page, e);
        r = r != 0 || page->projects.count == 0 ? r : count_page(page, e);
        r = r != 0 ? r : worker_commit(page->pass->job->worker, save_page, page, e);
    } while (r == 0 && page->projects.count == PAGE_PROJECTS);
    return r;
}

int counts_compare(struct pass *p, struct err *e)
{
    struct page *page = calloc(1, sizeof *page);

    if (page == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    page->pass = p;
    int r = pass_list(p, "{{conditions of gaps}}", NULL, &page->gaps, e);
    for (; r == 0 && page->first_day < DELIVERED_DAYS; page->first_day++) {
        if (is_due(page, 0)) {
            r = compare_window(page, e);
            page->first_day += WINDOW_DAYS - 1;
        }
    }
    buf_free(&page->days);
    buf_free(&page->projects.text);
    buf_free(&page->undelivered.text);
    buf_free(&page->gaps.text);
    free(page);
    return r;
}
