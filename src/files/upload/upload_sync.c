/* Helpers that sync beside their caller.
 *
 * A call is a group of jobs on its caller's stack. It stands in the queue while one of its jobs is
 * untaken; the caller and whoever is at leisure take from it until none is. So a group never waits
 * for helpers: with all of them busy its caller does it alone, as if there were none. The caller
 * leaves when the last job that anybody took has ended.
 *
 * Power failure, and failures: every job is a sync of its own, as it would be alone; a caller goes
 * on to what needs them when all have returned 0, and of what was synced before another one failed
 * it promises nothing. Which of them the device did first is nobody's to know.
 *
 * Answers: a sync that fails. Aborts: a lock that fails. */
#include "files/upload/upload_sync.h"

#include <stdbool.h>
#include <stdlib.h>
#include <sys/queue.h>

#include "base/ensure.h"
#include "base/stall.h"
#include "base/thread.h"
#include "os/os.h"

struct group {
    TAILQ_ENTRY(group) link; /* while it is queued */
    struct sync_job *jobs;
    unsigned count;
    unsigned taken, ended;
    bool queued, failed;
    pthread_cond_t all_ended;
};

TAILQ_HEAD(group_list, group);

struct syncers {
    pthread_mutex_t lock;
    pthread_cond_t work; /* there is a job, or an end */
    struct group_list queue;
    unsigned threads_max, threads, waiting;
    pthread_t thread[SYNC_THREADS_MAX];
    bool stop;
};

static void run_job(struct sync_job *job)
{
    job->result = job->dir != NULL ? os_sync_dir(job->dir) : os_fdatasync(job->fd);
}

/* ---- under the lock ---- */

static void unqueue(struct syncers *s, struct group *g)
{
    if (g->queued && (g->taken == g->count || g->failed)) {
        TAILQ_REMOVE(&s->queue, g, link);
        g->queued = false;
    }
}

/* Does one job of the group, which has an untaken one; gives the lock meanwhile. */
static void take_job(struct syncers *s, struct group *g)
{
    ensure(g->taken < g->count);
    struct sync_job *job = &g->jobs[g->taken++];
    unqueue(s, g);
    mutex_unlock(&s->lock);
    run_job(job);
    mutex_lock(&s->lock);
    g->failed = g->failed || job->result < 0;
    unqueue(s, g);
    /* The group is its caller's, and may go as soon as the lock is given. */
    if (++g->ended == g->taken) {
        cond_signal(&g->all_ended);
    }
}

static void *run(void *ctx)
{
    struct syncers *s = ctx;
    stall_thread_uploads = true;
    mutex_lock(&s->lock);
    while (!s->stop) {
        struct group *g = TAILQ_FIRST(&s->queue);
        if (g != NULL) {
            take_job(s, g);
            continue;
        }
        s->waiting++;
        cond_wait(&s->work, &s->lock);
        s->waiting--;
    }
    mutex_unlock(&s->lock);
    return NULL;
}

/* Wakes as many helpers as are wanted, or makes them: without any the caller does it all. */
static void call_helpers(struct syncers *s, unsigned wanted)
{
    unsigned coming = 0;
    for (; coming < wanted && coming < s->waiting; coming++) {
        cond_signal(&s->work);
    }
    while (coming++ < wanted && s->threads < s->threads_max &&
           thread_start(&s->thread[s->threads], "upload-sync", run, s) == 0) {
        s->threads++;
    }
}

/* ---- */

int sync_all(struct syncers *s, struct sync_job *jobs, unsigned count)
{
    struct group g = {.jobs = jobs, .count = count};
    cond_init(&g.all_ended);
    for (unsigned i = 0; i < count; i++) {
        jobs[i].result = 0;
    }
    mutex_lock(&s->lock);
    if (count > 1 && s->threads_max > 0) {
        TAILQ_INSERT_TAIL(&s->queue, &g, link);
        g.queued = true;
        call_helpers(s, count - 1);
    }
    while (g.taken < g.count && !g.failed) {
        take_job(s, &g);
    }
    while (g.ended < g.taken) {
        cond_wait(&g.all_ended, &s->lock);
    }
    ensure(!g.queued);
    mutex_unlock(&s->lock);
    cond_destroy(&g.all_ended);
    for (unsigned i = 0; i < count; i++) {
        if (jobs[i].result < 0) {
            return jobs[i].result;
        }
    }
    return 0;
}

/* ---- life ---- */

struct syncers *syncers_new(unsigned threads_max)
{
    struct syncers *s = calloc(1, sizeof *s);
    if (s == NULL) {
        return NULL;
    }
    s->threads_max = threads_max < SYNC_THREADS_MAX ? threads_max : SYNC_THREADS_MAX;
    TAILQ_INIT(&s->queue);
    mutex_init(&s->lock);
    cond_init(&s->work);
    return s;
}

void syncers_free(struct syncers *s)
{
    if (s == NULL) {
        return;
    }
    mutex_lock(&s->lock);
    ensure(TAILQ_EMPTY(&s->queue));
    s->stop = true;
    cond_broadcast(&s->work);
    mutex_unlock(&s->lock);
    for (unsigned i = 0; i < s->threads; i++) {
        thread_join(s->thread[i]);
    }
    cond_destroy(&s->work);
    mutex_destroy(&s->lock);
    free(s);
}
