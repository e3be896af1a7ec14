/* Sends a webhook's items in order, one request at a time.
 *
 * A cursor passes an item only after a 2xx response, or in the commit that makes it a dead letter.
 * The end of a batch is committed before its first attempt, so a retry has the same items and id,
 * even after a crash. Single items are committed once a second; a crash repeats the rest.
 *
 * A batch that is refused or keeps failing is halved until one item fails alone. 413 and 422 are
 * about that item. 400 is also the usual response to a wrong signature, so it counts against the
 * item only once the receiver has accepted a later one, the witness. After any other failure the
 * item is retried until it passes or an operator skips it. */
#include "pipeline/webhook.h"

#include <stdio.h>

#include "base/backoff.h"
#include "base/metrics.h"
#include "net/retry_after.h"
#include "os/os.h"

#define TURN_NS          UINT64_C(1000000000)
#define READ_RETRY_NS    (3 * TURN_NS)
#define POLL_MS          200 /* while records keep coming, so that they share requests */
#define PAGE_ITEMS_MIN   100
#define REFUSALS_MAX     3
#define NARROW_AFTER     2     /* failed attempts of a whole batch */
#define WITNESSES_MAX    100   /* items tried in one search */
#define WITNESS_RETRY_MS 60000 /* the longest backoff after a 400 */
#define ENVELOPE_BYTES   32
/* A busy webhook polls more often than ClickHouse gets inserts. Events that it has already passed
 * need no copy in events_held, which the event loop would have to write and delete. */
#define BUSY_RECORDS 200
#define BUSY_POLL_MS 40

enum { CONTINUE, STOP }; /* results besides errors */

/* Kept between steps, in memory only. */
struct lane_state {
    uint64_t due_ns;
    bool unreadable;
    unsigned refusals;        /* of the next item, sent alone */
    struct position refused;  /* that item */
    struct position narrowed; /* the end of the last batch that was halved, until it is passed */
    size_t limit;             /* of batches until then */
    struct position witness;  /* delivered ahead of the cursor */
    size_t remote_rows;       /* of the next page from ClickHouse */
    int64_t version;          /* of the pipeline; a change starts afresh */
};

/* One lane's turn. */
struct turn {
    struct pipeline_run *run;
    struct lane_state *state;
    struct webhook_progress progress;
    bool uncommitted;
    bool drained; /* the last read found nothing to send */
    uint64_t committed_ns;
    size_t scanned;
    size_t batch_max;
};

static int write_progress(void *ctx, struct store *store, struct err *e)
{
    struct turn *t = ctx;
    struct webhook saved = {0};
    int r = webhook_save_progress(store_db(store), &t->progress, e);

    if (r == 0 && t->progress.refused.item != NULL) {
        r = webhook_load(store_db(store), t->progress.pipeline, &saved, e);
    }
    if (saved.dead_in_a_row >= DEAD_LETTERS_IN_A_ROW_MAX ||
        saved.dead_letters >= DEAD_LETTERS_MAX) {
        pipeline_pause(t->run, "dead_letters", "the receiver has refused too many items");
    }
    return r;
}

/* After a failure the turn must end. What it had not committed is then repeated. */
static int commit(struct turn *t, struct err *e)
{
    int r = t->uncommitted ? pipeline_commit(t->run, write_progress, t, e) : 0;

    t->uncommitted = false;
    t->committed_ns = os_clock_mono_ns();
    t->progress.delivered = 0;
    t->progress.refused.item = NULL;
    t->progress.saved = t->progress.cursor.after;
    return r;
}

static void advance(struct turn *t, const struct position *to)
{
    struct webhook_cursor *cursor = &t->progress.cursor;

    if (position_compare(&cursor->after, to) != 0) {
        cursor->after = *to;
        cursor->batch_end = (struct position){0};
        t->progress.failure = (struct webhook_failure){0};
        t->uncommitted = true;
    }
}

static struct page page_after(const struct turn *t, const struct position *after)
{
    return (struct page){.all = t->run->all,
                         .db = t->run->db,
                         .pipeline = &t->run->row,
                         .cancel = t->run->cancel,
                         .after = *after,
                         .through = t->progress.cursor.through,
                         .remote_rows = &t->state->remote_rows,
                         .past = t->progress.lane != LANE_LIVE,
                         .last_only = t->progress.lane == LANE_RETRY};
}

static bool is_stale(const struct page *page)
{
    const struct source *source = source_find(page->pipeline->source);

    return source->is_stale != NULL && source->is_stale(page);
}

static void count_delivered(struct turn *t, size_t count)
{
    metric_add(METRIC_WEBHOOK_DELIVERED, count);
    t->progress.delivered += (int64_t)count;
    t->uncommitted = true;
    if (t->progress.lane == LANE_LIVE) {
        pipeline_succeeded(t->run);
    } else {
        t->run->row.last_success_ms = (int64_t)os_clock_real_ms();
        t->run->health_changed = true;
    }
}

