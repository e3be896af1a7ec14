/* deliver_ledger: runs the steps of artifact/ledger/archival.h.
 *
 * One thread writes, sends and commits parts, a project at a time. The main loop, which owns
 * delivery.sqlite, removes what is committed. A failure is logged and retried; it never stops the
 * delivery of files. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "base/log.h"
#include "base/thread.h"
#include "files/delivery/ledger_send.h"
#include "files/ledger/archival.h"
#include "files/package/delivery_reader.h"
#include "os/os.h"
#include "store/paused.h"
#include "store/pipelines/pipelines.h"
#include "store/projects/project_deletion.h"

#define TICK_MS          1000
#define SCAN_MS          INT64_C(600000) /* the longest time between two searches for due records */
#define PART_INTERVAL_MS INT64_C(86400000)
#define JOIN_S           3

struct chain {
    struct chain *next;
    char name[LEDGER_CHAIN_SIZE];
    uint32_t settings; /* their checksum; a change ends any wait */
    struct ledger_sending sending;
};

struct archiver {
    struct deliver *d;
    pthread_t thread;
    int quit_fd;
    atomic_bool removals; /* the main loop has work */
    /* The main loop's. */
    uint64_t remove_due_ms;
    /* The thread's. */
    struct ledger ledger;
    struct chain *chains;
    bool recovered, progress;
};

static void signal_fd(int fd)
{
    static const uint64_t one = 1;

    (void)os_write(fd, &one, sizeof one);
}

static void warn(const char *subject, const struct err *e)
{
    char shown[DELIVER_SHOWN_MAX];

    deliver_shown(shown, e->text);
    log_line(LOG_WARN, "ledger", "%s: %s", subject, shown);
}

/* ---- one chain ---- */

/* Commits every part that has a proof, after writing that of `verified` unless it is NULL. */
static int commit_parts(struct archiver *a, const char *chain, const struct ledger_part *verified,
                        const struct delivery_plan *plan, struct err *e)
{
    int fd, r = ledger_lock(a->ledger.data, LOCK_EX | LOCK_NB, &fd, e);

    if (r == 0 && verified != NULL) {
        r = ledger_proof_write(a->ledger.data, chain, verified, plan, e);
    }
    for (bool more = r == 0; more; more = r > 0 && !deliver_stopping(a->d)) {
        r = archival_commit(&a->ledger, chain, e);
        if (r > 0) {
            atomic_store(&a->removals, true);
        }
    }
    ledger_unlock(fd);
    return r > 0 ? err_set(e, ERR_NOT_READY, "the process is stopping") : r;
}

static int archive_part(struct archiver *a, struct chain *chain,
                        const struct archival_request *request, const struct artifact_sink *to,
                        struct err *e)
{
    char path[LEDGER_PATH_SIZE];
    struct ledger_part part = {0};
    struct delivery_plan plan;
    int r = commit_parts(a, chain->name, NULL, NULL, e);

    r = r != 0 ? r : archival_prepare(&a->ledger, request, &part, e);
    r = r != 0 ? r : ledger_plan(&part, request->project, to, &plan, e);
    r = r != 0 ? r
               : ledger_send(a->d, ledger_path(path, a->ledger.data, chain->name, LEDGER_PENDING),
                             &plan, &chain->sending, e);
    r = r != 0 ? r : commit_parts(a, chain->name, &part, &plan, e);
    if (r == 0) {
        log_line(LOG_INFO, "ledger", "%s: %s is delivered and verified, with %lld records",
                 chain->name, part.name, (long long)part.records);
    }
    buf_free(&part.bytes);
    return r;
}

