/* receipts: POST /files/receipts tells a sender which files a project has, a thousand at a time.
 *
 * By ID it reveals no more than GET of each receipt and status, and needs the same key as a
 * creation only because of its cost. By name it confirms a guessed file and reveals its ID, so it
 * always needs a key. */
#include "files/ingest/receipts.h"

#include "base/log.h"
#include "files/package/deleted_project.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "files/package/name_match.h"
#include "json/field.h"
#include "json/read.h"
#include "json/writer.h"

#define CHECKSUM_PREFIX "blake3:"

constexpr uint64_t AGE_MS_MAX = 600'000;

/* ---- the request ---- */

static bool parse_id(struct slice element, struct asked_file *file)
{
    struct slice id;

    if (!json_string_raw(element, &id) || !upload_id_ok(id)) {
        return false;
    }
    memcpy(file->id, id.ptr, UPLOAD_ID_LEN);
    return true;
}

static bool parse_name(struct slice element, struct arena *arena, struct asked_file *file)
{
    const struct slice checksum = json_raw_or_empty(element, "checksum");
    char name[UPLOAD_FILENAME_MAX + 1];

    if (checksum.len != strlen(CHECKSUM_PREFIX) + BLAKE3_HEX_LEN ||
        !slice_starts(checksum, SLICE(CHECKSUM_PREFIX)) ||
        !json_member_text(element, SLICE("name"), name, sizeof name) || name[0] == '\0') {
        return false;
    }
    memcpy(file->checksum, checksum.ptr + strlen(CHECKSUM_PREFIX), BLAKE3_HEX_LEN);
    file->name = arena_copy(arena, slice_cstr(name));
    return file->name != nullptr && hex_is(slice_cstr(file->checksum));
}

static int parse_options(struct slice body, struct arena *arena, struct receipts_question *q,
                         struct err *e)
{
    char metadata[UPLOAD_METADATA_MAX + 1] = "";
    struct slice value;

    q->checks_destination = json_member(body, SLICE("destination_max_age_ms"), &value);
    if (q->checks_destination && !json_u64(value, &q->max_age_ms)) {
        return err_set(e, ERR_INVALID_REQUEST, "`destination_max_age_ms` must be a whole number");
    }
    q->max_age_ms = q->max_age_ms < AGE_MS_MAX ? q->max_age_ms : AGE_MS_MAX;
    q->finds_deleted =
        json_member(body, SLICE("find_deleted"), &value) && json_type_of(value) == JSON_TRUE;
    if (json_member(body, SLICE("metadata"), &value) &&
        !json_member_text(body, SLICE("metadata"), metadata, sizeof metadata)) {
        return err_set(e, ERR_INVALID_REQUEST, "`metadata` must be a text like Upload-Metadata");
    }
    q->metadata = slice_of(arena_copy(arena, slice_cstr(metadata)), strlen(metadata));
    return q->metadata.ptr == nullptr ? err_set(e, ERR_OVERLOADED, "out of memory for the request")
                                      : metadata_parse(q->metadata, &(struct metadata){}, e);
}

static int parse(struct slice body, struct arena *arena, struct receipts_question *q, struct err *e)
{
    struct slice files = {}, element;

    q->named.has_project =
        json_type_of(body) == JSON_OBJECT &&
        json_member_text(body, SLICE("project"), q->named.project, sizeof q->named.project);
    q->by_name = q->named.has_project && json_member(body, SLICE("files"), &files);
    if (!q->named.has_project || q->by_name == json_member(body, SLICE("object_ids"), &files)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "the body must have `project`, and either `object_ids` or `files`");
    }
    struct json_iter list = json_iter_array(files);
    while (!list.bad && json_next_element(&list, &element)) {
        list.bad = q->count == ASKED_FILES_MAX ||
                   !(q->by_name ? parse_name(element, arena, &q->files[q->count])
                                : parse_id(element, &q->files[q->count]));
        q->count++;
    }
    if (list.bad) {
        return err_set(e, ERR_INVALID_REQUEST,
                       q->by_name ? "`files` must list up to %zu objects with `name` and `checksum`"
                                  : "`object_ids` must list up to %zu IDs",
                       ASKED_FILES_MAX);
    }
    return parse_options(body, arena, q, e);
}

