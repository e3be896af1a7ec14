/* GET /api/v1/projects/{id}/rejected: invalid events and refused requests, oldest
 * first, paged by id. A worker reads them; a page ends after `limit` entries or 8 MiB.
 *
 * The text of such an event may be any bytes. It is shown as a string with what is no UTF-8
 * replaced, and then once more, exactly, in base64.
 *
 * A retry removes its entry in the commit that stores its events, so it succeeds only once. */
#include "api/api.h"

#include "base/base64.h"
#include "events/ingest/resubmit.h"
#include "store/mutations/erase.h"
#include "store/queue/rejected.h"
#include "store/sql.h"

static int add_row(void *ctx, const struct queue_rejected_row *row)
{
    struct call *call = ctx;
    struct buf *b = call->out;

    if (!call_page_add(call, row->id)) {
        return 1;
    }
    jw_object(b, NULL);
    jw_id(b, "id", row->id);
    jw_time(b, "received_at", row->r.received_ms);
    jw_uint(b, "index", row->r.index);
    jw_text(b, "door", row->r.door);
    jw_text(b, "reason", row->r.reason);
    jw_text(b, "text", row->r.text);
    if (!utf8_valid(row->r.text, NULL)) {
        json_put_name(b, "text_base64");
        buf_put_char(b, '"');
        base64_put(b, row->r.text, BASE64_STANDARD_PADDED);
        buf_put_char(b, '"');
    }
    jw_end_object(b);
    return 0;
}

static int list_rejected(struct call *call, struct err *e)
{
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    if (r != 0) {
        return r;
    }
    jw_array(call->out, "rejected");
    bool newest = call_input(call, "newest_first")->number != 0;
    r = (newest ? queue_list_rejected_newest : queue_list_rejected)(
        reader, call->project, call_input(call, "after_id")->number,
        (uint32_t)call_input(call, "limit")->number + 1, add_row, call, e);
    call_page_end(call);
    return r < 0 ? r : 0;
}

struct clearing {
    int64_t through_id, removed;
};

/* Entries that arrive during the request stay, so that it ends under any load. */
static int prepare_clear(struct call *call, struct err *e)
{
    struct clearing *c = call->state;
    const struct input *through = call_input(call, "through_id");

    return sql_numbers(store_db(call->m->store), "SELECT max(id) FROM rejected WHERE id <= ?1",
                       SQL_ARGS(SQL_INT(through->given ? through->number : INT64_MAX)),
                       &c->through_id, e);
}

static int clear_rejected(struct call *call, struct err *e)
{
    struct clearing *c = call->state;
    int r = rejected_clear(call->m->store, call->project, c->through_id, &c->removed, e);

    if (r == 0) {
        jw_uint(call->out, "removed", (uint64_t)c->removed);
    }
    return r;
}

#define NO_ENTRY "there is no such rejected entry"

static int delete_entry(struct call *call, struct err *e)
{
    int64_t id = call_input(call, "entry_id")->number;
    int r = erase_remove_rejected(call->m->store, call->project, id, e);

    return r == 0 ? err_set(e, ERR_NOT_FOUND, NO_ENTRY) : r < 0 ? r : 0;
}

static int take_entry(void *ctx, struct store *store, struct err *e)
{
    struct call *call = ctx;

    return auth_is_current(store, call->caller)
               ? delete_entry(call, e)
               : err_set(e, ERR_UNAUTHORIZED, "the credential was revoked");
}

static void finish_retry(void *ctx, int code, const struct err *e)
{
    struct call *call = ctx;
    const struct resubmission *retry = call->state;

    jw_uint(call->out, "accepted", retry->accepted);
    jw_uint(call->out, "duplicates", retry->duplicates);
    call_resume(call, code, e);
}

