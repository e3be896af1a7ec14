/* Starts and stops the pipelines' threads. A thread notices by itself that its row is gone, so the
 * event loop never waits for a request in flight, except at shutdown. */
#include "pipeline/pipelines.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/thread.h"
#include "os/os.h"
#include "pipeline/run.h"
#include "store/pipelines/held.h"

static int start_run(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct pipelines *all = ctx;
    struct pipeline_run *run = malloc(sizeof *run);
    const struct worker_options options = {.name = "pipeline",
                                           .data = all->data,
                                           .store = all->store,
                                           .server = all->server,
                                           .step = pipeline_run_step,
                                           .ctx = run,
                                           .small_commits = true};

    if (run == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    *run = (struct pipeline_run){
        .all = all, .next = all->runs, .id = sqlite3_column_int64(row, 0), .channel = -1};
    int r = worker_start(&options, &run->worker, e);
    if (r != 0) {
        free(run);
        return r;
    }
    all->runs = run;
    all->started_through = run->id;
    return 0;
}

static void start_new_runs(struct pipelines *all)
{
    struct err e = {0};

    if (all->store != NULL &&
        sql_each(store_db(all->store), "SELECT id FROM pipelines WHERE id > ?1 ORDER BY id",
                 SQL_ARGS(SQL_INT(all->started_through)), start_run, all, &e) != 0) {
        log_line(LOG_WARN, "pipeline", "a pipeline cannot start yet: %s", e.text);
    }
}

static void remove_run(struct pipeline_run **link)
{
    struct pipeline_run *run = *link;

    *link = run->next;
    worker_stop(run->worker);
    if (run->channel >= 0) {
        (void)os_close(run->channel);
    }
    free(run->state);
    free(run);
}

static int trim(struct store_job *job, struct store *store, struct err *e)
{
    return held_trim(store_db(store), ((struct pipelines *)job)->held_bytes_max, e);
}

static void trimmed(struct store_job *job, int code, const struct err *e)
{
    (void)e; /* the store reports its own failures, and the next tick tries again */
    ((struct pipelines *)job)->trimming = code == STORE_AGAIN;
}

void pipelines_tick(struct pipelines *all)
{
    start_new_runs(all);
    for (struct pipeline_run **link = &all->runs; *link != NULL;) {
        if (atomic_load(&(*link)->finished)) {
            remove_run(link);
        } else {
            link = &(*link)->next;
        }
    }
    if (all->store != NULL && !all->trimming && held_bytes(store_db(all->store)) > 0) {
        all->trimming = true;
        all->trim_job =
            (struct store_job){.run = trim, .done = trimmed, .weight = STORE_BACKGROUND};
        store_submit(all->store, &all->trim_job);
        http_again(all->server);
    }
}

void pipelines_changed(struct pipelines *all, int64_t id)
{
    for (struct pipeline_run *run = all->runs; run != NULL; run = run->next) {
        if (run->id == id) {
            worker_wake(run->worker);
        }
    }
}

void pipelines_stop(struct pipelines *all)
{
    all->store = NULL;
    while (all->runs != NULL) {
        remove_run(&all->runs);
    }
}

void pipelines_set_relay(struct pipelines *all, int control)
{
    mutex_lock(&all->relay_lock);
    if (all->relay >= 0) {
        (void)os_close(all->relay);
    }
    all->relay = control;
    mutex_unlock(&all->relay_lock);
}

int pipelines_open_channel(struct pipelines *all)
{
    int ends[2];

    if (os_socket_pair(ends) != 0) {
        return -1;
    }
    mutex_lock(&all->relay_lock);
    struct pollfd room = {.fd = all->relay, .events = POLLOUT};
    bool passed = os_poll(&room, 1, 0) > 0 && os_send_fd(all->relay, "", 1, ends[1]) == 1;
    mutex_unlock(&all->relay_lock);
    (void)os_close(ends[1]);
    if (!passed) {
        (void)os_close(ends[0]);
    }
    return passed ? ends[0] : -1;
}
