/* Sends a webhook's items in order, one request at a time.
 *
 * A cursor passes an item only after a 2xx response, or in the commit that makes it a dead letter.
 * The end of a batch is committed before its first attempt, so a retry has the same items and id,
 * even after a crash. Single items are committed once a second; a crash repeats the rest. */
#include "pipeline/webhook.h"

#include <stdio.h>

#include "base/metrics.h"
#include "net/retry_after.h"
#include "os/os.h"

#define TURN_NS        UINT64_C(1000000000)
#define READ_RETRY_NS  (3 * TURN_NS)
#define POLL_MS        200 /* while records keep coming, so that they share requests and commits */
#define PAGE_ITEMS_MIN 100
#define REFUSALS_MAX   3
#define ENVELOPE_BYTES 32
/* A busy webhook polls more often than ClickHouse gets inserts. Events that it has already passed
 * need no copy in events_held, which the event loop would have to write and delete. */
#define BUSY_RECORDS 200
#define BUSY_POLL_MS 40

enum { CONTINUE, STOP }; /* results besides errors */

/* Kept between steps, in memory only. */
struct lane_state {
    uint64_t due_ns;
    bool unreadable;
    unsigned refusals; /* of the next item, sent alone */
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
    size_t batch_max, batch_limit; /* the limit is halved when a batch is refused */
};

