/* Erasure events are the record of what must be erased, and every step here can be repeated:
 *
 *   1 collect the ids that the events after the cursor name
 *   2 for each generation that still has such a payload: close it, seal it, and replace its segment
 *   3 remove the files that still hold the payloads, and sync their directories
 *   4 move the cursor, index/erased
 *
 * Plain files are never edited. The cursor is derived: without it, all erasures are checked again.
 * A failure delays the erasure and is retried. It never stops appends. */
#include "history/journal/seal/eraser.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/backoff.h"
#include "base/log.h"
#include "base/problem.h"
#include "base/thread.h"
#include "history/journal/internal.h"
#include "history/journal/read.h"
#include "os/file.h"
#include "os/os.h"

#define CURSOR_FILE   "erased"
#define COLLECTED_MAX 65536
#define NICE          10
#define WAIT_MS_MIN   200
#define WAIT_MS_MAX   3000
#define WAITS_MAX     200 /* about ten minutes; then waiting is a problem too */
#define RETRY_MS_MIN  1000
#define RETRY_MS_MAX  60000

static const struct problem_kind erasure_stalled = {
    .code = "history_erasure_stalled",
    .title = "Payloads that should be erased are still stored",
    .remedy = "Free disk space, or run `tallyman verify` to locate damage. The server retries; "
              "after a failed sync, restart it."};

void journal_get_erasures(struct journal *j, struct erasure_progress *out)
{
    mutex_lock(&j->sealer.lock);
    *out = j->eraser.progress;
    mutex_unlock(&j->sealer.lock);
}

unsigned journal_erasure_count(struct journal *j)
{
    return atomic_load(&j->eraser.count);
}

int journal_collect_erasures(struct journal *j, struct uuid *cursor, struct erasure_ids *out,
                             struct err *e)
{
    const struct journal_filter filter = {.source = SLICE("\"" LIFECYCLE_SYSTEM "\""),
                                          .stream = SLICE("\"" ERASURE_STREAM "\"")};
    struct journal_reader *reader;
    struct line l;

    *out = (struct erasure_ids){.ids = malloc(COLLECTED_MAX * sizeof *out->ids)};
    if (out->ids == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for an erasure");
    }
    int r = journal_reader_open(j, uuid_is_zero(cursor) ? NULL : cursor, NULL, &filter, NULL,
                                &reader, e);
    if (r != 0) {
        return r;
    }
    while (out->count + ERASURE_IDS_MAX <= COLLECTED_MAX &&
           (r = journal_reader_next(reader, &l, 0, e)) == 1) {
        if (!erasure_read_request(&l, out)) {
            r = err_set(e, ERR_CORRUPT, "the erasure event %.36s is malformed", l.event_id.ptr);
            break;
        }
        *cursor = l.id;
    }
    journal_reader_close(reader);
    erasure_sort(out);
    return r < 0 ? r : 0;
}

/* ---- one generation ---- */

struct place {
    uint32_t ordinal, closed;
    struct uuid last_id;
    bool sealed;
};

/* The generation of a committed event. */
static struct place locate(struct journal *j, const struct uuid *id)
{
    mutex_lock(&j->lock);
    struct place p = {.closed = j->generation_count - 1};
    while (p.ordinal < p.closed && uuid_cmp(&j->generations[p.ordinal]->last_id, id) < 0) {
        p.ordinal++;
    }
    p.last_id = p.ordinal < p.closed ? j->generations[p.ordinal]->last_id : j->frontier.last_id;
    p.sealed = p.ordinal < j->sealed_count;
    mutex_unlock(&j->lock);
    return p;
}

/* Returns 1 if one of these events, which share a generation, still has its payload. */
static int any_left(struct journal *j, const struct erasure_ids *set, struct err *e)
{
    struct journal_reader *reader;
    struct line l;
    int r = journal_reader_open_at(j, &set->ids[0], &reader, &l, e);

    if (r != 0) {
        return r == ERR_NOT_FOUND ? err_set(e, ERR_CORRUPT, "an erasure names a missing event") : r;
    }
    for (r = 1; r == 1 && !erasure_applies(set, &l);) {
        bool more = uuid_cmp(&l.id, &set->ids[set->count - 1]) < 0;
        r = more ? journal_reader_next(reader, &l, 0, e) : 0;
    }
    journal_reader_close(reader);
    return r;
}

static int close_tail(struct journal *j, struct err *e)
{
    if (!j->options.threads) {
        return journal_close_tail(j, e);
    }
    struct journal_status status;
    journal_get_status(j, &status);
    atomic_store(&j->sealer.close_tail, true);
    return err_set(e, status.no_space ? ERR_NO_SPACE : ERR_NOT_READY,
                   status.no_space ? "there is no space to close the active generation"
                                   : "waiting for the active generation to be closed");
}

static int erase_in_generation(struct journal *j, const struct erasure_ids *set, struct err *e)
{
    int r = any_left(j, set, e);

    if (r <= 0) {
        return r;
    }
    for (struct place p = locate(j, set->ids); r >= 0; p = locate(j, set->ids)) {
        if (p.sealed) {
            return eraser_replace_segment(j, p.ordinal, set, e);
        }
        r = p.ordinal == p.closed ? close_tail(j, e)
                                  : journal_seal_next(j, p.closed - p.ordinal - 1, e);
    }
    return r;
}

/* ---- all of them ---- */

