/* A dead letter is written in the transaction that moves the cursor past its item. It stores the
 * item's position and the one before, so a retry is a replay of that range. */
#include "store/pipelines/webhooks.h"

#include "os/os.h"

struct position position_of(struct slice text)
{
    struct position position = {0};

    if (text.len > 0 && text.len < sizeof position.text) {
        memcpy(position.text, text.ptr, text.len);
    }
    return position;
}

static int read_webhook(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct webhook *w = ctx;
    int column = 0;

    (void)e;
    for (size_t i = 0; i < LANE_COUNT; i++) {
        w->cursors[i].after = position_of(db_column(row, column++));
        w->cursors[i].through = position_of(db_column(row, column++));
        w->cursors[i].batch_end = position_of(db_column(row, column++));
    }
    w->cursor_ms = sqlite3_column_int64(row, column++);
    w->delivered = sqlite3_column_int64(row, column++);
    w->dead_in_a_row = sqlite3_column_int64(row, column++);
    w->dead_letters = sqlite3_column_int64(row, column);
    return 0;
}

int webhook_load(struct sqlite3 *db, int64_t pipeline, struct webhook *out, struct err *e)
{
    *out = (struct webhook){.delivered = -1};
    int r =
        sql_each(db,
                 "SELECT cursor, '', batch_end, replay_after, replay_through, replay_batch_end,"
                 " previous, position, '', cursor_ms, delivered, dead_in_a_row,"
                 " (SELECT count(*) FROM dead_letters WHERE pipeline = ?1)"
                 " FROM pipelines p JOIN webhooks w ON w.pipeline = p.id LEFT JOIN dead_letters d"
                 " ON d.id = (SELECT min(id) FROM dead_letters WHERE pipeline = ?1 AND retry = 1)"
                 " WHERE p.id = ?1",
                 SQL_ARGS(SQL_INT(pipeline)), read_webhook, out, e);
    return r == 0 && out->delivered < 0 ? err_set(e, ERR_NOT_FOUND, "there is no such webhook") : r;
}

int webhook_activate(struct sqlite3 *db, int64_t pipeline, struct err *e)
{
    return sql_run(db,
                   "INSERT INTO webhooks(pipeline, cursor_ms) VALUES(?1, ?2)"
                   " ON CONFLICT DO UPDATE SET dead_in_a_row = 0",
                   SQL_ARGS(SQL_INT(pipeline), SQL_INT((int64_t)os_clock_real_ms())), e);
}

#define RETRIED " WHERE pipeline = ?1 AND retry = 1 AND position = ?3"

static int save_cursor(struct sqlite3 *db, const struct webhook_progress *p, struct err *e)
{
    const struct webhook_cursor *c = &p->cursor;

    if (p->lane == LANE_RETRY) {
        /* With a filter, the range can take several turns to read. */
        return sql_run(
            db,
            strcmp(c->after.text, c->through.text) == 0
                ? "DELETE FROM dead_letters" RETRIED
                : "UPDATE dead_letters SET previous = ?2" RETRIED,
            SQL_ARGS(SQL_INT(p->pipeline), SQL_CSTR(c->after.text), SQL_CSTR(c->through.text)), e);
    }
    if (p->lane == LANE_REPLAY) {
        return sql_run(
            db,
            "UPDATE webhooks SET replay_after = ?2, replay_batch_end = ?3,"
            " replay_through = iif(replay_through = ?2, '', replay_through)"
            " WHERE pipeline = ?1",
            SQL_ARGS(SQL_INT(p->pipeline), SQL_CSTR(c->after.text), SQL_CSTR(c->batch_end.text)),
            e);
    }
    int r = sql_run(db, "UPDATE pipelines SET cursor = ?2 WHERE id = ?1",
                    SQL_ARGS(SQL_INT(p->pipeline), SQL_CSTR(c->after.text)), e);
    if (r != 0) {
        return r;
    }
    return sql_run(
        db,
        "UPDATE webhooks SET batch_end = ?2, cursor_ms = max(cursor_ms, ?3)"
        " WHERE pipeline = ?1",
        SQL_ARGS(SQL_INT(p->pipeline), SQL_CSTR(c->batch_end.text), SQL_INT(p->cursor_ms)), e);
}

