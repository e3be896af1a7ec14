/* Takes each deletion through the list `steps`, and commits a checkpoint after each one. A step
 * must be safe to repeat. A deletion that waits or fails does not delay the others. */
#include <stdio.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/problem.h"
#include "events/cleanup/cleanup.h"
#include "events/cleanup/deleter.h"
#include "events/cleanup/erasure_purge.h"
#include "events/clickhouse/foreign_rows.h"
#include "events/clickhouse/readers/readers.h"
#include "events/persons/link_table.h"
#include "events/schema/persons_schema.h"
#include "events/table/sessions/working_set.h"
#include "events/table/visits/visit_table.h"
#include "files/delivery/project_files.h"
#include "files/ingest/artifact.h"
#include "files/package/deleted_project.h"
#include "files/package/file_deletion.h"
#include "jobs/database_scrub.h"
#include "jobs/jobs.h"
#include "jobs/senders.h"
#include "os/file.h"
#include "os/os.h"
#include "pipeline/export.h"
#include "store/disk_reserve.h"
#include "store/paused.h"
#include "store/projects/project_deletion.h"
#include "store/sql.h"

#define POLL_MS 500u
#define NAP_MS  20

#define EVENTS_CHOICE ". --reviewed deletes its events there; --abandon-events leaves them"

static const struct problem_kind deletion_held = {
    .code = "deletion_needs_review",
    .title = "A project deletion is waiting for review",
    .remedy = "Check that no other server uses the project's data at the destinations that "
              "`tallyman project delete ID` lists. Repeat it with `--reviewed` to delete the data, "
              "or with `--abandon-events` and `--abandon-exports` to leave it."};

/* Every ClickHouse table with a `project` column. Add new tables here, after any that feed them. */
static const char *const project_tables[] = {EVENT_TABLES, SESSIONS_TABLE, PERSONS_TABLE,
                                             PERSON_IDS_TABLE, NULL};

typedef int deletion_job_fn(struct store *s, struct project_deletion *d, struct err *e);

/* The step "remnants" runs for one deletion at a time. Zeros are always correct. */
struct remnants {
    int64_t project; /* whose turn it is, or 0 */
    bool has_purged_parts;
    struct erasure_purge purge;
    struct scrub_request scrub;
};

struct deletions {
    struct remnants remnants;
    struct scrub_request after_upgrade;
};

struct task {
    struct job *job;
    const struct job_env *env;
    struct project_deletion deletion;
    deletion_job_fn *change;
};

static int check_running(struct task *t, struct err *e)
{
    bool stopping = atomic_load(worker_cancel(t->job->worker));

    return stopping ? err_set(e, ERR_NOT_READY, "the server is stopping") : 0;
}

static int nap(struct task *t, struct err *e)
{
    (void)os_poll_in(-1, NAP_MS);
    return check_running(t, e);
}

static int run_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;
    int r = check_running(t, e);

    return r != 0 ? r : t->change(s, &t->deletion, e);
}

static int commit(struct task *t, deletion_job_fn *change, struct err *e)
{
    t->change = change;
    return worker_commit(t->job->worker, run_job, t, e);
}

/* ---- the steps ---- */

/* A node of a cluster has none, whatever the project's settings say. */
static bool has_files(const struct task *t)
{
    return t->deletion.has_files && t->env->uploads != NULL;
}

/* The files up to the present cutoff belong to an earlier project of the same name. */
static int remove_uploads(struct task *t, struct err *e)
{
    struct project_deletion *d = &t->deletion;

    if (!has_files(t)) {
        return 0;
    }
    int r =
        d->files_after < 0 ? 0 : deleted_project_cutoff(t->env->data, d->name, &d->files_after, e);
    return r != 0 ? r : artifact_abandon_uploads(t->env->tus, d->project, d->name, e);
}

static int clear_queue(struct task *t, struct err *e)
{
    return commit(t, project_deletion_clear_queue, e);
}

/* Waits until no thread holds anything that it read before the queue was cleared. */
static int wait_for_senders(struct task *t, struct err *e)
{
    int r = senders_await(t->job, e);

    job_wake(JOB_RETENTION); /* it may have reported a problem of this project */
    return r;
}