/* A cursor that is not an event of this history is ignored. */
static int load_cursor(struct journal *j, struct uuid *cursor, struct err *e)
{
    char text[UUID_TEXT_LEN];
    struct uuid stored;
    bool valid =
        os_read_in(j->layout.index, CURSOR_FILE, text, sizeof text) == (int64_t)sizeof text &&
        uuid7_parse(slice_of(text, sizeof text), &stored);
    int r = valid ? journal_has_event(j, &stored, e) : 0;
    if (r == 1) {
        *cursor = stored;
    }
    return r < 0 ? r : 0;
}

static int apply_set(struct journal *j, const struct erasure_ids *set, struct err *e)
{
    int r = 0;

    for (size_t at = 0; r == 0 && at < set->count;) {
        struct erasure_ids part = {set->ids + at, 1};
        struct place p = locate(j, part.ids);
        while (at + part.count < set->count && uuid_cmp(&part.ids[part.count], &p.last_id) <= 0) {
            part.count++;
        }
        at += part.count;
        r = atomic_load(&j->sealer.stop) ? err_set(e, ERR_NOT_READY, "the journal is being closed")
                                         : erase_in_generation(j, &part, e);
    }
    return r != 0 ? r : eraser_remove_copies(j, e);
}

/* Returns 1 if there may be more to do. */
static int apply_next(struct journal *j, struct uuid *cursor, struct err *e)
{
    struct uuid through = *cursor;
    struct erasure_ids set;
    char text[UUID_TEXT_LEN];
    int r = journal_collect_erasures(j, &through, &set, e);
    bool found = uuid_cmp(&through, cursor) != 0;

    r = r != 0 || !found ? r : apply_set(j, &set, e);
    free(set.ids);
    if (r != 0 || !found) {
        return r;
    }
    uuid_text(text, &through);
    log_line(LOG_INFO, "journal", "applied the erasures through event %.36s", text);
    *cursor = through;
    r = os_replace_in(j->layout.index, CURSOR_FILE, slice_of(text, sizeof text), e);
    return r != 0 ? r : 1;
}

int journal_apply_erasures(struct journal *j, struct err *e)
{
    struct erasure_progress p;
    struct journal_status status;

    journal_get_erasures(j, &p);
    journal_get_status(j, &status);
    int r = uuid_is_zero(&p.applied) ? load_cursor(j, &p.applied, e) : 0;
    if (r == 0 && status.poisoned && uuid_cmp(&p.requested, &p.applied) > 0) {
        r = err_set(e, ERR_WRITER_POISONED, "%s", status.cause);
    }
    for (r = r != 0 ? r : 1; r == 1;) {
        r = apply_next(j, &p.applied, e);
    }
    mutex_lock(&j->sealer.lock);
    j->eraser.progress.applied = p.applied;
    (void)snprintf(j->eraser.progress.error, sizeof p.error, "%.255s", r != 0 ? e->text : "");
    mutex_unlock(&j->sealer.lock);
    return r;
}

/* ---- the thread ---- */

/* Returns false when the journal is closing. */
static bool wait_for_work(struct journal *j, uint64_t pause_ms)
{
    struct sealer *s = &j->sealer;
    const struct erasure_progress *p = &j->eraser.progress;
    uint64_t deadline = os_clock_mono_ns() + pause_ms * 1000000;

    mutex_lock(&s->lock);
    while (!atomic_load(&s->stop) && cond_wait_until(&s->changed, &s->lock, deadline)) {
    }
    while (!atomic_load(&s->stop) && pause_ms == 0 && uuid_cmp(&p->requested, &p->applied) <= 0) {
        cond_wait(&s->changed, &s->lock);
    }
    mutex_unlock(&s->lock);
    return !atomic_load(&s->stop);
}

static void *run(void *ctx)
{
    struct journal *j = ctx;
    uint64_t failures = 0;
    uint64_t waits = 0;

    (void)os_set_nice(NICE);
    for (uint64_t pause_ms = 0; wait_for_work(j, pause_ms);) {
        struct err e = {0};
        int r = journal_apply_erasures(j, &e);
        if (r == 0) {
            problem_clear(&erasure_stalled, "");
            failures = waits = pause_ms = 0;
        } else if (r == ERR_NOT_READY && waits < WAITS_MAX) {
            pause_ms = backoff_ms(++waits, WAIT_MS_MIN, WAIT_MS_MAX);
        } else {
            problem_raise(&erasure_stalled, "", "%s", e.text);
            pause_ms = backoff_ms(++failures, RETRY_MS_MIN, RETRY_MS_MAX);
        }
    }
    return NULL;
}

void eraser_tick(struct journal *j)
{
    struct stream_state last;

    if (!j->options.threads ||
        !streams_get(j->streams, SLICE(LIFECYCLE_SYSTEM), SLICE(ERASURE_STREAM), &last) ||
        uuid_cmp(&last.last_id, &j->frontier.last_id) > 0) { /* it is only staged */
        return;
    }
    mutex_lock(&j->sealer.lock);
    if (uuid_cmp(&last.last_id, &j->eraser.progress.requested) != 0) {
        j->eraser.progress.requested = last.last_id;
        cond_broadcast(&j->sealer.changed);
    }
    mutex_unlock(&j->sealer.lock);
    if (!j->eraser.running) {
        j->eraser.running = thread_start(&j->eraser.thread, "erase", run, j) == 0;
    }
}

void eraser_stop(struct journal *j)
{
    if (j->eraser.running) {
        thread_join(j->eraser.thread);
        j->eraser.running = false;
    }
}
