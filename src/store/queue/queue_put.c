/* What jobs do to the queue: put events, set bad ones aside, take delivered ones out.
 *
 * Invariants: an event's row, its receipt, its place in delivery_ready and the counters are written
 * under one savepoint; ids rise and, being stored with the first commit that used them, are never
 * given twice. Identity comes before the budget: a repeat costs nothing.
 *
 * If power fails: see turn.c; here nothing is durable by itself. Answers: a full queue, an unknown
 * project, and what store_err says. */
#include "base/ensure.h"
#include "store/internal.h"
#include "store/pipelines/held.h"

/* A request may have been authorized just before its project was deleted. */
static int live_account(struct store *s, int64_t project, struct account_project **out,
                        struct err *e)
{
    int r = account_project(s, project, out, e);

    return r == 0 && (*out)->deleted ? err_set(e, ERR_UNAUTHORIZED, "the project was deleted") : r;
}

int queue_put(struct store *s, const struct queue_event *ev, struct queue_receipt *out,
              struct err *e)
{
    struct account_project *p;
    uint64_t bytes = (uint64_t)ev->text.len + ev->envelope.len;
    int r;

    ensure(s->in_job);
    ensure(bytes <= INT64_MAX);
    out->repeat = false;
    r = receipts_find(s, ev->project, &ev->uuid, &out->event_id, e);
    if (r != 0) {
        out->repeat = r > 0;
        return r < 0 ? r : 0;
    }
    r = live_account(s, ev->project, &p, e);
    if (r == 0) {
        r = account_room(s, p, bytes, e);
    }
    if (r == 0) {
        r = account_disk_room(s, bytes, e);
    }
    if (r < 0) {
        return r;
    }
    ensure(s->next_id < INT64_MAX);
    r = event_row_insert(s->st[ST_EVENT_ADD], s->next_id, ev, e);
    if (r == 0) {
        r = receipts_add(s, ev->project, &ev->uuid, s->next_id, e);
    }
    if (r < 0) {
        return r;
    }
    account_add_event(s, p, (int64_t)bytes);
    out->event_id = s->next_id++;
    return 0;
}

int queue_check_half_empty(struct store *s, int64_t project, struct err *e)
{
    const struct account *a = &s->account;
    const struct store_options *o = &s->options;
    struct account_project *p;
    int r = live_account(s, project, &p, e);

    if (r < 0) {
        return r;
    }
    if ((uint64_t)p->events > o->project_events_max / 2 ||
        (uint64_t)p->bytes > o->project_bytes_max / 2 ||
        (uint64_t)(a->committed.pending_events + a->turn.pending_events) >
            o->queue_events_max / 2 ||
        (uint64_t)(a->committed.pending_bytes + a->turn.pending_bytes) > o->queue_bytes_max / 2) {
        return err_set(e, ERR_QUEUE_FULL, "the queue is more than half full");
    }
    p->importing = true;
    return 0;
}

int queue_mark_public(struct store *s, int64_t project, struct err *e)
{
    struct account_project *p;
    int r = account_project(s, project, &p, e);

    if (r == 0) {
        p->by_public_key = true;
    }
    return r;
}

static bool rejected_fits(const struct account_project *p, int64_t size)
{
    return p->kept + p->d_kept < QUEUE_REJECTED_MAX &&
           p->kept_bytes + p->d_kept_bytes + size <= (int64_t)QUEUE_REJECTED_BYTES_MAX;
}

static int count_dropped(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct account_project *p = ctx;

    (void)e;
    p->d_kept--;
    p->d_kept_bytes -= sqlite3_column_int64(row, 0);
    return 0;
}

/* A flood must neither hide later entries nor push out earlier ones, so the entries between 90%
 * and 95% of a limit are dropped. This reads the whole list, so a request does it only once. */
static int make_rejected_room(struct store *s, struct account_project *p, struct err *e)
{
    p->made_rejected_room = true;
    (void)refusals_report(s, REFUSAL_REJECTED_LIST, p->id,
                          &(struct err){.text = "only its oldest and newest entries are kept"});
    return sql_each(
        s->db,
        "DELETE FROM rejected WHERE id IN (SELECT id FROM (SELECT id, size,"
        " count(*) OVER upto AS n, sum(size) OVER upto AS bytes FROM (SELECT id,"
        " length(text) AS size FROM rejected WHERE project = ?1)"
        " WINDOW upto AS (ORDER BY id)) WHERE (n > ?2 * 0.9 OR bytes > ?3 * 0.9)"
        " AND n <= ?2 * 0.95 AND bytes - size < ?3 * 0.95) RETURNING length(text)",
        SQL_ARGS(SQL_INT(p->id), SQL_INT(QUEUE_REJECTED_MAX), SQL_INT(QUEUE_REJECTED_BYTES_MAX)),
        count_dropped, p, e);
}

int queue_put_rejected(struct store *s, const struct queue_rejected *rej, struct err *e)
{
    struct sqlite3_stmt *st = s->st[ST_REJECTED_ADD];
    struct account_project *p;
    int64_t size = (int64_t)rej->text.len;
    int r;

    ensure(s->in_job);
    r = live_account(s, rej->project, &p, e);
    if (r < 0) {
        return r;
    }
    ensure(size >= 0);
    if (!rejected_fits(p, size) && !p->made_rejected_room &&
        size <= (int64_t)QUEUE_REJECTED_BYTES_MAX / 20 && make_rejected_room(s, p, e) != 0) {
        return e->code;
    }
    if (!rejected_fits(p, size) || !account_take_allowance(s, p, rej->text.len)) {
        account_add_rejected(s, p, false, 0);
        return 0;
    }
    r = account_disk_room(s, rej->text.len, e);
    if (r < 0) {
        return r;
    }
    db_bind_int(st, 1, rej->project);
    db_bind_int(st, 2, rej->received_ms);
    db_bind_int(st, 3, rej->index);
    db_bind_text(st, 4, rej->door);
    db_bind_text(st, 5, rej->reason);
    db_bind_blob(st, 6, rej->text);
    r = db_run(st, "keep a rejected event", e);
    if (r == 0) {
        account_add_rejected(s, p, true, size);
    }
    return r;
}

