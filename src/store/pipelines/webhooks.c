/* A dead letter is written in the transaction that moves the cursor past its item. It stores the
 * item's position and the one before, so a retry is a replay of that range. */
#include "store/pipelines/webhooks.h"

#include <stdio.h>

#include "base/problem.h"
#include "os/os.h"
#include "store/pipelines/unsent.h"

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

static void copy_column(char *out, size_t size, struct sqlite3_stmt *row, int column)
{
    struct slice text = db_column(row, column);

    (void)snprintf(out, size, "%.*s", (int)text.len, text.len > 0 ? text.ptr : "");
}

static int read_failure(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    enum { LANE, ATTEMPTS, NEXT_ATTEMPT_MS, STATUS, POSITION, ITEM, UUID, ERROR };
    struct webhook_failure *f =
        &((struct webhook *)ctx)->failures[(unsigned)sqlite3_column_int(row, LANE) % LANE_COUNT];

    (void)e;
    f->attempts = sqlite3_column_int64(row, ATTEMPTS);
    f->next_attempt_ms = sqlite3_column_int64(row, NEXT_ATTEMPT_MS);
    f->status = (unsigned)sqlite3_column_int(row, STATUS);
    f->position = position_of(db_column(row, POSITION));
    copy_column(f->item, sizeof f->item, row, ITEM);
    copy_column(f->uuid, sizeof f->uuid, row, UUID);
    copy_column(f->error, sizeof f->error, row, ERROR);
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
    if (r == 0) {
        r = sql_each(db,
                     "SELECT lane, attempts, next_attempt_ms, status, position, item, uuid, error"
                     " FROM webhook_failures WHERE pipeline = ?1",
                     SQL_ARGS(SQL_INT(pipeline)), read_failure, out, e);
    }
    return r == 0 && out->delivered < 0 ? err_set(e, ERR_NOT_FOUND, "there is no such webhook") : r;
}

static const struct problem_kind blocked = {
    .code = "webhook_blocked",
    .title = "A webhook's receiver keeps refusing the next item",
    .remedy =
        "Run `tallyman pipeline test PROJECT ID`. If that fails too, fix the receiver or its "
        "secret. Otherwise `tallyman pipeline skip PROJECT ID POSITION` makes the item a dead "
        "letter, and later items follow."};

static int raise_blocked(void *found, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    *(bool *)found = true;
    problem_raise(&blocked, "", "%s", (const char *)sqlite3_column_text(row, 0));
    return 1;
}

void webhooks_report_blocked(struct sqlite3 *db)
{
    bool found = false;
    /* The statuses left out mean that the receiver is unavailable, whatever the item. */
    int r =
        sql_each(db,
                 "SELECT printf('webhook %s of project %s gets status %d at position %s"
                 " (blocked items in all: %d)', l.name, p.name, status, position, count(*) OVER ())"
                 " FROM webhook_failures f JOIN pipelines l ON l.id = pipeline"
                 " JOIN projects p ON p.id = l.project WHERE f.attempts >= 3 AND position <> ''"
                 " AND status NOT IN (0, 429, 502, 503, 504) ORDER BY pipeline, lane",
                 NULL, raise_blocked, &found, &(struct err){0});

    if (r == 0 && !found) {
        problem_clear(&blocked, NULL);
    }
}

int webhook_activate(struct sqlite3 *db, int64_t pipeline, struct err *e)
{
    int r = sql_run(db,
                    "INSERT INTO webhooks(pipeline, cursor_ms) VALUES(?1, ?2)"
                    " ON CONFLICT DO UPDATE SET dead_in_a_row = 0",
                    SQL_ARGS(SQL_INT(pipeline), SQL_INT((int64_t)os_clock_real_ms())), e);

    return r != 0
               ? r
               : sql_run(db, "UPDATE webhook_failures SET next_attempt_ms = 0 WHERE pipeline = ?1",
                         SQL_ARGS(SQL_INT(pipeline)), e);
}

int webhook_forget_failures(struct sqlite3 *db, int64_t pipeline, struct err *e)
{
    return sql_run(db, "DELETE FROM webhook_failures WHERE pipeline = ?1",
                   SQL_ARGS(SQL_INT(pipeline)), e);
}

static int forget_failure(struct sqlite3 *db, int64_t pipeline, enum lane lane, struct err *e)
{
    return sql_run(db, "DELETE FROM webhook_failures WHERE pipeline = ?1 AND lane = ?2",
                   SQL_ARGS(SQL_INT(pipeline), SQL_INT(lane)), e);
}

