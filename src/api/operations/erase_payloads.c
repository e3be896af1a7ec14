/* Erasing the payloads of history events. */
#include "api/api.h"

#include "cluster/node.h"
#include "history/ingest/erase.h"
#include "history/journal/read.h"
#include "history/journal/seal/eraser.h"

struct request {
    struct history_erasure job;
    struct uuid ids[ERASURE_IDS_MAX];
};

static void recorded(void *ctx, const struct uuid *id, const struct err *e)
{
    struct call *call = ctx;
    char text[UUID_TEXT_LEN];

    if (e != NULL) {
        call->result.message = e->text;
        call_resume(call, e->code, e);
        return;
    }
    uuid_text(text, id);
    jw_text(call->out, "erasure_event_id", slice_of(text, sizeof text));
    call_resume(call, 0, NULL);
}

static int request_erasure(struct call *call, struct err *e)
{
    struct request *r = call->state;
    struct json_iter it = json_iter_array(call_input(call, "event_ids")->text);
    struct erasure_ids set = {r->ids, 0};
    struct slice item, text;

    while (json_next_element(&it, &item)) {
        if (!json_string_raw(item, &text) || !uuid7_parse(text, &set.ids[set.count++])) {
            return err_set(e, ERR_INVALID_REQUEST, "event_ids must hold lower-case UUIDv7 values");
        }
    }
    if (set.count == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "event_ids must not be empty");
    }
    erasure_sort(&set);
    struct slice allowed = auth_sources(call->m->store, call->caller);
    if (allowed.ptr != nullptr && (allowed.ptr = arena_copy(call->arena, allowed)) == nullptr) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the key's sources");
    }
    r->job =
        (struct history_erasure){.set = set, .allowed = allowed, .done = recorded, .ctx = call};
    history_erase(call->m->history, call->request.carrier, &r->job);
    return CALL_PENDING;
}

static int find_erasure(struct call *call, struct err *e)
{
    struct uuid *id = call->state;
    struct journal_reader *reader;
    struct line l;
    int r = uuid7_parse(call_input(call, "erasure_event_id")->text, id)
                ? journal_reader_open_at(call->m->journal, id, &reader, &l, e)
                : ERR_NOT_FOUND;

    if (r == 0) {
        r = erasure_is_request(&l) ? 0 : ERR_NOT_FOUND;
        journal_reader_close(reader);
    }
    return r == ERR_NOT_FOUND ? err_set(e, r, "there is no such erasure") : r;
}

static int show_erasure(struct call *call, struct err *e)
{
    const struct uuid *id = call->state;
    struct erasure_progress p;

    (void)e;
    journal_get_erasures(call->m->journal, &p);
    if (call->m->node != NULL && uuid_cmp(id, &p.applied) <= 0) {
        node_get_erasures(call->m->node, &p);
    }
    bool erased = uuid_cmp(id, &p.applied) <= 0;
    /* The cause can name the server's files. */
    const char *cause = caller_has(call->caller, SCOPE_INSTANCE_ADMIN)
                            ? p.error
                            : "the last attempt failed; `tallyman status` on the server says why";
    jw_text(call->out, "erasure_event_id", call_input(call, "erasure_event_id")->text);
    jw_cstr(call->out, "state", erased ? "erased" : "pending");
    jw_cstr(call->out, "error", erased || p.error[0] == '\0' ? NULL : cause);
    return 0;
}

#define ID_HELP "The id of the event that records the erasure"

#define SCOPES_ERASING (SCOPE_HISTORY_ERASE | SCOPE_INSTANCE_ADMIN)

static const struct field status[] = {
    FIELD(TEXT, "erasure_event_id", ID_HELP),
    FIELD(TEXT, "state", "pending, or erased once the payloads are gone"),
    FIELD(TEXT, "error", "Why it is still pending; the server retries", .nullable = true),
    {0}};

const struct operation erasures_operations[] = {
    // clang-format off
    {.id = "erase-payloads", .summary = "Erase the payloads of up to 1,000 history events",
     .method = HTTP_POST, .path = "/api/v1/erasures", .status = 202,
     .access = ACCESS_INSTANCE, .scopes = SCOPES_ERASING, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_IDEMPOTENT | OPERATION_WITHOUT_STORE,
     .input = FIELDS(FIELD(TEXTS, "event_ids", "The events' ids", .max = ERASURE_IDS_MAX)),
     .output = FIELDS(FIELD(TEXT, "erasure_event_id", ID_HELP)),
     .state_size = sizeof(struct request), .prepare = request_erasure},
    {.id = "get-erasure", .summary = "Show whether the payloads of an erasure are gone",
     .method = HTTP_GET, .path = "/api/v1/erasures/{erasure_event_id}", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPES_ERASING, .effect = EFFECT_READ,
     .flags = OPERATION_WITHOUT_STORE,
     .input = FIELDS(PATH_FIELD(TEXT, "erasure_event_id", ID_HELP)), .output = status,
     .state_size = sizeof(struct uuid), .work = find_erasure, .reply = show_erasure},
    // clang-format on
    {0}};
