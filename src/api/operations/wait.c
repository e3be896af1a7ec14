/* Waits until everything that was accepted before the request is applied in ClickHouse.
 *
 * Stored work is waited for up to a mark, so later work cannot prolong the wait. After that, each
 * awaited job must finish the work that it had then. A thread polls for a short while at a time; in
 * between, the event loop hurries the sink and notices a client that has left. */
#include <stdio.h>
#include <sys/param.h>

#include "api/api.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/clickhouse/script.h"
#include "events/parts/guard.h"
#include "events/parts/inventory.h"
#include "os/os.h"
#include "store/mutations/user_erasure.h"
#include "store/queue/delivered.h"
#include "store/queue/imports.h"
#include "store/sql.h"
#include "worker/job.h"

#define POLL_MS_MIN  10u
#define POLL_MS_MAX  50u
#define SLICE_NS     (200 * NS_PER_MS)
#define RETRY_NS     (2 * NS_PER_S) /* between wake-ups of what is failing */
#define PROBE_MS_MIN 1000u
#define PROBE_MS_MAX 10000u
#define SINK         JOB_COUNT

#define OWN(table) table " WHERE project IN (SELECT id FROM projects WHERE ?2 IN ('', name))"
#define MUTATIONS(state)                                                 \
    OWN("mutation_outbox JOIN mutation_audit USING (revision, project)") \
    " AND (revision <= ?1 OR applied_ms IS NOT NULL) AND state " state
#define ERASURES(step)   \
    OWN("user_erasures") \
    " AND (id <= ?1 OR subject = zeroblob(16)) AND finished_ms = 0 AND step " step
#define LAST_ERASURE  "SELECT max(id) FROM user_erasures"
#define LAST_EVENT    "SELECT max(id) FROM events"
#define LAST_MUTATION "SELECT max(revision) FROM mutation_outbox"

static const struct backlog {
    const char *what;
    const char *mark, *rows; /* the latter's ?1 is the mark, and ?2 a project's name or '' */
    enum job_id job;         /* that knows why they wait */
    const char *remedy;      /* if only the operator can help */
} backlogs[] = {
    // clang-format off
    {"events", LAST_EVENT, OWN("delivery_ready") " AND id <= ?1", SINK, NULL},
    {"quarantined events", LAST_EVENT, OWN("delivery_quarantine") " AND event_id <= ?1", SINK,
     "see `tallyman quarantine list PROJECT`"},
    {"corrections and deletions", LAST_MUTATION, MUTATIONS("<> 'rejected'"), JOB_MUTATIONS, NULL},
    {"rejected corrections and deletions", LAST_MUTATION, MUTATIONS("= 'rejected'"), JOB_MUTATIONS,
     "see `tallyman mutation list PROJECT --state rejected`"},
    {"changes to persons", "SELECT max(version) FROM identity_dirty",
     OWN("identity_dirty") " AND version <= max(?1,"
     " ifnull((SELECT value FROM meta WHERE name = 'persons_sent'), 0))", JOB_PERSONS, NULL},
    {"projects whose persons are sent again", "SELECT 0",
     "projects WHERE ?2 IN ('', name) AND " PERSONS_ARE_SUSPECT, JOB_PERSONS, NULL},
    {"days to search for erased users", "SELECT 0",
     OWN("delivered_days INDEXED BY delivered_suspect") " AND suspect > 0", JOB_RECONCILE, NULL},
    {"erasures", LAST_ERASURE, ERASURES("< " STEP_ROWS), JOB_ERASURES, NULL},
    /* An external ClickHouse removes the replaced parts by itself, minutes later. */
    {"physical erasures", LAST_ERASURE, ERASURES(">= " STEP_ROWS " AND step <> " STEP_LIFETIME),
     JOB_ERASURE_PASSES, NULL},
    {"project deletions", "SELECT max(requested_ms) FROM project_deletions",
     OWN("project_deletions") " AND requested_ms <= ?1 AND finished_ms IS NULL", JOB_DELETIONS,
     NULL},
    {"imports that are being undone", "SELECT 0", OWN("imports") " AND " IMPORT_IS_BEING_UNDONE,
     JOB_DELETIONS, NULL},
    // clang-format on
};
#define BACKLOGS (sizeof backlogs / sizeof *backlogs)