/* ---- finding files by name ---- */

static void take_deleted(void *ctx, const char *object_id, const char *checksum)
{
    struct receipts_question *q = ctx;

    for (struct asked_file *file = q->files; file < q->files + q->count; file++) {
        if (file->checksum[0] == checksum[0] && file->id[0] == '\0' &&
            strcmp(file->checksum, checksum) == 0) {
            memcpy(file->id, object_id, sizeof file->id);
        }
    }
}

static int find_by_name(struct receipts_question *q, struct err *e)
{
    struct artifact *a = q->op.a;
    struct name_match match = {
        .data = a->options.data, .project = q->named.project, .uploads = a->uploads};
    int r = name_match_open(&match, e);

    for (struct asked_file *file = q->files; r == 0 && file < q->files + q->count; file++) {
        r = name_match_find(&match, file->name, file->checksum, q->metadata, file->id, e);
    }
    name_match_close(&match);
    return r != 0 || !q->finds_deleted
               ? r
               : deleted_contents_each(&a->deleted, a->options.data, a->uploads, q->named.project,
                                       take_deleted, q, e);
}

/* ---- the state of a file ---- */

static struct slice keep(struct receipts_question *q, struct slice text)
{
    const char *copy = arena_copy(&q->texts, text);

    q->answer.failed = q->answer.failed || copy == nullptr;
    return copy != nullptr ? slice_of(copy, text.len) : SLICE("");
}

/* Empty unless the file's record was archived. */
static struct slice archived_receipt(struct receipts_question *q, struct op *op,
                                     struct asked_file *file)
{
    struct buf members = {};
    struct slice record, receipt = {};

    if (op->out.code == ERR_GONE && op->archived.len > 0) {
        buf_printf(&members, "{%.*s}", (int)op->archived.len, op->archived.ptr);
        if (!members.failed && json_member(buf_slice(&members), SLICE("record"), &record)) {
            file->record = keep(q, record);
            (void)json_member(file->record, SLICE("receipt"), &receipt);
        }
    }
    buf_free(&members);
    return receipt;
}

static void find_state(struct receipts_question *q, struct op *op, struct asked_file *file)
{
    const char *data = op->a->options.data, *id = file->id;
    struct file_deletion deletion = {};
    struct err e = {};
    bool marked = given_up_has(data, id), deleted = marked && file_is_deleted(data, id);
    bool described = deleted && file_deletion_read(data, id, &deletion, &e) == 0;
    int found = find_upload(op);
    struct slice receipt = found == FOUND_ACCEPTED
                               ? keep(q, slice_of(op->out.receipt.json, op->out.receipt.json_len))
                               : archived_receipt(q, op, file);
    bool unknown =
        found == 0 || found == ERR_UPLOAD_NOT_FOUND || (found == ERR_GONE && op->archived.len == 0);
    /* A deletion with a damaged marker is still honoured. */
    uint64_t accepted_at = described ? deletion.accepted_at : UINT32_MAX;

    if (receipt.len > 0) {
        (void)json_field_u64(receipt, "accepted_at", &accepted_at);
    }
    int owned = described && deletion.with_project
                    ? ERR_NOT_FOUND
                    : deleted_project_check_file(data, q->named.project, (int64_t)accepted_at, &e);
    withhold_receipt(op);
    bool withheld = found == FOUND_ACCEPTED && !op->out.accepted;
    bool lost = withheld && op->out.code == ERR_GONE;
    if (owned == ERR_NOT_FOUND || (!deleted && (marked || unknown || lost))) {
        file->state = ASKED_ABSENT;
    } else if (owned == 0 && receipt.len > 0 && !withheld) {
        file->state = deleted ? ASKED_DELETED : ASKED_ACCEPTED;
        file->receipt = receipt;
    } else if (deleted) {
        file->state = ASKED_DELETED;
    } else {
        file->state = ASKED_UNAVAILABLE;
        file->is_withheld = op->out.withheld;
        file->message =
            withheld ? keep(q, slice_cstr(op->out.text)).ptr : "its records cannot be read";
    }
}

