/* Looking receipts up and adding them; what jobs and turns keep or undo; the filter.
 *
 * Invariants: young and old together hold exactly the rows of receipts_recent, as the transaction
 * sees them (old ones are trimmed from the table a little before the set is freed: then they are in
 * `receipts` already, committed). Ids rise from old to young. The filter, once ready, holds every
 * key of `receipts`: the filler read the table at or after the moment from which each move adds its
 * keys.
 *
 * If power fails: receipts_recent is in the transaction of its events; the sets are read from it at
 * open. A run is begun anew from there; keys that are already in `receipts` are passed over.
 *
 * Answers: no memory. A read error is the job's. Corrupt rows stop the start. */
#include "store/queue/receipts.h"

#include "base/ensure.h"
#include "base/log.h"
#include "os/os.h"
#include "store/internal.h"

/* Filling the filter reads every receipt, so it waits until lookups have cost a small share of
 * that. UUIDs in time order all lead to the same cached pages, so a small site goes without a
 * filter for days. Random ones may each wait for the disk, so a few dozen of them suffice.
 * Those among the recent receipts count too, so a site that gets them has its filter at once. */
constexpr uint64_t KEYS_PER_LOOKUP = 256;
constexpr uint64_t LOOKUPS_PER_PAGE_READ = 256;

static unsigned pages_read(const struct store *s)
{
    int count = 0, highest;

    (void)sqlite3_db_status(s->db, SQLITE_DBSTATUS_CACHE_MISS, &count, &highest, 0);
    return (unsigned)count;
}

int receipts_find(struct store *s, int64_t project, const struct uuid *uuid, int64_t *id,
                  struct err *e)
{
    struct receipts *rs = &s->receipts;
    struct sqlite3_stmt *st = s->st[ST_RECEIPT_FIND];
    const struct receipt *known = receipt_set_find(&rs->young, rs->seed, project, uuid);
    int r;

    if (known == NULL) {
        known = receipt_set_find(&rs->old, rs->seed, project, uuid);
    }
    if (known != NULL) {
        *id = known->event_id;
        return 1;
    }
    if (rs->filter != NULL && !receipt_filter_maybe(rs->filter, project, uuid->byte)) {
        return 0;
    }
    db_bind_int(st, 1, project);
    db_bind_blob(st, 2, slice_of(uuid->byte, sizeof uuid->byte));
    bool counted = rs->filter == nullptr && rs->filling == nullptr;
    unsigned pages_before = counted ? pages_read(s) : 0;
    r = db_step(st, "look up a receipt", e);
    if (counted) {
        rs->lookup_cost += 1 + (pages_read(s) - pages_before) * LOOKUPS_PER_PAGE_READ;
    }
    if (r > 0) {
        *id = sqlite3_column_int64(st, 0);
        sqlite3_reset(st);
    }
    return r;
}

int receipts_add(struct store *s, int64_t project, const struct uuid *uuid, int64_t id,
                 struct err *e)
{
    struct receipts *rs = &s->receipts;
    struct receipt entry = {.project = project, .event_id = id, .uuid = *uuid};
    struct sqlite3_stmt *st = s->st[ST_RECENT_ADD];
    int r;

    ensure(s->in_job);
    r = receipt_set_add(&rs->young, rs->seed, &entry, e);
    if (r < 0) {
        return r;
    }
    db_bind_int(st, 1, id);
    db_bind_int(st, 2, project);
    db_bind_blob(st, 3, slice_of(entry.uuid.byte, sizeof entry.uuid.byte));
    return db_run(st, "store a receipt", e);
}

int receipts_flush(struct store *s, int64_t *below_id)
{
    const struct receipts *rs = &s->receipts;
    const struct receipt_set *oldest = rs->old.count > 0 ? &rs->old : &rs->young;

    if (*below_id == 0) {
        *below_id = s->next_id;
    }
    if (oldest->count == 0 || oldest->entry[0].event_id >= *below_id) {
        return 0;
    }
    if (!s->merge_queued) {
        s->merge_queued = true;
        store_submit(s, &s->merge_job);
    }
    return STORE_AGAIN;
}

/* ---- jobs and turns ---- */

/* Each step of a run may be done twice, so what was kept earlier in this turn may go too. */
static void go_back(struct receipts *rs)
{
    rs->now = rs->kept;
    if (rs->now.phase == RECEIPTS_SORT && rs->sorted == rs->chunks) {
        rs->now.phase = RECEIPTS_MOVE; /* sorting needs no transaction: it stays done */
    }
    for (uint32_t i = 0; i < rs->chunks; i++) {
        rs->at[i] = rs->at_kept[i];
    }
}

void receipts_job_begin(struct store *s)
{
    s->receipts.mark_job = s->receipts.young.count;
}

void receipts_job_undo(struct store *s)
{
    receipt_set_cut(&s->receipts.young, s->receipts.seed, s->receipts.mark_job);
    go_back(&s->receipts);
}

void receipts_turn_begin(struct store *s)
{
    struct receipts *rs = &s->receipts;
    struct err e;

    /* Here no entry can be undone any more, so a run may begin. */
    if (s->merge_queued && rs->now.phase == RECEIPTS_IDLE && rs->young.count > 0 &&
        receipts_begin_run(rs, &e) < 0) {
        log_line(LOG_WARN, "store", "%s", e.text);
    }
    rs->mark_turn = rs->young.count;
}

