/* Delivery and queries do not wait for this job, except that a new shard gets no events before it
 * is in the layout. */
#include "events/shards/shard_job.h"

#include <errno.h>
#include <stdlib.h>

#include "base/problem.h"
#include "events/clickhouse/shard_views.h"
#include "os/file.h"
#include "os/os.h"
#include "store/projects/reader_secret.h"

#define RETRY_MS 3000u

static const struct problem_kind unavailable = {
    .code = "shards_unavailable",
    .title = "A shard is down, or the cluster is not set up",
    .remedy = "Start the shard, or install the output of `tallyman clickhouse readers` on every "
              "shard. Until then its events stay queued, and queries, exports and removals fail "
              "or wait."};

struct progress {
    const struct shards *shards;
    unsigned copied;
    bool stored, used;
};

static int read_copied(const char *data, unsigned *count, struct err *e)
{
    char text[8] = "";
    int64_t size = os_read_in(data, COPIED_FILE, text, sizeof text - 1);

    *count = (unsigned)strtoul(text, NULL, 10);
    return size < 0 && size != -ENOENT ? err_os(e, (int)size, "read", COPIED_FILE) : 0;
}

static int store_layout(void *ctx, struct store *s, struct err *e)
{
    const struct progress *p = ctx;
    int r = reader_secret_create(store_db(s), e); /* the cluster's secret comes from it */

    return r != 0
               ? r
               : shard_layout_update(store_db(s), p->shards->urls, p->shards->count, p->copied, e);
}

static int store_use(void *ctx, struct store *s, struct err *e)
{
    const struct shards *shards = ((const struct progress *)ctx)->shards;

    return shard_layout_confirm(store_db(s), shards->urls, shards->count, e);
}

static int update(struct job *job, struct progress *p, struct err *e)
{
    struct script *s = job->clickhouse;
    bool may_write = hold_of(s->target, USE_WRITE) == HOLD_NONE;

    s->use = USE_READ;
    s->skip_table_check = !may_write;
    if (!script_run(s, "SELECT 1 AS n") || !may_write) {
        return 0;
    }
    /* From here on, a correction or a view may depend on any shard. */
    if (!p->used && worker_commit(job->worker, store_use, p, e) != 0) {
        return e->code;
    }
    p->used = true;
    s->use = USE_WRITE;
    (void)shard_views_create(s);
    return 0;
}

int shard_job_step(struct job *job, struct err *e)
{
    struct progress *p = JOB_STATE(job, struct progress);
    struct script *s = job->clickhouse;

    p->shards = s->target->shards;
    if (!p->stored) {
        if (read_copied(job->env->data, &p->copied, e) != 0 ||
            worker_commit(job->worker, store_layout, p, e) != 0) {
            return e->code;
        }
        p->stored = true;
        sink_retry_now(job->env->sink); /* events of a shard that was taken away have new homes */
        sink_wake(job->env->sink);
    }
    int r = update(job, p, e);
    r = r != 0 ? r : script_error(s, "", e);
    r = r != 0 ? r : shard_duplicates_remove(job, e);
    if (r < 0 && s->hold == HOLD_NONE && !atomic_load(s->cancel)) {
        problem_raise(&unavailable, "", "%s", e->text);
        job->next_ms = RETRY_MS;
    } else {
        problem_clear(&unavailable, NULL);
    }
    return r;
}
