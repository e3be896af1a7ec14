/* GET /api/v1/deliveries: packages and their deliveries, page by page; with state=verified the feed
 * of what is verified.
 *
 * A worker reads one snapshot of delivery.sqlite, for about a second or 8 MiB at most. */
#include "api/api.h"

#include "files/package/delivery.h"

static void put_time(struct buf *b, const char *name, int64_t seconds)
{
    if (seconds > 0) {
        jw_time(b, name, seconds * 1000);
    }
}

static void put_some(struct buf *b, const char *name, const char *text)
{
    if (text[0] != '\0') {
        jw_cstr(b, name, text);
    }
}

static void put_package(struct buf *b, const struct delivery_view *v)
{
    jw_object(b, "package");
    jw_cstr(b, "packager", v->packager);
    jw_cstr(b, "state", v->package_state);
    jw_uint(b, "member_count", v->members);
    jw_uint(b, "build_attempts", v->build_attempts);
    put_time(b, "next_build_at", v->next_build_at);
    put_some(b, "build_error", v->build_error);
    put_time(b, "created_at", v->created_at);
    put_time(b, "updated_at", v->updated_at);
    put_time(b, "sealed_at", v->sealed_at);
    if (v->member_list.len > 0) {
        json_put_name(b, "members");
        buf_put_slice(b, v->member_list);
    }
    if (v->file_count == DELIVERY_FILES_MAX) {
        jw_cstr(b, "manifest_filename", v->file[1].name);
    }
    jw_end_object(b);
}

static void put_row(struct buf *b, const struct delivery_view *v)
{
    bool merged = v->member_list.len > 0;

    jw_object(b, NULL);
    jw_cstr(b, "object_id", v->object_id);
    jw_cstr(b, "package_id", v->package_id);
    jw_cstr(b, "project", v->project);
    /* Of a merged package: its size, and of its artifacts only the first one's id and time. */
    if (!merged || v->members == 1) {
        put_some(b, "filename", v->filename);
    }
    jw_uint(b, "size_bytes", v->package_bytes);
    if (!merged) {
        json_put_name(b, "checksum");
        buf_printf(b, "\"blake3:%s\"", v->checksum);
    }
    put_time(b, "accepted_at", v->accepted_at);
    jw_cstr(b, "state", delivery_state_name(v->state));
    jw_uint(b, "attempts", v->attempts);
    put_time(b, "next_attempt_at", v->next_attempt_at);
    put_some(b, "error", v->error);
    put_some(b, "way_out", v->way_out);
    if (v->late) {
        jw_bool(b, "late", true);
    }
    put_some(b, "sink", v->sink);
    put_some(b, "identifier", v->identifier);
    manage_put_files(b, v);
    put_time(b, "updated_at", v->delivery_updated_at);
    put_time(b, "sent_at", v->sent_at);
    put_time(b, "verified_at", v->verified_at);
    put_time(b, v->purged_at != 0 ? "purged_at" : "purge_after",
             v->purged_at != 0 ? v->purged_at : v->purge_at);
    put_some(b, "purge_error", v->purge_error);
    put_package(b, v);
    jw_end_object(b);
}

static bool add_row(void *ctx, const struct delivery_view *v)
{
    struct buf *out = ctx;

    if (out->len >= CALL_PAGE_BYTES) {
        return false;
    }
    put_row(out, v);
    return true;
}

#define STATES "pending, sending, sent, verified, retry_wait, parked"

static int list_deliveries(struct call *call, struct err *e)
{
    const struct input *state = call_input(call, "state");
    struct delivery_page page = {0};
    struct delivery_query q = {.limit = (unsigned)call_input(call, "limit")->number,
                               .after = call_input(call, "after")->text,
                               .project = call_input(call, "project")->text.ptr,
                               .name = call_input(call, "name")->text.ptr,
                               .newest_first = call_input(call, "newest_first")->number != 0,
                               .by_state = state->given};

    if (q.by_state && delivery_state_of(state->text, &q.state, e) != 0) {
        return err_set(e, ERR_INVALID_REQUEST, "state: must be one of " STATES);
    }
    if (!caller_is_granted(call->caller, SCOPE_INSTANCE_ADMIN)) {
        if (q.project != NULL && strcmp(q.project, call->caller->project_name) != 0) {
            return err_set(e, ERR_FORBIDDEN, "this key belongs to a different project");
        }
        q.project = call->caller->project_name;
    }
    jw_array(call->out, "deliveries");
    int r = delivery_page_read(call->m->data, &q, add_row, call->out, &page, e);
    jw_end_array(call->out);
    jw_cstr(call->out, "next_after", page.next[0] != '\0' ? page.next : NULL);
    jw_bool(call->out, "more", page.more);
    if (page.restarted) {
        jw_bool(call->out, "restarted", true);
    }
    return r;
}

