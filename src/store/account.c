/* Budgets and counters, one update a job and project.
 *
 * Invariants: between turns project_counters equals what it counts, and `committed` its sums;
 * within a job, stored value plus change equals what the transaction holds. A job that is undone
 * leaves nothing here; a turn that is undone leaves `committed`.
 *
 * If power fails: counters are in the transaction of the rows they count.
 * A budget that is spent is an answer; a count below zero is damage or a bug elsewhere, is left for
 * verify to report, and never wraps a budget check (signed arithmetic). */
#include "store/account.h"

#include <stdlib.h>

#include "base/array.h"
#include "base/ensure.h"
#include "store/disk_reserve.h"
#include "store/internal.h"

#define PAGE_BYTES 4096u
#define ROW_BYTES  256u /* about what an event takes besides its text */

static int load(struct store *s, int64_t id, struct account_project *p, struct err *e)
{
    struct sqlite3_stmt *st = s->st[ST_COUNTERS_GET];
    int r;

    db_bind_int(st, 1, id);
    r = db_step(st, "read a project's counters", e);
    if (r < 0) {
        return r;
    }
    if (r == 0) {
        return err_set(e, ERR_NOT_FOUND, "no project %lld", (long long)id);
    }
    *p = (struct account_project){.id = id,
                                  .events = sqlite3_column_int64(st, 0),
                                  .bytes = sqlite3_column_int64(st, 1),
                                  .kept = sqlite3_column_int64(st, 2),
                                  .kept_bytes = sqlite3_column_int64(st, 3),
                                  .deleted = sqlite3_column_int(st, 4) != 0};
    project_limits_from_row(st, 5, &p->limits);
    sqlite3_reset(st);
    return 0;
}

int account_project(struct store *s, int64_t project, struct account_project **out, struct err *e)
{
    struct account *a = &s->account;
    int r;

    ensure(s->in_job);
    if (a->last < a->count && a->project[a->last].id == project) {
        *out = &a->project[a->last];
        return 0;
    }
    for (size_t i = 0; i < a->count; i++) {
        if (a->project[i].id == project) {
            a->last = i;
            *out = &a->project[i];
            return 0;
        }
    }
    if (!ARRAY_RESERVE(a->project, a->count, a->cap, 16)) {
        return err_set(e, ERR_NO_MEMORY, "count for one more project: out of memory");
    }
    r = load(s, project, &a->project[a->count], e);
    if (r < 0) {
        return r;
    }
    a->last = a->count++;
    *out = &a->project[a->last];
    return 0;
}

static bool spent(int64_t used, uint64_t more, uint64_t max)
{
    uint64_t now = used < 0 ? 0 : (uint64_t)used;
    return now > max || more > max - now;
}

uint64_t account_measure_disk(struct store *s)
{
    struct disk_reserve r;
    int64_t pages = 0;

    disk_reserve_read(&r);
    uint64_t floor = r.bytes + r.margin_bytes;
    uint64_t room = 0;
    if (disk_reserve_room(&r, 0) < 2 * r.kept_bytes &&
        db_number(s->db, "PRAGMA freelist_count", 0, &pages, &(struct err){0}) != 0) {
        pages = 0;
    }
    if (r.free_inodes >= r.inodes && r.free_bytes >= floor) {
        room = r.free_bytes - r.bytes;
    } else if (r.free_inodes >= r.inodes && r.free_bytes >= r.margin_bytes &&
               (uint64_t)pages * PAGE_BYTES >= r.margin_bytes) {
        /* Until the file shrinks, a queue that filled the disk and drained must reuse it. */
        room = r.margin_bytes;
    }
    s->account.disk_full = room == 0;
    s->account.disk = r;
    /* Unused pages are room for the queue, but not for an engine. */
    s->account.disk.free_bytes += r.has_engine ? 0 : (uint64_t)pages * PAGE_BYTES;
    return room;
}

static void measure_once_a_turn(struct store *s)
{
    struct account *a = &s->account;

    if (!a->disk_measured) {
        a->disk_room = account_measure_disk(s);
        a->disk_measured = true;
    }
}

bool account_take_allowance(struct store *s, struct account_project *p, uint64_t bytes)
{
    measure_once_a_turn(s);
    if (!allowance_covers(s, p, bytes + ROW_BYTES)) {
        return false;
    }
    p->public_bytes += bytes + ROW_BYTES;
    return true;
}

int account_disk_room(struct store *s, uint64_t bytes, struct err *e)
{
    struct account *a = &s->account;

    measure_once_a_turn(s);
    uint64_t needed = 2 * (bytes + ROW_BYTES); /* in the WAL, then in the database */
    if (needed > a->disk_room) {
        return err_set(e, ERR_LOW_SPACE, "only the disk reserve is left");
    }
    a->disk_room -= needed;
    return 0;
}

/* The last tenth of a limit is kept for projects that hold at most a hundredth of it. */
static bool takes_reserve(int64_t all, int64_t own, uint64_t more, uint64_t max)
{
    return spent(all, more, max - max / 10) && spent(own, 0, max / 100);
}

static int check_queue(struct store *s, const struct account_project *p, uint64_t bytes,
                       struct err *e)
{
    const struct account *a = &s->account;
    const struct store_options *o = &s->options;
    int64_t events = a->committed.pending_events + a->turn.pending_events + a->job.pending_events;
    int64_t size = a->committed.pending_bytes + a->turn.pending_bytes + a->job.pending_bytes;