/* ---- delivered ---- */

/* Ids that lie close together. Those of one shard have gaps. */
#define RUN_SPAN_MAX 2048
#define RUN_GAP_MAX  64
#define REMOVING     "remove events from the queue"
struct run {
    int64_t from, to;
    const uint8_t *wanted; /* for each id from `from` on; NULL: all */
};

/* Takes the run that begins with ids[0], and returns the number of its ids. */
static size_t take_run(const int64_t *ids, size_t n, uint8_t wanted[RUN_SPAN_MAX], struct run *out)
{
    size_t count = 1;

    while (count < n && ids[count] > ids[count - 1] && ids[count] - ids[count - 1] <= RUN_GAP_MAX &&
           ids[count] - ids[0] < RUN_SPAN_MAX) {
        count++;
    }
    *out = (struct run){ids[0], ids[count - 1], NULL};
    size_t span = (size_t)(out->to - out->from) + 1;
    if (span != count) {
        memset(wanted, 0, span);
        for (size_t i = 0; i < count; i++) {
            wanted[ids[i] - ids[0]] = 1;
        }
        out->wanted = wanted;
    }
    return count;
}

static int record_success(struct store *s, struct account_project *p, int64_t now_ms, struct err *e)
{
    struct sqlite3_stmt *st = s->st[ST_SUCCESS];

    p->success = true; /* once a job and project */
    db_bind_int(st, 1, p->id);
    db_bind_int(st, 2, now_ms);
    return db_run(st, "record a delivery", e);
}

static struct sqlite3_stmt *bind_run(struct sqlite3_stmt *st, const struct run *run)
{
    db_bind_int(st, 1, run->from);
    db_bind_int(st, 2, run->to);
    (void)sqlite3_bind_blob(st, 3, run->wanted, (int)(run->to - run->from + 1), SQLITE_STATIC);
    db_bind_int(st, 4, run->from);
    return st;
}

/* For the part of the run from `from` to `to`. */
static int remove_ready(struct store *s, const struct run *run, int64_t project, int64_t from,
                        int64_t to, struct err *e)
{
    struct sqlite3_stmt *st = bind_run(s->st[ST_READY_REMOVE], run);

    db_bind_int(st, 1, from);
    db_bind_int(st, 2, to);
    db_bind_int(st, 5, project);
    return db_run(st, REMOVING, e);
}

/* Removes what is queued of a run, with one statement for each table. delivered_ms is NULL unless
 * the events were delivered. */
static int remove_run(struct store *s, const struct run *run, const int64_t *delivered_ms,
                      struct err *e)
{
    struct sqlite3_stmt *st = bind_run(s->st[ST_EVENTS_SIZE], run);
    struct account_project *p = NULL;
    int64_t first = run->from; /* of the latest rows, which are all of project p */
    int r;

    while ((r = db_step(st, "look up queued events", e)) > 0) {
        int64_t project = sqlite3_column_int64(st, 0), id = sqlite3_column_int64(st, 2);

        if (p == NULL || p->id != project) {
            r = p != NULL ? remove_ready(s, run, p->id, first, id - 1, e) : 0;
            r = r != 0 ? r : account_project(s, project, &p, e);
            first = id;
        }
        if (r >= 0 && delivered_ms != NULL && !p->success) {
            r = record_success(s, p, *delivered_ms, e);
        }
        if (r >= 0 && delivered_ms != NULL) {
            r = delivered_count(s, project, &p->delivered, id, sqlite3_column_int64(st, 3),
                                sqlite3_column_int64(st, 4), e);
        }
        if (r < 0) {
            sqlite3_reset(st);
            return r;
        }
        account_remove_event(s, p, sqlite3_column_int64(st, 1));
    }
    if (r < 0 || p == NULL) {
        return r;
    }
    r = remove_ready(s, run, p->id, first, run->to, e);
    /* The events first, or the quarantine's trigger would make them ready again. */
    r = r != 0 ? r : db_run(bind_run(s->st[ST_EVENTS_REMOVE], run), REMOVING, e);
    return r != 0 ? r : db_run(bind_run(s->st[ST_QUARANTINE_REMOVE], run), REMOVING, e);
}

int queue_remove(struct store *s, int64_t id, struct err *e)
{
    ensure(s->in_job);
    return remove_run(s, &(struct run){id, id, NULL}, NULL, e);
}

int queue_delivered(struct store *s, const int64_t *ids, size_t n, int64_t now_ms, struct err *e)
{
    int r = 0;

    ensure(s->in_job);
    ensure(n <= QUEUE_SLICE);
    r = held_keep(s->db, ids, n, e);
    for (size_t i = 0; r == 0 && i < n;) {
        uint8_t wanted[RUN_SPAN_MAX];
        struct run run;

        i += take_run(ids + i, n - i, wanted, &run);
        r = remove_run(s, &run, &now_ms, e);
    }
    return r;
}

int queue_set_cursor(struct store *s, const struct queue_cursor *c, struct err *e)
{
    ensure(s->in_job);
    db_bind_int(s->st[ST_CURSOR_SET], 1, c->project);
    db_bind_int(s->st[ST_CURSOR_SET], 2, c->after_id);
    return db_run(s->st[ST_CURSOR_SET], "store the delivery cursor", e);
}
