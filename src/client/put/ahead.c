/* The files in flight are a ring. Each place has its own connection, and a thread while it
 * sends. */
#include "client/put/ahead.h"

#include <stdlib.h>
#include <sys/stat.h>

#include "base/ensure.h"
#include "base/thread.h"
#include "client/client_internal.h"
#include "os/os.h"
#include "term/interrupt.h"
#include "term/progress.h"

#define FLIGHTS_MAX  8
#define WIDENS_AFTER 100 /* accepted files, after which a narrowed window takes one more */

struct flight {
    const struct put_job *job;
    struct client *client;
    struct put_file *file;
    struct os_stat st;
    pthread_t thread;
    bool running;
    struct put_attempt attempt;
};

struct put_ahead {
    const struct put_job *job;
    struct put_file *next; /* the first file that was not considered yet */
    struct flight flights[FLIGHTS_MAX];
    unsigned first, count; /* the files that were started and not taken */
    unsigned window, taken_since_refusal;
    unsigned refusals_known; /* how many of those were started before the window last narrowed */
};

struct put_ahead *put_ahead_new(const struct put_job *j)
{
    struct put_ahead *a = calloc(1, sizeof *a);

    if (a != NULL) {
        a->job = j;
        a->next = j->files.item;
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
    put_attempt(f->job, f->client, f->file, true, &f->attempt);
    return NULL;
}

/* A file that is listed twice must find its first upload. */
static bool may_go_ahead(struct put_ahead *a, const struct put_file *file)
{
    struct os_stat *st = &flight_at(a, a->count)->st;
    char path[TUS_PATH_MAX];

    if (!put_path_in(file->folder->path, file->name, path) || os_stat(path, st) != 0 ||
        !S_ISREG(st->mode) || st->size >= TUS_SMALL_BYTES) {
        return false;
    }
    for (unsigned i = 0; i < a->count; i++) {
        const struct os_stat *other = &flight_at(a, i)->st;

        if (other->device == st->device && other->inode == st->inode) {
            return false;
        }
    }
    return true;
}

static bool start(struct put_ahead *a, struct put_file *file)
{
    struct flight *f = flight_at(a, a->count);

    if (f->client == NULL && client_copy(&f->client, a->job->client, &(struct err){0}) != 0) {
        return false;
    }
    f->client->retry_s = 0;
    f->job = a->job;
    f->file = file;
    f->running = thread_start(&f->thread, "put", send_file, f) == 0;
    a->count += f->running ? 1 : 0;
    return f->running;
}

/* Stops at a large file, which fills the link alone, and at one that has no verdict yet. */
static void fill_window(struct put_ahead *a, struct put_file *current)
{
    const struct put_files *files = &a->job->files;

    a->next = a->count == 0 ? current : a->next;
    for (; a->count < a->window && a->next < files->item + files->count; a->next++) {
        if (a->next->verdict == PUT_UNASKED ||
            (a->next->verdict == PUT_SEND && !(may_go_ahead(a, a->next) && start(a, a->next)))) {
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

struct put_attempt *put_ahead_take(struct put_ahead *a, struct put_file *file)
{
    if (a == NULL) {
        return NULL;
    }
    if (a->window < FLIGHTS_MAX && ++a->taken_since_refusal % WIDENS_AFTER == 0) {
        a->window++;
    }
    /* The first file shows whether the server is there, and whether it wants a key. */
    if (a->job->client->answered && a->window > 1 && a->refusals_known == 0 && !interrupt_came() &&
        !a->job->denied) {
        fill_window(a, file);
    }
    if (a->count == 0) {
        return NULL;
    }
    struct flight *f = flight_at(a, 0);
    bool is_news = a->refusals_known == 0;

    ensure(f->file == file);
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
    put_attempt_free(&f->attempt);
    return NULL;
}

void put_ahead_free(struct put_ahead *a)
{
    ensure(a == NULL || a->count == 0);
    for (unsigned i = 0; a != NULL && i < FLIGHTS_MAX; i++) {
        client_close(a->flights[i].client);
    }
    free(a);
}