    if (spent(p->events + p->d_events, 1, o->project_events_max)) {
        return err_set(e, ERR_QUEUE_FULL,
                       "the project's queue has reached its limit of %llu events",
                       (unsigned long long)o->project_events_max);
    }
    if (spent(p->bytes + p->d_bytes, bytes, o->project_bytes_max)) {
        return err_set(e, ERR_QUEUE_FULL,
                       "the project's queue would exceed its limit of %llu bytes",
                       (unsigned long long)o->project_bytes_max);
    }
    if (spent(events, 1, o->queue_events_max)) {
        return err_set(e, ERR_QUEUE_FULL, "the queue has reached its limit of %llu events",
                       (unsigned long long)o->queue_events_max);
    }
    if (spent(size, bytes, o->queue_bytes_max)) {
        return err_set(e, ERR_QUEUE_FULL, "the queue would exceed its limit of %llu bytes",
                       (unsigned long long)o->queue_bytes_max);
    }
    if (takes_reserve(events, p->events + p->d_events, 1, o->queue_events_max) ||
        takes_reserve(size, p->bytes + p->d_bytes, bytes, o->queue_bytes_max)) {
        return err_set(e, ERR_QUEUE_FULL,
                       "the last tenth of the queue is kept for projects that use little of it");
    }
    return 0;
}

int account_room(struct store *s, struct account_project *p, uint64_t bytes, struct err *e)
{
    enum rate_charge rate = p->d_receipts == 0 ? RATE_FIRST_EVENT : RATE_FURTHER_EVENT;

    if (check_queue(s, p, bytes, e) != 0) {
        /* An import waits for the queue as a matter of course. */
        return p->importing ? e->code : refusals_report(s, REFUSAL_QUEUE, p->id, e);
    }
    if (p->by_public_key && !account_take_allowance(s, p, bytes)) {
        return allowance_refuse(s, p->id, e);
    }
    return project_limits_charge(s, p->id, &p->limits, p->importing ? RATE_EXEMPT : rate,
                                 (int64_t)bytes, e);
}

void account_add_event(struct store *s, struct account_project *p, int64_t bytes)
{
    ensure(bytes >= 0);
    p->d_events++;
    p->d_bytes += bytes;
    p->d_receipts++;
    s->account.job.pending_events++;
    s->account.job.pending_bytes += bytes;
    s->account.job.receipts++;
    s->account.captured.words[(uint64_t)p->id / 64 % 64] |= UINT64_C(1) << (uint64_t)p->id % 64;
    s->account.any_captured = true;
}

bool project_set_has(const struct project_set *set, int64_t project)
{
    return (set->words[(uint64_t)project / 64 % 64] >> (uint64_t)project % 64 & 1) != 0;
}

bool store_take_captured(struct store *s, struct project_set *out)
{
    if (!s->account.any_captured || s->log.waiting) { /* readers cannot see that turn yet */
        return false;
    }
    *out = s->account.captured;
    s->account.captured = (struct project_set){0};
    s->account.any_captured = false;
    return true;
}

void account_remove_event(struct store *s, struct account_project *p, int64_t bytes)
{
    p->d_events--;
    p->d_bytes -= bytes;
    s->account.job.pending_events--;
    s->account.job.pending_bytes -= bytes;
}

void account_add_rejected(struct store *s, struct account_project *p, bool kept, int64_t bytes)
{
    p->d_rejected++;
    s->account.job.rejected++;
    if (kept) {
        p->d_kept++;
        p->d_kept_bytes += bytes;
    }
}

static void sums_add(struct account_sums *to, const struct account_sums *more)
{
    to->pending_events += more->pending_events;
    to->pending_bytes += more->pending_bytes;
    to->receipts += more->receipts;
    to->rejected += more->rejected;
    to->quarantined += more->quarantined;
}

void account_job_begin(struct store *s)
{
    s->account.count = 0;
    s->account.last = 0;
    s->account.job = (struct account_sums){0};
}

int account_job_keep(struct store *s, struct err *e)
{
    struct account *a = &s->account;
    struct sqlite3_stmt *st = s->st[ST_COUNTERS_ADD];

    for (size_t i = 0; i < a->count; i++) {
        const struct account_project *p = &a->project[i];
        int r;
        if (p->d_events == 0 && p->d_bytes == 0 && p->d_receipts == 0 && p->d_rejected == 0) {
            continue;
        }
        db_bind_int(st, 1, p->id);
        db_bind_int(st, 2, p->d_events);
        db_bind_int(st, 3, p->d_bytes);
        db_bind_int(st, 4, p->d_receipts);
        db_bind_int(st, 5, p->d_rejected);
        db_bind_int(st, 6, p->d_kept);
        db_bind_int(st, 7, p->d_kept_bytes);
        r = db_run(st, "write a project's counters", e);
        r = r != 0 ? r : delivered_save(s, p->id, &p->delivered, e);
        if (r == 0 && (p->d_receipts > 0 || p->d_events > 0)) {
            r = project_limits_save(s, p->id, &p->limits, e);
        }
        if (r < 0) {
            return r;
        }
        if (p->d_receipts > 0) {
            allowance_note_active(s, p->id);
        }
        if (p->public_bytes > 0) {
            allowance_charge(s, p->id, p->public_bytes);
        }
    }
    sums_add(&a->turn, &a->job);
    account_job_begin(s);
    return 0;
}

void account_job_undo(struct store *s)
{
    account_job_begin(s);
}

void account_turn_begin(struct store *s)
{
    s->account.disk_measured = false;
    s->account.turn = (struct account_sums){0};
    account_job_begin(s);
}

void account_turn_keep(struct store *s)
{
    sums_add(&s->account.committed, &s->account.turn);
    account_turn_begin(s);
}

void account_free(struct account *a)
{
    free(a->project);
    free(a->allowances.list);
    *a = (struct account){0};
}
