/* The rules that hold for every kind of pipeline: pauses, grants, secrets and backoff. Each step
 * starts from the committed row, so a crash or a failed commit only repeats work. */
#include "pipeline/run.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/backoff.h"
#include "base/log.h"
#include "events/clickhouse/clickhouse.h"
#include "os/os.h"
#include "pipeline/export.h"
#include "pipeline/secrets.h"
#include "pipeline/webhook.h"
#include "store/paused.h"
#include "store/replication/takeover.h"

#define WAIT_MS          1000
#define PAUSED_WAIT_MS   3600000 /* whatever ends a pause wakes the thread */
#define KEY_RETRY_MAX_MS 600000  /* so does a changed key file */
#define BACKOFF_MIN_MS   UINT64_C(1000)
#define BACKOFF_MAX_MS   PIPELINE_BACKOFF_MAX_MS
#define BACKOFF_STEPS    12
#define GIVE_UP_AFTER_MS (INT64_C(3) * 24 * 3600000)

static const struct pipeline_kind *const kinds[] = {&webhook_kind, &export_kind};

/* ---- health ---- */

void pipeline_set_error(struct pipeline_run *run, const char *error)
{
    if (strcmp(run->row.error, error) == 0) {
        return;
    }
    if (error[0] != '\0') {
        log_line(LOG_WARN, "pipeline", "%s: %s", run->row.name, error);
    }
    (void)snprintf(run->error, sizeof run->error, "%s", error);
    run->row.error = run->error;
    run->health_changed = true;
}

void pipeline_set_read_error(struct pipeline_run *run, const struct err *e)
{
    if (e->code != ERR_ENGINE_UNAVAILABLE || !clickhouse_is_starting(run->all->clickhouse)) {
        pipeline_set_error(run, e->text);
    }
}

void pipeline_pause(struct pipeline_run *run, const char *reason, const char *error)
{
    pipeline_set_error(run, error);
    if (strcmp(run->row.paused, reason) != 0) {
        log_line(LOG_WARN, "pipeline", "%s: %s%s", run->row.name,
                 reason[0] != '\0' ? "paused: " : "resumed", reason);
        run->row.paused = reason;
        run->health_changed = true;
    }
}

void pipeline_clear_failure(struct pipeline_run *run)
{
    struct pipeline *p = &run->row;

    p->attempts = p->failing_since_ms = p->next_attempt_ms = 0;
    p->error = "";
    run->health_changed = true;
}

void pipeline_succeeded(struct pipeline_run *run)
{
    pipeline_clear_failure(run);
    run->row.last_success_ms = (int64_t)os_clock_real_ms();
}

int64_t pipeline_next_attempt_ms(int64_t failures, uint64_t retry_after_ms)
{
    uint64_t delay_ms = backoff_ms((uint64_t)failures, BACKOFF_MIN_MS, BACKOFF_MAX_MS);
    uint32_t jitter = 0;

    (void)os_random(&jitter, sizeof jitter);
    delay_ms += jitter % (delay_ms / 2);
    delay_ms = delay_ms > retry_after_ms ? delay_ms : retry_after_ms;
    return (int64_t)(os_clock_real_ms() + (delay_ms < BACKOFF_MAX_MS ? delay_ms : BACKOFF_MAX_MS));
}

void pipeline_failed(struct pipeline_run *run, const char *error, uint64_t retry_after_ms)
{
    struct pipeline *p = &run->row;
    int64_t now_ms = (int64_t)os_clock_real_ms();

    p->next_attempt_ms = pipeline_next_attempt_ms(p->attempts + 1, retry_after_ms);
    p->failing_since_ms = p->attempts++ == 0 ? now_ms : p->failing_since_ms;
    run->health_changed = true;
    pipeline_set_error(run, error);
    /* Time alone is not enough, because the server may have been down for most of it. */
    if (p->attempts > BACKOFF_STEPS && now_ms - p->failing_since_ms >= GIVE_UP_AFTER_MS) {
        pipeline_pause(run, "failing", error);
    }
}

/* ---- commits and requests ---- */

struct commit {
    struct pipeline_run *run;
    worker_job_fn *job;
    void *ctx;
};

static int write_commit(void *ctx, struct store *store, struct err *e)
{
    struct commit *c = ctx;
    const struct pipeline *p = &c->run->row;
    int64_t exists = 0;
    int r = sql_numbers(store_db(store), "SELECT 1 FROM pipelines WHERE id = ?1",
                        SQL_ARGS(SQL_INT(p->id)), &exists, e);

    if (r != 0 || exists == 0) {
        return r != 0 ? r : err_set(e, ERR_GONE, "the pipeline was deleted");
    }
    r = c->job != NULL ? c->job(c->ctx, store, e) : 0;
    return r == 0 && c->run->health_changed ? pipeline_save_health(store_db(store), p, e) : r;
}

int pipeline_commit(struct pipeline_run *run, worker_job_fn *job, void *ctx, struct err *e)
{
    int r = worker_commit(run->self, write_commit, &(struct commit){run, job, ctx}, e);

    run->health_changed = run->health_changed && r != 0;
    return r;
}