/* ---- the response ---- */

static void put_file(struct receipts_question *q, const struct asked_file *file)
{
    static const char *const states[] = {[ASKED_ABSENT] = "absent",
                                         [ASKED_ACCEPTED] = "accepted",
                                         [ASKED_DELETED] = "deleted",
                                         [ASKED_UNAVAILABLE] = "unavailable"};
    struct buf *out = &q->answer;

    jw_object(out, nullptr);
    jw_cstr(out, "state", states[file->state]);
    if (file->state != ASKED_ABSENT && q->by_name) {
        jw_cstr(out, "object_id", file->id);
    }
    if (file->state != ASKED_ABSENT && file->receipt.len > 0) {
        jw_raw(out, "receipt", file->receipt);
    }
    if (file->destination != nullptr) {
        jw_cstr(out, "destination", file->destination);
    }
    if (file->is_withheld) {
        jw_bool(out, "withheld", true);
    }
    if (file->message != nullptr) {
        jw_cstr(out, "message", file->message);
    }
    jw_end_object(out);
}

static int examine(struct receipts_question *q, struct err *e)
{
    int r = q->by_name ? find_by_name(q, e) : 0;

    for (struct asked_file *file = q->files; r == 0 && file < q->files + q->count; file++) {
        if (file->id[0] != '\0') {
            struct op one = {.a = q->op.a, .asks = true};

            memcpy(one.holder.id, file->id, sizeof one.holder.id);
            find_state(q, &one, file);
            buf_free(&one.archived);
        }
    }
    return r != 0 ? r : receipts_check_deliveries(q, e);
}

static void work(void *ctx, [[maybe_unused]] struct http_body *body)
{
    struct receipts_question *q = ctx;
    struct err e = {};

    if (q->op.brief) {
        (void)err_set(&q->failure, ERR_UPLOADS_BUSY, "too many such requests; retry later");
        return;
    }
    if (examine(q, &e) != 0) {
        log_line(LOG_WARN, "artifact", "cannot tell a sender which files there are: %s", e.text);
        (void)err_set(&q->failure, ERR_UPLOADS_BUSY,
                      "the records of files cannot be read now; retry later");
        return;
    }
    jw_object(&q->answer, nullptr);
    jw_array(&q->answer, "files");
    for (size_t i = 0; i < q->count; i++) {
        put_file(q, &q->files[i]);
    }
    jw_end_array(&q->answer);
    jw_end_object(&q->answer);
    if (q->answer.failed) {
        (void)err_set(&q->failure, ERR_OVERLOADED, "out of memory for the response");
    }
}

static void done(void *ctx, struct http_request *req)
{
    struct receipts_question *q = ctx;

    op_end(&q->op);
    if (q->failure.code != 0) {
        http_add_header(req, "Retry-After", SLICE("1"));
        answer_refuse(req, &q->failure);
    } else {
        http_answer(req, 200, "application/json", buf_slice(&q->answer));
    }
    buf_free(&q->answer);
    arena_free(&q->texts);
}

void artifact_receipts(void *door, struct http_request *req)
{
    struct receipts_question *q = arena_calloc(http_arena(req), 1, sizeof *q);
    struct err e = {};

    if (q == nullptr) {
        http_answer_error(req, ERR_OVERLOADED, "out of memory for the request", (struct slice){});
    } else if (parse(http_body(req), http_arena(req), q, &e) != 0 ||
               artifact_check_project(door, req, &q->named, false, &e) != 0 ||
               (q->by_name && artifact_check_key(door, req, q->named.project, &e) != 0)) {
        answer_refuse(req, &e);
    } else {
        q->op = (struct op){.a = door, .asks = true};
        (void)op_start(&q->op, req, work, done);
    }
}
