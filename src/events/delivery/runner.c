/* runner: the thread of a sink, and its state as others see it (sink.h).
 *
 * States of the queue's rows as the sink sees them:
 *
 *   ready       in the queue; any selection may take it
 *   frozen      in the one batch that is being tried
 *   delivered   proven; a record is on its way to the loop (at most RECORDS_MAX of them, so that
 *               the next batch is selected and sent meanwhile). Selections pass it over
 *   gone        recorded: the payload is deleted, the receipt stays
 *   quarantined rejected alone (runner_isolate.c); not selected until an operator retries it
 *
 * Power failure or kill -9: only the last two persist. Frozen and delivered rows are ready again
 * after a restart and are sent again, which the far side's replacing key makes harmless. The stored
 * position only decides where the next selection begins, so that a batch that fails at every start
 * does not hold up the others.
 *
 * Failures of the destination delay everything (1 s, 2 s, ... 30 s); refused rows only their
 * project. A poisoned store ends all delivery until a restart: what cannot be recorded would be
 * sent again and again. Nothing here aborts but bugs.
 *
 * Paused: looked at before each preparation and, again, before each send, because a selection may
 * have waited for events in between. */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>
#include <time.h>

#include "base/backoff.h"
#include "base/ensure.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/thread.h"
#include "events/delivery/runner_internal.h"
#include "os/os.h"
#include "store/disk_reserve.h"

void sink_lock(struct sink *k)
{
    mutex_lock(&k->lock);
}

void sink_unlock(struct sink *k)
{
    mutex_unlock(&k->lock);
}

bool sink_stopping(struct sink *k)
{
    return atomic_load(&k->stop);
}

/* ---- waiting ---- */

static bool wait_is_over(struct sink *k, unsigned what)
{
    struct record *rec;
    if (sink_stopping(k) || ((what & WAIT_WAKE) != 0 && atomic_load(&k->woken)) ||
        ((what & WAIT_HURRY) != 0 && atomic_load(&k->hurried)) ||
        ((what & WAIT_RETRY) != 0 && k->retry_now)) {
        return true;
    }
    if ((what & WAIT_RECORDS) != 0) {
        TAILQ_FOREACH(rec, &k->records, link)
        {
            if (rec->state == RECORD_DONE) {
                return true;
            }
        }
    }
    return false;
}

/* Nobody sleeps past the time at which a failed record is to be posted again. */
static uint64_t until_records(const struct sink *k, uint64_t until_ns)
{
    struct record *rec;
    TAILQ_FOREACH(rec, &k->records, link)
    {
        if (rec->state == RECORD_FAILED && rec->retry_ns < until_ns) {
            until_ns = rec->retry_ns;
        }
    }
    return until_ns;
}

void sink_wait_until(struct sink *k, uint64_t until_ns, unsigned what)
{
    bool early = true;
    sink_lock(k);
    while (early && !wait_is_over(k, what)) {
        early = cond_wait_until(&k->cond, &k->lock, until_records(k, until_ns));
    }
    sink_unlock(k);
}

uint64_t sink_backoff_ns(const struct sink *k, unsigned failures)
{
    return backoff_ms(failures, k->options.backoff_min_ms, k->options.backoff_max_ms) * NS_PER_MS;
}

/* ---- the destination's state ---- */

/* The metric is 1 while no shard is failing. */
static void note_connected(const struct sink *k, bool connected)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static uint64_t failing;
    uint64_t own = UINT64_C(1) << k->options.shard;

    mutex_lock(&lock);
    failing = connected ? failing & ~own : failing | own;
    metric_set(METRIC_SINK_CONNECTED, failing == 0);
    mutex_unlock(&lock);
}

void sink_note_failure(struct sink *k, const struct sink_result *r)
{
    uint64_t wait_ns;
    bool news;
    k->failures++;
    wait_ns = sink_backoff_ns(k, k->failures);
    if (r->retry_ms * NS_PER_MS > wait_ns && r->retry_ms <= 2 * k->options.backoff_max_ms) {
        wait_ns = r->retry_ms * NS_PER_MS;
    }
    if (r->prepare) {
        k->prepared = false;
    }
    k->due_ns = os_clock_mono_ns() + wait_ns;
    sink_lock(k);
    news = strcmp(k->status.error, r->text) != 0;
    k->status.connected = false;
    k->status.failures++;
    (void)snprintf(k->status.error, sizeof k->status.error, "%s", r->text);
    k->retry_at_ns = k->due_ns;
    sink_unlock(k);
    note_connected(k, false);
    metric_add(METRIC_SINK_FAILURES, 1);
    if (news) {
        log_line(LOG_WARN, k->adapter->name, "%s", r->text);
    }
}

