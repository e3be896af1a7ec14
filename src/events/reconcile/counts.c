/* Counts the events in ClickHouse for a window of days and a page of projects at a time.
 *
 * SQLite is read first, in one snapshot, and the count leaves out the events that were not
 * delivered by then. Differences are added to the rows, so deliveries can continue meanwhile. */
#include <stdlib.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "events/reconcile/pass.h"
#include "os/os.h"
#include "store/restore/restored.h"

#define WINDOW_DAYS     31
#define PAGE_PROJECTS   200
#define UNDELIVERED_MAX 8000 /* their IDs fit in one statement */
#define REPLICA_LAG_MS  2000 /* a statement on all shards refuses replicas that lag a second */

/* One project and day. */
struct cell {
    int64_t events, revisions, oldest_day, changed, first_id, missing; /* in SQLite */
    bool resent, has_copies, has_expired, awaits_undo;
    struct delivered_day found;
    int64_t first_live_id; /* of those found; a tombstone can be on another day than its event */
    bool explained;        /* the operator has caused the shortfall, so it is no loss */
};

struct page {
    struct pass *pass;
    int64_t first_day, last_revision;
    struct buf days, gaps, undelivered;
    size_t undelivered_count;
    struct sql_list projects;
    bool replaced_are_gone; /* in all windows */
    bool unsettled;         /* a surplus in this window may be transient */
    size_t saved;           /* projects */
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
    enum {
        SLOT,
        PROJECT,
        DAY,
        EVENTS,
        REVISIONS,
        OLDEST_DAY,
        CHANGED,
        FIRST_ID,
        MISSING,
        RESENT,
        HAS_COPIES,
        HAS_EXPIRED,
        AWAITS_UNDO
    };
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
                          .missing = sqlite3_column_int64(row, MISSING),
                          .resent = sqlite3_column_int(row, RESENT),
                          .has_copies = sqlite3_column_int(row, HAS_COPIES),
                          .has_expired = sqlite3_column_int(row, HAS_EXPIRED),
                          .awaits_undo = sqlite3_column_int(row, AWAITS_UNDO)};
    }
    return 0;
}

static int add_undelivered(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct page *page = ctx;

    (void)e;
    buf_printf(&page->undelivered, "%s%lld", page->undelivered_count++ == 0 ? "" : ",",
               sqlite3_column_int64(row, 0));
    return 0;
}