static int advance(struct archiver *a, struct chain *chain, const char *project,
                   const struct artifact_sink *to, struct err *e)
{
    int64_t grace_ms = to->release_grace_ms > 0 ? to->release_grace_ms : SETTINGS_RELEASE_GRACE_MS;
    struct archival_request request = {
        .uploads = a->d->uploads,
        .project = project,
        .chain = chain->name,
        .released_by_ms = deliver_now_ms() - grace_ms,
        .verified_by_ms = deliver_now_ms() - to->metadata_retention_ms,
        .interval_ms = grace_ms < PART_INTERVAL_MS ? grace_ms : PART_INTERVAL_MS};
    struct ledger_sending *sending = &chain->sending;
    struct err why = {0};
    char shown[DELIVER_SHOWN_MAX];
    int r = archive_part(a, chain, &request, to, &why);

    if (r == ERR_LOCKED || deliver_stopping(a->d)) {
        return 0;
    }
    if (r == 0 || r == ERR_NOT_FOUND) {
        int64_t wait_ms = r == 0 ? 0 : grace_ms / 4 < SCAN_MS ? grace_ms / 4 : SCAN_MS;

        a->progress = a->progress || r == 0;
        *sending = (struct ledger_sending){.due_ms = ledger_now_ms() + (uint64_t)wait_ms};
        return sql_run(a->ledger.db, "DELETE FROM errors WHERE chain = ?1",
                       SQL_ARGS(SQL_CSTR(chain->name)), e);
    }
    if (r != ERR_NOT_READY) {
        uint64_t due_ms =
            ledger_now_ms() + deliver_backoff_ms(a->d->options->backoff_ms, ++sending->failures);

        sending->due_ms = due_ms > sending->due_ms ? due_ms : sending->due_ms;
        sending->sent_ms = 0; /* the next attempt may be for the next part */
        warn(chain->name, &why);
    }
    deliver_shown(shown, why.text);
    return sql_run(a->ledger.db, "REPLACE INTO errors VALUES(?1, ?2)",
                   SQL_ARGS(SQL_CSTR(chain->name), SQL_CSTR(shown)), e);
}

/* ---- all projects ---- */

struct project_row {
    char name[UPLOAD_PROJECT_MAX + 1];
    uint32_t settings;
};

static struct chain *find_chain(struct archiver *a, const char *name, uint32_t settings)
{
    char path[LEDGER_PATH_SIZE];
    struct chain *chain = a->chains;
    struct os_stat st;

    while (chain != NULL && strcmp(chain->name, name) != 0) {
        chain = chain->next;
    }
    if (chain != NULL && chain->settings == settings) {
        return chain;
    }
    if (chain == NULL) {
        chain = calloc(1, sizeof *chain);
        if (chain == NULL) {
            return NULL;
        }
        (void)snprintf(chain->name, sizeof chain->name, "%s", name);
        chain->next = a->chains;
        a->chains = chain;
    }
    bool pending = os_stat(ledger_path(path, a->ledger.data, name, LEDGER_PENDING), &st) == 0;
    chain->settings = settings;
    chain->sending = (struct ledger_sending){.maybe_sent_ms = pending ? ledger_now_ms() : 0};
    return chain;
}

