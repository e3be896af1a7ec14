/* Pausing and resuming all destinations, and whether they are.
 *
 * What counts is the file DATA/paused (store/paused.h); a worker makes or removes it, durably, and
 * only then the sink is told, by what the file says at that moment, so that of two requests at once
 * the last word on the disk is also the one in memory. The process that delivers artifacts reads
 * the file before each piece of work. Everything here is an answer. */
#include "api/api.h"

#include "base/log.h"
#include "base/problem.h"
#include "base/thread.h"
#include "events/clickhouse/clickhouse.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/clickhouse/shards.h"
#include "events/schema/events_schema.h"
#include "files/package/recheck.h"
#include "os/file.h"
#include "os/os.h"
#include "store/paused.h"
#include "store/projects/project_deletion.h"
#include "store/replication/node_state.h"
#include "store/restore/carried.h"
#include "store/restore/review.h"
#include "worker/job.h"

#define REASON_DEFAULT "paused by an administrator"
#define WAIT_NS        UINT64_C(30000000000)
#define POLL_MS        20

static int show_state(struct call *call, struct err *e)
{
    struct paused p;

    (void)e;
    paused_read(call->m->data, &p);
    jw_bool(call->out, "paused", p.on);
    if (p.on) {
        jw_cstr(call->out, "reason", p.reason);
        jw_time(call->out, "since", (int64_t)p.since_ms);
    }
    return 0;
}

static int show_sinks(struct call *call, struct err *e)
{
    const struct clickhouse_options *target = call->m->clickhouse;

    if (target != NULL && !target->embedded) {
        buf_printf(&call->scratch, "%s." EVENTS_TABLE,
                   target->database != NULL ? target->database : EVENTS_DATABASE);
        for (unsigned i = 0; i < shard_count(target); i++) {
            buf_printf(&call->scratch, "%s%s", i != 0 ? ", " : " at ", shard_at(target, i)->url);
        }
        jw_text(call->out, "table", buf_slice(&call->scratch));
    }
    return show_state(call, e);
}

/* Two at once would write the same temporary file. */
static pthread_mutex_t file_lock = PTHREAD_MUTEX_INITIALIZER;

/* A failure waits in the call's state, because the file may have changed despite it. */
static int change_file(struct call *call, struct err *e)
{
    struct err *failure = call->state;

    (void)e;
    mutex_lock(&file_lock);
    if (strcmp(call->op->id, "pause-sinks") == 0) {
        struct slice reason = call_input(call, "reason")->text;

        failure->code = paused_write(call->m->data, reason.len > 0 ? reason : SLICE(REASON_DEFAULT),
                                     NULL, failure);
    } else {
        failure->code = paused_remove(call->m->data, failure);
        if (failure->code == 0 && call_input(call, "reviewed")->number != 0) {
            failure->code = os_remove_in(call->m->data, UNREVIEWED_FILE, failure);
            if (failure->code == 0) {
                failure->code = recheck_request_review(call->m->data, failure);
            }
        }
    }
    mutex_unlock(&file_lock);
    return 0;
}

/* Resuming does not release these, so the response names them. */
static void put_held_deletions(struct call *call)
{
    struct project_deletion d = {0};
    struct err ignored;
    bool any = false;

    while (call->m->store != NULL &&
           project_deletion_next(store_db(call->m->store), d.project, &d, &ignored) == 0 &&
           d.project != 0) {
        if (project_deletion_is_held(d.error)) {
            if (!any) {
                jw_array(call->out, "held_deletions");
            }
            any = true;
            jw_object(call->out, NULL);
            manage_put_deletion(call->out, &d);
            jw_end_object(call->out);
        }
    }
    if (any) {
        jw_end_array(call->out);
    }
}

static int apply_change(struct call *call, struct err *e)
{
    struct paused p;

    paused_read(call->m->data, &p);
    if (call->m->sink != NULL) {
        sink_pause(call->m->sink, p.on);
    }
    *e = *(struct err *)call->state;
    if (e->code != 0) {
        return e->code;
    }
    log_line(LOG_INFO, "sinks", p.on ? "paused: %s" : "resumed%s", p.on ? p.reason : "");
    if (!p.on) {
        put_held_deletions(call);
        jobs_wake();
    }
    return show_state(call, e);
}

/* The server's problems once the table has been searched, and before anything is removed. */
struct preview {
    bool complete;
    unsigned count;
    struct problem problems[PROBLEMS_MAX];
};

static int accept_table(struct call *call, struct err *e)
{
    const struct clickhouse_options *target = call->m->clickhouse;
    struct preview *p = call->state;
    bool external = target != NULL && !target->embedded;
    bool deletes = call_input(call, "reviewed")->number != 0;
    bool keeps = call_input(call, "abandon_events")->number != 0;

    if (deletes && keeps) {
        return err_set(e, ERR_INVALID_REQUEST, "give either reviewed or abandon_events, not both");
    }
    int r = external ? clickhouse_accept_table(target, ACCEPT_FOR_DELIVERY, e)
                     : os_remove_in(call->m->data, IDENTITY_FILE, e);
    p->complete = r == 0 && (!external ||
                             reconcile_now(RECONCILE_ALL, &call->m->cancel, &(struct err){0}) == 0);
    p->count = problem_list(p->problems);
    if (r == 0 && external) {
        r = clickhouse_accept_table(target, ACCEPT_FOR_REMOVALS, e);
    }
    if (r == 0 && (deletes || keeps)) {
        reconcile_decision = deletes ? DECISION_DELETE : DECISION_KEEP;
        r = reconcile_now(RECONCILE_ALL, &call->m->cancel, e);
        reconcile_decision = DECISION_NONE;
    }
    return r;
}

