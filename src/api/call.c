/* The dispatcher: authorizes a call, runs its phases, and reports one result.
 *
 * A success is reported only after the commit of the write phase. The credential and the project
 * are checked again before each write, because either may have gone while the call waited. A
 * failure discards the output; internal causes go to the log, not to the caller. */
#include "api/call.h"

#include "base/ensure.h"
#include "base/log.h"
#include "events/clickhouse/clickhouse.h"
#include "store/disk_reserve.h"

#define NO_SPACE_MESSAGE "the server has no space left; nothing was stored"

static const struct project *find_project(struct manage *m, struct slice name)
{
    return m->store == NULL ? NULL : control_project(store_control(m->store), name);
}

int call_authorize(struct manage *m, const struct operation *op, struct caller *caller,
                   struct slice project, struct err *e)
{
    bool local = caller->kind == CALLER_SOCKET;

    if (op->access == ACCESS_PUBLIC) {
        return 0;
    }
    /* Keys cannot be checked without the store. The cause names files, so it stays local. */
    if (m->store == NULL && m->store_cause != NULL &&
        !(local && (op->flags & OPERATION_WITHOUT_STORE) != 0)) {
        return err_set(e, ERR_NO_SPACE, "%s", local ? m->store_cause : NO_SPACE_MESSAGE);
    }
    auth_select_grant(m->store, caller, find_project(m, project), op->scopes);
    bool needs_no_project = (op->flags & OPERATION_DURING_DELETION) != 0 && m->store != NULL &&
                            caller_is_granted(caller, SCOPE_INSTANCE_ADMIN);
    if (op->access == ACCESS_PROJECT && !needs_no_project) {
        return auth_check_project(caller, find_project(m, project), op->scopes, e);
    }
    return auth_check_scopes(caller, op->scopes, e);
}

/* Outside PROJECT_PATH, a query parameter can name the project whose grant applies. */
static struct slice project_of(const struct operation *op, const struct call_request *request,
                               char name[PROJECT_NAME_MAX + 1])
{
    bool in_query = op->access == ACCESS_FILTERED;
    struct slice object = in_query ? request->query : request->path;
    struct slice member = in_query ? SLICE("project") : SLICE("id");
    bool named = object.len != 0 && json_member_text(object, member, name, PROJECT_NAME_MAX + 1);

    return named ? slice_cstr(name) : SLICE("");
}

int call_authorize_request(struct manage *m, const struct operation *op,
                           struct call_request *request, struct err *e)
{
    char name[PROJECT_NAME_MAX + 1];

    return call_authorize(m, op, &request->caller, project_of(op, request, name), e);
}

static const char *public_message(const struct manage *m, struct call_result *result,
                                  const struct err *e)
{
    switch (result->code) {
    case ERR_NO_SPACE:
        result->header = "Retry-After";
        result->header_value = "60";
        return NO_SPACE_MESSAGE;
    case ERR_STORE_POISONED:
        return "the store accepts no writes until the server restarts; the outcome is not known";
    case ERR_NO_MEMORY:
        result->code = ERR_OVERLOADED;
        return "out of memory for the request; nothing was stored";
    case ERR_QUEUE_FULL:
        return e->text;
    case ERR_STORE_BUSY:
        return "the store is catching up; nothing was stored";
    case ERR_ENGINE_UNAVAILABLE:
        if (clickhouse_is_starting(m->clickhouse)) {
            result->header = "Retry-After";
            result->header_value = "1";
        }
        return e->text;
    default:
        break;
    }
    if (err_status(result->code) < 500) {
        return e->text;
    }
    log_line(LOG_ERROR, "manage", "a request failed: %s (%s)", e->text, err_name(result->code));
    result->code = ERR_INTERNAL_ERROR;
    return "the store could not be read or written";
}

static void finish(struct call *call, int code, const struct err *e)
{
    struct call_result result = call->result; /* done may free the arena that holds the call */

    result.code = code;
    result.status = call->status;
    if (code == 0 && result.media_type == NULL) {
        jw_end_object(&result.body);
    }
    if (code == 0 && result.body.failed) {
        result.code = ERR_INTERNAL_ERROR;
        result.message = "out of memory for the response";
    }
    if (result.code != 0) {
        result.message =
            result.message != NULL ? result.message : public_message(call->m, &result, e);
        result.status = result.code == ERR_NO_SPACE ? 503 : err_status(result.code);
        buf_clear(&result.body);
        buf_put(&result.body, call->error_members.ptr,
                call->error_members.failed ? 0 : call->error_members.len);
    } else if (result.status == 204) {
        buf_clear(&result.body);
    }
    buf_free(&call->error_members);
    buf_free(&call->scratch);
    call->request.done(call->request.ctx, &result);
    buf_free(&result.body);
}

static void run_reply(struct call *call)
{
    struct err e = {0};
    int r = 0;

    if (call->op->reply != NULL) {
        bool gone = call->project != PROJECT_NONE && call_project(call) == NULL;

        r = gone ? err_set(&e, ERR_NOT_FOUND, "there is no such project")
                 : call->op->reply(call, &e);
    }
    finish(call, r, &e);
}

static int run_write(struct store_job *job, struct store *store, struct err *e)
{
    struct call *call = (struct call *)job;

    if (!auth_is_current(store, call->caller)) {
        return err_set(e, ERR_UNAUTHORIZED, "the credential was revoked");
    }
    int r = call->project == PROJECT_NONE ? 0 : control_check_project(store, call->project, e);
    return r != 0 || call->op->write == NULL ? r : call->op->write(call, e);
}

