/* The job that keeps the number of stored receipts near a limit.
 *
 * A sweep removes the oldest receipts until about 90% of the limit remain. The table is ordered by
 * UUID, and an index by age would slow down intake, so a sweep reads it three times:
 *
 *   1. sample event ids, to choose the newest one to remove
 *   2. add the receipts up to it to the filter, then save the filter
 *   3. remove them
 *
 * An interruption leaves at worst receipts that are both stored and in the filter. */
#include <stdlib.h>
#include <sys/param.h>

#include "base/log.h"
#include "events/cleanup/cleanup.h"
#include "events/clickhouse/script.h"
#include "events/schema/events_schema.h"
#include "os/os.h"
#include "store/queue/receipts_prune.h"
#include "store/sql.h"

#define SAMPLES_MAX 8192
#define REST_MAX_MS 3600000u
#define REST_FACTOR 4u /* sweeps take at most a fifth of the time */

struct sweep {
    struct job *job;
    struct pruned_filter *filter;
    int64_t below_id, through_id, block;
    uint64_t stride, seen;
    size_t sample_count;
    int64_t sample[SAMPLES_MAX];
    struct receipt_page page;
};

static int check_running(struct sweep *sweep, struct err *e)
{
    bool stopping = atomic_load(worker_cancel(sweep->job->worker));

    return stopping ? err_set(e, ERR_NOT_READY, "the server is stopping") : 0;
}

/* Receipts hold no time, but event ids rise with it, and ClickHouse knows both. */
static int find_newest_old_enough(struct sweep *sweep, struct err *e)
{
    struct script *s = sweep->job->clickhouse;

    sweep->through_id = script_count(
        s,
        "SELECT max(event_id) AS n FROM " TABLE_NAME
        " WHERE received_at <= fromUnixTimestamp64Milli(toInt64(%lld)) SETTINGS final = 0",
        (long long)os_clock_real_ms() - (long long)sweep->job->env->receipts_min_age_ms);
    return script_error(s, "cannot prune: ", e);
}

static int scan(struct sweep *sweep, int (*visit)(struct sweep *, struct err *), struct err *e)
{
    struct sqlite3 *db = sweep->job->db;
    int r;

    sweep->page.last = (struct receipt){0};
    do {
        r = check_running(sweep, e);
        r = r != 0 ? r : receipts_read_prunable(db, sweep->through_id, &sweep->page, e);
        r = r != 0 || sweep->page.count == 0 ? r : visit(sweep, e);
    } while (r == 0 && sweep->page.scanned == RECEIPT_PAGE_ROWS);
    return r;
}

static int sample_page(struct sweep *sweep, struct err *e)
{
    (void)e;
    for (size_t i = 0; i < sweep->page.count && sweep->sample_count < SAMPLES_MAX; i++) {
        if (sweep->seen++ % sweep->stride == 0) {
            sweep->sample[sweep->sample_count++] = sweep->page.entry[i].event_id;
        }
    }
    return 0;
}

static int add_page(struct sweep *sweep, struct err *e)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < sweep->page.count; i++) {
        const struct receipt *receipt = &sweep->page.entry[i];

        r = pruned_filter_add(sweep->filter, receipt->project, &receipt->uuid, e);
    }
    return r;
}

static int flush_job(void *ctx, struct store *s, struct err *e)
{
    struct sweep *sweep = ctx;
    int r = check_running(sweep, e);

    return r != 0 ? r : receipts_flush(s, &sweep->below_id);
}

static int save_job(void *ctx, struct store *s, struct err *e)
{
    struct sweep *sweep = ctx;
    int r = check_running(sweep, e);

    return r != 0 ? r : pruned_filter_save(sweep->filter, store_db(s), &sweep->block, e);
}

static int prune_job(void *page, struct store *s, struct err *e)
{
    return receipts_prune(s, page, e);
}

static int prune_page(struct sweep *sweep, struct err *e)
{
    return worker_commit(sweep->job->worker, prune_job, &sweep->page, e);
}

static int compare_ids(const void *left, const void *right)
{
    const int64_t *a = left, *b = right;

    return (*a > *b) - (*a < *b);
}

static int run_sweep(struct sweep *sweep, uint64_t stored, struct err *e)
{
    int r = find_newest_old_enough(sweep, e);

    if (r != 0 || sweep->through_id == 0) {
        return r;
    }
    r = worker_commit(sweep->job->worker, flush_job, sweep, e);
    if (sweep->through_id >= sweep->below_id) {
        sweep->through_id = sweep->below_id - 1;
    }
    sweep->stride = stored / SAMPLES_MAX + 1;
    r = r != 0 ? r : scan(sweep, sample_page, e);
    if (r != 0 || sweep->sample_count == 0) {
        return r;
    }
    uint64_t last = (stored - sweep->job->env->receipts_max * 9 / 10 - 1) / sweep->stride;
    if (last + 1 < sweep->sample_count) {
        qsort(sweep->sample, sweep->sample_count, sizeof *sweep->sample, compare_ids);
        sweep->through_id = sweep->sample[last];
    }
    r = scan(sweep, add_page, e);
    r = r != 0 ? r : worker_commit(sweep->job->worker, save_job, sweep, e);
    if (r != 0) {
        return r;
    }
    sweep->filter->saved_keys = sweep->filter->keys;
    log_line(LOG_INFO, "receipts", "pruning up to event %lld", (long long)sweep->through_id);
    return scan(sweep, prune_page, e);
}

int receipt_pruner_step(struct job *job, struct err *e)
{
    uint64_t started_ns = os_clock_mono_ns();
    int64_t stored = 0;
    int r =
        sql_numbers(job->db, "SELECT " RECEIPTS_STORED " FROM project_counters", NULL, &stored, e);

    if (r != 0 || stored <= (int64_t)job->env->receipts_max) {
        return r;
    }
    struct sweep *sweep = calloc(1, sizeof *sweep);
    if (sweep == NULL) {
        return err_set(e, ERR_NO_MEMORY, "not enough memory to prune receipts");
    }
    sweep->job = job;
    sweep->filter = store_pruned_filter(job->env->store);
    r = run_sweep(sweep, (uint64_t)stored, e);
    free(sweep);
    if (r == 0) {
        job->next_ms = MIN(job->env->receipts_min_age_ms, REST_MAX_MS) +
                       (os_clock_mono_ns() - started_ns) / NS_PER_MS * REST_FACTOR;
    }
    return r;
}
