/* pool: a few threads for work that must not hold the loop up.
 *
 * One queue, first in first out. A finished job goes to a second list, and an eventfd wakes the
 * loop when that list was empty: one write for many jobs. Jobs are embedded in what they serve, so
 * that neither handing out nor taking back can fail for want of memory.
 *
 * A lock or condition that fails is a bug (ensure). Failing to start a thread is an error of start.
 */
#include "http/pool.h"

#include <stdint.h>
#include <stdlib.h>

#include "base/ensure.h"
#include "base/thread.h"
#include "os/os.h"

/* Waking a worker costs about as much as a task, so one is woken for this many. */
#define TASKS_PER_WAKE 8
/* A loop that is about to sleep has time for that, so fewer are enough. */
#define TASKS_PER_IDLE_WAKE 2

static void list_add(struct http_job_list *list, struct http_job *job)
{
    job->next = NULL;
    if (list->first == NULL) {
        list->first = job;
    } else {
        list->last->next = job;
    }
    list->last = job;
}

void http_pool_post(struct http_pool *p, struct http_job *job)
{
    static const uint64_t one = 1;
    bool was_empty;

    mutex_lock(&p->lock);
    was_empty = p->finished.first == NULL;
    list_add(&p->finished, job);
    mutex_unlock(&p->lock);
    if (was_empty) {
        /* Fails only when the counter is full, and then the loop is awake already. */
        (void)os_write(p->wake_fd, &one, sizeof one);
    }
}

/* Called with the lock, which it releases while the task runs. */
static void run_task(struct http_pool *p, struct http_task *task)
{
    ensure(task->state == HTTP_TASK_OFFERED);
    TAILQ_REMOVE(&p->tasks, task, link);
    p->task_count--;
    task->state = HTTP_TASK_RUNNING;
    mutex_unlock(&p->lock);
    size_t bytes = task->run(task->ctx);
    mutex_lock(&p->lock);
    task->state = HTTP_TASK_DONE;
    task->result_bytes = bytes;
    p->result_bytes += bytes;
    cond_signal(&p->task_done);
}

/* Called with the lock. Runs the oldest task if there is one, and otherwise waits. */
static void run_task_or_wait(struct http_pool *p, pthread_cond_t *cond)
{
    if (p->task_count != 0 && p->result_bytes < HTTP_TASK_RESULT_BYTES_MAX) {
        run_task(p, TAILQ_FIRST(&p->tasks));
    } else {
        cond_wait(cond, &p->lock);
    }
}

void http_task_offer(struct http_pool *p, struct http_task *task)
{
    mutex_lock(&p->lock);
    task->state = HTTP_TASK_OFFERED;
    TAILQ_INSERT_TAIL(&p->tasks, task, link);
    bool wake = ++p->task_count % TASKS_PER_WAKE == 0;
    mutex_unlock(&p->lock);
    if (wake) {
        cond_signal(&p->more);
    }
}

void http_tasks_start(struct http_pool *p)
{
    mutex_lock(&p->lock);
    bool wake = p->task_count >= TASKS_PER_IDLE_WAKE;
    mutex_unlock(&p->lock);
    if (wake) {
        cond_signal(&p->more);
    }
}

void http_task_finish(struct http_pool *p, struct http_task *task)
{
    mutex_lock(&p->lock);
    if (task->state == HTTP_TASK_OFFERED) {
        run_task(p, task);
    }
    while (task->state != HTTP_TASK_DONE) {
        run_task_or_wait(p, &p->task_done);
    }
    ensure(p->result_bytes >= task->result_bytes);
    p->result_bytes -= task->result_bytes;
    mutex_unlock(&p->lock);
}

static void *worker(void *ctx)
{
    struct http_pool *p = ctx;

    for (;;) {
        struct http_job *job;

        mutex_lock(&p->lock);
        while (p->queue.first == NULL && !p->ending) {
            run_task_or_wait(p, &p->more);
        }
        job = p->queue.first;
        if (job == NULL) {
            mutex_unlock(&p->lock);
            return NULL;
        }
        p->queue.first = job->next;
        ensure(p->queued != 0);
        p->queued--;
        mutex_unlock(&p->lock);
        job->work(job->ctx);
        http_pool_post(p, job);
    }
}

int http_pool_start(struct http_pool *p, unsigned threads, int wake_fd, struct err *e)
{
    int failed = 0;

    *p = (struct http_pool){.wake_fd = wake_fd};
    p->threads = calloc(threads, sizeof *p->threads);
    if (p->threads == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for worker threads");
    }
    mutex_init(&p->lock);
    cond_init(&p->more);
    cond_init(&p->task_done);
    TAILQ_INIT(&p->tasks);
    while (p->thread_count < threads && failed == 0) {
        failed = thread_start(&p->threads[p->thread_count], "http-worker", worker, p);
        p->thread_count += failed == 0 ? 1 : 0;
    }
    if (failed != 0) {
        http_pool_stop(p);
        return err_os(e, failed, "pthread_create", "worker");
    }
    return 0;
}

bool http_pool_submit(struct http_pool *p, struct http_job *job, unsigned queued_max)
{
    bool full;

    ensure(job->work != NULL);
    if (p->threads == NULL) {
        return false;
    }
    mutex_lock(&p->lock);
    ensure(!p->ending);
    full = queued_max != 0 && p->queued >= queued_max;
    if (!full) {
        list_add(&p->queue, job);
        p->queued++;
        cond_signal(&p->more);
    }
    mutex_unlock(&p->lock);
    return !full;
}

struct http_job *http_pool_take(struct http_pool *p)
{
    bool shared = p->threads != NULL;
    struct http_job *first;

    if (shared) {
        mutex_lock(&p->lock);
    }
    first = p->finished.first;
    p->finished = (struct http_job_list){0};
    if (shared) {
        mutex_unlock(&p->lock);
    }
    return first;
}

void http_pool_stop(struct http_pool *p)
{
    if (p->threads == NULL) {
        return;
    }
    mutex_lock(&p->lock);
    p->ending = true;
    cond_broadcast(&p->more);
    mutex_unlock(&p->lock);
    for (unsigned i = 0; i < p->thread_count; i++) {
        thread_join(p->threads[i]);
    }
    ensure(p->queue.first == NULL);
    ensure(p->task_count == 0);
    free(p->threads);
    p->threads = NULL;
    p->thread_count = 0;
    cond_destroy(&p->more);
    cond_destroy(&p->task_done);
    mutex_destroy(&p->lock);
}
