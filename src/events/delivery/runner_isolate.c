/* Finds the rows for which the destination rejected a batch, and quarantines them.
 *
 * A rejected range is split in two, between projects if it has several. Both parts are sent before
 * either is split further, so good rows leave early. A row is quarantined after it has failed alone
 * twice in a row with the same code. An ambiguous code also needs proof that other rows pass.
 *
 * An unclassified code never leads to quarantine. Given the same proof, the row is reported and
 * passed over for a while. Without it, the failure counts as the destination's.
 *
 * One batch gets ATTEMPTS_MAX inserts, and none starts after the deadline. The remaining rows stay
 * ready. Their projects are then sent alone (runner_solo.c), so that a flood of bad rows cannot
 * crowd out other projects. A batch that settled no row is followed by one of half the size, which
 * guarantees progress however slow the destination is.
 *
 * Nothing here is durable until its record commits; after a crash the search starts again. */
#include <stdlib.h>

#include "base/log.h"
#include "base/metrics.h"
#include "events/delivery/runner_internal.h"
#include "os/os.h"

#define ATTEMPTS_MAX 32 /* including the insert of the whole batch */
#define DEADLINE_MS  10000

struct range {
    size_t first, count;
    struct sink_result result; /* of its last insert; SINK_RETRY if it was not sent */
};

struct isolation {
    struct sink *k;
    const struct queue_row *row;
    uint64_t deadline_ns;
    unsigned attempts;
    bool interrupted; /* by a failure that says nothing about the rows */
    bool doubted;     /* a row failed alone with an ambiguous code */
    size_t delivered, quarantined;
    const struct queue_row *first_passed, *last_passed; /* rows to pass over, or NULL */
    struct sink_result why_passed;
    struct range unsettled[ATTEMPTS_MAX]; /* rejected ranges; each took an attempt */
    size_t unsettled_count;
};

static void doubt_batch(const struct sink *k, struct doubt *doubt)
{
    for (size_t i = 0; i < k->batch.rows.count; i++) {
        doubt_failed(doubt, k->batch.rows.row[i].id);
    }
}

static void count_rejection(struct sink *k, const struct sink_result *result)
{
    sink_lock(k);
    k->status.failures++;
    sink_unlock(k);
    metric_add(METRIC_SINK_FAILURES, 1);
    if (!result->unclassified) {
        sink_note_success(k, 0); /* the destination itself works */
    }
}

static void interrupt(struct isolation *iso, const struct sink_result *why)
{
    iso->interrupted = true;
    if (!sink_stopping(iso->k)) {
        sink_note_failure(iso->k, why);
    }
}

static void interrupt_for_memory(struct isolation *iso)
{
    interrupt(iso, &(struct sink_result){.verdict = SINK_RETRY, .text = "out of memory"});
}

static bool may_send(struct isolation *iso)
{
    return !iso->interrupted && iso->attempts < ATTEMPTS_MAX && records_wait_room(iso->k) &&
           os_clock_mono_ns() < iso->deadline_ns && !sink_is_paused(iso->k);
}

static struct range send_range(struct isolation *iso, size_t first, size_t count)
{
    struct sink *k = iso->k;
    struct batch *b = &k->batch;
    struct range range = {.first = first, .count = count, .result.verdict = SINK_RETRY};
    struct err e = {0};
    if (!may_send(iso)) {
        return range;
    }
    struct record *rec = record_new(k, iso->row + first, count);
    buf_clear(&b->body);
    if (rec == NULL || k->adapter->encode(k->ctx, &b->rows, first, count, &b->body, &e) != 0) {
        free(rec);
        interrupt_for_memory(iso);
        return range;
    }
    iso->attempts++;
    k->adapter->send(k->ctx, buf_slice(&b->body), count, &k->stop, &range.result);
    if (range.result.verdict == SINK_DELIVERED) {
        record_take(k, rec, NULL);
        sink_note_success(k, count);
        iso->delivered += count;
        return range;
    }
    free(rec);
    if (doubt_concerns_rows(&range.result)) {
        count_rejection(k, &range.result);
    } else {
        interrupt(iso, &range.result);
    }
    return range;
}

static bool quarantine(struct isolation *iso, const struct range *single)
{
    struct record *rec = record_new(iso->k, iso->row + single->first, 1);
    if (rec == NULL) {
        interrupt_for_memory(iso);
        return false;
    }
    rec->quarantine = true;
    rec->code = single->result.code;
    record_take(iso->k, rec, NULL);
    iso->quarantined++;
    return true;
}

/* Whether an insert has succeeded since this row's batch first failed. If none has, remembers the
 * batch so that a later success counts. */
static bool other_rows_pass(struct isolation *iso, const struct queue_row *row)
{
    struct sink *k = iso->k;
    if (iso->delivered != 0 || doubt_blames(&k->ambiguous, row->id)) {
        return true;
    }
    doubt_batch(k, &k->ambiguous);
    iso->doubted = true;
    return false;
}

/* A project's position can pass the row only if the project is sent alone, and no earlier row of
 * the batch is left. */
