/* child: the state machine of one supervised process.
 *
 *   state      event                         next      action
 *   PAUSED     due                           RUNNING   pipe, spawn
 *   PAUSED     spawn failed                  PAUSED    longer pause
 *   PAUSED     child_stop                    STOPPED
 *   RUNNING    it ended                      PAUSED    longer pause (the shortest after
 *                                                      CHILD_HEALTHY_MS)
 *   RUNNING    child_stop                    STOPPING  SIGTERM
 *   STOPPING   it ended                      STOPPED
 *   STOPPING   CHILD_STOP_MS later           STOPPING  SIGKILL, each second until it ended
 *
 * The pipe is made anew for each start and closed when the child was reaped, so that a child that
 * outlives us by a crash of ours is told by the kernel. A child that somebody else reaped counts as
 * ended. Answers and stops: none; a child that will not start is tried again for ever, and status
 * says so: it may be missing only until it is installed. */
#include "server/child.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>

#include "base/backoff.h"
#include "base/ensure.h"
#include "base/log.h"
#include "base/problem.h"
#include "os/os.h"
#include "os/processor.h"

#define END_STEP_MS   20
#define KILL_AGAIN_MS 1000

static const struct problem_kind child_failing = {
    .code = "child_failing",
    .title = "A child process does not stay running",
    .remedy =
        "Fix the cause given here or in the log. The server keeps restarting the process, and "
        "its deliveries wait meanwhile."};

const char *child_state_name(enum child_state state)
{
    static const char *const names[] = {
#define X(sym, name) [CHILD_##sym] = (name),
        CHILD_STATES(X)
#undef X
    };

    return names[state];
}

void child_init(struct child *c, const char *path, char *const *argv)
{
    *c = (struct child){.path = path, .argv = argv, .state = CHILD_PAUSED, .pipe_fd = -1};
}

void child_set_spawn(struct child *c, child_spawn_fn *spawn, void *ctx)
{
    ensure(c->starts == 0);
    c->spawn = spawn;
    c->spawn_ctx = ctx;
}

/* Several children are commands of the same program. The vector may be filled after child_init. */
static const char *name_of(struct child *c)
{
    bool command = c->argv[1] != NULL && c->argv[1][0] != '-';

    (void)snprintf(c->name, sizeof c->name, "%s%s%s", c->argv[0], command ? " " : "",
                   command ? c->argv[1] : "");
    return c->name;
}

static void pause_begin(struct child *c, uint64_t now_ns)
{
    c->state = CHILD_PAUSED;
    uint64_t pause_ms = backoff_ms(++c->failures, CHILD_PAUSE_MS_MIN, CHILD_PAUSE_MS_MAX);
    c->due_ns = now_ns + pause_ms * NS_PER_MS;
    log_line(LOG_WARN, "child", "%s: %s; restarting in %llu s", name_of(c), c->last_exit,
             (unsigned long long)(pause_ms / 1000));
    if (c->failures >= CHILD_FAILURES_REPORTED) {
        problem_raise(&child_failing, name_of(c), "%s", c->last_exit);
    }
}

static void start_failed(struct child *c, const char *what, int result, uint64_t now_ns)
{
    char reason[48];

    ensure(result < 0);
    /* The GNU strerror_r: it gives the text, in reason or elsewhere. */
    (void)snprintf(c->last_exit, sizeof c->last_exit, "%s: %s", what,
                   strerror_r(-result, reason, sizeof reason));
    pause_begin(c, now_ns);
}

static void start(struct child *c, uint64_t now_ns)
{
    int fds[2];
    int r = os_pipe(fds);

    ensure(c->pid == 0);
    ensure(c->pipe_fd < 0);
    c->restarts += c->starts != 0 || c->failures != 0 ? 1 : 0;
    if (r != 0) {
        start_failed(c, "cannot create a pipe", r, now_ns);
        return;
    }
    r = c->spawn != NULL ? c->spawn(c->spawn_ctx, c->path, c->argv, fds[0])
                         : os_spawn(c->path, c->argv, fds[0]);
    (void)os_close(fds[0]);
    if (r < 0) {
        (void)os_close(fds[1]);
        start_failed(c, "could not be started", r, now_ns);
        return;
    }
    ensure(r > 0);
    c->pid = r;
    c->pipe_fd = fds[1];
    c->started_ns = now_ns;
    c->state = CHILD_RUNNING;
    c->starts++;
    log_line(LOG_INFO, "child", "%s: started, process %d", name_of(c), c->pid);
}

static void describe_exit(struct child *c, int code)
{
    char cause[CHILD_EXIT_TEXT_MAX - sizeof "exit code 255: "] = "";

    if (c->explain != NULL && c->state == CHILD_RUNNING) {
        c->explain(c->explain_ctx, code, cause, sizeof cause);
    }
    (void)snprintf(c->last_exit, sizeof c->last_exit, "exit code %u%s%s", (uint8_t)code,
                   cause[0] != '\0' ? ": " : "", cause);
}

