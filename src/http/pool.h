/* pool: worker threads, their queue, and what comes back to the loop (internal to http).
 *
 * A job belongs to its caller, who embeds it and keeps it until it came back. Blocks: only where
 * said. Lock: one, the pool's own; nothing is called while it is held. */
#ifndef HTTP_POOL_H
#define HTTP_POOL_H

#include <pthread.h>
#include <stdbool.h>
#include <sys/queue.h>

#include "base/err.h"

struct http_job {
    struct http_job *next;
    void (*work)(void *ctx); /* worker thread; NULL for a job that was only posted */
    void (*done)(void *ctx); /* loop thread */
    void *ctx;
};

struct http_job_list {
    struct http_job *first;
    struct http_job *last;
};

/* Brief work that never blocks, and whose result the loop will need soon. Workers run tasks only
 * while they have no job, and the loop runs the rest itself. */
struct http_task {
    TAILQ_ENTRY(http_task) link;
    size_t (*run)(void *ctx); /* any thread; returns the memory that its result holds */
    void *ctx;
    enum { HTTP_TASK_OFFERED, HTTP_TASK_RUNNING, HTTP_TASK_DONE } state;
    size_t result_bytes;
};

/* While the results that the loop has yet to take hold this much, no task runs ahead of it. */
#define HTTP_TASK_RESULT_BYTES_MAX (16u << 20)

struct http_pool {
    pthread_mutex_t lock; /* guards everything below */
    pthread_cond_t more;
    struct http_job_list queue;
    struct http_job_list finished;
    unsigned queued;               /* length of queue */
    TAILQ_HEAD(, http_task) tasks; /* offered, oldest first */
    unsigned task_count;
    size_t result_bytes;
    pthread_cond_t task_done;
    bool ending;
    int wake_fd; /* eventfd, written when finished becomes non-empty */
    pthread_t *threads;
    unsigned thread_count;
};

/* Starts the threads, all signals blocked in them. wake_fd is borrowed. Returns 0, ERR_NO_MEMORY or
 * ERR_IO; on failure nothing is left behind. */
int http_pool_start(struct http_pool *p, unsigned threads, int wake_fd, struct err *e) MUST_CHECK;
/* Loop thread. false when queued_max jobs wait already (0: no limit), or after http_pool_stop. */
bool http_pool_submit(struct http_pool *p, struct http_job *job, unsigned queued_max);
/* Any thread: hands the job's done to the loop. */
void http_pool_post(struct http_pool *p, struct http_job *job);
/* Loop thread: everything that came back, oldest first, as a list linked by next; or NULL. */
struct http_job *http_pool_take(struct http_pool *p);
/* Loop thread. Lets queued jobs finish, joins the threads (blocks), frees everything but what
 * http_pool_take has yet to give. */
void http_pool_stop(struct http_pool *p);

struct http_request;
struct http_pool *http_pool_of(const struct http_request *req);
/* Loop thread. Never fails. http_task_finish must follow before the pool stops. */
void http_task_offer(struct http_pool *p, struct http_task *task);
/* Loop thread, before it sleeps: lets a worker run the offered tasks meanwhile. */
void http_tasks_start(struct http_pool *p);
/* Loop thread. Returns when the task has run. Blocks only while a worker is running it. */
void http_task_finish(struct http_pool *p, struct http_task *task);

#endif
