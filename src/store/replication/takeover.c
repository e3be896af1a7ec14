/* The lock keeps the store alive for a request's thread, which can outlive it. */
#include "store/replication/takeover.h"

#include <stdatomic.h>

#include "base/thread.h"
#include "os/os.h"

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static const struct store *store; /* [lock] */
static atomic_bool clustered;
static _Atomic uint64_t settled_ms; /* monotonic */

static uint64_t now_ms(void)
{
    return os_clock_mono_ns() / 1000000;
}

static void set_store(const struct store *s)
{
    mutex_lock(&lock);
    store = s;
    mutex_unlock(&lock);
}

void takeover_begin(const struct store *s, uint64_t settle_ms)
{
    set_store(s);
    settled_ms = now_ms() + settle_ms;
    clustered = true;
}

void takeover_end(void)
{
    set_store(NULL);
}

bool takeover_is_clustered(void)
{
    return clustered;
}

bool takeover_allows_request(int code, struct err *e)
{
    if (!clustered) {
        return true;
    }
    mutex_lock(&lock);
    bool active = store != NULL && store_is_current(store);
    mutex_unlock(&lock);
    if (!active) {
        err_set(e, code, "PostgreSQL has not confirmed that this node is still active");
    }
    return active;
}

uint64_t takeover_unsettled_ms(void)
{
    uint64_t now = clustered ? now_ms() : UINT64_MAX;

    return now < settled_ms ? settled_ms - now : 0;
}
