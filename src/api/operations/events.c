/* Reading, correcting and deleting one event.
 *
 * SQLite normally knows every event's id and revision, so mutations are accepted while ClickHouse
 * is down. ClickHouse is asked for content, and when SQLite's record is partial. */
#include "api/operations/mutations.h"
#include "events/clickhouse/clickhouse.h"
#include "events/clickhouse/statement.h"
#include "events/ingest/correction.h"
#include "events/ingest/identity.h"
#include "events/mutations/mutation_row.h"
#include "store/queue/receipts_prune.h"
#include "store/restore/restored.h"

struct event_call {
    struct uuid uuid;
    struct event_head head, remote;
    bool partial, wants_content;
    struct queue_row queued;
    struct slice correction; /* the one being made, or for a read the one in the outbox */
};

static int not_found(struct err *e)
{
    return err_set(e, ERR_NOT_FOUND, "the project has no event with this UUID");
}

static int find_local(struct call *call, struct err *e)
{
    struct event_call *c = call->state;

    if (!identity_parse(call_input(call, "uuid")->text, &c->uuid)) {
        return not_found(e);
    }
    int r = mutation_head(call->m->store, call->project, &c->uuid, NULL, &c->head, e);
    /* Keeps the id in case the receipt is pruned while the call waits. */
    c->remote.event_id = c->head.event_id;
    c->partial = c->head.event_id == 0 &&
                 pruned_filter_maybe(store_pruned_filter(call->m->store), call->project, &c->uuid);
    return r != 0 || c->partial ? r : store_is_partial(store_db(call->m->store), &c->partial, e);
}

/* Leaves the event's newest row in call->scratch, if it asks ClickHouse and there is one. */
static int find_remote(struct call *call, struct err *e)
{
    struct event_call *c = call->state;
    bool known = c->head.event_id != 0;
    bool required = known ? c->wants_content && !c->head.queued : c->partial;
    struct buf rest = {0};

    if (!required && !c->partial) {
        return 0;
    }
    buf_put_cstr(&rest, "uuid = ");
    statement_put_uuid(&rest, &c->uuid);
    buf_put_cstr(&rest, " ORDER BY revision DESC LIMIT 1");
    int r = mutations_select(
        call, c->wants_content ? "* EXCEPT (raw, original)" : "event_id, revision, is_deleted",
        false, &rest, e);
    const struct event_head found = mutations_remote_head(buf_slice(&call->scratch));
    event_head_merge(&c->remote, &found);
    /* Without the lookup, the sender still keeps a correction from replacing a tombstone. */
    return required ? r : 0;
}

/* ---- reading ---- */

static int prepare_get(struct call *call, struct err *e)
{
    struct event_call *c = call->state;
    struct sqlite3 *db = store_db(call->m->store);
    int r = find_local(call, e);

    c->wants_content = caller_has(call->caller, SCOPE_QUERY_READ) && !c->head.deleted;
    if (r == 0 && c->wants_content && c->head.queued) {
        r = mutation_queued_original(db, call->project, &c->uuid, c->head.event_id, call->arena,
                                     &c->queued, e);
    }
    if (r == 0 && c->wants_content && c->head.pending) {
        r = mutation_payload(db, c->head.revision, call->arena, &c->correction, e);
    }
    return r;
}

/* Writes the form that a correction takes, so that a caller can edit it and send it back. */
static void put_content(struct buf *b, struct slice row, struct slice correction)
{
    static const char *const texts[] = {"event", "type", "distinct_id", "anonymous_id",
                                        "session_id"};
    static const char *const objects[] = {"properties", "context"};
    struct slice text;

    jw_object(b, "event");
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        struct slice value = mutation_row_corrected(row, correction, texts[i]);

        if (json_string_raw(value, &text) && text.len != 0) {
            jw_raw(b, texts[i], value);
        }
    }
    if (json_string_raw(mutation_row_corrected(row, correction, "timestamp"), &text) &&
        text.len > 11) {
        json_put_name(b, "timestamp");
        buf_printf(b, "\"%.10sT%.*sZ\"", text.ptr, (int)text.len - 11, text.ptr + 11);
    }
    for (size_t i = 0; i < sizeof objects / sizeof *objects; i++) {
        if (json_string_raw(mutation_row_corrected(row, correction, objects[i]), &text) &&
            text.len != 0) {
            json_put_name(b, objects[i]);
            json_unescape(text, b);
        }
    }
    jw_end_object(b);
}

static const char *state_name(const struct event_head *head)
{
    if (head->deleted) {
        return "deleted";
    }
    return head->quarantined ? "quarantined" : head->queued ? "queued" : "delivered";
}

static int get_event(struct call *call, struct err *e)
{
    struct event_call *c = call->state;
    int r = find_remote(call, e);

    if (r == 0 && call->scratch.len == 0 && c->queued.id != 0) {
        r = clickhouse_encode_row(&c->queued, &call->scratch, e);
    }
    if (c->remote.revision > c->head.revision) {
        c->correction = SLICE("");
    }
    event_head_merge(&c->head, &c->remote);
    if (r != 0 || c->head.event_id == 0) {
        return r != 0 ? r : not_found(e);
    }
    mutations_put_uuid(call->out, &c->uuid);
    jw_id(call->out, "event_id", c->head.event_id);
    jw_id(call->out, "revision", c->head.revision);
    jw_cstr(call->out, "state", state_name(&c->head));
    if (c->head.pending) {
        jw_cstr(call->out, "mutation", c->head.rejected ? "rejected" : "pending");
    }
    if (c->wants_content && !c->head.deleted && call->scratch.len != 0) {
        put_content(call->out, buf_slice(&call->scratch), c->correction);
    }
    return 0;
}