void sink_wait_least(struct sink *k)
{
    k->due_ns = os_clock_mono_ns() + sink_backoff_ns(k, 1);
    sink_lock(k);
    k->retry_at_ns = k->due_ns;
    sink_unlock(k);
}

void sink_note_success(struct sink *k, size_t rows)
{
    bool news;
    if (rows != 0) {
        doubt_succeeded(&k->ambiguous);
        doubt_succeeded(&k->unclassified);
    }
    k->failures = 0;
    k->due_ns = 0;
    sink_lock(k);
    news = k->status.error[0] != '\0';
    k->status.connected = true;
    k->status.error[0] = '\0';
    k->retry_at_ns = 0;
    k->status.delivered += rows;
    k->status.batches += rows != 0 ? 1 : 0;
    sink_unlock(k);
    note_connected(k, true);
    metric_add(METRIC_SINK_DELIVERED, rows);
    metric_add(METRIC_SINK_BATCHES, rows != 0 ? 1 : 0);
    if (news) {
        log_line(LOG_INFO, k->adapter->name, "the destination has recovered");
    }
}

static void prepare(struct sink *k)
{
    struct sink_result r = {.verdict = SINK_UNKNOWN};
    bool news;
    k->adapter->prepare(k->ctx, &k->stop, &r);
    if (sink_stopping(k)) {
        return;
    }
    if (r.verdict != SINK_DELIVERED && atomic_load(&k->starting)) {
        k->due_ns = os_clock_mono_ns() + STARTUP_POLL_MS * NS_PER_MS;
        return;
    }
    atomic_store(&k->starting, false);
    if (r.verdict != SINK_DELIVERED) {
        sink_note_failure(k, &r);
        return;
    }
    k->prepared = true;
    k->warned_ns = r.text[0] != '\0' ? os_clock_mono_ns() : 0;
    sink_lock(k);
    news = strcmp(k->status.warning, r.text) != 0;
    memcpy(k->status.warning, r.text, sizeof k->status.warning);
    k->status.warning[sizeof k->status.warning - 1] = '\0';
    if (k->batch.tries == 0) { /* one that failed has yet to show that the trouble is over */
        k->status.connected = true;
        k->status.error[0] = '\0';
        k->retry_at_ns = 0;
    }
    sink_unlock(k);
    if (news && r.text[0] != '\0') {
        log_line(LOG_WARN, k->adapter->name, "%s", r.text);
    }
    if (k->batch.tries == 0) {
        note_connected(k, true);
        k->failures = 0;
    }
}

/* ---- the thread ---- */

/* Nothing to send: sleep until there is, then let a few more gather. */
static void idle(struct sink *k)
{
    uint64_t now = os_clock_mono_ns();
    uint64_t until = now + IDLE_MS * NS_PER_MS;
    uint64_t solo = solo_next_ns(k);
    sink_wait_until(k, solo < until ? solo : until, WAIT_WAKE);
    if (atomic_load(&k->woken)) {
        sink_wait_until(k, os_clock_mono_ns() + k->options.gather_ms * NS_PER_MS, WAIT_PLAIN);
    }
}

/* A batch that was not full emptied the queue: the next begins when this one is recorded and some
 * time has passed, so that a trickle of events makes few inserts. After many full ones in a row the
 * records are waited for too: the selection then sees rows again that lie before those under
 * way. */
static bool gathered(struct sink *k)
{
    uint64_t next = k->selected_ns + k->options.gather_ms * NS_PER_MS;
    uint64_t now = os_clock_mono_ns();
    if (k->last_full && k->in_a_row < PIPELINE_MAX) {
        return true;
    }
    if (!records_reap(k)) {
        sink_wait_until(k, now + RECORD_RETRY_MS * NS_PER_MS, WAIT_RECORDS);
        return false;
    }
    if (!k->last_full && now < next) {
        sink_wait_until(k, next, WAIT_PLAIN);
        return false;
    }
    return true;
}

static uint64_t paced_until_ns(struct sink *k)
{
    sink_lock(k);
    uint64_t until_ns = k->paced_until_ns;
    sink_unlock(k);
    return until_ns;
}

/* After a batch that was not full. */
static void pace_next_batch(struct sink *k)
{
    /* Without a new hold, the end of the last one tells sink_hurry that this batch was held. */
    uint64_t until_ns = MIN(paced_until_ns(k), k->selected_ns);

    if (k->options.embedded) {
        pace_count(&k->pace, PACE_EVENTS, k->batch.rows.count, k->selected_ns);
        until_ns = pace_next_ns(&k->pace, PACE_EVENTS);
    } else if (k->batch.rows.count > PACE_FEW_ROWS) {
        until_ns = k->selected_ns + k->options.busy_ms * NS_PER_MS;
    }
    sink_lock(k);
    k->paced_until_ns = until_ns;
    sink_unlock(k);
}

