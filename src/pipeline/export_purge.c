/* Removes the exported objects of a deleted project, including those of pipelines deleted earlier.
 * A window's manifest sorts before its files, so no manifest is left that lists a missing file. */
#include "base/log.h"
#include "events/clickhouse/hold.h"
#include "os/os.h"
#include "pipeline/export_internal.h"
#include "pipeline/secrets.h"
#include "store/paused.h"
#include "store/projects/project_deletion.h"
#include "store/replication/takeover.h"
#include "store/restore/review.h"

#define AGAIN    1
#define SLICE_NS UINT64_C(5000000000) /* then other deletions get a turn */

struct purge {
    struct pipelines *all;
    struct worker *worker;
    struct arena arena;
    struct pipeline row; /* only project, id, name and settings; id is 0 once none is left */
    struct slice sealed;
    bool running, needs_review, unverified, unused, found_objects;
    bool refused; /* the bucket's latest response was an error */
    struct export_bucket bucket;
    int channel;
    uint64_t deadline_ns;
};

static int read_export(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct purge *p = ctx;

    p->row.id = sqlite3_column_int64(row, 0);
    p->row.name = arena_copy(&p->arena, db_column(row, 1));
    p->row.settings = arena_copy(&p->arena, db_column(row, 2));
    p->needs_review = sqlite3_column_int(row, 4) != 0;
    p->unverified = sqlite3_column_int(row, 5) != 0;
    p->unused = sqlite3_column_int(row, 6) != 0;
    if (p->row.name == NULL || p->row.settings == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    return sql_column_copy(row, 3, &p->arena, &p->sealed, e);
}

/* Runs on the event loop, which owns the list of threads. The random order keeps an unreachable
 * bucket from holding up the others. */
static int pick_export(void *ctx, struct store *store, struct err *e)
{
    struct purge *p = ctx;
    // clang-format off
    static const char sql[] =
        "SELECT id, name, settings, sealed, " EXPORT_NEEDS_REVIEW("?1", "x.id") " AS held, "
        EXPORT_IS_UNVERIFIED("x.id") ", " EXPORT_IS_UNVERIFIED("'unused_' || x.id")
        " FROM deleted_exports x WHERE project = ?1 ORDER BY held, random() LIMIT 1";
    // clang-format on
    int r = sql_each(store_db(store), sql, SQL_ARGS(SQL_INT(p->row.project)), read_export, p, e);

    for (const struct pipeline_run *run = p->all->runs; run != NULL; run = run->next) {
        p->running = p->running || (run->id == p->row.id && !atomic_load(&run->finished));
    }
    return r;
}

static int forget_export(void *ctx, struct store *store, struct err *e)
{
    return sql_run(store_db(store), "DELETE FROM deleted_exports WHERE id = ?1",
                   SQL_ARGS(SQL_INT(((struct purge *)ctx)->row.id)), e);
}

static int send_request(void *ctx, const struct s3_message *message, struct net_answer *response,
                        struct err *e)
{
    struct purge *p = ctx;
    struct relay_request request = export_relay_request(message);

    *response = (struct net_answer){0};
    if (!takeover_allows_request(ERR_NOT_READY, e)) {
        return ERR_NOT_READY;
    }
    int r = relay_exchange(p->channel, &request, worker_cancel(p->worker), response, e);
    p->refused = response->status >= 300;
    return r;
}

static int delete_object(void *ctx, const char *key, struct err *e)
{
    struct purge *p = ctx;
    int r = s3_delete(p->bucket.s3, key, e);

    p->found_objects = true;
    return r == 0 && os_clock_mono_ns() > p->deadline_ns ? AGAIN : r;
}

static int delete_objects(struct purge *p, struct err *e)
{
    struct pipeline_key key;
    struct slice credentials;
    struct paused sinks;

    paused_read(p->all->data, &sinks);
    if (sinks.on) {
        return err_set(e, ERR_NOT_READY, "%s", hold_text(HOLD_PAUSED));
    }
    p->channel = pipelines_open_channel(p->all);
    if (p->channel < 0) {
        return err_set(e, ERR_NOT_READY, "the relay process is not running");
    }
    int r = pipeline_key_load(p->all->key_file, &key, e);
    r = r != 0
            ? r
            : secret_open(&key, &p->row, EXPORT_CREDENTIALS, p->sealed, &p->arena, &credentials, e);
    r = r != 0 ? r : export_bucket_open(&p->bucket, &p->row, credentials, send_request, p, e);
    r = r != 0 ? r : s3_list(p->bucket.s3, p->bucket.root, delete_object, p, e);
    s3_close(p->bucket.s3);
    (void)os_close(p->channel);
    /* An export without a success has written no event, so one attempt is enough. */
    if (p->unused && r < 0 && !atomic_load(worker_cancel(p->worker))) {
        p->found_objects = false;
        return 0;
    }
    /* Keys or a bucket that never worked must not block the deletion. An outage still does. */
    if (p->unverified && p->refused && !p->found_objects &&
        (r == ERR_FORBIDDEN || r == ERR_USAGE)) {
        log_line(LOG_WARN, "export",
                 "cannot list the objects of restored export %s, which has no recorded success; "
                 "delete any under %s yourself: %s",
                 p->row.name, p->bucket.root, e->text);
        return 0;
    }
    return r;
}

int export_purge(struct pipelines *all, struct worker *worker, int64_t project, struct err *e)
{
    struct purge p = {.all = all,
                      .worker = worker,
                      .row.project = project,
                      .deadline_ns = os_clock_mono_ns() + SLICE_NS};
    struct err why = {0};
    int r = worker_commit(worker, pick_export, &p, e);

    if (r == 0 && p.needs_review) {
        r = err_set(
            e, ERR_REFUSED,
            DELETION_HELD
            "its exports were restored from a backup, and the original server "
            "may use their objects. --reviewed deletes them; --abandon-exports leaves them");
    }
    /* A thread that is still running may have an upload in flight. */
    if (r == 0 && p.row.id != 0 && !p.running) {
        r = delete_objects(&p, &why);
        if (r < 0) {
            r = err_set(e, r, "%.160s (abandon_exports skips this step)", why.text);
        } else if (!p.found_objects) {
            r = worker_commit(worker, forget_export, &p, e);
        }
    }
    arena_free(&p.arena);
    return r == 0 && p.row.id != 0 ? AGAIN : r;
}