int webhook_save_progress(struct sqlite3 *db, const struct webhook_progress *p, struct err *e)
{
    int r = sql_run(
        db,
        "UPDATE webhooks SET delivered = delivered + ?2,"
        " dead_in_a_row = iif(?2 > 0, 0, dead_in_a_row) + ?3 WHERE pipeline = ?1",
        SQL_ARGS(SQL_INT(p->pipeline), SQL_INT(p->delivered), SQL_INT(p->refused.status != 0)), e);

    if (r == 0 && p->refused.status != 0) {
        r = sql_run(
            db,
            "INSERT INTO dead_letters(pipeline, item, previous, position, status, failed_ms)"
            " VALUES(?1, ?2, ?3, ?4, ?5, ?6) ON CONFLICT DO UPDATE"
            " SET previous = ?3, position = ?4, status = ?5, failed_ms = ?6, retry = 0",
            SQL_ARGS(SQL_INT(p->pipeline), SQL_CSTR(p->refused.item),
                     SQL_CSTR(p->refused.previous.text), SQL_CSTR(p->cursor.after.text),
                     SQL_INT(p->refused.status), SQL_INT((int64_t)os_clock_real_ms())),
            e);
    }
    return r != 0 ? r : save_cursor(db, p, e);
}

int webhook_start_replay(struct sqlite3 *db, int64_t pipeline, const struct webhook_cursor *range,
                         struct err *e)
{
    int r = sql_run(
        db,
        "UPDATE webhooks SET replay_after = ?2, replay_through = ?3,"
        " replay_batch_end = '' WHERE pipeline = ?1 AND replay_through = ''",
        SQL_ARGS(SQL_INT(pipeline), SQL_CSTR(range->after.text), SQL_CSTR(range->through.text)), e);

    if (r == 0 && sqlite3_changes(db) == 0) {
        return err_set(e, ERR_CONFLICT, "the previous replay has not finished");
    }
    return r;
}

struct listing {
    dead_letter_fn *fn;
    void *ctx;
};

static int list_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct listing *listing = ctx;
    const struct dead_letter letter = {.id = sqlite3_column_int64(row, 0),
                                       .status = sqlite3_column_int64(row, 1),
                                       .failed_ms = sqlite3_column_int64(row, 2),
                                       .retrying = sqlite3_column_int(row, 3) != 0,
                                       .item = db_column(row, 4),
                                       .position = db_column(row, 5)};

    (void)e;
    return listing->fn(listing->ctx, &letter) ? 0 : 1;
}

#define LETTERS_AFTER                                                       \
    "SELECT id, status, failed_ms, retry, item, position FROM dead_letters" \
    " WHERE pipeline = ?1 AND id > ?2"

int dead_letters_list(struct sqlite3 *db, int64_t pipeline, int64_t after, dead_letter_fn *fn,
                      void *ctx, struct err *e)
{
    /* Merges the two ordered halves of the index, which avoids a sort. */
    return sql_each(
        db, LETTERS_AFTER " AND retry = 0 UNION ALL " LETTERS_AFTER " AND retry = 1 ORDER BY id",
        SQL_ARGS(SQL_INT(pipeline), SQL_INT(after)), list_row, &(struct listing){fn, ctx}, e);
}

int dead_letters_retry(struct sqlite3 *db, int64_t pipeline, int64_t id, struct err *e)
{
    int r = sql_run(db, "UPDATE dead_letters SET retry = 1 WHERE pipeline = ?1 AND ?2 IN (0, id)",
                    SQL_ARGS(SQL_INT(pipeline), SQL_INT(id)), e);

    return r != 0 ? r : sqlite3_changes(db);
}

int dead_letters_discard(struct sqlite3 *db, int64_t pipeline, int64_t id, struct err *e)
{
    int r = sql_run(db, "DELETE FROM dead_letters WHERE pipeline = ?1 AND ?2 IN (0, id)",
                    SQL_ARGS(SQL_INT(pipeline), SQL_INT(id)), e);

    return r != 0 ? r : sqlite3_changes(db);
}