struct wait {
    const char *project; /* "" for all */
    uint64_t began_ns, deadline_ns, retry_ns;
    struct sink_status sink;
    struct store_reader *reader; /* kept between slices, because opening it parses the schema */
    bool marked, ready, drained, done, expired, blocked, lost;
    int64_t marks[BACKLOGS], counts[BACKLOGS];
    uint64_t drained_ns;             /* when the backlogs were drained */
    unsigned rollbacks;              /* reconcile_rollbacks at that time */
    char engine[WORKER_ERROR_BYTES]; /* why it is not ready */
    char loss[LOSS_DETAIL_BYTES];
    struct err failure;
    char message[2000];
    unsigned items; /* in the message */
};

/* ---- on the request's thread ---- */

static int take_marks(struct call *call, struct sqlite3 *db, struct err *e)
{
    struct wait *w = call->state;
    int64_t known = 0;
    int r = sql_numbers(db,
                        "SELECT ?1 = '' OR ?1 IN (SELECT name FROM projects UNION ALL"
                        " SELECT name FROM project_deletions)",
                        SQL_ARGS(SQL_TEXT(slice_cstr(w->project))), &known, e);

    for (size_t i = 0; r == 0 && i < BACKLOGS; i++) {
        r = sql_numbers(db, backlogs[i].mark, NULL, &w->marks[i], e);
    }
    w->marked = true;
    return r == 0 && !known ? err_set(e, ERR_NOT_FOUND, "there is no such project") : r;
}

/* One transaction, because work moves between the tables. Returns 1 if any is left. All are
 * counted only for the message after a timeout. */
static int count_backlogs(struct wait *w, struct sqlite3 *db, struct err *e)
{
    bool any = false;
    int r = db_exec(db, "BEGIN", e);

    for (size_t i = 0; r == 0 && i < BACKLOGS && (w->expired || !any); i++) {
        char sql[400];

        (void)snprintf(sql, sizeof sql, "SELECT count(*) FROM (SELECT 1 FROM %s LIMIT %d)",
                       backlogs[i].rows, w->expired ? -1 : 1);
        r = sql_numbers(db, sql, SQL_ARGS(SQL_INT(w->marks[i]), SQL_TEXT(slice_cstr(w->project))),
                        &w->counts[i], e);
        any = any || w->counts[i] != 0;
    }
    r = r != 0 ? r : db_exec(db, "COMMIT", e);
    return r != 0 ? r : any;
}

/* The sink creates the tables and views of an external ClickHouse at its first attempt. */
static void probe_engine(struct call *call)
{
    struct wait *w = call->state;
    uint64_t left_ms = (w->deadline_ns - MIN(w->deadline_ns, os_clock_mono_ns())) / NS_PER_MS;
    struct script s = {.target = call->m->clickhouse,
                       .cancel = &call->m->cancel,
                       .timeout_ms = (unsigned)MIN(MAX(left_ms, PROBE_MS_MIN), PROBE_MS_MAX),
                       .skip_table_check = w->sink.paused};

    if (!s.target->embedded && !w->sink.connected && !w->sink.paused && w->sink.failures == 0) {
        script_fail(&s, "its tables are being checked");
    }
    w->ready = script_run(&s, "SELECT 1 AS n");
    (void)snprintf(w->engine, sizeof w->engine, "%s",
                   s.hold != HOLD_NONE ? hold_text(s.hold) : s.result.text);
    script_end(&s);
}

static bool is_awaited(const struct wait *w, const struct job_status *job)
{
    return (job->flags & JOB_AWAITED) != 0 && job->done_ns < w->drained_ns;
}

static int check(struct call *call, struct sqlite3 *db, struct err *e)
{
    struct wait *w = call->state;
    int left = count_backlogs(w, db, e);

    if (left != 0 || !w->ready) {
        w->drained = false;
        return MIN(left, 0);
    }
    if (!w->drained) {
        w->rollbacks = reconcile_rollbacks;
        reconcile_soon(RECONCILE_CHANGES);
        w->drained_ns = os_clock_mono_ns();
    }
    w->done = true;
    for (enum job_id id = 0; id < JOB_COUNT; id++) {
        struct job_status job = job_status(id);

        if (!w->drained && (job.flags & JOB_AWAITED) != 0) {
            job_wake(id);
        }
        w->done = w->done && !is_awaited(w, &job);
    }
    /* Jobs that had their step before the check found a rollback may have work again. */
    w->drained = !w->done || w->rollbacks == reconcile_rollbacks;
    w->done = w->done && w->drained;
    /* Those steps may have added to a backlog. */
    left = w->done ? count_backlogs(w, db, e) : 0;
    w->done = w->done && left == 0;
    return MIN(left, 0);
}