static bool pass_over(struct isolation *iso, const struct range *single)
{
    struct sink *k = iso->k;
    const struct queue_row *row = &iso->row[single->first];
    if (iso->delivered == 0 && !doubt_blames(&k->unclassified, row->id)) {
        iso->doubted = true;
        return false;
    }
    if (k->batch.solo == 0 || iso->unsettled_count != 0) {
        return false;
    }
    if (iso->first_passed == NULL) {
        iso->first_passed = row;
        iso->why_passed = single->result;
    }
    iso->last_passed = row;
    return true;
}

/* Resends a row that failed alone. True if it ends up delivered, quarantined or passed over. */
static bool confirm(struct isolation *iso, struct range single)
{
    while (single.result.verdict == SINK_REJECTED) {
        int code = single.result.code;
        if (single.result.ambiguous && !other_rows_pass(iso, &iso->row[single.first])) {
            return false;
        }
        single = send_range(iso, single.first, 1);
        if (single.result.verdict == SINK_REJECTED && single.result.code == code) {
            return quarantine(iso, &single);
        }
    }
    return single.result.unclassified ? pass_over(iso, &single)
                                      : single.result.verdict == SINK_DELIVERED;
}

/* The size of the first part: up to the project boundary nearest to the middle, or else half. */
static size_t split_point(const struct queue_row *row, size_t count)
{
    size_t middle = count / 2;
    for (size_t d = 0; middle + d < count; d++) {
        if (row[middle + d - 1].ev.project != row[middle + d].ev.project) {
            return middle + d;
        }
        if (d < middle && row[middle - d - 1].ev.project != row[middle - d].ev.project) {
            return middle - d;
        }
    }
    return middle;
}

/* Every level of the recursion uses an attempt, which bounds its depth. */
static void search(struct isolation *iso, const struct range *range)
{
    bool settled;
    if (!doubt_concerns_rows(&range->result)) {
        return;
    }
    if (range->count == 1) {
        settled = confirm(iso, *range);
    } else {
        size_t size = split_point(iso->row + range->first, range->count);
        struct range left = send_range(iso, range->first, size);
        struct range right = send_range(iso, range->first + size, range->count - size);
        search(iso, &left);
        search(iso, &right);
        settled = right.result.verdict == SINK_DELIVERED || doubt_concerns_rows(&right.result);
    }
    if (!settled) {
        iso->unsettled[iso->unsettled_count++] = *range;
    }
}

/* Schedules the remaining rows. Without memory, a project stays in the common batches. */
static void schedule_rest(const struct isolation *iso)
{
    struct sink *k = iso->k;
    const struct batch *b = &k->batch;
    bool progress = iso->delivered + iso->quarantined != 0 || iso->last_passed != NULL;
    size_t size = progress || iso->doubted ? BATCH_SMALL : (b->rows.count + 1) / 2;
    uint32_t limit = size < BATCH_SMALL ? (uint32_t)size : BATCH_SMALL;
    int64_t position = b->solo == 0 ? 0 : iso->row[b->rows.count - 1].id;
    int64_t previous = 0;
    limit = limit < k->limit_max ? limit : k->limit_max;
    if (iso->last_passed != NULL) {
        position = iso->last_passed->id;
        solo_pass_over(k, iso->first_passed, position, iso->why_passed.text);
    }
    if (b->solo == 0) {
        k->limit = limit;
    } else if (progress) {
        solo_delivered(k, b->solo, position);
        solo_set_limit(k, b->solo, limit);
    }
    for (size_t i = 0; i < iso->unsettled_count; i++) {
        const struct range *range = &iso->unsettled[i];
        int64_t project = iso->row[range->first].ev.project;
        if (project == previous ||
            project != iso->row[range->first + range->count - 1].ev.project) {
            continue;
        }
        previous = project;
        if (progress ? solo_add(k, project)
                     : solo_refused(k, project, position, range->result.text)) {
            solo_set_limit(k, project, limit);
        }
    }
}

void batch_isolate(struct sink *k, const struct sink_result *rejection)
{
    uint64_t deadline_ms = k->options.isolation_ms == 0 ? DEADLINE_MS : k->options.isolation_ms;
    struct isolation iso = {.k = k,
                            .row = k->batch.rows.row,
                            .deadline_ns = os_clock_mono_ns() + deadline_ms * NS_PER_MS,
                            .attempts = 1};
    count_rejection(k, rejection);
    if (rejection->unclassified) {
        doubt_batch(k, &k->unclassified);
    }
    search(&iso, &(struct range){.count = k->batch.rows.count, .result = *rejection});
    schedule_rest(&iso);
    if (rejection->unclassified && iso.delivered == 0 && iso.last_passed == NULL &&
        !iso.interrupted) {
        interrupt(&iso, rejection);
        sink_wait_least(k); /* the projects have backoffs of their own */
    }
    if (iso.quarantined != 0) {
        log_line(LOG_WARN, k->adapter->name, "quarantined %zu of %zu events: %s", iso.quarantined,
                 k->batch.rows.count, rejection->text);
    }
}
