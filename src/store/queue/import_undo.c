/* The part of undoing an import that lies in SQLite. Every slice may be repeated, and leaves the
 * counters correct. */
#include <stdio.h>

#include "base/ensure.h"
#include "os/os.h"
#include "store/internal.h"
#include "store/mutations/mutation.h"
#include "store/queue/imports.h"
#include "store/sql_parts.h"

constexpr uint64_t SLICE_NS = 5 * NS_PER_MS;

static int run(struct store *s, const char *sql, const struct sql_arg *args, struct err *e)
{
    return sql_parts_run(s->db, &imports_parts, sql, args, e);
}

/* ---- reading ---- */

static int read_undo(void *out, struct sqlite3_stmt *row, struct err *)
{
    enum : uint8_t { ID, PROJECT, NAME, STEP, HAS_DELIVERED, THROUGH, FIRST_DAY, LAST_DAY };
    struct imports_undo *u = out;

    *u = (struct imports_undo){.id = sqlite3_column_int64(row, ID),
                               .project = sqlite3_column_int64(row, PROJECT),
                               .first_day = sqlite3_column_int64(row, FIRST_DAY),
                               .last_day = sqlite3_column_int64(row, LAST_DAY),
                               .deleted_through = sqlite3_column_int64(row, THROUGH),
                               .step = (enum imports_step)sqlite3_column_int(row, STEP),
                               .has_delivered = sqlite3_column_int(row, HAS_DELIVERED) != 0};
    (void)snprintf(u->project_name, sizeof u->project_name, "%s", sqlite3_column_text(row, NAME));
    return 1;
}

int imports_next_unfinished(struct sqlite3 *db, struct imports_undo *out, struct err *e)
{
    *out = (struct imports_undo){};
    return sql_parts_each(db, &imports_parts, "{{next unfinished}}", nullptr, read_undo, out, e);
}

int imports_next_undone(struct sqlite3 *db, int64_t after, struct imports_undo *out, struct err *e)
{
    *out = (struct imports_undo){};
    return sql_parts_each(db, &imports_parts, "{{next undone}}",
                          SQL_ARGS(NAMED_INT(":after", after)), read_undo, out, e);
}

struct page {
    struct buf *condition;
    int64_t through_id;
};

