/* Starts, wakes and stops the pipelines' threads. A woken thread notices by itself that its row is
 * gone, so the event loop never waits for a request in flight, except at shutdown. */
#include "pipeline/pipelines.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/thread.h"
#include "history/journal/journal.h"
#include "os/os.h"
#include "pipeline/run.h"
#include "pipeline/source.h"
#include "store/pipelines/held.h"
#include "worker/job.h"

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

/* A pass over the rows and the runs, which have the same order. */
struct comparison {
    struct pipeline_run *run;
    bool reads_artifacts;
};

/* Wakes the runs above an id, whose rows are gone. */
static void pass_deleted(struct comparison *c, int64_t id)
{
    for (; c->run != NULL && c->run->id > id; c->run = c->run->next) {
        worker_wake(c->run->worker);
    }
}

static int compare_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    enum { ID, VERSION, PROJECT, SOURCE, LOST_GRANT };
    struct comparison *c = ctx;

    (void)e;
    pass_deleted(c, sqlite3_column_int64(row, ID));
    struct pipeline_run *run = c->run;
    if (run == NULL || run->id != sqlite3_column_int64(row, ID)) {
        return 0;
    }
    c->run = run->next;
    if (run->known_version != sqlite3_column_int64(row, VERSION) || run->project == 0) {
        const char *source = (const char *)sqlite3_column_text(row, SOURCE);

        run->known_version = sqlite3_column_int64(row, VERSION);
        run->project = sqlite3_column_int64(row, PROJECT);
        run->source = source_find(source != NULL ? source : "");
        worker_wake(run->worker);
    } else if (sqlite3_column_int(row, LOST_GRANT) != 0) {
        worker_wake(run->worker);
    }
    c->reads_artifacts = c->reads_artifacts || run->source == &artifacts_source;
    return 0;
}

/* Wakes the runs that were changed, deleted or lost their grant, whichever code did that. */
static int wake_changed_runs(struct pipelines *all, struct err *e)
{
    struct comparison c = {.run = all->runs};
    int r = sql_each(store_db(all->store),
                     "SELECT id, version, project, source,"
                     " paused = '' AND grant_key <> 0 AND (" PIPELINE_GRANT_HOLDS ") IS NOT TRUE"
                     " FROM pipelines ORDER BY id DESC",
                     NULL, compare_row, &c, e);

    if (r == 0) {
        pass_deleted(&c, 0);
        atomic_store(&all->reads_artifacts, c.reads_artifacts);
    }
    return r;
}

static void follow_rows(struct pipelines *all)
{
    int64_t changes = (int64_t)store_commits(all->store) + 1; /* 0 means never */
    struct err e = {0};

    if (changes == all->store_changes) {
        return;
    }
    int r = sql_each(store_db(all->store), "SELECT id FROM pipelines WHERE id > ?1 ORDER BY id",
                     SQL_ARGS(SQL_INT(all->started_through)), start_run, all, &e);
    if (all->runs != NULL && !atomic_exchange(&all->watched, true)) {
        job_wake(JOB_PIPELINE_WATCH);
    }
    if (wake_changed_runs(all, &e) != 0 || r != 0) {
        log_line(LOG_WARN, "pipeline", "a pipeline cannot start or change yet: %s", e.text);
        return;
    }
    webhooks_report_blocked(store_db(all->store));
    all->store_changes = changes;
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
    follow_rows(all);
    for (struct pipeline_run **link = &all->runs; *link != NULL;) {
        if (atomic_load(&(*link)->finished)) {
            remove_run(link);
        } else {
            link = &(*link)->next;
        }
    }
    if (!all->trimming && held_bytes(store_db(all->store)) > 0) {
        all->trimming = true;
        all->trim_job =
            (struct store_job){.run = trim, .done = trimmed, .weight = STORE_BACKGROUND};
        store_submit(all->store, &all->trim_job);
        http_again(all->server);
    }
}

void pipelines_turn(struct pipelines *all)
{
    struct journal_frontier frontier;
    struct project_set captured;

    if (all->runs == NULL) {
        return;
    }
    if (store_take_captured(all->store, &captured)) {
        for (struct pipeline_run *run = all->runs; run != NULL; run = run->next) {
            if (run->source == &events_source && project_set_has(&captured, run->project)) {
                worker_notify(run->worker);
            }
        }
    }
    journal_get_frontier(all->journal, &frontier);
    if (frontier.events != all->history_events) {
        all->history_events = frontier.events;
        pipelines_notify(all, &history_source);
    }
}

void pipelines_notify(struct pipelines *all, const struct source *source)
{
    for (struct pipeline_run *run = all->runs; run != NULL; run = run->next) {
        if (run->source == source) {
            worker_notify(run->worker);
        }
    }
}

void pipelines_wake_all(struct pipelines *all)
{
    for (struct pipeline_run *run = all->runs; run != NULL; run = run->next) {
        worker_wake(run->worker);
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
