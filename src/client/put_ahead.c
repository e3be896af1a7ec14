/* The files in flight are a ring. Each place has its own connection, and a thread while it
 * sends. */
#include "client/put_ahead.h"

#include <stdlib.h>
#include <sys/stat.h>

#include "base/ensure.h"
#include "base/thread.h"
#include "client/client_internal.h"
#include "client/put_list.h"
#include "os/os.h"
#include "term/interrupt.h"
#include "term/progress.h"

#define FLIGHTS_MAX  8
#define WIDENS_AFTER 100 /* accepted files, after which a narrowed window takes one more */

struct flight {
    const struct tus_job *job;
    struct client *client;
    const char *path, *filename;
    struct os_stat file;
    pthread_t thread;
    bool running;
    struct tus_attempt attempt;
};

struct put_ahead {
    const struct tus_job *job;
    const struct client *client;
    struct flight flights[FLIGHTS_MAX];
    unsigned first, count; /* the files that were started and not taken */
    unsigned window, taken_since_refusal;
    unsigned refusals_known; /* how many of those were started before the window last narrowed */
};

/* NULL without memory; the other functions then send nothing ahead. */
static struct put_ahead *put_ahead_new(const struct tus_job *j, const struct client *c)
{
    struct put_ahead *a = calloc(1, sizeof *a);

    if (a != NULL) {
        a->job = j;
        a->client = c;
        a->window = FLIGHTS_MAX;
    }
    return a;
}

static struct flight *flight_at(struct put_ahead *a, unsigned position)
{
    return &a->flights[(a->first + position) % FLIGHTS_MAX];
}

static void *send_file(void *ctx)
{
    struct flight *f = ctx;

    progress_hide_in_thread();
    tus_job_attempt(f->job, f->client, f->path, f->filename, &f->attempt);
    return NULL;
}

/* A file that is listed twice must find the session of its first upload. */
static bool may_go_ahead(struct put_ahead *a, const char *path)
{
    struct os_stat *st = &flight_at(a, a->count)->file;

    if (os_stat(path, st) != 0 || !S_ISREG(st->mode) || st->size >= TUS_SMALL_BYTES) {
        return false;
    }
    for (unsigned i = 0; i < a->count; i++) {
        const struct os_stat *other = &flight_at(a, i)->file;

        if (other->device == st->device && other->inode == st->inode) {
            return false;
        }
    }
    return true;
}

static bool start(struct put_ahead *a, const char *path, const char *filename)
{
    struct flight *f = flight_at(a, a->count);

    if (f->client == NULL && client_copy(&f->client, a->client, &(struct err){0}) != 0) {
        return false;
    }
    f->client->retry_s = 0;
    f->job = a->job;
    f->path = path;
    f->filename = filename;
    f->running = thread_start(&f->thread, "put", send_file, f) == 0;
    a->count += f->running ? 1 : 0;
    return f->running;
}

/* Stops at a large file, which fills the link alone. */
static void fill_window(struct put_ahead *a, struct slice files)
{
    const char *path, *filename;

    for (unsigned i = 0; a->count < a->window && put_input_next(&files, &path, &filename); i++) {
        if (i == a->count && !(may_go_ahead(a, path) && start(a, path, filename))) {
            break;
        }
    }
}

static void await(struct flight *f)
{
    if (f->running) {
        thread_join(f->thread);
        f->running = false;
    }
}

/* Call it for each file in turn, with the list from that file on. Returns the file if the server
 * has accepted it, for tus_job_finish, and NULL if the caller has to send it. */
static struct tus_attempt *put_ahead_take(struct put_ahead *a, struct slice files)
{
    if (a == NULL) {
        return NULL;
    }
    if (a->window < FLIGHTS_MAX && ++a->taken_since_refusal % WIDENS_AFTER == 0) {
        a->window++;
    }
    /* The first file shows whether the server is there, and whether it wants a key. */
    if (a->client->answered && a->window > 1 && a->refusals_known == 0 && !interrupt_came() &&
        !a->job->denied) {
        fill_window(a, files);
    }
    if (a->count == 0) {
        return NULL;
    }
    struct flight *f = flight_at(a, 0);
    bool is_news = a->refusals_known == 0;

    await(f);
    a->first = (a->first + 1) % FLIGHTS_MAX;
    a->count--;
    a->refusals_known -= is_news ? 0 : 1;
    if (f->attempt.end == TUS_ACCEPTED) {
        return &f->attempt;
    }
    for (unsigned i = 0; i < a->count; i++) {
        await(flight_at(a, i));
    }
    if (is_news && f->attempt.reached_server) {
        a->window = (a->window + 1) / 2;
        a->taken_since_refusal = 0;
        a->refusals_known = a->count;
    }
    tus_attempt_free(&f->attempt);
    return NULL;
}

/* Only after the last file was taken. */
static void put_ahead_free(struct put_ahead *a)
{
    ensure(a == NULL || a->count == 0);
    for (unsigned i = 0; a != NULL && i < FLIGHTS_MAX; i++) {
        client_close(a->flights[i].client);
    }
    free(a);
}

size_t put_each(struct tus_job *j, struct client *c, struct slice files, struct buf *later,
                struct put_skip *skipped)
{
    struct put_ahead *ahead = j->spool == NULL ? put_ahead_new(j, c) : NULL;
    struct slice rest = files;
    size_t printed = 0, position = 0;

    for (const char *path, *name; put_input_next(&rest, &path, &name); files = rest) {
        struct tus_attempt *sent = put_ahead_take(ahead, files);

        if (skipped != NULL) {
            put_skip_report(skipped, j, c, position++);
        }
        j->deferred = false;
        if (sent == NULL && (interrupt_came() || j->denied)) {
            tus_job_skip(j, j->spool != NULL ? "-" : path);
            continue;
        }
        bool done = sent != NULL ? tus_job_finish(j, c, path, sent) : tus_job_put(j, c, path, name);
        if (j->deferred) {
            put_input_append(later, path, name);
        } else if (done) {
            printed++;
        }
    }
    put_ahead_free(ahead);
    if (skipped != NULL) {
        put_skip_report(skipped, j, c, SIZE_MAX);
    }
    return printed;
}
