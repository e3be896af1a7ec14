/* Writers only note the current tick, so the event loop takes no lock and reads no clock. */
#include "base/stall.h"

#include <stdatomic.h>
#include <sys/param.h>

#include "base/thread.h"

const char *const stall_names[STALL_STORES] = {"journal", "queue", "uploads", "event loop"};
_Thread_local bool stall_thread_uploads;

static atomic_uint now = 1, limit;
static atomic_uint since[STALL_STORES]; /* 0 while the store is idle */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static TAILQ_HEAD(, stall_call) calls = TAILQ_HEAD_INITIALIZER(calls); /* oldest first */
static unsigned synced_at;

void stall_set_busy(enum stall_store store, bool busy)
{
    if (busy != (since[store] != 0)) {
        since[store] = busy ? now : 0;
    }
}

void stall_call_begin(struct stall_call *call)
{
    if (stall_thread_uploads) {
        mutex_lock(&lock);
        call->began = now;
        TAILQ_INSERT_TAIL(&calls, call, link);
        stall_set_busy(STALL_UPLOADS, true);
        mutex_unlock(&lock);
    }
}

void stall_call_end(struct stall_call *call, bool synced)
{
    if (stall_thread_uploads) {
        mutex_lock(&lock);
        TAILQ_REMOVE(&calls, call, link);
        synced_at = synced ? now : synced_at;
        since[STALL_UPLOADS] = TAILQ_EMPTY(&calls) ? 0 : MAX(TAILQ_FIRST(&calls)->began, synced_at);
        mutex_unlock(&lock);
    }
}

void stall_tick(unsigned limit_s)
{
    limit = limit_s;
    now++;
}

unsigned stall_seconds(enum stall_store store)
{
    unsigned began = since[store];
    unsigned seconds = began != 0 ? now - began : 0;

    return seconds > limit ? seconds : 0;
}

const char *stall_find(void)
{
    for (enum stall_store store = 0; store < STALL_STORES; store++) {
        if (stall_seconds(store) != 0) {
            return stall_names[store];
        }
    }
    return NULL;
}