/* ---- failures ---- */

struct failed_request {
    const struct page *page;
    const struct item *first;
    size_t count;
    unsigned status; /* 0: there was no response */
    uint64_t retry_after_ms;
    char error[sizeof((struct webhook_failure){0}).error];
};

static bool is_refusal(unsigned status)
{
    return status == 400 || status == 413 || status == 422;
}

static void record_failure(struct turn *t, const struct failed_request *q)
{
    struct webhook_failure *f = &t->progress.failure;
    struct slice text = slice_of(q->page->text.ptr + q->first->offset, q->first->size), value, uuid;

    *f = (struct webhook_failure){.attempts = f->attempts + 1, .status = q->status};
    memcpy(f->error, q->error, sizeof f->error);
    t->uncommitted = true;
    if (q->count > 1) {
        return;
    }
    f->position = q->first->position;
    memcpy(f->item, q->first->id, sizeof f->item);
    if (json_member(text, SLICE("data"), &value) && json_member(value, SLICE("uuid"), &value) &&
        json_string_raw(value, &uuid)) {
        (void)snprintf(f->uuid, sizeof f->uuid, "%.*s", (int)uuid.len, uuid.ptr);
    }
}

/* Only new items use the pipeline's backoff, so resending old ones cannot delay them. */
static int back_off(struct turn *t, const struct failed_request *q)
{
    struct webhook_failure *f = &t->progress.failure;
    int64_t latest_ms = (int64_t)os_clock_real_ms() + WITNESS_RETRY_MS;
    int64_t *next_ms = &f->next_attempt_ms;

    if (t->progress.lane == LANE_LIVE) {
        pipeline_failed(t->run, q->error, q->retry_after_ms);
        next_ms = &t->run->row.next_attempt_ms;
    } else {
        *next_ms = pipeline_next_attempt_ms(f->attempts, q->retry_after_ms);
    }
    *next_ms = q->status == 400 && *next_ms > latest_ms ? latest_ms : *next_ms;
    return STOP;
}

/* Sends the following items alone until one is accepted, and more of them with each refusal. */
static int find_witness(struct turn *t, const struct item *refused, struct err *e)
{
    struct page page = page_after(t, &refused->position);
    size_t wanted = backoff_ms(t->state->refusals - REFUSALS_MAX + 1, 1, WITNESSES_MAX);
    unsigned status = 400;

    page.items_max = wanted;
    int r = page_read(&page, e);
    /* The filter may drop all that one read covers. */
    while (r == 0 && page.count == 0 && page.more && !page.postponed &&
           !atomic_load(t->run->cancel) && position_compare(&page.end, &page.after) > 0) {
        struct position end = page.end;

        page_free(&page);
        page = page_after(t, &end);
        page.items_max = wanted;
        r = page_read(&page, e);
    }
    for (size_t i = 0;
         r == 0 && i < page.count && i < wanted && is_refusal(status) && !is_stale(&page); i++) {
        struct net_answer response = {0};

        r = webhook_post(t->run, &page, i, 1, t->batch_max > 1, &response, e);
        status = response.status;
        net_answer_free(&response);
        if (r == 0 && status / 100 == 2) {
            t->state->witness = page_item(&page, i)->position;
            count_delivered(t, 1);
        }
    }
    page_free(&page);
    return r == ERR_GONE ? r : 0; /* after any other error the item is retried as usual */
}

static int refuse_item(struct turn *t, const struct failed_request *q, struct err *e)
{
    struct lane_state *state = t->state;
    const struct item *item = q->first;

    state->refusals =
        position_compare(&state->refused, &item->position) == 0 ? state->refusals + 1 : 1;
    state->refused = item->position;
    if (t->progress.lane == LANE_LIVE) {
        pipeline_set_error(t->run, q->error);
    }
    if (state->refusals < REFUSALS_MAX) {
        state->due_ns = os_clock_mono_ns() + TURN_NS;
        return STOP;
    }
    if (q->status == 400 && t->progress.lane != LANE_RETRY &&
        position_compare(&state->witness, &item->position) <= 0) {
        int r = find_witness(t, item, e);

        /* With a witness, the item gets another attempt: an outage may just have ended. */
        return r != 0                                                   ? r
               : position_compare(&state->witness, &item->position) > 0 ? CONTINUE
                                                                        : back_off(t, q);
    }
    state->refusals = 0;
    state->refused = (struct position){0};
    t->progress.refused.status = q->status;
    t->progress.refused.item = item->id;
    t->progress.refused.previous = t->progress.cursor.after;
    advance(t, &item->position);
    int r = commit(t, e);
    return r != 0 ? r : STOP;
}