int pipeline_check_current(struct pipeline_run *run, struct err *e)
{
    enum { UNCHANGED, KEY_VALID, COLUMNS };
    const struct pipeline *p = &run->row;
    int64_t found[COLUMNS] = {0};
    struct paused sinks;
    int r = sql_numbers(
        run->db, "SELECT 1, " PIPELINE_GRANT_HOLDS " FROM pipelines WHERE id = ?1 AND version = ?2",
        SQL_ARGS(SQL_INT(p->id), SQL_INT(p->version)), found, e);

    if (found[UNCHANGED] != 0 && p->grant_key != 0 && found[KEY_VALID] == 0) {
        pipeline_pause(run, PAUSED_GRANT_REVOKED, GRANT_REVOKED_ADVICE);
    }
    paused_read(run->all->data, &sinks);
    if (sinks.on) {
        run->sinks_paused = true;
        atomic_store(&run->all->waiting_for_resume, true);
    }
    if (r == 0 && (found[UNCHANGED] == 0 || p->paused[0] != '\0' || sinks.on)) {
        return err_set(e, ERR_GONE, "the pipeline was changed or paused");
    }
    return r;
}

static void close_channel(struct pipeline_run *run)
{
    (void)os_close(run->channel);
    run->channel = -1;
}

int pipeline_request(struct pipeline_run *run, const struct relay_request *request,
                     struct net_answer *response, struct err *e)
{
    int r = pipeline_check_current(run, e);

    *response = (struct net_answer){0};
    if (r != 0) {
        return r;
    }
    if (!takeover_allows_request(ERR_NOT_READY, e)) {
        return ERR_NOT_READY;
    }
    if (run->channel < 0) {
        run->channel = pipelines_open_channel(run->all);
    }
    if (run->channel < 0) {
        return err_set(e, ERR_NOT_READY, "the relay process is not running");
    }
    r = relay_exchange(run->channel, request, run->cancel, response, e);
    if (r == ERR_NOT_READY) {
        close_channel(run);
    }
    return r;
}

/* ---- steps ---- */

int pipeline_open_secrets(struct pipeline_run *run, const struct pipeline_kind *kind, struct err *e)
{
    struct pipeline_key key;
    int r = pipeline_key_load(run->all->key_file, &key, e);

    for (size_t i = 0; r == 0 && i < PIPELINE_SECRETS_MAX && kind->secrets[i] != NULL; i++) {
        r = secret_get(run->db, &key, &run->row, kind->secrets[i], &run->arena, &run->secrets[i],
                       e);
    }
    return r;
}

/* Pauses the pipeline while the key is missing or wrong, and resumes it afterwards. */
static int open_secrets(struct pipeline_run *run, const struct pipeline_kind *kind, struct err *e)
{
    int r = pipeline_open_secrets(run, kind, e);

    run->key_failures = r == ERR_CONFLICT ? run->key_failures + 1 : 0;
    if (r == ERR_CONFLICT) {
        pipeline_pause(run, PAUSED_KEY_UNAVAILABLE, e->text);
    } else if (r == 0 && run->row.paused[0] != '\0') {
        pipeline_pause(run, "", "");
    }
    return r;
}

static int step_if_due(struct pipeline_run *run, struct err *e)
{
    const struct pipeline *p = &run->row;
    const struct pipeline_kind *kind = NULL;
    int64_t due_in_ms = p->next_attempt_ms - (int64_t)os_clock_real_ms();

    if (p->paused[0] != '\0' && strcmp(p->paused, PAUSED_KEY_UNAVAILABLE) != 0) {
        run->wait_ms = PAUSED_WAIT_MS;
        return 0;
    }
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        kind = strcmp(kinds[i]->name, p->kind) == 0 ? kinds[i] : kind;
    }
    if (kind == NULL) {
        return err_set(e, ERR_UNSUPPORTED, "this version does not know the pipeline's kind");
    }
    int r = open_secrets(run, kind, e);
    r = r != 0 ? r : pipeline_check_current(run, e);
    if (r != 0) {
        return r;
    }
    if (due_in_ms > 0 && due_in_ms <= BACKOFF_MAX_MS) { /* more means that the clock was set back */
        run->wait_ms = (uint64_t)due_in_ms;
        return 0;
    }
    if (run->state == NULL) {
        run->state = calloc(1, kind->state_size + 1);
    }
    return run->state != NULL ? kind->step(run, e) : err_set(e, ERR_NO_MEMORY, "out of memory");
}

static int step_and_commit(struct pipeline_run *run, struct err *e)
{
    int r = step_if_due(run, e);

    if (r == ERR_GONE && run->sinks_paused) {
        run->wait_ms = PAUSED_WAIT_MS;
    } else if (r == ERR_CONFLICT && run->key_failures != 0) {
        run->wait_ms = backoff_ms(run->key_failures, WAIT_MS, KEY_RETRY_MAX_MS);
    } else if (r != 0) {
        run->wait_ms = WAIT_MS;
    }
    if (r != 0 && r != ERR_GONE && !atomic_load(run->cancel)) {
        pipeline_set_error(run, e->text);
    }
    return run->health_changed ? pipeline_commit(run, NULL, NULL, e) : 0;
}

uint64_t pipeline_run_step(struct worker *worker, void *ctx)
{
    struct pipeline_run *run = ctx;
    struct err e = {0};
    int r = 0;

    if (run->self == NULL) {
        run->self = worker;
        run->cancel = worker_cancel(worker);
        run->db = store_reader_db(worker_reader(worker));
        r = db_exec(run->db, "PRAGMA cache_size=-256", &e);
    }
    run->wait_ms = WAIT_MS;
    run->health_changed = run->sinks_paused = false;
    r = r != 0 ? r : pipeline_load(run->db, run->id, &run->arena, &run->row, &e);
    r = r != 0 ? r : step_and_commit(run, &e);
    arena_free(&run->arena);
    if (r == ERR_NOT_FOUND || r == ERR_GONE) {
        atomic_store(&run->finished, true);
        return BACKOFF_MAX_MS;
    }
    if (r != 0) {
        return worker_failed(worker, e.text);
    }
    worker_succeeded(worker);
    return run->wait_ms;
}