/* The text is the row's last column. */
static int put_condition(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct page *page = ctx;

    page->through_id = sqlite3_column_int64(row, 0);
    buf_put_slice(page->condition, db_column(row, sqlite3_column_count(row) - 1));
    return page->condition->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

int imports_put_rows(struct sqlite3 *db, int64_t id, int64_t *through_id, struct buf *condition,
                     struct err *e)
{
    struct page page = {condition, *through_id};

    buf_clear(condition);
    int r = sql_parts_each(db, &imports_parts, "{{next rows}}",
                           SQL_ARGS(NAMED_INT(":import", id), NAMED_INT(":after", *through_id)),
                           put_condition, &page, e);
    *through_id = page.through_id;
    return r;
}

int imports_put_hours(struct sqlite3 *db, int64_t id, struct buf *condition, struct err *e)
{
    return sql_parts_each(db, &imports_parts, "{{hours}}", SQL_ARGS(NAMED_INT(":import", id)),
                          put_condition, &(struct page){condition, 0}, e);
}

/* ---- the request and its steps ---- */

int imports_undo(struct store *s, int64_t project, int64_t id, struct slice actor, int64_t now_ms,
                 struct err *e)
{
    const struct sql_arg import = NAMED_INT(":import", id), now = NAMED_INT(":now", now_ms);
    const struct sql_arg *both = SQL_ARGS(import, NAMED_INT(":project", project));
    int64_t step = -1;

    ensure(s->in_job && now_ms > 0);
    int r = sql_parts_numbers(s->db, &imports_parts, "{{clear the error}}", both, &step, e);
    if (r == 0 && step < 0) {
        return err_set(e, ERR_NOT_FOUND, "the project has no such import");
    }
    if (r != 0 || step != IMPORTS_KEPT) {
        return r;
    }
    r = run(s, "{{undo}}", SQL_ARGS(import, now, NAMED_TEXT(":actor", actor)), e);
    r = r != 0 ? r : run(s, "{{mark the ranges}}", SQL_ARGS(import, now), e);
    return r != 0 ? r : run(s, "{{expect the removal}}", both, e);
}

int imports_save_progress(struct store *s, struct imports_undo *u, struct err *e)
{
    return run(s, "{{save the progress}}",
               SQL_ARGS(NAMED_INT(":import", u->id), NAMED_INT(":through", u->deleted_through)), e);
}

int imports_advance(struct store *s, struct imports_undo *u, struct err *e)
{
    int next = u->step == IMPORTS_RETURNED ? IMPORTS_UNDONE : u->step + 1;

    ensure(u->step != IMPORTS_KEPT);
    int r = run(s, "{{advance}}",
                SQL_ARGS(NAMED_INT(":import", u->id), NAMED_INT(":step", u->step),
                         NAMED_INT(":next", next)),
                e);
    if (r != 0 || next != IMPORTS_UNDONE) {
        return r;
    }
    return run(s, "{{have the days compared}}",
               SQL_ARGS(NAMED_INT(":project", u->project), NAMED_INT(":first_day", u->first_day),
                        NAMED_INT(":last_day", u->last_day)),
               e);
}

int imports_note_error(struct store *s, int64_t id, const char *error, struct err *e)
{
    return run(s, "{{note an error}}",
               SQL_ARGS(NAMED_INT(":import", id), NAMED_TEXT(":error", slice_cstr(error))), e);
}

/* ---- the queue ---- */

struct removing {
    struct store *store;
    int64_t events;
};

static int remove_event(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct removing *t = ctx;

    t->events++;
    return queue_remove(t->store, sqlite3_column_int64(row, 0), e);
}

/* Each of these returns STORE_AGAIN after a piece of its work, or 0 if none was left. */

static int clear_range(struct store *s, struct imports_undo *u, struct err *e)
{
    enum : uint8_t { FIRST_ID, LAST_ID, DAY, COLUMNS };
    int64_t range[COLUMNS] = {}, changes = sqlite3_total_changes64(s->db);
    struct removing queued = {.store = s};
    int r = sql_parts_numbers(
        s->db, &imports_parts, "{{next range}}",
        SQL_ARGS(NAMED_INT(":import", u->id), NAMED_INT(":after", u->progress.after_id)), range, e);

    if (r != 0 || range[FIRST_ID] == 0) {
        return r;
    }
    const struct sql_arg project = NAMED_INT(":project", u->project);
    const struct sql_arg *args = SQL_ARGS(project, NAMED_INT(":first_id", range[FIRST_ID]),
                                          NAMED_INT(":last_id", range[LAST_ID]));
    r = sql_parts_each(s->db, &imports_parts, "{{queued events}}", args, remove_event, &queued, e);
    if (r == 0 && queued.events > 0) {
        r = run(
            s, "{{expect fewer removals}}",
            SQL_ARGS(project, NAMED_INT(":day", range[DAY]), NAMED_INT(":events", queued.events)),
            e);
    }
    r = r != 0 ? r : run(s, "{{remove held events}}", args, e);
    r = r != 0 ? r : run(s, "{{remove waiting changes to persons}}", args, e);
    r = r != 0 ? r : run(s, "{{remove refused changes to persons}}", args, e);
    if (r == 0 && sqlite3_total_changes64(s->db) == changes) {
        u->progress.after_id = range[FIRST_ID];
    }
    return r != 0 ? r : STORE_AGAIN;
}

static int cancel_corrections(struct store *s, struct imports_undo *u, struct err *e)
{
    const struct sql_arg project = NAMED_INT(":project", u->project);
    const struct sql_arg after = NAMED_INT(":after", u->progress.after_revision);
    int64_t last = 0;
    int r = sql_parts_numbers(s->db, &imports_parts, "{{end of the next mutations}}",
                              SQL_ARGS(project, after), &last, e);

    if (r != 0 || last == 0) {
        return r;
    }
    const struct sql_arg through = NAMED_INT(":through", last);
    r = run(s, "{{cancel corrections}}",
            SQL_ARGS(project, after, through, NAMED_INT(":import", u->id),
                     NAMED_INT(":no_original", MUTATION_ERROR_NO_ORIGINAL)),
            e);
    r = r != 0 ? r
               : run(s, "{{unsend cancelled corrections}}", SQL_ARGS(project, after, through), e);
    u->progress.after_revision = last;
    return r != 0 ? r : STORE_AGAIN;
}

/* Corrections come last, because applying one can deliver its queued original. */
int imports_clear_queue(struct store *s, struct imports_undo *u, struct err *e)
{
    uint64_t until_ns = os_clock_mono_ns() + SLICE_NS;
    int r;

    do {
        r = clear_range(s, u, e);
        r = r != 0 ? r : cancel_corrections(s, u, e);
    } while (r == STORE_AGAIN && os_clock_mono_ns() < until_ns);
    return r;
}

/* ---- the receipts ---- */

static int read_uuid(void *out, struct sqlite3_stmt *row, struct err *e)
{
    return sql_column_uuid(row, 0, out, e);
}

/* No index leads from an event ID to its receipt, so this walks through all of the project's. */
static int remove_receipts(struct store *s, struct imports_undo *u, struct err *e)
{
    const struct sql_arg project = NAMED_INT(":project", u->project);
    const struct sql_arg after = NAMED_UUID(":after", &u->progress.after_uuid);
    struct uuid highest;

    memset(&highest, 0xff, sizeof highest);
    struct uuid last = highest;
    int r = sql_parts_each(s->db, &imports_parts, "{{end of the next receipts}}",
                           SQL_ARGS(project, after), read_uuid, &last, e);
    r = r != 0 ? r
               : run(s, "{{remove receipts}}",
                     SQL_ARGS(project, after, NAMED_UUID(":through", &last),
                              NAMED_INT(":import", u->id)),
                     e);
    int64_t freed = r == 0 ? sqlite3_changes64(s->db) : 0;
    if (freed > 0) {
        s->account.job.receipts -= freed;
        r = run(s, "{{count freed receipts}}", SQL_ARGS(project, NAMED_INT(":receipts", freed)), e);
    }
    if (r != 0) {
        return r;
    }
    u->progress.after_uuid = last;
    return uuid_cmp(&last, &highest) == 0 ? 0 : STORE_AGAIN;
}

int imports_clear_receipts(struct store *s, struct imports_undo *u, struct err *e)
{
    uint64_t until_ns = os_clock_mono_ns() + SLICE_NS;
    int r = receipts_flush(s, &u->progress.receipts_below);

    if (r != 0) {
        return r;
    }
    do {
        r = remove_receipts(s, u, e);
    } while (r == STORE_AGAIN && os_clock_mono_ns() < until_ns);
    return r;
}

/* ---- after a restore ---- */

struct carrying {
    struct store *store;
    int64_t events;
};

static int carry_undo(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct carrying *c = ctx;
    int64_t id = sqlite3_column_int64(row, 0), events = 0;
    const struct sql_arg *import = SQL_ARGS(NAMED_INT(":import", id));
    int r = run(c->store, "{{carry later ranges}}", import, e);

    r = r != 0 ? r
               : imports_undo(c->store, sqlite3_column_int64(row, 1), id, SLICE("restore"),
                              sqlite3_column_int64(row, 2), e);
    r = r != 0 ? r
               : sql_parts_numbers(c->store->db, &imports_parts, "{{count events}}", import,
                                   &events, e);
    c->events += events;
    return r;
}

int imports_carry(struct store *s, int64_t *events, struct err *e)
{
    struct carrying c = {.store = s};
    int r = run(s, "{{carry later imports}}", nullptr, e);

    r = r != 0
            ? r
            : sql_parts_each(s->db, &imports_parts, "{{undone since}}", nullptr, carry_undo, &c, e);
    *events += c.events;
    return r;
}