static void after_write(struct store_job *job, int code, const struct err *e)
{
    struct call *call = (struct call *)job;
    struct err reload = {0};

    if (code == STORE_AGAIN) {
        return;
    }
    if (code != 0) {
        finish(call, code, e != NULL ? e : &reload);
    } else if ((call->op->flags & OPERATION_CHANGES_CONTROL) != 0 &&
               control_committed(call->m->store, &reload) != 0) {
        call->result.message = "the change was stored but cannot be shown; it applies in a second";
        finish(call, ERR_INTERNAL_ERROR, &reload);
    } else {
        run_reply(call);
    }
}

static void after_work(void *ctx, struct http_request *carrier)
{
    struct call *call = ctx;
    struct err e = call->work_error;
    bool replicates = (call->op->flags & OPERATION_NODE_STATE) != 0 && call->m->node != NULL;

    (void)carrier;
    if (e.code != 0) {
        finish(call, e.code, &e);
    } else if (call->skips_write || (call->op->write == NULL && !replicates)) {
        run_reply(call);
    } else if (call->m->store == NULL) {
        finish(call, err_set(&e, ERR_NOT_FOUND, "the event queue is not available"), &e);
    } else {
        bool sliced = (call->op->flags & OPERATION_BACKGROUND) != 0;

        call->job.run = run_write;
        call->job.done = after_write;
        call->job.weight = sliced ? STORE_BACKGROUND : STORE_SMALL;
        disk_reserve_release(); /* revoking a key or deleting a project must work on a full disk */
        store_submit(call->m->store, &call->job);
    }
}

static void run_work(void *ctx)
{
    struct call *call = ctx;

    call->work_error.code = call->op->work(call, &call->work_error);
    ensure(call->work_error.code <= 0);
    if (call->reader != NULL) {
        store_reader_close(call->reader);
    }
}

static void run_slow_work(void *ctx, struct http_body *body)
{
    (void)body;
    run_work(ctx);
}

void call_resume(struct call *call, int code, const struct err *e)
{
    struct http_request *carrier = call->request.carrier;
    unsigned flags = call->op->flags;

    if (code != 0) {
        finish(call, code, e);
        return;
    }
    if (call->op->work != NULL) {
        if ((flags & OPERATION_SLOW_WORK) != 0
                ? http_thread(carrier, run_slow_work, after_work, call)
                : http_work(carrier, run_work, after_work, call)) {
            return;
        }
        if ((flags & OPERATION_OPTIONAL_WORK) == 0) {
            err_set(&call->work_error, ERR_OVERLOADED, "the server is busy; retry later");
        }
    }
    after_work(call, carrier);
}

static void run_prepare(struct call *call)
{
    struct err e = {0};
    int r = call->op->prepare(call, &e);

    if (r != CALL_PENDING) {
        call_resume(call, r, &e);
    }
}

static int check_project(struct store_job *job, struct store *store, struct err *e)
{
    const struct call *call = (struct call *)job;

    return call->project == PROJECT_NONE ? 0 : control_check_project(store, call->project, e);
}

static void prepare_after_turn(struct store_job *job, int code, const struct err *e)
{
    struct call *call = (struct call *)job;
    struct err gone = {0};

    if (code != 0) {
        finish(call, code, e);
    } else if (call->project != PROJECT_NONE && call_project(call) == NULL) {
        finish(call, err_set(&gone, ERR_NOT_FOUND, "there is no such project"), &gone);
    } else {
        run_prepare(call);
    }
}

/* `prepare` may read the write connection, which it must not while a turn waits for the log. */
static void start_prepare(struct call *call)
{
    struct store *store = call->m->store;

    if (store != NULL && store_is_waiting(store) &&
        (call->op->flags & OPERATION_WITHOUT_STORE) == 0) {
        call->job = (struct store_job){.run = check_project, .done = prepare_after_turn};
        store_submit(store, &call->job);
    } else {
        run_prepare(call);
    }
}

void call_start(struct manage *m, const struct operation *op, const struct call_request *request)
{
    struct arena *arena = http_arena(request->carrier);
    struct call *call = arena_alloc(arena, sizeof *call);
    void *state = arena_calloc(arena, 1, op->state_size + 1);
    char project[PROJECT_NAME_MAX + 1];
    struct err e = {0};

    if (call == NULL || state == NULL) {
        finish(&(struct call){.request = *request}, ERR_NO_MEMORY, &e);
        return;
    }
    *call = (struct call){.m = m, .op = op, .request = *request, .arena = arena, .state = state};
    call->caller = &call->request.caller;
    call->out = &call->result.body;
    call->details = &call->error_members;
    call->status = op->status;
    if (call_authorize_request(m, op, &call->request, &e) != 0) {
        call->result.message = e.text;
        finish(call, e.code, &e);
        return;
    }
    if (op->access == ACCESS_PROJECT) {
        const struct project *found = find_project(m, project_of(op, request, project));

        call->project = found != NULL ? found->id : PROJECT_NONE;
    }
    jw_object(call->out, NULL);
    int r = call_read_inputs(call, &e);
    if (r == 0 && op->prepare != NULL) {
        start_prepare(call);
    } else {
        call_resume(call, r, &e);
    }
}

const struct project *call_project(const struct call *call)
{
    return control_project_by_id(store_control(call->m->store), call->project);
}

int call_reader(struct call *call, struct store_reader **out, struct err *e)
{
    int r = call->reader != NULL ? 0 : store_reader_open(call->m->data, &call->reader, e);

    *out = call->reader;
    return r;
}