static int read_expected(struct page *page, struct err *e)
{
    struct pass *p = page->pass;
    struct sqlite3 *db = p->job->db;
    const struct sql_arg after = NAMED_INT(":after", page->projects.last);
    const struct sql_arg projects = NAMED_INT(":projects", PAGE_PROJECTS);
    int r = db_exec(db, "BEGIN", e);

    r = r != 0 ? r : pass_list(p, "{{ID ranges}}", SQL_ARGS(after, projects), &page->projects, e);
    memset(page->cell, 0, (size_t)cell_count(page) * sizeof *page->cell);
    if (r == 0) {
        r = pass_each(db, "{{expected}}",
                      SQL_ARGS(after, projects, NAMED_INT(":first_day", page->first_day),
                               NAMED_INT(":days", WINDOW_DAYS)),
                      add_expected, page, e);
    }
    if (r == 0) {
        buf_clear(&page->undelivered);
        page->undelivered_count = 0;
        r = pass_each(db, "{{undelivered IDs}}",
                      SQL_ARGS(after, projects, NAMED_INT(":limit", UNDELIVERED_MAX)),
                      add_undelivered, page, e);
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
    int r =
        pass_send(page->pass, "{{count}}",
                  SQL_VALUES({"page", .text = &page->projects.text},
                             {"undelivered", .text = &page->undelivered},
                             {"or in a gap", .text = &page->gaps}, {"days", .text = &page->days},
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
        struct cell *c = &page->cell[slot * WINDOW_DAYS + (size_t)offset];
        c->first_live_id = statement_number(row, "first_live_id");
        c->found = (struct delivered_day){.events = statement_number(row, "events"),
                                          .revisions = statement_number(row, "revisions"),
                                          .first_id = statement_number(row, "first_id"),
                                          .last_id = statement_number(row, "last_id")};
    }
    for (int i = 0; i < cell_count(page); i++) {
        too_few |= page->cell[i].found.events < page->cell[i].events && !page->cell[i].awaits_undo;
    }
    return r != 0 ? r : too_few;
}

/* Deletes lost events that came back after they had been accepted again. One search serves the
 * whole pass. Returns 1 if there were any, so that the count is out of date. */
static int remove_replaced(struct page *page, struct err *e)
{
    struct pass *p = page->pass;
    struct sql_list ranges = {0};
    bool needed = false, removed = false;
    int r;

    for (const struct cell *c = page->cell; c < page->cell + cell_count(page); c++) {
        needed |= c->resent && c->found.events > c->events;
    }
    if (!needed || page->replaced_are_gone || !p->adopted) {
        return 0;
    }
    page->replaced_are_gone = true;
    do {
        r = pass_list(p, "{{resent ranges}}", SQL_ARGS(NAMED_INT(":after", ranges.last)), &ranges,
                      e);
        for (bool found = ranges.count != 0; r == 0 && found; removed |= found) {
            pass_put(p, "{{find replaced events}}", SQL_VALUES({"page", .text = &ranges.text}));
            found = duplicates_delete(p->s);
            r = script_error(p->s, "", e);
        }
    } while (r == 0 && ranges.count != 0);
    buf_free(&ranges.text);
    return r != 0 ? r : removed;
}

static int explain(struct page *page, struct err *e)
{
    struct causes causes = {0};
    int r = causes_read(page->pass, &causes, e);

    for (int i = 0; r >= 0 && i < cell_count(page); i++) {
        struct cell *c = &page->cell[i];
        int64_t day = page->first_day + i % WINDOW_DAYS;

        if (c->found.events >= c->events || c->has_expired) {
            continue;
        }
        c->explained = causes_explain(page->pass, &causes, day, c->oldest_day,
                                      c->found.first_id != c->first_id);
        if (!c->explained && c->found.events == 0) {
            r = causes_is_trimmed(page->pass, day, c->first_id, e);
            c->explained = r == 1;
        }
    }
    buf_free(&causes.parts);
    return MIN(r, 0);
}

/* ---- saving ---- */

/* The part of a surplus that is added to the expected events. */
static int64_t surplus_to_expect(struct page *page, const struct cell *c, int64_t surplus)
{
    const struct pass *p = page->pass;

    ensure(surplus > 0);
    /* It may be of undelivered events that the list has left out, or of rows that another replica
     * has already deleted. */
    if (page->undelivered_count == UNDELIVERED_MAX ||
        (p->deletions.replicated && p->deletions.any_running)) {
        page->unsettled = true;
        return 0;
    }
    /* Another server's rows must not be expected in our own table. */
    if (!p->adopted) {
        return c->resent ? 0 : MIN(surplus, c->missing);
    }
    return surplus;
}

/* True if no second copy can have gone since the count, or be about to. */
static bool copies_are_settled(const struct pass *p)
{
    /* The counter rises before and after each deletion of copies. */
    bool was_deleting = p->copy_deletions % 2 == 1;
    bool has_deleted_since = p->copy_deletions != duplicates_deletions;

    return p->adopted && !p->deletions.any_running && !was_deleting && !has_deleted_since;
}

/* Makes SQLite expect what was found. The same transaction records the difference and the day's
 * state, so a difference is neither forgotten nor counted twice. */
static int save_cell(struct page *page, struct store *s, int offset, struct err *e)
{
    const struct cell *c = &page->cell[page->saved * WINDOW_DAYS + (size_t)offset];
    struct pass *p = page->pass;
    struct delivered_day change = c->found;
    enum : uint8_t { COPIES, AWAITS_UNDO, COLUMNS };
    int64_t now[COLUMNS] = {[COPIES] = -1}; /* stays if the project is gone */

    change.day = page->first_day + offset;
    change.events -= c->events;
    change.revisions -= c->revisions;
    change.first_id = p->adopted && c->first_live_id != 0 ? c->first_live_id : INT64_MAX;
    change.last_id = p->adopted ? change.last_id : 0;
    bool suspect =
        change.events != 0 || change.revisions != 0 || (p->recheck_all && c->found.events != 0);
    if (!suspect && c->changed == 0 && !c->has_copies) {
        return 0;
    }
    const struct sql_arg project = NAMED_INT(":project", page->project[page->saved]);
    const struct sql_arg day = NAMED_INT(":day", change.day);
    int r = pass_each(store_db(s), "{{copies being deleted}}", SQL_ARGS(project, day),
                      pass_copy_numbers, now, e);
    int64_t copies = now[COPIES];
    /* The end of the undo has the day compared. */
    if (r != 0 || copies < 0 || c->awaits_undo || now[AWAITS_UNDO] != 0) {
        return r;
    }
    if (change.events > 0) {
        change.events = surplus_to_expect(page, c, change.events);
        p->expired_returned |= c->has_expired && change.events > 0;
    }
    int64_t shortfall = MAX(-change.events, 0), gone = MAX(shortfall - copies, 0);
    copies = copies_are_settled(p) ? 0 : MAX(copies - shortfall, 0);
    ensure(gone <= shortfall && copies >= 0);
    /* delivered_save counts as one more change. Deliveries since the snapshot stay counted, so the
     * next pass compares the day again. */
    int64_t changes_seen = c->changed + 1;
    r = delivered_save(s, project.number, &change, e);
    if (r == 0) {
        r = pass_each(store_db(s), "{{save the comparison}}",
                      SQL_ARGS(project, day, NAMED_INT(":surplus", change.events),
                               NAMED_INT(":changes_seen", changes_seen),
                               NAMED_INT(":is_suspect", suspect && p->adopted),
                               NAMED_INT(":copies_left", copies)),
                      NULL, NULL, e);
    }
    if (r != 0 || gone == 0) {
        return r;
    }
    r = pass_each(store_db(s), c->explained ? "{{save a removal}}" : "{{save a loss}}",
                  SQL_ARGS(project, day, NAMED_INT(":gone", gone)), NULL, NULL, e);
    if (r == 0 && !c->explained && !p->went_back && sqlite3_changes(store_db(s)) != 0) {
        p->went_back = true;
        r = pass_each(store_db(s), "{{send all persons again}}", NULL, NULL, NULL, e);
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
    int r = store_put_gaps(p->job->db, &page->gaps, e);
    for (; r == 0 && page->first_day < DELIVERED_DAYS; page->first_day++) {
        if (is_due(page, 0)) {
            r = compare_window(page, e);
            page->first_day += WINDOW_DAYS - 1;
        }
    }
    buf_free(&page->days);
    buf_free(&page->projects.text);
    buf_free(&page->undelivered);
    buf_free(&page->gaps);
    free(page);
    return r;
}