static int prepare_retry(struct call *call, struct err *e)
{
    const struct input *content = call_input(call, "content"), *source = call_input(call, "source");
    struct resubmission *retry = call->state;

    if (source->given && !control_is_key_name(source->text)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "source must be 1 to %d letters, digits, '_', '.' and '-'", KEY_NAME_MAX);
    }
    *retry = (struct resubmission){.project = *call_project(call),
                                   .source = source->text,
                                   .caller = slice_cstr(call->caller->name),
                                   .before_store = take_entry,
                                   .done = finish_retry,
                                   .ctx = call};
    int r = rejected_read(call->m->store, call->project, call_input(call, "entry_id")->number,
                          &call->scratch, &retry->entry, e);
    if (r <= 0) {
        return r < 0 ? r : err_set(e, ERR_NOT_FOUND, NO_ENTRY);
    }
    if (content->given) {
        retry->entry.text = content->text;
    } else if (retry->entry.text.len == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "the entry's body was not kept; give its content");
    }
    r = resubmit_start(call->m->capture, call->request.carrier, retry, e);
    return r != 0 ? r : CALL_PENDING;
}

#define ENTRY_PATH  PROJECT_PATH "/rejected/{entry_id}"
#define ENTRY_FIELD PATH_FIELD(ID, "entry_id", "The entry's id, as listed")

static const struct field retry_input[] = {
    ENTRY_FIELD,
    FIELD(OBJECT, "content", "Replaces the entry's text, in the same protocol", .optional = true),
    FIELD(TEXT, "source", "The events' source, if the project has several", .optional = true),
    {0}};

static const struct field clear_input[] = {
    QUERY_FIELD(ID, "through_id", "Keep the entries after this one", .optional = true), {0}};

static const struct field event[] = {
    FIELD(ID, "id", "The entry's id"),
    FIELD(TIME, "received_at", "When its batch arrived"),
    FIELD(INT, "index", "Its position in the batch"),
    FIELD(TEXT, "door", "The protocol it was sent with"),
    FIELD(TEXT, "reason", "Why it was rejected"),
    FIELD(TEXT, "text", "The event as it was sent, or the body of a refused request"),
    FIELD(TEXT, "text_base64", "Its exact bytes, if they are not UTF-8", .optional = true),
    {0}};

static const struct field input[] = {
    LIMIT_FIELD,
    QUERY_FIELD(BOOL, "newest_first", "List the newest first", .optional = true),
    QUERY_FIELD(ID, "after_id", "Start after this entry", .fallback = "0"),
    {0}};

static const struct field output[] = {
    FIELD(OBJECTS, "rejected", "Oldest first", .members = event),
    FIELD(ID, "next_after_id", "Null on the last page", .nullable = true),
    {0}};

const struct operation rejected_operations[] = {
    // clang-format off
    {.id = "list-rejected-events", .summary = "List invalid events and refused requests",
     .method = HTTP_GET, .path = PROJECT_PATH "/rejected", .status = 200, .command = "rejected",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_READ, .effect = EFFECT_READ,
     .input = input, .output = output, .cursor = "after_id", .work = list_rejected},
    {.id = "clear-rejected-events", .summary = "Remove entries from the rejected list",
     .method = HTTP_DELETE, .path = PROJECT_PATH "/rejected", .status = 200,
     .command = "rejected clear",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_BACKGROUND, .input = clear_input,
     .output = FIELDS(FIELD(INT, "removed", "The number of entries removed")),
     .state_size = sizeof(struct clearing), .prepare = prepare_clear, .write = clear_rejected},
    {.id = "retry-rejected-event", .summary = "Submit a rejected entry again, optionally corrected",
     .method = HTTP_POST, .path = ENTRY_PATH "/retry", .status = 200, .command = "rejected retry",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .flags = OPERATION_VERBATIM_BODY, .body_bytes_max = 2u << 20, .input = retry_input,
     .output = FIELDS(FIELD(INT, "accepted", "New events stored"),
                      FIELD(INT, "duplicates", "Events that were already known")),
     .state_size = sizeof(struct resubmission), .prepare = prepare_retry},
    {.id = "delete-rejected-event", .summary = "Remove one entry from the rejected list",
     .method = HTTP_DELETE, .path = ENTRY_PATH, .status = 204, .command = "rejected delete",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(ENTRY_FIELD), .write = delete_entry},
    // clang-format on
    {0}};
