/* The running jobs of the process. This is static, because a request's thread may outlive them. */
#include "worker/job.h"

#include <stdio.h>

#include "base/thread.h"

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* taken before a worker's */
static struct worker *workers[JOB_COUNT];
static struct job_status statuses[JOB_COUNT];

int job_waits(struct job *job, uint64_t next_ms, const char *what)
{
    (void)snprintf(job->waiting, sizeof job->waiting, "%.*s", (int)sizeof job->waiting - 1, what);
    job->next_ms = next_ms;
    return JOB_AGAIN;
}

uint64_t job_done_ns(const struct job *job, int result)
{
    if (result == 0) {
        return UINT64_MAX;
    }
    return result == JOB_AGAIN ? job->done_ns : 0;
}

void job_wake(enum job_id id)
{
    mutex_lock(&lock);
    worker_wake(workers[id]);
    mutex_unlock(&lock);
}

void jobs_wake(void)
{
    for (enum job_id id = 0; id < JOB_COUNT; id++) {
        if ((job_status(id).flags & JOB_ON_DEMAND) != 0) {
            job_wake(id);
        }
    }
}

struct job_status job_status(enum job_id id)
{
    struct job_status status = {0};

    mutex_lock(&lock);
    if (workers[id] != NULL) {
        status = statuses[id];
        worker_error(workers[id], status.error);
    }
    mutex_unlock(&lock);
    return status;
}

void job_register(enum job_id id, struct worker *worker, const char *name, unsigned flags)
{
    mutex_lock(&lock);
    workers[id] = worker;
    statuses[id].name = name;
    statuses[id].flags = flags;
    mutex_unlock(&lock);
}

void job_note_begun(enum job_id id)
{
    mutex_lock(&lock);
    statuses[id].begun++;
    mutex_unlock(&lock);
}

void job_note_finished(enum job_id id, uint64_t done_ns, const char *waiting)
{
    mutex_lock(&lock);
    statuses[id].finished++;
    statuses[id].done_ns = done_ns;
    (void)snprintf(statuses[id].waiting, sizeof statuses[id].waiting, "%s", waiting);
    mutex_unlock(&lock);
}