static void put_preview(struct call *call)
{
    const struct preview *p = call->state;

    jw_array(call->out, "removals");
    for (const struct problem *x = p->problems; x < p->problems + p->count; x++) {
        enum adoption_effect effect = reconcile_adoption_effect(x);

        if (effect == ADOPTION_DELETES ||
            (effect == ADOPTION_DELETES_IF_REVIEWED && call_input(call, "reviewed")->number != 0)) {
            jw_object(call->out, NULL);
            jw_cstr(call->out, "project", x->subject);
            jw_cstr(call->out, "detail", x->detail);
            jw_end_object(call->out);
        }
    }
    jw_end_array(call->out);
    jw_bool(call->out, "removals_complete", p->complete && p->count < PROBLEMS_MAX);
}

static int accept_rows(struct call *call, struct err *e)
{
    struct sqlite3 *db = store_db(call->m->store);
    int r = review_drop_witness(db, 0, e);

    return r != 0 || !spans_shards(call->m->clickhouse) ? r : shard_layout_note_persons(db, 0, e);
}

static int adopt_table(struct call *call, struct err *e)
{
    log_line(LOG_INFO, "sinks", "the ClickHouse table will be adopted at the next check");
    reconcile_soon(RECONCILE_ALL);
    jobs_wake();
    if (call->m->sink != NULL) {
        sink_recheck(call->m->sink);
    }
    put_preview(call);
    return show_state(call, e);
}

static int wait_for_inserts(struct call *call, struct err *e)
{
    struct manage *m = call->m;
    uint64_t deadline_ns = os_clock_mono_ns() + WAIT_NS;

    if (m->sink == NULL) {
        return 0;
    }
    sink_fence(m->sink);
    uint64_t begun = job_status(JOB_MUTATIONS).begun;
    while (!sink_passed_fence(m->sink) || job_status(JOB_MUTATIONS).finished < begun) {
        if (atomic_load(&m->cancel) || os_clock_mono_ns() > deadline_ns) {
            return err_set(e, ERR_OVERLOADED, "an insert into ClickHouse is still in progress");
        }
        (void)os_poll_in(-1, POLL_MS);
    }
    return 0;
}

static const struct field output[] = {
    FIELD(BOOL, "paused", "Whether all deliveries are paused"),
    FIELD(TEXT, "reason", "Why they are paused", .optional = true),
    FIELD(TIME, "since", "When they were paused", .optional = true, .nullable = true),
    FIELD(TEXT, "table", "On showing, the name and URL of an external ClickHouse table",
          .optional = true),
    FIELD(OBJECTS, "held_deletions", "On resuming, the project deletions that wait for review",
          .optional = true),
    FIELD(OBJECTS, "removals", "On adopting, what will be deleted in each project",
          .optional = true),
    FIELD(BOOL, "removals_complete", "Whether that list has everything", .optional = true),
    {0}};

const struct operation sinks_operations[] = {
    // clang-format off
    {.id = "get-sinks", .summary = "Show whether deliveries are paused",
     .method = HTTP_GET, .path = "/api/v1/sinks", .status = 200, .command = "sinks show",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .flags = OPERATION_HIDDEN | OPERATION_WITHOUT_STORE, .output = output, .reply = show_sinks},
    {.id = "pause-sinks", .summary = "Pause the delivery of events and files",
     .method = HTTP_POST, .path = "/api/v1/sinks/pause", .status = 200, .command = "sinks pause",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_HIDDEN | OPERATION_WITHOUT_STORE | OPERATION_IDEMPOTENT |
              OPERATION_NODE_STATE, .output = output,
     .input = FIELDS(FIELD(TEXT, "reason", "A note shown in the status", .optional = true)),
     .state_size = sizeof(struct err), .work = change_file, .reply = apply_change},
    {.id = "resume-sinks", .summary = "Resume the delivery of events and files",
     .method = HTTP_POST, .path = "/api/v1/sinks/resume", .status = 200, .command = "sinks resume",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_HIDDEN | OPERATION_WITHOUT_STORE | OPERATION_IDEMPOTENT |
              OPERATION_NODE_STATE, .output = output,
     .input = FIELDS(QUERY_FIELD(BOOL, "reviewed",
         "Confirm that what a restore undid was repeated, and that "
         "consumers collected the files reported missing since",
                                 .optional = true)),
     .state_size = sizeof(struct err), .work = change_file, .reply = apply_change},
    {.id = "adopt-clickhouse-table", .summary = "Deliver to and delete from this ClickHouse table",
     .method = HTTP_POST, .path = "/api/v1/sinks/adopt", .status = 202, .command = "sinks adopt",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_HIDDEN | OPERATION_IDEMPOTENT | OPERATION_SLOW_WORK, .output = output,
     .input = FIELDS(
         QUERY_FIELD(BOOL, "reviewed", "Also delete the events that the status lists as uncertain",
                     .optional = true),
         QUERY_FIELD(BOOL, "abandon_events", "Keep those events permanently", .optional = true)),
     .state_size = sizeof(struct preview),
     .work = accept_table, .write = accept_rows, .reply = adopt_table},
    {.id = "wait-for-sinks", .summary = "Wait for the event and mutation inserts in progress",
     .method = HTTP_POST, .path = "/api/v1/sinks/wait", .status = 200, .command = "sinks wait",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_HIDDEN | OPERATION_IDEMPOTENT | OPERATION_SLOW_WORK, .output = output,
     .work = wait_for_inserts, .reply = show_state},
    // clang-format on
    {0}};