/* Rows in ClickHouse are known only by the project's name, which another server may use too. */
static int check_rows_are_ours(struct task *t, struct err *e)
{
    const struct project_deletion *d = &t->deletion;
    const struct foreign_search search = {t->env->clickhouse, t->job->db,
                                          worker_cancel(t->job->worker), d->project, d->name};
    int64_t foreign = 0;
    int r = foreign_rows_count(&search, &foreign, e);

    if (r == 0 && foreign != 0) {
        return err_set(e, ERR_REFUSED,
                       DELETION_HELD "ClickHouse has %lld rows with this ID from another server, "
                                     "or from after a restored backup" EVENTS_CHOICE,
                       (long long)foreign);
    }
    if (d->restored) {
        return err_set(e, ERR_REFUSED,
                       DELETION_HELD "it was restored from a backup, and the original server may "
                                     "use the same ClickHouse" EVENTS_CHOICE);
    }
    return r;
}

/* A proxy can deliver a statement after its retry has finished, when a new project has the name.
 * So it reaches only the IDs and versions that this server has used, or that the table has now. */
static int spare_later_rows(void *ctx, const char *table, struct buf *condition, struct err *e)
{
    const struct task *t = ctx;
    struct script *s = t->job->clickhouse;
    bool has_persons = strcmp(table, PERSONS_TABLE) == 0 || strcmp(table, PERSON_IDS_TABLE) == 0;
    const char *column = has_persons ? "version" : "event_id";
    char highest[NUMBER_BYTES];
    int64_t used = 0;

    if (strcmp(table, SESSIONS_TABLE) == 0) {
        return 0; /* it is built again from the events */
    }
    int r =
        sql_numbers(t->job->db,
                    has_persons ? "SELECT max(v) FROM (SELECT max(version) v FROM identity_dirty"
                                  " UNION SELECT value FROM meta WHERE name = 'persons_sent')"
                                : "SELECT value - 1 FROM meta WHERE name = 'next_event_id'",
                    NULL, &used, e);
    if (r != 0) {
        return r;
    }
    script_run(s,
               "SELECT toString(greatest(max(%s), toUInt64(%lld))) AS highest"
               " FROM " EVENTS_DATABASE ".%s WHERE %s SETTINGS final = 0",
               column, (long long)used, table, script_embed(s, condition));
    if (s->failed && script_allow(s, CODE_UNKNOWN_TABLE)) { /* the deleter judges that */
        (void)number_text(highest, used);
    } else if (!s->failed && (!script_text(s, "highest", highest, sizeof highest) ||
                              highest[strspn(highest, "0123456789")] != '\0')) {
        script_fail(s, "ClickHouse returned an unexpected row");
    }
    if (!s->failed) {
        buf_printf(condition, " AND %s <= %s", column, highest);
    }
    return script_error(s, "", e);
}

static int delete_rows(struct task *t, const struct buf *condition, struct err *e)
{
    const struct clickhouse_options *target = t->env->clickhouse;
    const struct project_deletion *d = &t->deletion;
    bool external = target != NULL && !target->embedded;
    /* While rows are being deleted, this step is only polling. */
    bool polling = deleter_is_running(t->job->deleter, condition);

    if (external && d->abandons_events) {
        deleter_abandon(t->job->deleter, condition);
        return 0;
    }
    if (external && !d->reviewed && !polling && check_rows_are_ours(t, e) != 0) {
        return e->code;
    }
    if (!script_may(t->job->clickhouse, USE_DELETE)) {
        return JOB_AGAIN;
    }
    if (!polling && !script_require_adopted(t->job->clickhouse)) {
        return script_error(t->job->clickhouse, "", e);
    }
    if (!polling &&
        reader_drop(t->env->readers, t->job->db, d->name, worker_cancel(t->job->worker), e) != 0) {
        return e->code;
    }
    FOR_EACH_SHARD (t->job->clickhouse, !polling && !t->job->clickhouse->failed) {
        link_table_drop_copy(t->job->clickhouse);
    }
    if (t->job->clickhouse->failed) {
        return script_error(t->job->clickhouse, "", e);
    }
    const struct deletion deletion = {.request = {REMOVAL_PROJECT, d->project},
                                      .tables = project_tables,
                                      .condition = condition,
                                      .narrow = external ? spare_later_rows : NULL,
                                      .ctx = t,
                                      .needs_processes = true};
    int r = deleter_run(t->job, &deletion, e);
    r = r != 0 ? r : working_set_drop(t->job->clickhouse, d->name, e);
    return r != 0 ? r : visit_table_drop_project(t->job->clickhouse, d->name, e);
}

