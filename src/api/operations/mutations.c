/* The mutation audit, and retrying or cancelling what ClickHouse rejected. */
#include "api/operations/mutations.h"

#include <stdio.h>

#include "events/clickhouse/script.h"
#include "events/clickhouse/statement.h"
#include "events/ingest/identity.h"
#include "events/schema/events_schema.h"
#include "store/persons/persons.h"
#include "worker/job.h"
#include "json/read.h"

#define LOOKUP_MS 25000

void mutations_put_uuid(struct buf *b, const struct uuid *uuid)
{
    char text[UUID_TEXT_LEN];

    uuid_text(text, uuid);
    jw_text(b, "uuid", slice_of(text, sizeof text));
}

int mutations_select(struct call *call, const char *columns, bool final, struct buf *rest,
                     struct err *e)
{
    struct script s = {.target = call->m->clickhouse,
                       .cancel = &call->m->cancel,
                       .timeout_ms = LOOKUP_MS,
                       .output_bytes_max = LOOKUP_BYTES_MAX};

    bool done = script_run(
        &s, "SELECT %s FROM " TABLE_NAME "%s WHERE project = %s AND %s SETTINGS final = 0", columns,
        final ? " FINAL" : "", script_quote(&s, call_input(call, "id")->text),
        script_embed(&s, rest));
    script_take_output(&s, &call->scratch);
    script_end(&s);
    buf_free(rest);
    if (done) {
        return 0;
    }
    /* The cause can name paths and URLs. */
    return err_set(e, ERR_ENGINE_UNAVAILABLE, "delivered events cannot be read from ClickHouse: %s",
                   caller_has(call->caller, SCOPE_INSTANCE_ADMIN) ? s.result.text : "retry later");
}

struct event_head mutations_remote_head(struct slice row)
{
    return (struct event_head){.event_id = statement_number(row, "event_id"),
                               .revision = statement_number(row, "revision"),
                               .deleted = statement_number(row, "is_deleted") != 0};
}

void mutations_name_actor(const struct call *call, char *out, size_t size)
{
    const struct caller *caller = call->caller;

    if (caller->kind == CALLER_SOCKET) {
        (void)snprintf(out, size, "socket");
    } else {
        (void)snprintf(out, size, "key:%lld:%s", (long long)caller->id, caller->name);
    }
}

/* A correction can give an event an old daily ID, or a later time. */
static int keep_link(struct call *call, struct slice row, struct err *e)
{
    char id[PERSON_ID_BYTES_MAX + 1];

    if (!json_member_text(row, SLICE("distinct_id"), id, sizeof id) ||
        !person_id_is_daily(slice_cstr(id))) {
        return 0;
    }
    const struct uuid hash = person_id_hash(call_input(call, "id")->text, slice_cstr(id));
    int r = person_keep_link(call->m->store, call->project, &hash, LINK_LASTS, e);
    return r < 0 ? r : 0;
}

int mutations_accept(struct call *call, const struct event_head *head, struct mutation *m,
                     struct err *e)
{
    char actor[sizeof call->caller->name + 32];

    mutations_name_actor(call, actor, sizeof actor);
    m->project = call->project;
    m->reason = call_input(call, "reason")->text;
    m->actor = slice_cstr(actor);
    int r = mutation_accept(call->m->store, head, m, e);
    m->actor = SLICE("");
    r = r != 0 || m->deletion ? r : keep_link(call, m->payload, e);
    if (r == ERR_OUTBOX_FULL) {
        call->result.header = "Retry-After";
        call->result.header_value = "1";
    }
    return r;
}

int mutations_wake(struct call *call, struct err *e)
{
    (void)call;
    (void)e;
    job_wake(JOB_MUTATIONS);
    return 0;
}

static void put_error(struct buf *b, int64_t code)
{
    char text[48];

    (void)snprintf(text, sizeof text, "ClickHouse error %lld", (long long)code);
    if (code == MUTATION_ERROR_NO_ORIGINAL) {
        jw_cstr(b, "error", "ClickHouse does not have the event");
    } else if (code == MUTATION_ERROR_OUTDATED) {
        jw_cstr(b, "error", "ClickHouse has a tombstone or a newer revision");
    } else if (code == MUTATION_ERROR_LOST || code == MUTATION_ERROR_GIVEN_UP) {
        jw_cstr(b, "error", "ClickHouse lost this correction");
    } else if (code > 0) {
        jw_cstr(b, "error", text);
        jw_uint(b, "error_code", (uint64_t)code);
    }
}

