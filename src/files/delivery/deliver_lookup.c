/* One thread watches the folder and starts a worker for each question. A project has one worker at
 * a time, and returns to the same one, which has its listings. The allowance of requests stays with
 * the worker, so more projects do not raise the total. */
#include "files/delivery/deliver_lookup.h"

#include <poll.h>
#include <stdatomic.h>

#include "base/log.h"
#include "base/thread.h"
#include "files/package/delivery.h"
#include "files/target/presence.h"
#include "os/file.h"
#include "os/os.h"

constexpr size_t WORKERS = 4;
constexpr uint64_t LISTINGS_KEPT_MS = 600'000; /* after a worker's last question */
constexpr int UNWATCHED_MS = 200;
constexpr int TIDY_MS = 60'000;
constexpr int JOIN_S = 2;

struct worker {
    pthread_t thread;
    bool running;
    atomic_bool finished;
    uint64_t used_ms; /* 0: it has no listings */
    struct lookup_question question;
    struct artifact_sink listed; /* the destination of its listings */
    struct listings listings;
};

static struct {
    const struct deliver_options *options;
    pthread_t thread;
    bool running;
    int watch_fd, wake_fd;
    atomic_bool stop;
    struct worker workers[WORKERS];
} lookups;

static void wake(void)
{
    const uint64_t one = 1;

    (void)os_write(lookups.wake_fd, &one, sizeof one); /* fails only if it is readable already */
}

static bool is_stopping([[maybe_unused]] void *ctx)
{
    return atomic_load(&lookups.stop);
}

static void check(struct worker *w, struct lookup *lookup)
{
    const char *data = lookups.options->data;
    struct artifact_sink now;

    if (artifact_sink_read(data, slice_cstr(lookup->project), &now, &lookup->why) != 0) {
        return; /* the sender asks again, and is then refused if the project is gone */
    }
    if (strcmp(now.sink, w->listed.sink) != 0 || !s3_location_equal(&now.s3, &w->listed.s3) ||
        strcmp(now.credentials_file, w->listed.credentials_file) != 0) {
        listings_clear(&w->listings);
        w->listed = now;
    }
    const struct artifact_job job = {.data = data,
                                     .place = now.directory,
                                     .s3 = &now.s3,
                                     .credentials_file = now.credentials_file,
                                     .endpoints = &lookups.options->endpoints,
                                     .stopping = is_stopping};
    presence_check(now.sink, &job, &w->listings, lookup);
}

static void *answer_question(void *ctx)
{
    const char *data = lookups.options->data;
    struct worker *w = ctx;
    struct arena arena = {};
    struct lookup lookup;
    struct err e = {};
    int r = lookup_take(data, &w->question, &arena, &lookup, &e);

    if (r == 0) {
        check(w, &lookup);
        r = lookup_answer(data, &w->question, &lookup, &e);
    }
    if (r != 0) {
        log_line(LOG_WARN, "deliver", "cannot tell a sender what the destination holds: %s",
                 e.text);
    }
    arena_free(&arena);
    atomic_store(&w->finished, true);
    wake();
    return nullptr;
}

/* nullptr if the question has to wait. */
static struct worker *worker_for(const char *project)
{
    struct worker *idlest = nullptr;

    for (struct worker *w = lookups.workers; w < lookups.workers + WORKERS; w++) {
        if (strcmp(w->question.project, project) == 0) {
            return w->running ? nullptr : w;
        }
        if (!w->running && (idlest == nullptr || w->used_ms < idlest->used_ms)) {
            idlest = w;
        }
    }
    return idlest;
}

static void begin(const struct lookup_question *question)
{
    struct worker *w = worker_for(question->project);

    if (w != nullptr) {
        w->question = *question;
        w->used_ms = os_clock_mono_ns() / NS_PER_MS;
        atomic_store(&w->finished, false);
        w->running = thread_start(&w->thread, "lookup", answer_question, w) == 0;
    }
}

/* Returns whether any worker still runs or has listings. */
static bool collect_workers(void)
{
    bool any = false;

    for (struct worker *w = lookups.workers; w < lookups.workers + WORKERS; w++) {
        if (w->running && (atomic_load(&w->finished) || is_stopping(nullptr))) {
            thread_join(w->thread);
            w->running = false;
        }
        if (!w->running && (is_stopping(nullptr) ||
                            os_clock_mono_ns() / NS_PER_MS - w->used_ms > LISTINGS_KEPT_MS)) {
            listings_clear(&w->listings);
            w->used_ms = 0;
        }
        any = any || w->used_ms != 0;
    }
    return any;
}

static void *watch([[maybe_unused]] void *ctx)
{
    struct pollfd fds[] = {{lookups.wake_fd, POLLIN, 0}, {lookups.watch_fd, POLLIN, 0}};
    alignas(8) char events[4096];

    for (bool first = true; !is_stopping(nullptr); first = false) {
        bool in_use = collect_workers() || first; /* a crash may have left files */

        lookup_each_question(lookups.options->data, begin);
        (void)os_poll(fds, 2, lookups.watch_fd < 0 ? UNWATCHED_MS : in_use ? TIDY_MS : -1);
        for (size_t i = 0; i < 2; i++) {
            (void)os_read(fds[i].fd, events, sizeof events); /* neither blocks */
        }
    }
    (void)collect_workers();
    return nullptr;
}

static void close_descriptors(void)
{
    (void)os_close(lookups.watch_fd);
    (void)os_close(lookups.wake_fd);
}

void deliver_lookup_start(const struct deliver_options *options)
{
    char folder[OS_PATH_BYTES] = "";

    lookups.options = options;
    atomic_store(&lookups.stop, false);
    for (struct worker *w = lookups.workers; w < lookups.workers + WORKERS; w++) {
        mutex_init(&w->listings.lock);
    }
    if (path_join(folder, options->data, LOOKUPS_FOLDER, &(struct err){}) == 0) {
        (void)os_mkdir_exist_ok(folder, 0750); /* otherwise it is polled */
    }
    lookups.watch_fd = os_watch_dir(folder);
    lookups.wake_fd = os_eventfd();
    lookups.running =
        lookups.wake_fd >= 0 && thread_start(&lookups.thread, "lookups", watch, nullptr) == 0;
    if (!lookups.running) {
        log_line(LOG_WARN, "deliver", "cannot start a thread, so put --verified gets no answers");
        close_descriptors();
    }
}

bool deliver_lookup_stop(void)
{
    const struct timespec deadline = {.tv_sec = (time_t)(os_clock_real_ms() / 1000) + JOIN_S};

    if (!lookups.running) {
        return true;
    }
    lookups.running = false;
    atomic_store(&lookups.stop, true);
    wake();
    if (pthread_timedjoin_np(lookups.thread, nullptr, &deadline) != 0) {
        return false;
    }
    close_descriptors();
    return true;
}