static int clear_clickhouse(struct task *t, struct err *e)
{
    const struct clickhouse_options *target = t->env->clickhouse;
    const struct project_deletion *d = &t->deletion;
    bool was_external = !os_is_missing(t->env->data, "clickhouse-identity");
    struct buf condition = {0};

    /* An instance that has never had a ClickHouse must not wait for one. */
    if ((target == NULL || target->embedded) && !d->has_delivered && !was_external &&
        os_is_missing(t->env->data, "engine/data")) {
        return 0;
    }
    buf_put_cstr(&condition, "project = ");
    statement_put_string(&condition, slice_cstr(d->name));
    int r = delete_rows(t, &condition, e);
    buf_free(&condition);
    /* This comes last, so that both copies go after `tallyman clickhouse copy`. */
    if (r == 0 && t->env->clickhouse->embedded && d->has_delivered && !d->abandons_events &&
        was_external) {
        return err_set(e, ERR_REFUSED,
                       DELETION_HELD "this server has used an external ClickHouse. Set "
                                     "clickhouse_url to delete the events there; "
                                     "--abandon-events leaves them");
    }
    return r;
}

static int64_t seconds_until(int64_t time)
{
    return time - (int64_t)(os_clock_real_ms() / 1000);
}

/* A file may have been accepted just after the request's own check, so this checks again. */
static int detach_files(struct task *t, struct err *e)
{
    const char *name = t->deletion.name;
    int64_t cutoff;

    if (!has_files(t)) {
        return 0;
    }
    int r = deleted_project_check_delivered(t->env->data, t->env->uploads, name, &cutoff, e);
    r = r != 0 ? r : file_removal_remove_parts(t->env->data, name, e);
    r = r != 0
            ? r
            : deleted_project_commit(t->env->data, name, cutoff, t->deletion.files_after >= 0, e);
    r = r != 0 ? r : deleted_project_remove_metadata(t->env->data, t->env->uploads, e);
    /* The files of a new project should be accepted after the cutoff. If the clock is far behind,
     * they lower it, unless this deletion leaves its own files (deleted_project.h). */
    while (r == 0 && seconds_until(cutoff) >= 0 && seconds_until(cutoff) <= 1) {
        r = nap(t, e);
    }
    if (r == 0 && seconds_until(cutoff) > 0 && t->deletion.files_after < 0) {
        return err_set(e, ERR_NOT_READY, "the clock is behind the project's newest file");
    }
    return r;
}

static int remove_exports(struct task *t, struct err *e)
{
    return export_purge(t->env->pipelines, t->job->worker, t->deletion.project, e);
}

static int clear_tables(struct task *t, struct err *e)
{
    return commit(t, project_deletion_clear_tables, e);
}

/* The embedded engine's replaced parts, and SQLite's free space. A failure ends the turn. */
static int remove_remnants(struct task *t, struct err *e)
{
    struct remnants *m = &JOB_STATE(t->job, struct deletions)->remnants;
    const struct clickhouse_options *target = t->env->clickhouse;
    int64_t replaced_s;
    int r = 0;

    if (m->project != 0 && m->project != t->deletion.project) {
        return JOB_AGAIN;
    }
    m->project = t->deletion.project;
    if (!m->has_purged_parts && target != nullptr && target->embedded) {
        r = erasure_purge_parts(t->job, &m->purge, &replaced_s, e);
        m->has_purged_parts = r == 0;
    }
    r = r != 0 ? r : database_scrub_await(t->job, &m->scrub, e);
    if (r != JOB_AGAIN) {
        *m = (struct remnants){};
    }
    return r;
}

