/* The watchdog has a thread, because a hung sync blocks the event loop. Exiting without closing the
 * stores is as safe as a crash: whatever was acknowledged has been synced. */
#include "server/watchdog.h"

#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/log.h"
#include "base/problem.h"
#include "base/stall.h"
#include "base/thread.h"
#include "os/os.h"

#define LIMIT_S       30u /* well within the systemd unit's TimeoutStopSec */
#define EAGER_LIMIT_S 2u  /* for tests */

static const struct problem_kind stalled = {
    .code = "store_stalled",
    .title = "A store has work but commits nothing",
    .remedy = "Check the disk with `dmesg`, and end any program that keeps a transaction open on "
              "`tallyman.sqlite`. If writes do not resume, restart the server.",
    .critical = true};

static struct {
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool running;
    atomic_bool stopping;
    unsigned limit_s;
    uint64_t grace_ms, stopping_ms;
} watchdog = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};

/* X(result, name, whether its return shows that the disk works, parameters, arguments) */
#define TIMED_CALLS(X)                                                                        \
    X(int, open, false, (const char *path, int flags, unsigned mode), (path, flags, mode))    \
    X(int, rename, false, (const char *from, const char *to), (from, to))                     \
    X(int64_t, pread, false, (int fd, void *p, size_t n, uint64_t at), (fd, p, n, at))        \
    X(int64_t, pwrite, false, (int fd, const void *p, size_t n, uint64_t at), (fd, p, n, at)) \
    X(int, write_back, wait, (int fd, uint64_t at, uint64_t n, bool wait), (fd, at, n, wait)) \
    X(int, fdatasync, true, (int fd), (fd))                                                   \
    X(int, fsync, true, (int fd), (fd))

#define X(type, name, syncs, parameters, arguments) \
    static type timed_##name parameters             \
    {                                               \
        struct stall_call call;                     \
        stall_call_begin(&call);                    \
        type result = os_real.name arguments;       \
        stall_call_end(&call, syncs);               \
        return result;                              \
    }
TIMED_CALLS(X)
#undef X

/* A blocked event loop leaves the signal pending. */
static bool is_stopping(void)
{
    sigset_t set;

    return watchdog.stopping ||
           (sigpending(&set) == 0 &&
            (sigismember(&set, SIGTERM) || sigismember(&set, SIGINT) || sigismember(&set, SIGHUP)));
}

static void check(void)
{
    stall_tick(watchdog.limit_s);
    watchdog.stopping_ms += is_stopping() ? 1000 : 0;
    for (enum stall_store store = 0; store < STALL_STORES; store++) {
        unsigned seconds = stall_seconds(store);

        if (seconds == 0) {
            problem_clear(&stalled, stall_names[store]);
            continue;
        }
        problem_raise(&stalled, stall_names[store], "no progress for %u s", seconds);
        if (watchdog.stopping_ms > watchdog.grace_ms) {
            log_line(LOG_ERROR, "serve", "exiting without a clean shutdown: the %s stalled",
                     stall_names[store]);
            _exit(EXIT_FAILURE);
        }
    }
}

static void *run(void *ctx)
{
    mutex_lock(&watchdog.lock);
    while (watchdog.running) {
        if (!cond_wait_until(&watchdog.changed, &watchdog.lock, os_clock_mono_ns() + NS_PER_S)) {
            check();
        }
    }
    mutex_unlock(&watchdog.lock);
    return ctx;
}

int watchdog_start(uint64_t grace_ms, struct err *e)
{
    static struct os_table timed;

    timed = os_real;
#define X(type, name, ...) timed.name = timed_##name;
    TIMED_CALLS(X)
#undef X
    os_install(&timed);
    watchdog.limit_s = getenv("TALLYMAN_WATCHDOG_EAGER") != NULL ? EAGER_LIMIT_S : LIMIT_S;
    watchdog.grace_ms = grace_ms;
    watchdog.running = true;
    int r = thread_start(&watchdog.thread, "watchdog", run, NULL);
    if (r != 0) {
        watchdog.running = false;
        return err_os(e, r, "pthread_create", "watchdog");
    }
    return 0;
}

void watchdog_note_stopping(void)
{
    watchdog.stopping = true;
}

void watchdog_stop(void)
{
    if (watchdog.running) {
        mutex_lock(&watchdog.lock);
        watchdog.running = false;
        cond_signal(&watchdog.changed);
        mutex_unlock(&watchdog.lock);
        thread_join(watchdog.thread);
    }
}