void receipts_turn_keep(struct store *s)
{
    struct receipts *rs = &s->receipts;

    if (rs->now.phase == RECEIPTS_DONE) {
        rs->filter_keys += rs->old.count;
        receipts_end_run(rs);
        return;
    }
    rs->kept = rs->now;
    for (uint32_t i = 0; i < rs->chunks; i++) {
        rs->at_kept[i] = rs->at[i];
    }
}

void receipts_turn_undo(struct store *s)
{
    receipt_set_cut(&s->receipts.young, s->receipts.seed, s->receipts.mark_turn);
    go_back(&s->receipts);
}

bool receipts_due(const struct store *s)
{
    const struct receipts *rs = &s->receipts;

    return rs->now.phase != RECEIPTS_IDLE || rs->young.count >= rs->run_min;
}

bool receipts_hold(const struct store *s)
{
    return s->receipts.young.count >= RECEIPTS_HOLD && s->receipts.now.phase != RECEIPTS_IDLE;
}

/* ---- the filter ---- */

static void begin_filter(struct store *s)
{
    struct receipts *rs = &s->receipts;

    ensure(rs->filling == NULL);
    if (rs->pruned_through > 0) { /* the new filter holds only what is left */
        rs->filter_keys = (uint64_t)s->account.committed.receipts;
    }
    rs->filling = receipt_filter_new(rs->filter_keys, rs->seed);
    if (rs->filling == NULL) {
        log_line(LOG_WARN, "store", "out of memory for the receipt filter");
        return;
    }
    checkpoint_fill(s->checkpointer, rs->filling);
}

void receipts_tick(struct store *s)
{
    struct receipts *rs = &s->receipts;

    if (rs->filling == NULL) {
        bool full = rs->filter != NULL && rs->filter->bytes < RECEIPT_FILTER_BYTES_MAX &&
                    rs->filter_keys > RECEIPT_FILTER_KEYS_MAX(rs->filter->bytes);
        bool needed = rs->filter == nullptr && rs->lookup_cost >= rs->filter_keys / KEYS_PER_LOOKUP;
        if (needed || full) {
            begin_filter(s);
        }
    }
    if (rs->filling == NULL) {
        return;
    }
    if (atomic_load_explicit(&rs->filling->ready, memory_order_acquire)) {
        receipt_filter_free(rs->filter);
        rs->filter = rs->filling;
        rs->filling = NULL;
    } else if (atomic_load_explicit(&rs->filling->failed, memory_order_acquire)) {
        receipt_filter_free(rs->filling);
        rs->filling = NULL; /* the next tick begins another */
    }
}

/* ---- opening and closing ---- */

static bool is_in_time_order(const struct uuid *uuid)
{
    return uuid->byte[6] >> 4 == 7; /* its version */
}

static int load_recent(struct store *s, struct err *e)
{
    struct receipts *rs = &s->receipts;
    struct sqlite3_stmt *st = s->st[ST_RECENT_ALL];
    int r;

    while ((r = db_step(st, "read the recent receipts", e)) > 0) {
        struct receipt entry = {.event_id = sqlite3_column_int64(st, 0),
                                .project = sqlite3_column_int64(st, 1)};
        struct slice uuid = db_column(st, 2);
        if (uuid.len != sizeof entry.uuid.byte) {
            r = err_set(e, ERR_CORRUPT, "%s: the receipt of event %lld has a uuid of %zu bytes",
                        STORE_FILE, (long long)entry.event_id, uuid.len);
        } else {
            memcpy(entry.uuid.byte, uuid.ptr, sizeof entry.uuid.byte);
            r = receipt_set_add(&rs->young, rs->seed, &entry, e);
            rs->lookup_cost += is_in_time_order(&entry.uuid) ? 0 : LOOKUPS_PER_PAGE_READ;
        }
        if (r < 0) {
            sqlite3_reset(st);
            return r;
        }
    }
    return r;
}

int receipts_open(struct store *s, uint64_t receipts, struct err *e)
{
    struct receipts *rs = &s->receipts;
    int r = os_random(rs->seed, sizeof rs->seed);

    if (r < 0) {
        return err_os(e, r, "get random bytes", "for the receipts' hash");
    }
    rs->run_min = RECEIPTS_RUN;
    r = load_recent(s, e);
    r = r < 0 ? r : pruned_filter_load(&rs->pruned, s->db, e);
    if (r < 0) {
        return r;
    }
    if (rs->pruned.damaged_blocks > 0) {
        log_line(LOG_WARN, "store", "receipt_filter is damaged; capture needs more lookups");
    }
    rs->filter_keys = receipts > rs->young.count ? receipts - rs->young.count : 0;
    receipts_tick(s);
    return 0;
}

/* After checkpoint_close: nobody fills any more. */
void receipts_close(struct store *s)
{
    struct receipts *rs = &s->receipts;

    receipts_end_run(rs);
    receipt_set_free(&rs->young);
    pruned_filter_free(&rs->pruned);
    receipt_filter_free(rs->filter);
    receipt_filter_free(rs->filling);
    rs->filter = NULL;
    rs->filling = NULL;
}