/* Returns an error if nothing is left but local copies that need the operator. Its text must fit
 * into struct project_deletion, and a command with a name that was cut could reach another one. */
static int report_kept(const struct project_files_left *left, const char *project, struct err *e)
{
    constexpr size_t SHOWN_NAME_MAX = 20;
    const char *name = strlen(project) <= SHOWN_NAME_MAX ? project : "PROJECT";
    bool only_kept = left->files == left->kept;

    if (only_kept && left->unchecked[0] != '\0') {
        return err_set(
            e, ERR_CONFLICT,
            "local copies that Canner delivered cannot be checked, and are kept: %lld; "
            "run `tallyman artifact delete %s`, or delete the project with --discard-kept",
            (long long)left->kept, left->unchecked);
    }
    if (only_kept) {
        return err_set(e, ERR_CONFLICT,
                       "local copies not confirmed at the destination are kept: %lld; see "
                       "`tallyman park list --kept` and the remedies in `tallyman status`, or run "
                       "`project delete %s --discard-kept`",
                       (long long)left->kept, name);
    }
    if (left->files == left->kept + left->unsent) {
        return err_set(e, ERR_CONFLICT,
                       "local copies that could not be sent again are kept: %lld; see `tallyman "
                       "deliveries` and the remedies in `tallyman status`, or run `project delete "
                       "%s --discard-kept`",
                       (long long)left->unsent, name);
    }
    return 0;
}

/* The delivery process has been removing local copies since the step "files". A backup that was
 * running at that time can lack that step's record. */
static int delete_files(struct task *t, struct err *e)
{
    const struct project_deletion *d = &t->deletion;
    const struct project_files files = {t->env->data, d->name, t->env->uploads, d->files_after,
                                        d->discards_files};
    struct project_files_left left;
    struct paused paused = {};
    int64_t cutoff = 0;

    if (!has_files(t) || d->files_after < 0) {
        return 0;
    }
    int r = deleted_project_cutoff(t->env->data, d->name, &cutoff, e);
    r = r != 0 || cutoff > d->files_after ? r : detach_files(t, e);
    r = r != 0 ? r : project_files_delete(&files, &left, e);
    if (r != 0 || left.files == 0) {
        return r;
    }
    if (!d->discards_files && report_kept(&left, d->name, e) != 0) {
        return e->code;
    }
    paused_read(t->env->data, &paused);
    if (paused.on && left.files == left.local && !d->discards_files) {
        return err_set(e, ERR_NOT_READY, "%s", hold_text(HOLD_PAUSED));
    }
    return job_waits(t->job, POLL_MS,
                     "the delivery process deletes the project's files, if `deliver` is on and no "
                     "backup is running");
}

static int free_name(struct task *t, struct err *e)
{
    return commit(t, project_deletion_finish, e);
}

/* Add new steps here, before "tables", which removes all settings but those for files. Those
 * that free much space come before "remnants", which waits for a running backup. A step returns 0
 * when it is done, JOB_AGAIN, or an error to show to the administrator. */
static const struct {
    const char *name;
    int (*run)(struct task *t, struct err *e);
} steps[] = {
    // clang-format off
    {DELETION_FIRST_STEP, remove_uploads},
    {"queue", clear_queue},
    {"senders", wait_for_senders},
    {"clickhouse", clear_clickhouse},
    {"files", detach_files},
    {"exports", remove_exports},
    {"tables", clear_tables},
    {"remnants", remove_remnants},
    {"local_files", delete_files},
    {"name", free_name},
    // clang-format on
};
#define STEP_COUNT  (sizeof steps / sizeof *steps)
#define LOCAL_STEPS 3 /* the first ones, which touch no destination */

/* A hold that needs the operator is shown as the deletion's error. The wait after a takeover covers
 * the files and exports too. */