static const struct field delivery[] = {
    FIELD(TEXT, "object_id", "The file's id, or that of a package's first file"),
    FIELD(TEXT, "package_id", "The package's id"),
    FIELD(TEXT, "project", "Its project"),
    FIELD(TEXT, "filename", "Absent for a package of several files", .optional = true),
    FIELD(INT, "size_bytes", "The package's size"),
    FIELD(TEXT, "checksum", "Absent for merged packages", .optional = true),
    FIELD(TIME, "accepted_at", "When the file was accepted", .optional = true),
    FIELD(TEXT, "state", "One of " STATES),
    FIELD(INT, "attempts", "Delivery attempts so far"),
    FIELD(TIME, "next_attempt_at", "When the next attempt is due", .optional = true),
    FIELD(TEXT, "error", "The last failure", .optional = true),
    FIELD(TEXT, "way_out", "How to resolve it", .optional = true),
    FIELD(BOOL, "late", "Verification is overdue", .optional = true),
    FIELD(TEXT, "sink", "The kind of destination", .optional = true),
    FIELD(TEXT, "identifier", "The folder or item at the destination", .optional = true),
    FIELD(OBJECTS, "files", "Name, size and MD5 of each file at the destination"),
    FIELD(TIME, "updated_at", "When the delivery last changed", .optional = true),
    FIELD(TIME, "sent_at", "When it was sent", .optional = true),
    FIELD(TIME, "verified_at", "When it was verified", .optional = true),
    FIELD(TIME, "purge_after", "When the local copy is due for removal", .optional = true),
    FIELD(TIME, "purged_at", "When the local copy was removed", .optional = true),
    FIELD(TEXT, "purge_error", "Why removing it failed", .optional = true),
    FIELD(OBJECT, "package",
          "Packager, build state and members; those that `name` finds have a filename and "
          "accepted_at"),
    {0}};

static const struct field input[] = {
    LIMIT_FIELD,
    QUERY_FIELD(BOOL, "newest_first", "List the newest first", .optional = true),
    QUERY_FIELD(TEXT, "after", "next_after of the previous page", .optional = true),
    QUERY_FIELD(TEXT, "project", "Only this project", .optional = true),
    QUERY_FIELD(TEXT, "name",
                "Only files whose name contains these bytes, in any ASCII case. An accent has two "
                "encodings, so search by an ASCII part",
                .max = 1024, .optional = true),
    QUERY_FIELD(TEXT, "state", "Only one of " STATES, .optional = true),
    {0}};

static const struct field output[] = {
    FIELD(OBJECTS, "deliveries", "Oldest first; with state=verified, in order of verification",
          .members = delivery),
    FIELD(TEXT, "next_after", "Where to continue", .nullable = true),
    FIELD(BOOL, "more", "Whether more is available now, even if this page is empty"),
    FIELD(BOOL, "restarted", "The index was rebuilt, so the feed starts again", .optional = true),
    {0}};

const struct operation deliveries_operations[] = {
    // clang-format off
    {.id = "list-deliveries", .summary = "List accepted files and the state of their delivery",
     .method = HTTP_GET, .path = "/api/v1/deliveries", .status = 200, .command = "deliveries",
     .access = ACCESS_FILTERED, .scopes = SCOPE_DELIVERIES_READ, .effect = EFFECT_READ,
     .flags = OPERATION_WITHOUT_STORE,
     .input = input, .output = output, .cursor = "after", .work = list_deliveries},
    // clang-format on
    {0}};