static int write_progress(void *ctx, struct store *store, struct err *e)
{
    struct turn *t = ctx;
    struct webhook saved = {0};
    int r = webhook_save_progress(store_db(store), &t->progress, e);

    if (r == 0 && t->progress.refused.status != 0) {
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
    t->progress.refused.status = 0;
    return r;
}

static void advance(struct turn *t, const struct position *to)
{
    struct webhook_cursor *cursor = &t->progress.cursor;

    if (position_compare(&cursor->after, to) != 0) {
        cursor->after = *to;
        cursor->batch_end = (struct position){0};
        t->state->refusals = 0;
        t->uncommitted = true;
    }
}

/* ---- responses ---- */

static int refuse_item(struct turn *t, const struct item *item, unsigned status, struct err *e)
{
    if (++t->state->refusals < REFUSALS_MAX) {
        t->state->due_ns = os_clock_mono_ns() + TURN_NS;
        return STOP;
    }
    t->progress.refused.status = status;
    t->progress.refused.item = item->id;
    t->progress.refused.previous = t->progress.cursor.after;
    advance(t, &item->position);
    int r = commit(t, e);
    return r != 0 ? r : STOP;
}

static int handle_failure(struct turn *t, const struct item *first, size_t count,
                          const struct net_answer *response, struct err *e)
{
    unsigned status = response->status;
    bool refused = status == 400 || status == 413 || status == 422;
    uint64_t retry_after_ms = 0;
    struct slice value;
    char error[100];

    if (refused && count > 1) {
        t->batch_limit = count / 2;
        return CONTINUE;
    }
    (void)snprintf(error, sizeof error, "the receiver responded with status %u%s", status,
                   status / 100 == 3 ? "; redirects are not followed" : "");
    if (refused) {
        pipeline_set_error(t->run, error);
        return refuse_item(t, first, status, e);
    }
    if (status == 410) {
        pipeline_pause(t->run, "gone", error);
        return STOP;
    }
    if (net_header(response, "retry-after", &value)) {
        (void)retry_after_parse_ms(value, os_clock_real_ms(), &retry_after_ms);
    }
    pipeline_failed(t->run, error, retry_after_ms);
    return STOP;
}

/* ---- requests ---- */

static size_t batch_size(const struct turn *t, const struct page *page, size_t first)
{
    size_t count = 0, bytes = ENVELOPE_BYTES;

    for (; count < t->batch_limit && first + count < page->count; count++) {
        bytes += page_item(page, first + count)->size + 1;
        if (count > 0 && bytes > BATCH_BYTES_MAX) {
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

    if (batch && position_compare(batch_end, &last->position) != 0) {
        *batch_end = last->position;
        t->uncommitted = true;
    }
    int r = batch || os_clock_mono_ns() - t->committed_ns >= TURN_NS ? commit(t, e) : 0;
    r = r != 0 ? r : webhook_post(t->run, page, *next, count, batch, &response, e);
    if (r == ERR_CONNECT) {
        pipeline_failed(t->run, e->text, 0);
        r = STOP;
    } else if (r == 0 && response.status / 100 != 2) {
        r = handle_failure(t, first, count, &response, e);
    } else if (r == 0) {
        pipeline_succeeded(t->run);
        metric_add(METRIC_WEBHOOK_DELIVERED, count);
        advance(t, &last->position);
        t->progress.delivered += (int64_t)count;
        t->progress.cursor_ms = last->time_ms;
        *next += count;
    }
    net_answer_free(&response);
    return r;
}

static int send_page(struct turn *t, const struct page *page, struct err *e)
{
    const struct source *source = source_find(page->pipeline->source);

    for (size_t next = 0; next < page->count;) {
        /* A small remainder would cost a request and a commit, so it joins the next page. */
        bool remainder = page->more && page->count - next < batch_size(t, page, 0) / 2;

        if (next > 0 && (remainder || (source->is_stale != NULL && source->is_stale(page)))) {
            return CONTINUE;
        }
        int r = send_next(t, page, &next, e);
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
    struct page page = {.all = run->all,
                        .db = run->db,
                        .pipeline = &run->row,
                        .cancel = run->cancel,
                        .after = cursor->after,
                        .through =
                            cursor->batch_end.text[0] != '\0' ? cursor->batch_end : cursor->through,
                        .items_max = t->batch_max * (1 + PAGE_ITEMS_MIN / t->batch_max),
                        .past = t->progress.lane != LANE_LIVE};

    if (page.past && position_compare(&cursor->after, &cursor->through) == 0) {
        return STOP;
    }
    int r = page_read(&page, e);
    if (r == 0 && page.postponed) {
        page_free(&page);
        return STOP;
    }
    t->scanned += page.scanned;
    t->drained = r == 0 && page.count == 0 && !page.more && page.through.text[0] == '\0';
    if (r != 0 || t->state->unreadable) {
        t->state->unreadable = r != 0;
        t->state->due_ns = r != 0 ? os_clock_mono_ns() + READ_RETRY_NS : 0;
        pipeline_set_error(run, r != 0 ? e->text : "");
    }
    r = r != 0 ? STOP : send_page(t, &page, e);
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

static int step(struct pipeline_run *run, struct err *e)
{
    struct lane_state *states = run->state;
    struct webhook webhook;
    struct slice value;
    uint64_t batch_max = 0;
    int64_t due_ms = run->row.next_attempt_ms;
    size_t scanned = 0;
    bool idle = true;

    if (!json_member(slice_cstr(run->row.settings), SLICE("batch_max"), &value) ||
        !json_u64(value, &batch_max) || batch_max == 0) {
        return err_set(e, ERR_CORRUPT, "the pipeline's settings are damaged");
    }
    int r = webhook_load(run->db, run->row.id, &webhook, e);
    run->wait_ms = POLL_MS;
    for (enum lane lane = 0; r == 0 && lane < LANE_COUNT && run->row.next_attempt_ms <= due_ms;
         lane++) {
        struct turn turn = {
            .run = run,
            .state = &states[lane],
            .progress = {.pipeline = run->row.id, .lane = lane, .cursor = webhook.cursors[lane]},
            .batch_max = batch_max,
            .batch_limit = batch_max};
        bool has_work = lane == LANE_LIVE || webhook.cursors[lane].through.text[0] != '\0';

        if (has_work && states[lane].due_ns <= os_clock_mono_ns()) {
            r = take_turn(&turn, e);
        }
        idle = idle && (!has_work || turn.drained);
        scanned += turn.scanned;
    }
    if (r == 0 && idle && scanned == 0) {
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
                                                       [SECRET_PREVIOUS] = WEBHOOK_PREVIOUS_SECRET},
                                           .state_size = LANE_COUNT * sizeof(struct lane_state),
                                           .step = step};
