/* Each job that sends must finish its present step, and the sink must pass a fence. */
#include "jobs/senders.h"

#include "events/cleanup/deleter.h"
#include "events/delivery/sink.h"
#include "os/os.h"

constexpr int NAP_MS = 20;

static int nap(struct job *job, struct err *e)
{
    (void)os_poll_in(-1, NAP_MS);
    return atomic_load(worker_cancel(job->worker))
               ? err_set(e, ERR_NOT_READY, "the server is stopping")
               : 0;
}

int senders_await(struct job *job, struct err *e)
{
    struct sink *sink = job->env->sink;
    int r = 0;

    for (enum job_id id = 0; id < JOB_COUNT; id++) {
        struct job_status sender = job_status(id);

        while (r == 0 && (sender.flags & JOB_SENDS) != 0 &&
               job_status(id).finished < sender.begun) {
            r = nap(job, e);
        }
    }
    if (sink != nullptr) {
        sink_fence(sink);
        while (r == 0 && !sink_passed_fence(sink)) {
            r = nap(job, e);
        }
    }
    job->deleter->quiet_since_ns = 0;
    return r;
}