static const char *usual_cause(int number)
{
    switch (number) {
    case SIGILL:
        return processor_lacks_avx2()
                   ? "this processor lacks AVX2; in a virtual machine, choose the "
                     "CPU type `host`, or else set `clickhouse_url`"
                   : "the program needs a newer processor, or it crashed";
    case SIGKILL:
        return "probably the machine or the container has too little memory; `dmesg` shows that";
    case SIGBUS:
        return "probably a disk error, or its program or library was overwritten while it ran";
    case SIGABRT:
    case SIGFPE:
    case SIGSEGV:
    case SIGTRAP:
        return "it crashed; the log may say why";
    case SIGSYS:
        return "a sandbox forbade one of its system calls";
    case SIGXCPU:
    case SIGXFSZ:
        return "it reached a limit that ulimit or the service manager has set";
    default:
        return "another program ended it";
    }
}

/* A child that we are stopping got its signal from us. */
static void describe_signal(struct child *c, int number)
{
    bool unasked = c->state == CHILD_RUNNING;

    (void)snprintf(c->last_exit, sizeof c->last_exit, "signal %d (%s)%s%s", number,
                   strsignal(number), unasked ? ": " : "", unasked ? usual_cause(number) : "");
}

/* True when the child has ended (and is reaped). */
static bool ended(struct child *c)
{
    int status = 0;
    int r = os_wait_child(c->pid, &status);

    if (r == 0) {
        return false;
    }
    if (r < 0) {
        ensure(r == -ECHILD);
        (void)snprintf(c->last_exit, sizeof c->last_exit, "exited with an unknown status");
    } else if (WIFSIGNALED(status)) {
        describe_signal(c, WTERMSIG(status));
    } else {
        describe_exit(c, WEXITSTATUS(status));
    }
    (void)os_close(c->pipe_fd);
    c->pipe_fd = -1;
    c->pid = 0;
    return true;
}

static void tick_running(struct child *c, uint64_t now_ns)
{
    if (c->failures != 0 && now_ns - c->started_ns >= (uint64_t)CHILD_HEALTHY_MS * NS_PER_MS) {
        c->failures = 0;
        problem_clear(&child_failing, name_of(c));
    }
    if (ended(c)) {
        pause_begin(c, now_ns);
    }
}

static void tick_stopping(struct child *c, uint64_t now_ns)
{
    if (ended(c)) {
        c->state = CHILD_STOPPED;
        log_line(LOG_INFO, "child", "%s: stopped, %s", name_of(c), c->last_exit);
    } else if (now_ns >= c->due_ns) {
        log_line(LOG_WARN, "child", "%s: did not stop in time, killed", name_of(c));
        (void)os_kill(c->pid, SIGKILL);
        c->due_ns = now_ns + (uint64_t)KILL_AGAIN_MS * NS_PER_MS;
    }
}

void child_tick(struct child *c)
{
    uint64_t now_ns = os_clock_mono_ns();

    switch (c->state) {
    case CHILD_PAUSED:
        if (now_ns >= c->due_ns) {
            start(c, now_ns);
        }
        break;
    case CHILD_RUNNING:
        tick_running(c, now_ns);
        break;
    case CHILD_STOPPING:
        tick_stopping(c, now_ns);
        break;
    case CHILD_STOPPED:
        break;
    }
}

void child_stop(struct child *c)
{
    if (c->state == CHILD_PAUSED) {
        c->state = CHILD_STOPPED;
    } else if (c->state == CHILD_RUNNING) {
        c->state = CHILD_STOPPING;
        c->due_ns = os_clock_mono_ns() + (uint64_t)CHILD_STOP_MS * NS_PER_MS;
        (void)os_kill(c->pid, SIGTERM); /* one that has just ended is a zombie of ours still */
    }
}

void child_end(struct child *c)
{
    struct epoll_event event;
    uint64_t give_up_ns =
        os_clock_mono_ns() + (uint64_t)(CHILD_STOP_MS + CHILD_GIVE_UP_MS) * NS_PER_MS;
    int ep;

    child_stop(c);
    ep = os_epoll_create();
    for (child_tick(c); c->state != CHILD_STOPPED; child_tick(c)) {
        if (os_clock_mono_ns() >= give_up_ns) {
            log_line(LOG_WARN, "child", "%s: did not exit; abandoning process %d", name_of(c),
                     c->pid);
            break;
        }
        if (ep < 0) {
            c->due_ns = 0; /* no way to sleep: no patience */
        } else {
            (void)os_epoll_wait(ep, &event, 1, END_STEP_MS); /* nothing is in it: a sleep */
        }
    }
    if (ep >= 0) {
        (void)os_close(ep);
    }
}