static bool is_narrowing(const struct turn *t)
{
    return position_compare(&t->progress.cursor.after, &t->state->narrowed) < 0;
}

static int handle_failure(struct turn *t, struct failed_request *q,
                          const struct net_answer *response, struct err *e)
{
    unsigned status = q->status = response->status;
    bool persists = t->progress.failure.attempts >= NARROW_AFTER || is_narrowing(t);
    struct slice value;

    if (status == 0) {
        (void)snprintf(q->error, sizeof q->error, "%.*s", (int)sizeof q->error - 1, e->text);
    } else {
        (void)snprintf(q->error, sizeof q->error, "the receiver responded with status %u%s", status,
                       status / 100 == 3 ? "; redirects are not followed" : "");
    }
    if (status == 410) {
        pipeline_pause(t->run, "gone", q->error);
        return STOP;
    }
    if (net_header(response, "retry-after", &value)) {
        (void)retry_after_parse_ms(value, os_clock_real_ms(), &q->retry_after_ms);
    }
    bool busy = status == 429 || status == 503 || q->retry_after_ms != 0;
    if (q->count > 1 && (is_refusal(status) || (persists && !busy))) {
        t->state->limit = q->count / 2;
        t->state->narrowed = q->first[q->count - 1].position;
        return CONTINUE;
    }
    record_failure(t, q);
    return is_refusal(status) ? refuse_item(t, q, e) : back_off(t, q);
}

/* ---- requests ---- */

static bool is_witness(const struct turn *t, const struct item *item)
{
    return position_compare(&item->position, &t->state->witness) == 0;
}

static size_t batch_size(const struct turn *t, const struct page *page, size_t first)
{
    size_t limit = is_narrowing(t) ? t->state->limit : t->batch_max;
    size_t count = 0, bytes = ENVELOPE_BYTES;

    for (; count < limit && first + count < page->count; count++) {
        const struct item *item = page_item(page, first + count);

        bytes += item->size + 1;
        if (count > 0 && (bytes > BATCH_BYTES_MAX || is_witness(t, item))) {
            break;
        }
    }
    return count;
}

/* Makes one request, and moves *next past the items that were delivered. */
static int send_next(struct turn *t, const struct page *page, size_t *next, struct err *e)
{
    size_t count = batch_size(t, page, *next);
    const struct item *first = page_item(page, *next), *last = first + count - 1;
    struct position *batch_end = &t->progress.cursor.batch_end;
    struct net_answer response = {0};
    bool batch = t->batch_max > 1;

    if (is_witness(t, first)) {
        t->state->witness = (struct position){0};
        advance(t, &first->position);
        ++*next;
        return CONTINUE;
    }
    if (batch && position_compare(batch_end, &last->position) != 0) {
        *batch_end = last->position;
        t->uncommitted = true;
    }
    int r = batch || os_clock_mono_ns() - t->committed_ns >= TURN_NS ? commit(t, e) : 0;
    r = r != 0 ? r : webhook_post(t->run, page, *next, count, batch, &response, e);
    if (r == ERR_CONNECT || (r == 0 && response.status / 100 != 2)) {
        r = handle_failure(t,
                           &(struct failed_request){.page = page, .first = first, .count = count},
                           &response, e);
    } else if (r == 0) {
        count_delivered(t, count);
        advance(t, &last->position);
        t->progress.cursor_ms = last->time_ms;
        *next += count;
    }
    net_answer_free(&response);
    return r;
}

static int send_page(struct turn *t, const struct page *page, uint64_t read_ns, struct err *e)
{
    /* Past items give way to new ones. Reading the rest again takes at most a tenth of the time. */
    uint64_t end_ns = page->past ? os_clock_mono_ns() + TURN_NS + 10 * read_ns : UINT64_MAX;
    bool sent = false;

    if (page->from_clickhouse && pipeline_check_current(t->run, e) != 0) {
        return e->code;
    }
    for (size_t next = 0; next < page->count;) {
        /* A small remainder would cost a request and a commit, so it joins the next page. */
        bool remainder = page->more && page->count - next < batch_size(t, page, 0) / 2;

        if ((next > 0 && remainder) || (sent && (is_stale(page) || os_clock_mono_ns() > end_ns))) {
            return CONTINUE;
        }
        int r = send_next(t, page, &next, e);
        sent = true;
        if (r != CONTINUE) {
            return r;
        }
    }
    advance(t, &page->end);
    return page->more || position_compare(&page->through, &t->progress.cursor.through) != 0
               ? CONTINUE
               : STOP;
}