/* ---- changing ---- */

static int read_correction(struct call *call, struct err *e)
{
    struct event_call *c = call->state;
    struct queue_row row = {.project = SLICE("")};
    int r = correction_parse(call_input(call, "event")->text, call->arena, &row.ev, e);

    r = r != 0 ? r : clickhouse_encode_row(&row, &call->scratch, e);
    if (r != 0) {
        return r;
    }
    c->correction = slice_of(arena_copy(call->arena, buf_slice(&call->scratch)), call->scratch.len);
    if (c->correction.ptr == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a correction");
    }
    buf_clear(&call->scratch);
    return find_remote(call, e);
}

static int change_event(struct call *call, struct err *e)
{
    struct event_call *c = call->state;
    struct mutation m = {
        .uuid = c->uuid, .payload = c->correction, .deletion = call->op->method == HTTP_DELETE};
    int64_t expected = call_input(call, "expected_revision")->number;
    int r = mutation_head(call->m->store, call->project, &c->uuid, &c->remote, &c->head, e);

    if (r != 0 || c->head.event_id == 0) {
        return r != 0 ? r : not_found(e);
    }
    if (!c->head.deleted && expected != c->head.revision) {
        buf_printf(call->details, "\"current_revision\":\"%lld\"", (long long)c->head.revision);
        return err_set(e, ERR_REVISION_CONFLICT, "the event is at revision %lld, not %lld",
                       (long long)c->head.revision, (long long)expected);
    }
    r = mutations_accept(call, &c->head, &m, e);
    mutations_put_uuid(call->out, &c->uuid);
    jw_id(call->out, "revision", m.revision);
    return r;
}

#define EVENT_PATH PROJECT_PATH "/events/{uuid}"
#define UUID_FIELD PATH_FIELD(TEXT, "uuid", "The event's UUID")
#define EXPECTED_FIELD(...) \
    FIELD(ID, "expected_revision", "The event's current revision; 0 for an original", __VA_ARGS__)

static const char *const states[] = {"queued", "quarantined", "delivered", "deleted", NULL};
static const char *const mutation_states[] = {"pending", "rejected", NULL};

static const struct field content[] = {
    FIELD(TEXT, "event",
          "The event's name; a correction needs one, except for a Segment call of another type "
          "than track",
          .optional = true),
    FIELD(TEXT, "type", "Kept if a correction omits it", .optional = true),
    FIELD(TEXT, "distinct_id", "The user", .optional = true),
    FIELD(TEXT, "anonymous_id", "The user's anonymous id", .optional = true),
    FIELD(TEXT, "session_id", "The session", .optional = true),
    FIELD(TEXT, "timestamp", "RFC 3339; kept if a correction omits it", .optional = true),
    FIELD(OBJECT, "properties", "The event's properties", .optional = true),
    FIELD(OBJECT, "context", "The event's context", .optional = true),
    {0}};

static const struct field get_input[] = {UUID_FIELD, {0}};

static const struct field get_output[] = {
    FIELD(TEXT, "uuid", "The event's UUID"),
    FIELD(ID, "event_id", "The id it was given on receipt"),
    FIELD(ID, "revision", "Its newest accepted revision"),
    FIELD(TEXT, "state", "Where it is", .choices = states),
    FIELD(TEXT, "mutation", "Present until ClickHouse has this revision",
          .choices = mutation_states, .optional = true),
    FIELD(OBJECT, "event", "The content at this revision; needs query:read", .members = content,
          .optional = true),
    {0}};

static const struct field correct_input[] = {
    UUID_FIELD,
    EXPECTED_FIELD(.in = IN_BODY),
    FIELD(OBJECT, "event", "The whole new content, as a native event without uuid or message_id",
          .members = content),
    REASON_FIELD(.in = IN_BODY),
    {0}};

static const struct field delete_input[] = {
    UUID_FIELD, EXPECTED_FIELD(.in = IN_QUERY), REASON_FIELD(.in = IN_QUERY), {0}};

static const struct field change_output[] = {
    FIELD(TEXT, "uuid", "The event's UUID"), FIELD(ID, "revision", "Its new revision"), {0}};

const struct operation events_operations[] = {
    // clang-format off
    {.id = "get-event", .summary = "Show an event's state, revision and content",
     .method = HTTP_GET, .path = EVENT_PATH, .status = 200, .command = "event show",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_READ, .effect = EFFECT_READ,
     .flags = OPERATION_SLOW_WORK, .input = get_input, .output = get_output,
     .state_size = sizeof(struct event_call), .prepare = prepare_get, .work = get_event},
    {.id = "correct-event", .summary = "Replace an event's content",
     .method = HTTP_PUT, .path = EVENT_PATH, .status = 202, .command = "event correct",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK | OPERATION_VERBATIM_BODY,
     .input = correct_input, .output = change_output,
     .state_size = sizeof(struct event_call), .body_bytes_max = CORRECTION_BYTES_MAX,
     .prepare = find_local, .work = read_correction, .write = change_event,
     .reply = mutations_wake},
    {.id = "delete-event", .summary = "Delete an event permanently",
     .method = HTTP_DELETE, .path = EVENT_PATH, .status = 202, .command = "event delete",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_SLOW_WORK,
     .input = delete_input, .output = change_output,
     .state_size = sizeof(struct event_call),
     .prepare = find_local, .work = find_remote, .write = change_event, .reply = mutations_wake},
    // clang-format on
    {0}};