static int visit_project(struct archiver *a, const struct project_row *project, struct err *e)
{
    char name[LEDGER_CHAIN_SIZE];
    struct artifact_sink to;
    int r = ledger_chain_of(a->ledger.data, project->name, name, e);
    struct chain *chain = r == 0 ? find_chain(a, name, project->settings) : NULL;

    if (chain == NULL || ledger_now_ms() < chain->sending.due_ms) {
        return r;
    }
    r = artifact_sink_read(a->ledger.data, slice_cstr(project->name), &to, e);
    if (r == 0 && to.metadata_retention_ms > 0) {
        r = advance(a, chain, project->name, &to, e);
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}

static int add_project(void *list, struct sqlite3_stmt *row, struct err *e)
{
    struct slice settings = db_column(row, 1);
    struct project_row project = {.settings = crc32c(0, settings.ptr, settings.len)};

    (void)e;
    delivery_reader_take(project.name, sizeof project.name, db_column(row, 0));
    buf_put(list, &project, sizeof project);
    return 0;
}

static int visit_projects(struct archiver *a, struct err *e)
{
    struct project_row project;
    struct sqlite3 *store = NULL;
    struct buf list = {0};
    int r = delivery_reader_open(a->ledger.data, STORE_FILE, &store, e);

    if (store != NULL) {
        r = sql_each(store,
                     "SELECT p.name, a.sink || a.directory || a.settings FROM projects p"
                     " JOIN artifact_projects a ON a.project = p.id"
                     " WHERE instr(a.settings, 'metadata_retention') AND " PROJECT_IS_LIVE("p.id"),
                     NULL, add_project, &list, e);
    }
    sqlite3_close(store);
    for (size_t at = 0; at < list.len && !deliver_stopping(a->d); at += sizeof project) {
        struct err why = {0};

        memcpy(&project, list.ptr + at, sizeof project);
        if (visit_project(a, &project, &why) != 0) {
            *e = why;
            r = why.code;
        }
    }
    buf_free(&list);
    return r;
}

/* Also covers deleted projects, whose archived records stay readable. */
static int recover_chain(void *ctx, const char *chain)
{
    struct archiver *a = ctx;
    struct err e = {0};
    int r = ledger_create(&a->ledger, &e);

    r = r != 0 ? r : commit_parts(a, chain, NULL, NULL, &e);
    if (r == ERR_LOCKED || r == ERR_STORE_BUSY) {
        a->recovered = false;
    } else if (r != 0) {
        warn(chain, &e);
    }
    return deliver_stopping(a->d);
}

static int run_once(struct archiver *a, struct err *e)
{
    char path[LEDGER_PATH_SIZE];
    struct paused paused;

    if (!a->recovered) {
        a->recovered = true;
        int listed = os_list(ledger_path(path, a->ledger.data, "", ""), recover_chain, a);
        if (listed < 0 && listed != -ENOENT) {
            a->recovered = false;
            return err_os(e, listed, "list", path);
        }
    }
    int r = ledger_open(&a->ledger, e);
    if (a->ledger.db == NULL || atomic_load(&a->removals) || a->d->options->concurrency == 0) {
        return r;
    }
    paused_read(a->ledger.data, &paused);
    return paused.on ? 0 : visit_projects(a, e);
}

static void *run(void *ctx)
{
    struct archiver *a = ctx;
    int retry_ms = (int)deliver_backoff_ms(a->d->options->backoff_ms, 1);
    int tick_ms = retry_ms < TICK_MS ? retry_ms : TICK_MS;

    while (!deliver_stopping(a->d)) {
        struct err e = {0};

        a->progress = false;
        int r = run_once(a, &e);
        if (r != 0) {
            warn("archival is postponed", &e);
        }
        if (atomic_load(&a->removals)) {
            signal_fd(a->d->finished_fd);
        }
        (void)os_poll_in(a->quit_fd, r != 0 ? retry_ms : a->progress ? 0 : tick_ms);
    }
    ledger_close(&a->ledger);
    return NULL;
}

/* ---- on the main loop ---- */

bool deliver_ledger_start(struct deliver *d)
{
    static struct archiver a;

    a = (struct archiver){.d = d, .quit_fd = os_eventfd(), .ledger = {.data = d->options->data}};
    atomic_store(&a.removals, d->ledger.db != NULL);
    if (a.quit_fd < 0) {
        return false;
    }
    if (thread_start(&a.thread, "ledger", run, &a) != 0) {
        (void)os_close(a.quit_fd);
        return false;
    }
    d->archiver = &a;
    return true;
}

bool deliver_ledger_stop(struct deliver *d)
{
    struct timespec deadline = {.tv_sec = deliver_now_ms() / 1000 + JOIN_S};
    struct archiver *a = d->archiver;

    ledger_close(&d->ledger);
    if (a == NULL) {
        return true;
    }
    signal_fd(a->quit_fd);
    if (pthread_timedjoin_np(a->thread, NULL, &deadline) != 0) {
        return false;
    }
    for (struct chain *next; a->chains != NULL; a->chains = next) {
        next = a->chains->next;
        free(a->chains);
    }
    (void)os_close(a->quit_fd);
    return true;
}

void deliver_ledger_open(struct deliver *d)
{
    struct err e = {0};

    d->ledger.data = d->options->data;
    if (ledger_open(&d->ledger, &e) != 0) {
        warn(LEDGER_FILE, &e);
    }
}

/* An archived file has no local bytes, so it cannot be sent again even if this look-up fails. */
bool deliver_is_archived(struct deliver *d, const char *object_id)
{
    struct err ignored;

    return ledger_is_archived(&d->ledger, object_id, &ignored) == 1;
}

void deliver_remove_archived(struct deliver *d)
{
    struct err e = {0};

    if (d->archiver == NULL && !deliver_ledger_start(d)) {
        return;
    }
    struct archiver *a = d->archiver;
    if (!atomic_load(&a->removals) || ledger_now_ms() < a->remove_due_ms) {
        return;
    }
    int fd, r = ledger_lock(d->options->data, LOCK_EX | LOCK_NB, &fd, &e);
    r = r != 0 ? r : ledger_create(&d->ledger, &e);
    r = r != 0 ? r : archival_remove(&d->ledger, d->index, &e);
    if (r == 0) {
        atomic_store(&a->removals, false); /* under the lock, so no commit is missed */
    }
    ledger_unlock(fd);
    if (r > 0) {
        signal_fd(d->finished_fd);
    } else if (r < 0 && r != ERR_LOCKED) {
        a->remove_due_ms = ledger_now_ms() + d->options->backoff_ms;
        warn("cannot remove archived records yet", &e);
    }
}