/* A backlog is never held back, and neither are rows that were refused or failed before. */
static bool held_by_pace(struct sink *k)
{
    uint64_t until_ns = paced_until_ns(k);
    if (k->last_full || k->solo_count != 0 || k->failures != 0 || atomic_load(&k->hurried) ||
        os_clock_mono_ns() >= until_ns) {
        return false;
    }
    sink_wait_until(k, until_ns, WAIT_HURRY | WAIT_RETRY);
    return true;
}

/* True: a batch is frozen and may be sent. */
static bool next_batch(struct sink *k)
{
    if (!gathered(k) || held_by_pace(k) || !records_wait_room(k)) {
        return false;
    }
    switch (batch_next(k)) {
    case BATCH_READY:
        if (!k->last_full) {
            pace_next_batch(k);
        }
        return true;
    case BATCH_NONE:
        idle(k);
        break;
    case BATCH_WAIT:
        sink_wait_until(k, os_clock_mono_ns() + RECORD_RETRY_MS * NS_PER_MS, WAIT_RECORDS);
        break;
    case BATCH_ERROR:
        break; /* due_ns says when to try again */
    }
    return false;
}

bool sink_is_paused(struct sink *k)
{
    sink_lock(k);
    bool paused = k->paused;
    sink_unlock(k);
    return paused || !store_is_current(k->store);
}

static bool waits_for_space(struct sink *k)
{
    return k->options.shares_disk && disk_reserve_reached();
}

static void step(struct sink *k)
{
    bool poisoned;
    bool retry_now;
    uint64_t now = os_clock_mono_ns();
    (void)records_reap(k);
    sink_lock(k);
    poisoned = k->poisoned;
    retry_now = k->retry_now;
    k->retry_now = false;
    sink_unlock(k);
    /* The operator may have removed the cause of a warning. */
    if (atomic_exchange(&k->recheck, false) ||
        (k->warned_ns != 0 && (retry_now || now - k->warned_ns >= WARNING_MS * NS_PER_MS))) {
        k->prepared = false;
    }
    if (atomic_exchange(&k->fence, false)) {
        batch_thaw(k);
    }
    if (retry_now) {
        k->due_ns = 0;
        k->failures = 0;
        k->floor_id = k->batch.floor_id = 0; /* quarantined events may be ready again */
    }
    if (poisoned) {
        sink_wait_until(k, now + IDLE_MS * NS_PER_MS, WAIT_PLAIN);
    } else if (sink_is_paused(k)) {
        sink_wait_until(k, now + IDLE_MS * NS_PER_MS, WAIT_RETRY | WAIT_RECORDS);
    } else if (now < k->due_ns) {
        sink_wait_until(k, k->due_ns, WAIT_RETRY | WAIT_RECORDS);
    } else if (!k->prepared) {
        prepare(k);
    } else if (waits_for_space(k)) {
        sink_wait_until(k, now + sink_backoff_ns(k, 1), WAIT_RETRY | WAIT_RECORDS);
    } else if ((k->batch.frozen || next_batch(k)) && !sink_is_paused(k) && !waits_for_space(k)) {
        batch_send(k);
    }
}

static void *thread_main(void *arg)
{
    struct sink *k = arg;
    while (!sink_stopping(k)) {
        step(k);
    }
    return NULL;
}

/* ---- start and stop ---- */

static int start_thread(struct sink *k, struct err *e)
{
    int failed = thread_start(&k->thread, "sink", thread_main, k);
    return failed == 0 ? 0 : err_os(e, failed, "pthread_create", "sink");
}

static void init_locks(struct sink *k)
{
    cond_init(&k->cond);
    mutex_init(&k->lock);
}

static void free_sink(struct sink *k)
{
    batch_thaw(k);
    buf_free(&k->batch.body);
    store_reader_close(k->reader);
    cond_destroy(&k->cond);
    mutex_destroy(&k->lock);
    free(k->solo);
    free(k->flight.last);
    free(k);
}

int sink_start(const struct sink_options *options, const struct sink_adapter *adapter, void *ctx,
               struct store *store, struct http_server *server, struct sink **out, struct err *e)
{
    ensure(options->batch_events_max != 0);
    ensure(options->backoff_min_ms != 0);
    struct sink *k = calloc(1, sizeof *k);
    if (k == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a sink");
    }
    k->options = *options;
    k->options.gather_ms = options->gather_ms == 0 ? GATHER_MS : options->gather_ms;
    k->options.busy_ms = options->busy_ms == 0 ? PACE_EXTERNAL_MS : options->busy_ms;
    k->adapter = adapter;
    k->ctx = ctx;
    k->store = store;
    k->server = server;
    k->limit = options->batch_events_max;
    k->limit_max = options->batch_events_max;
    k->last_full = true;
    k->paused = options->paused;
    atomic_init(&k->starting, options->starting);
    TAILQ_INIT(&k->records);
    init_locks(k);
    int r = store_reader_open(options->data, &k->reader, e);
    if (r == 0) {
        r = queue_get_cursor(k->reader, &k->from, e);
    }
    if (r == 0) {
        r = start_thread(k, e);
    }
    if (r != 0) {
        free_sink(k);
        return r;
    }
    *out = k;
    return 0;
}

