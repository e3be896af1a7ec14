/* GET /api/v1/projects/{id}/rejected: invalid events and refused requests, oldest
 * first, paged by id. A worker reads them; a page ends after `limit` entries or 8 MiB.
 *
 * The text of such an event may be any bytes. It is shown as a string with what is no UTF-8
 * replaced, and then once more, exactly, in base64. */
#include "api/api.h"

#include "base/base64.h"
#include "store/rejected.h"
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
    // clang-format on
    {0}};