static int add_row(void *ctx, const struct mutation *m, struct err *e)
{
    struct call *call = ctx;
    struct buf *b = call->out;

    (void)e;
    if (!call_page_add(call, m->revision)) {
        return 1;
    }
    jw_object(b, NULL);
    jw_id(b, "revision", m->revision);
    mutations_put_uuid(b, &m->uuid);
    jw_cstr(b, "kind", m->deletion ? "deletion" : "correction");
    jw_text(b, "actor", m->actor);
    jw_text(b, "reason", m->reason);
    jw_text(b, "state", m->state);
    jw_time(b, "accepted_at", m->accepted_ms);
    jw_time(b, "applied_at", m->applied_ms);
    put_error(b, m->error_code);
    jw_end_object(b);
    return 0;
}

static int list_mutations(struct call *call, struct err *e)
{
    const struct input *wanted = call_input(call, "uuid");
    struct slice state = call_input(call, "state")->text;
    struct store_reader *reader;
    struct uuid uuid;
    const struct mutation_filter filter = {
        .project = call->project,
        .after_revision = call_input(call, "after_revision")->number,
        .uuid = wanted->given ? &uuid : NULL,
        .state = state,
        .outbox = slice_eq(state, SLICE("pending")) || slice_eq(state, SLICE("rejected"))};

    if (wanted->given && !identity_parse(wanted->text, &uuid)) {
        return err_set(e, ERR_INVALID_REQUEST, "uuid must be a UUID");
    }
    int r = call_reader(call, &reader, e);
    if (r == 0) {
        jw_array(call->out, "mutations");
        r = mutation_each(store_reader_db(reader), &filter, add_row, call, e);
        call_page_end(call);
    }
    return r;
}

static int retry_mutation(struct call *call, struct err *e)
{
    int64_t revision = call_input(call, "revision")->number;

    jw_id(call->out, "revision", revision);
    jw_cstr(call->out, "state", "pending");
    return mutation_retry(call->m->store, call->project, revision, e);
}

static int cancel_mutation(struct call *call, struct err *e)
{
    int64_t revision = call_input(call, "revision")->number;

    jw_id(call->out, "revision", revision);
    jw_cstr(call->out, "state", "cancelled");
    return mutation_cancel(call->m->store, call->project, revision, e);
}

static const char *const kinds[] = {"correction", "deletion", NULL};
static const char *const states[] = {"pending",   "applied",    "rejected",
                                     "cancelled", "superseded", NULL};

static const struct field mutation[] = {
    FIELD(ID, "revision", "The revision it gave the event"),
    FIELD(TEXT, "uuid", "The event's UUID"),
    FIELD(TEXT, "kind", "What it does", .choices = kinds),
    FIELD(TEXT, "state", "Its progress", .choices = states),
    FIELD(TEXT, "actor", "Who requested it: socket, or key:ID:NAME"),
    FIELD(TEXT, "reason", "The reason they gave"),
    FIELD(TIME, "accepted_at", "When it was committed"),
    FIELD(TIME, "applied_at", "When ClickHouse acknowledged it", .nullable = true),
    FIELD(TEXT, "error", "Why it was rejected", .optional = true),
    FIELD(INT, "error_code", "ClickHouse's error code", .optional = true),
    {0}};

static const struct field list_input[] = {
    QUERY_FIELD(TEXT, "uuid", "Only this event's mutations", .optional = true),
    QUERY_FIELD(TEXT, "state", "Only mutations in this state", .choices = states, .optional = true),
    LIMIT_FIELD,
    QUERY_FIELD(ID, "after_revision", "Start after this revision", .fallback = "0"),
    {0}};

static const struct field list_output[] = {
    FIELD(OBJECTS, "mutations", "Oldest first", .members = mutation),
    FIELD(ID, "next_after_revision", "Null on the last page", .nullable = true),
    {0}};

static const struct field change_input[] = {PATH_FIELD(ID, "revision", "The mutation's revision"),
                                            {0}};

static const struct field change_output[] = {
    FIELD(ID, "revision", "The mutation's revision"),
    FIELD(TEXT, "state", "Its new state", .choices = states),
    {0}};

const struct operation mutations_operations[] = {
    // clang-format off
    {.id = "list-mutations", .summary = "List corrections and deletions",
     .method = HTTP_GET, .path = PROJECT_PATH "/mutations", .status = 200,
     .command = "mutation list",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_READ, .effect = EFFECT_READ,
     .input = list_input, .output = list_output, .cursor = "after_revision",
     .work = list_mutations},
    {.id = "retry-mutation", .summary = "Send a rejected mutation again",
     .method = HTTP_POST, .path = PROJECT_PATH "/mutations/{revision}/retry", .status = 202,
     .command = "mutation retry",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .input = change_input, .output = change_output,
     .write = retry_mutation, .reply = mutations_wake},
    {.id = "cancel-mutation", .summary = "Cancel a rejected correction",
     .method = HTTP_POST, .path = PROJECT_PATH "/mutations/{revision}/cancel", .status = 202,
     .command = "mutation cancel",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .input = change_input, .output = change_output, .write = cancel_mutation},
    // clang-format on
    {0}};