static int save_failure(struct sqlite3 *db, const struct webhook_progress *p, struct err *e)
{
    const struct webhook_failure *f = &p->failure;

    if (f->attempts == 0) {
        return forget_failure(db, p->pipeline, p->lane, e);
    }
    return sql_run(db, "REPLACE INTO webhook_failures VALUES(?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)",
                   SQL_ARGS(SQL_INT(p->pipeline), SQL_INT(p->lane), SQL_INT(f->attempts),
                            SQL_INT(f->next_attempt_ms), SQL_INT(f->status),
                            SQL_CSTR(f->position.text), SQL_CSTR(f->item), SQL_CSTR(f->uuid),
                            SQL_CSTR(f->error)),
                   e);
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

static int check_unmoved(struct sqlite3 *db, const struct webhook_progress *p, struct err *e)
{
    static const char *const sql[LANE_COUNT] = {
        "SELECT 1 FROM pipelines WHERE id = ?1 AND cursor = ?2 AND ?3 = ''",
        "SELECT 1 FROM webhooks WHERE pipeline = ?1 AND replay_after = ?2 AND replay_through = ?3",
        "SELECT 1 FROM dead_letters" RETRIED " AND previous = ?2"};
    int64_t found = 0;
    int r = sql_numbers(
        db, sql[p->lane],
        SQL_ARGS(SQL_INT(p->pipeline), SQL_CSTR(p->saved.text), SQL_CSTR(p->cursor.through.text)),
        &found, e);

    return r != 0 || found != 0 ? r : err_set(e, ERR_GONE, "the webhook's position was changed");
}

/* Records the expired days that the cursor has passed, so that the status goes on listing them. */
static int note_skipped_days(struct sqlite3 *db, const struct webhook_progress *p, struct err *e)
{
    // clang-format off
    static const char record[] =
        "REPLACE INTO meta SELECT printf('skipped_%d_%05d', w.id, day), unixepoch()"
        " FROM pipelines w CROSS JOIN delivered_days d USING (project)"
        " WHERE w.id = ?1 AND " DAY_HAS_IDS("0 + ?2", "0 + ?3") " AND " DAY_HAS_EXPIRED;
    // clang-format on
    int r =
        sql_run(db, "DELETE FROM meta WHERE " IS_SKIPPED_DAY " AND NOT " SKIPPED_LATELY, NULL, e);

    return r != 0 ? r
                  : sql_run(db, record,
                            SQL_ARGS(SQL_INT(p->pipeline), SQL_CSTR(p->saved.text),
                                     SQL_CSTR(p->cursor.after.text)),
                            e);
}

int webhook_save_progress(struct sqlite3 *db, const struct webhook_progress *p, struct err *e)
{
    bool refused = p->refused.item != NULL;
    int r = check_unmoved(db, p, e);

    if (r == 0) {
        r = sql_run(db,
                    "UPDATE webhooks SET delivered = delivered + ?2,"
                    " dead_in_a_row = iif(?2 > 0, 0, dead_in_a_row) + ?3 WHERE pipeline = ?1",
                    SQL_ARGS(SQL_INT(p->pipeline), SQL_INT(p->delivered), SQL_INT(refused)), e);
    }
    if (r == 0 && refused) {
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
    bool found_letter = p->lane == LANE_RETRY && (p->delivered > 0 || refused);
    if (r == 0 && p->from_clickhouse && !found_letter) {
        r = note_skipped_days(db, p, e);
    }
    r = r != 0 ? r : save_failure(db, p, e);
    return r != 0 ? r : save_cursor(db, p, e);
}

int webhook_skip(struct sqlite3 *db, int64_t pipeline, const struct position *position,
                 struct err *e)
{
    struct webhook w;
    int r = webhook_load(db, pipeline, &w, e);

    if (r == 0 && w.dead_letters >= DEAD_LETTERS_MAX) {
        return err_set(e, ERR_CONFLICT,
                       "the webhook has %d dead letters; retry or discard some first",
                       DEAD_LETTERS_MAX);
    }
    for (enum lane lane = 0; r == 0 && lane < LANE_COUNT; lane++) {
        const struct webhook_failure *f = &w.failures[lane];
        const struct webhook_cursor *c = &w.cursors[lane];
        const struct webhook_progress skipped = {
            .pipeline = pipeline,
            .lane = lane,
            .saved = c->after,
            .cursor = {.after = *position, .through = c->through},
            .refused = {f->status, f->item, c->after}};

        if (f->item[0] != '\0' && strcmp(f->position.text, position->text) == 0) {
            r = webhook_save_progress(db, &skipped, e);
            return r != 0 ? r : (int)lane;
        }
    }
    return r != 0
               ? r
               : err_set(e, ERR_CONFLICT,
                         "no item is failing at this position; see the pipeline's `blocked` list");
}

int webhook_cancel_replay(struct sqlite3 *db, int64_t pipeline, struct err *e)
{
    int r = forget_failure(db, pipeline, LANE_REPLAY, e);

    r = r != 0 ? r
               : sql_run(db,
                         "UPDATE webhooks SET replay_through = '', replay_batch_end = ''"
                         " WHERE pipeline = ?1 AND replay_through <> ''",
                         SQL_ARGS(SQL_INT(pipeline)), e);
    return r != 0 ? r : sqlite3_changes(db);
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
        return err_set(e, ERR_CONFLICT, "the previous replay has not finished; wait, or cancel it");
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

/* Either change can put another dead letter first in the retry lane. */
static int change_letters(struct sqlite3 *db, const char *sql, int64_t pipeline, int64_t id,
                          struct err *e)
{
    int r = forget_failure(db, pipeline, LANE_RETRY, e);

    r = r != 0 ? r : sql_run(db, sql, SQL_ARGS(SQL_INT(pipeline), SQL_INT(id)), e);
    return r != 0 ? r : sqlite3_changes(db);
}

int dead_letters_retry(struct sqlite3 *db, int64_t pipeline, int64_t id, struct err *e)
{
    return change_letters(db,
                          "UPDATE dead_letters SET retry = 1 WHERE pipeline = ?1 AND ?2 IN (0, id)",
                          pipeline, id, e);
}

int dead_letters_discard(struct sqlite3 *db, int64_t pipeline, int64_t id, struct err *e)
{
    return change_letters(db, "DELETE FROM dead_letters WHERE pipeline = ?1 AND ?2 IN (0, id)",
                          pipeline, id, e);
}