static int run_step(struct task *t, size_t i, struct err *e)
{
    struct script *s = t->job->clickhouse;
    enum hold hold = HOLD_TAKEOVER;
    int r = JOB_AGAIN;

    ensure(i < STEP_COUNT);
    if (i < LOCAL_STEPS || hold_of(s->target, USE_DELETE) != HOLD_TAKEOVER) {
        s->use = USE_DELETE;
        r = steps[i].run(t, e);
        hold = r != 0 ? s->hold : HOLD_NONE;
        script_reset(s, false);
    }
    if (hold == HOLD_NONE) {
        return r;
    }
    if (hold == HOLD_UNADOPTED) {
        return err_set(e, ERR_REFUSED, DELETION_HELD "%s", hold_text(hold));
    }
    return hold_ends_by_itself(hold) ? job_waits(t->job, POLL_MS, hold_text(hold))
                                     : err_set(e, ERR_NOT_READY, "%s", hold_text(hold));
}

/* ---- running them ---- */

static int checkpoint(struct task *t, const char *step, const char *error, struct err *e)
{
    struct project_deletion *d = &t->deletion;

    if (strcmp(d->step, step) == 0 && strncmp(d->error, error, sizeof d->error - 1) == 0) {
        return 0;
    }
    (void)snprintf(d->step, sizeof d->step, "%s", step);
    (void)snprintf(d->error, sizeof d->error, "%.*s", (int)sizeof d->error - 1, error);
    return commit(t, project_deletion_save, e);
}

static int advance(struct task *t, struct err *e)
{
    size_t i = STEP_COUNT - 1;

    while (i > 0 && strcmp(steps[i].name, t->deletion.step) != 0) {
        i--;
    }
    for (;;) {
        struct err unsaved = {0};
        int r = run_step(t, i, e);

        if (r == 0 && ++i == STEP_COUNT) {
            log_line(LOG_INFO, "deletions", "project %s is deleted", t->deletion.name);
            return 0;
        }
        if (checkpoint(t, steps[i].name, r < 0 ? e->text : "", &unsaved) != 0) {
            *e = unsaved;
            return e->code;
        }
        if (r != 0) {
            return r;
        }
    }
}

static int scrub_after_upgrade(struct job *job, struct err *e)
{
    int r = database_scrub_after_upgrade(job, &JOB_STATE(job, struct deletions)->after_upgrade, e);

    return r == JOB_AGAIN
               ? job_waits(job, POLL_MS, "the remnants of earlier deletions are being removed")
               : r;
}

int project_cleanup_step(struct job *job, struct err *failure)
{
    const struct clickhouse_options *target = job->env->clickhouse;
    struct task t = {.job = job, .env = job->env};
    struct err e = {0};
    uint64_t pending = 0;
    bool polling = false;

    while (project_deletion_next(job->db, t.deletion.project, &t.deletion, failure) == 0 &&
           t.deletion.project != 0) {
        /* A review can take days, and frees no space meanwhile. */
        if (!project_deletion_is_held(t.deletion.error)) {
            disk_reserve_release();
        }
        reused_names_forget(t.deletion.name);
        int r = advance(&t, &e);

        pending += r != 0;
        polling = polling || r == JOB_AGAIN;
        if (r < 0 && project_deletion_is_held(e.text)) {
            problem_raise(&deletion_held, t.deletion.name, "%s", e.text + strlen(DELETION_HELD));
            (void)job_waits(job, job->next_ms, e.text);
            continue;
        }
        problem_clear(&deletion_held, t.deletion.name);
        if (r < 0) {
            err_set(failure, r, "project %s: %.200s", t.deletion.name, e.text);
        }
    }
    if (!polling && target != NULL && !target->embedded && reused_names_check(job, &e) != 0 &&
        failure->code == 0) {
        err_set(failure, e.code, "cannot check the restored projects: %.200s", e.text);
    }
    int earlier = scrub_after_upgrade(job, &e);
    if (earlier < 0 && failure->code == 0) {
        err_set(failure, earlier, "cannot remove what earlier deletions left: %.200s", e.text);
    }
    polling = polling || earlier == JOB_AGAIN;
    metric_set(METRIC_PROJECT_DELETIONS, pending);
    if (polling) {
        job->next_ms = MIN(job->next_ms, POLL_MS);
    }
    return failure->code != 0 || !polling ? failure->code : JOB_AGAIN;
}