/* A 30th of the time so far, so that a long wait takes little CPU time from the work. */
static int pause_ms(const struct wait *w)
{
    uint64_t waited_ms = (os_clock_mono_ns() - w->began_ns) / NS_PER_MS;

    return (int)MIN(MAX(waited_ms / 30, POLL_MS_MIN), POLL_MS_MAX);
}

/* An erasure cannot finish until the operator has dealt with lost parts. */
static bool is_blocked(const struct wait *w)
{
    size_t i = 0;

    while (i < BACKLOGS && w->counts[i] == 0) {
        i++;
    }
    return i < BACKLOGS &&
           (backlogs[i].job == JOB_ERASURES || backlogs[i].job == JOB_ERASURE_PASSES) &&
           guard_has_lost_events();
}

static void poll_slice(void *ctx, struct http_body *body)
{
    struct call *call = ctx;
    struct wait *w = call->state;
    uint64_t until_ns = os_clock_mono_ns() + SLICE_NS;
    int r = w->reader != NULL ? 0 : store_reader_open(call->m->data, &w->reader, &w->failure);

    (void)body;
    if (r == 0 && !w->marked) {
        r = take_marks(call, store_reader_db(w->reader), &w->failure);
    }
    if (r == 0 && !w->ready) {
        probe_engine(call);
    }
    while (r == 0 && !w->done && os_clock_mono_ns() < until_ns) {
        r = check(call, store_reader_db(w->reader), &w->failure);
        (void)os_poll(NULL, 0, w->done ? 0 : pause_ms(w));
    }
    w->blocked = is_blocked(w);
    if (r == 0 && !w->done && (w->blocked || os_clock_mono_ns() >= w->deadline_ns)) {
        w->expired = true;
        r = check(call, store_reader_db(w->reader), &w->failure);
    }
    if (r == 0 && (w->done || w->expired)) {
        r = delivered_find_loss(store_reader_db(w->reader), w->project, w->loss, &w->failure);
    }
    w->failure.code = r;
}

/* ---- on the event loop ---- */

static void put_item(struct call *call, const char *what, int64_t count, const char *reason)
{
    struct wait *w = call->state;
    size_t used = strlen(w->message);
    char number[32] = "";

    reason = reason[0] != '\0' ? reason : "in progress";
    jw_object(call->details, NULL);
    jw_cstr(call->details, "what", what);
    if (count != 0) {
        jw_uint(call->details, "count", (uint64_t)count);
        (void)snprintf(number, sizeof number, " (%lld)", (long long)count);
    }
    jw_cstr(call->details, "reason", reason);
    jw_end_object(call->details);
    (void)snprintf(w->message + used, sizeof w->message - used, "%s %s%s: %s",
                   w->items++ == 0 ? "" : ". Also for", what, number, reason);
}

static const char *reason_of(const struct job_status *job)
{
    return job->error[0] != '\0' ? job->error : job->waiting;
}

/* Why events are not delivered. `own` receives a reason that holds for one project. */
static const char *sink_reason(struct call *call, char own[WORKER_ERROR_BYTES])
{
    const struct wait *w = call->state;
    const struct project *p =
        control_project(store_control(call->m->store), slice_cstr(w->project));

    own[0] = '\0';
    if (p != NULL) {
        sink_project_error(call->m->sink, p->id, own);
    }
    if (w->sink.paused) {
        return hold_text(HOLD_PAUSED);
    }
    return own[0] != '\0' ? own : w->sink.error;
}

static void put_engine(struct call *call)
{
    const struct wait *w = call->state;
    struct manage_engine engine = {0};

    if (call->m->clickhouse->embedded && call->m->engine_status != NULL) {
        call->m->engine_status(call->m->engine_ctx, &engine);
    }
    bool down = strcmp(engine.state, "running") != 0 && engine.detail[0] != '\0';
    put_item(call, "ClickHouse", 0, down ? engine.detail : w->engine);
}