static void signal_thread(struct sink *k)
{
    sink_lock(k);
    cond_signal(&k->cond);
    sink_unlock(k);
}

void sink_link(struct sink *k, struct sink *next)
{
    ensure(k->next == NULL);
    k->next = next;
}

void sink_stop(struct sink *k)
{
    if (k == NULL) {
        return;
    }
    atomic_store(&k->stop, true);
    signal_thread(k);
    sink_stop(k->next);
    thread_join(k->thread);
    records_finish(k);
    free_sink(k);
}

void sink_wake(struct sink *k)
{
    for (; k != NULL; k = k->next) {
        if (!atomic_exchange(&k->woken, true)) {
            signal_thread(k);
        }
    }
}

bool sink_hurry(struct sink *k)
{
    uint64_t now_ns = os_clock_mono_ns();
    bool held = false;

    for (; k != NULL; k = k->next) {
        held |= paced_until_ns(k) + NS_PER_S > now_ns; /* the insert may be under way */
        if (atomic_load(&k->woken) && !atomic_exchange(&k->hurried, true)) {
            signal_thread(k);
        }
    }
    return held;
}

void sink_retry_now(struct sink *k)
{
    for (; k != NULL; k = k->next) {
        sink_lock(k);
        k->retry_now = true;
        sink_unlock(k);
        signal_thread(k);
    }
}

void sink_recheck(struct sink *k)
{
    for (struct sink *each = k; each != NULL; each = each->next) {
        atomic_store(&each->recheck, true);
    }
    sink_retry_now(k);
    sink_wake(k);
}

void sink_fence(struct sink *k)
{
    for (struct sink *each = k; each != NULL; each = each->next) {
        atomic_store(&each->fence, true);
    }
    sink_retry_now(k);
}

bool sink_passed_fence(struct sink *k)
{
    sink_wake(k); /* each time, because a selection consumes the wake-up */
    while (k != NULL && !atomic_load(&k->fence)) {
        k = k->next;
    }
    return k == NULL;
}

void sink_end_startup(struct sink *k)
{
    atomic_store(&k->starting, false);
}

void sink_pause(struct sink *k, bool paused)
{
    bool resumed = false;
    for (struct sink *each = k; each != NULL; each = each->next) {
        sink_lock(each);
        resumed = each->paused && !paused;
        each->paused = paused;
        sink_unlock(each);
    }
    if (resumed) {
        sink_retry_now(k);
    }
}

/* ---- status ---- */

/* The error is that of the first shard that is failing, and likewise the warning. */
static void add_status(struct sink_status *out, const struct sink_status *later)
{
    if (later->error[0] != '\0' &&
        (out->error[0] == '\0' || (out->connected && !later->connected))) {
        memcpy(out->error, later->error, sizeof out->error);
        out->retry_in_ms = later->retry_in_ms;
    }
    if (out->warning[0] == '\0') {
        memcpy(out->warning, later->warning, sizeof out->warning);
    }
    out->connected = out->connected && later->connected;
    out->delivered += later->delivered;
    out->batches += later->batches;
    out->failures += later->failures;
}

void sink_get_status(struct sink *k, struct sink_status *out)
{
    uint64_t now = os_clock_mono_ns();
    sink_lock(k);
    *out = k->status;
    out->paused = k->paused;
    out->retry_in_ms = k->retry_at_ns > now ? (k->retry_at_ns - now) / NS_PER_MS : 0;
    if (k->record_error[0] != '\0') {
        memcpy(out->error, k->record_error, sizeof out->error);
    }
    sink_unlock(k);
    if (out->error[0] == '\0' && waits_for_space(k)) {
        (void)snprintf(out->error, sizeof out->error, "delivery is waiting for disk space");
    }
    if (k->next != NULL) {
        struct sink_status later;
        sink_get_status(k->next, &later);
        add_status(out, &later);
    }
}

void sink_project_error(struct sink *k, int64_t project, char out[200])
{
    out[0] = '\0';
    for (; k != NULL && out[0] == '\0'; k = k->next) {
        bool found;
        sink_lock(k);
        size_t i = solo_find(k, project, &found);
        if (found) {
            const struct solo *s = &k->solo[i];
            memcpy(out, s->error[0] != '\0' ? s->error : s->refused, sizeof s->error);
        }
        sink_unlock(k);
    }
}