static int read_and_send(struct turn *t, struct err *e)
{
    const struct webhook_cursor *cursor = &t->progress.cursor;
    struct pipeline_run *run = t->run;
    struct page page = page_after(t, &cursor->after);
    uint64_t started_ns = os_clock_mono_ns();

    page.through = cursor->batch_end.text[0] != '\0' ? cursor->batch_end : cursor->through;
    page.items_max = t->batch_max * (1 + PAGE_ITEMS_MIN / t->batch_max);
    if (page.past && position_compare(&cursor->after, &cursor->through) == 0) {
        return STOP;
    }
    int r = page_read(&page, e);
    if (r == 0 && page.postponed) {
        page_free(&page);
        return STOP;
    }
    t->scanned += page.scanned;
    t->progress.from_clickhouse |= page.from_clickhouse;
    t->drained = r == 0 && page.count == 0 && !page.more && page.through.text[0] == '\0';
    if (t->drained && t->progress.failure.attempts != 0) { /* the item that failed was deleted */
        t->progress.failure = (struct webhook_failure){0};
        t->uncommitted = true;
    }
    if (r != 0 || t->state->unreadable) {
        t->state->unreadable = r != 0;
        t->state->due_ns = r != 0 ? os_clock_mono_ns() + READ_RETRY_NS : 0;
        if (r != 0) {
            pipeline_set_read_error(run, e);
        } else {
            pipeline_set_error(run, "");
        }
    }
    r = r != 0 ? STOP : send_page(t, &page, os_clock_mono_ns() - started_ns, e);
    page_free(&page);
    return r;
}

static int take_turn(struct turn *t, struct err *e)
{
    uint64_t started_ns = t->committed_ns = os_clock_mono_ns();
    int r = CONTINUE;

    while (r == CONTINUE && os_clock_mono_ns() - started_ns < TURN_NS) {
        r = read_and_send(t, e);
    }
    if (r == CONTINUE || (t->progress.lane == LANE_RETRY && t->uncommitted)) {
        t->run->wait_ms = 0;
    } else if (t->progress.lane == LANE_LIVE && t->scanned >= BUSY_RECORDS) {
        t->run->wait_ms = BUSY_POLL_MS;
    }
    int committed = commit(t, r < 0 ? &(struct err){0} : e);
    return r < 0 ? r : committed;
}

static bool is_backing_off(const struct webhook_failure *failure)
{
    int64_t due_in_ms = failure->next_attempt_ms - (int64_t)os_clock_real_ms();

    return due_in_ms > 0 && due_in_ms <= PIPELINE_BACKOFF_MAX_MS; /* else the clock was set back */
}

static int step(struct pipeline_run *run, struct err *e)
{
    struct lane_state *states = run->state;
    struct webhook webhook;
    size_t batch_max = webhook_batch_max(&run->row), scanned = 0;
    int64_t due_ms = run->row.next_attempt_ms;
    bool idle = true, backing_off = false;

    if (batch_max == 0) {
        return err_set(e, ERR_CORRUPT, "the pipeline's settings are damaged");
    }
    int r = webhook_load(run->db, run->row.id, &webhook, e);
    run->wait_ms = POLL_MS;
    for (enum lane lane = 0; r == 0 && lane < LANE_COUNT && run->row.next_attempt_ms <= due_ms;
         lane++) {
        struct turn turn = {.run = run,
                            .state = &states[lane],
                            .progress = {.pipeline = run->row.id,
                                         .lane = lane,
                                         .saved = webhook.cursors[lane].after,
                                         .cursor = webhook.cursors[lane],
                                         .failure = webhook.failures[lane]},
                            .batch_max = batch_max};
        bool has_work = lane == LANE_LIVE || webhook.cursors[lane].through.text[0] != '\0';

        if (states[lane].version != run->row.version) {
            states[lane] = (struct lane_state){.version = run->row.version,
                                               .unreadable = states[lane].unreadable};
        }
        if (has_work && is_backing_off(&webhook.failures[lane])) {
            backing_off = true;
            continue;
        }
        if (has_work && states[lane].due_ns <= os_clock_mono_ns()) {
            r = take_turn(&turn, e);
        }
        idle = idle && (!has_work || turn.drained);
        scanned += turn.scanned;
    }
    if (r == 0 && idle && scanned == 0 && !backing_off) {
        run->wait_ms = WORKER_IDLE;
    }
    if (r == 0 && idle && run->row.error[0] != '\0') {
        pipeline_clear_failure(run); /* the item that failed was deleted or became a dead letter */
    }
    return r;
}

const struct pipeline_kind webhook_kind = {.name = "webhook",
                                           .secrets = {[SECRET_URL] = WEBHOOK_URL,
                                                       [SECRET_CURRENT] = WEBHOOK_SECRET,
                                                       [SECRET_PREVIOUS] = WEBHOOK_PREVIOUS_SECRET,
                                                       [SECRET_HEADERS] = WEBHOOK_HEADERS},
                                           .state_size = LANE_COUNT * sizeof(struct lane_state),
                                           .step = step};