static int describe_failure(struct call *call, struct err *e)
{
    struct wait *w = call->state;
    bool named[JOB_COUNT + 1] = {0};
    char own[WORKER_ERROR_BYTES];

    if (w->done || w->blocked) {
        (void)snprintf(w->message, sizeof w->message, "cannot wait for");
    } else {
        (void)snprintf(w->message, sizeof w->message, "timed out after %lld s, waiting for",
                       (long long)call_input(call, "timeout")->number);
    }
    jw_array(call->details, "waiting");
    if (!w->ready) {
        put_engine(call);
    }
    for (size_t i = 0; i < BACKLOGS; i++) {
        const struct backlog *b = &backlogs[i];
        const struct job_status job = b->job != SINK ? job_status(b->job) : (struct job_status){0};
        const char *reason = b->job != SINK ? reason_of(&job) : sink_reason(call, own);

        if (w->counts[i] != 0) {
            put_item(call, b->what, w->counts[i], b->remedy != NULL ? b->remedy : reason);
            named[b->job] = true;
        }
    }
    for (enum job_id id = 0; w->drained && !w->done && id < JOB_COUNT; id++) {
        const struct job_status job = job_status(id);

        if (!named[id] && is_awaited(w, &job)) {
            put_item(call, job.name, 0, reason_of(&job));
        }
    }
    if (w->lost) {
        char reason[LOSS_DETAIL_BYTES + 2 + sizeof MISSING_REMEDY];

        (void)snprintf(reason, sizeof reason, "%s. " MISSING_REMEDY, w->loss);
        put_item(call, "lost events", 0,
                 guard_has_lost_events() ? "they are missing or damaged. " LOSS_REMEDY : reason);
    }
    jw_end_array(call->details);
    call->result.message = w->message;
    return err_set(e, ERR_CONFLICT, "%.300s", w->message);
}

static void after_slice(void *ctx, struct http_request *carrier);

static int start_slice(struct call *call, struct err *e)
{
    struct wait *w = call->state;
    struct manage *m = call->m;

    if (m->stopping || http_client_has_left(call->request.carrier)) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "the server is stopping, or the client has left");
    }
    sink_get_status(m->sink, &w->sink);
    if (os_clock_mono_ns() >= w->retry_ns) {
        w->retry_ns = os_clock_mono_ns() + RETRY_NS;
        sink_retry_now(m->sink);
        jobs_wake();
    }
    (void)sink_hurry(m->sink);
    if (!http_thread(call->request.carrier, poll_slice, after_slice, call)) {
        return err_set(e, ERR_OVERLOADED, "the server is busy; retry later");
    }
    return CALL_PENDING;
}

static void after_slice(void *ctx, struct http_request *carrier)
{
    struct call *call = ctx;
    struct wait *w = call->state;
    struct err e = w->failure;
    int r = e.code;

    (void)carrier;
    w->lost = guard_has_lost_events() || w->loss[0] != '\0';
    if (r == 0 && !w->done) {
        r = w->expired && !call->m->stopping ? describe_failure(call, &e) : start_slice(call, &e);
    } else if (r == 0 && w->lost) {
        r = describe_failure(call, &e);
    }
    if (r != CALL_PENDING) {
        store_reader_close(w->reader);
        call_resume(call, r, &e);
    }
}

static int begin(struct call *call, struct err *e)
{
    struct wait *w = call->state;
    const struct input *project = call_input(call, "project");

    if (project->given && project->text.len == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "project must not be empty");
    }
    if (call->m->clickhouse == NULL) {
        return err_set(e, ERR_CONFLICT, "nothing is delivered: %s", hold_text(HOLD_OFF));
    }
    w->project = project->given ? project->text.ptr : "";
    w->began_ns = os_clock_mono_ns();
    w->deadline_ns = w->began_ns + (uint64_t)call_input(call, "timeout")->number * NS_PER_S;
    return start_slice(call, e);
}

static int reply(struct call *call, struct err *e)
{
    const struct wait *w = call->state;

    (void)e;
    jw_uint(call->out, "waited_ms", (os_clock_mono_ns() - w->began_ns) / NS_PER_MS);
    return 0;
}

const struct operation wait_operations[] = {
    // clang-format off
    {.id = "wait", .summary = "Wait until everything accepted so far is applied in ClickHouse",
     .method = HTTP_POST, .path = "/api/v1/wait", .status = 200, .command = "wait",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .input = FIELDS(
         FIELD(TEXT, "project", "Ignore the events, corrections and erasures of other projects",
               .optional = true, .max = PROJECT_NAME_MAX),
         FIELD(INT, "timeout", "Fail after this many seconds, naming what still waits", .min = 1,
               .max = 86400, .fallback = "300", .placeholder = "SECONDS")),
     .output = FIELDS(FIELD(INT, "waited_ms", "How long it took")),
     .state_size = sizeof(struct wait), .prepare = begin, .reply = reply},
    // clang-format on
    {0}};
