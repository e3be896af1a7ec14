/* receipts: POST /files/receipts tells a sender which of its earlier uploads a project still has,
 * so that `put` notices a restored server or a recreated project without a request for each file.
 *
 * It reveals no more than GET of each receipt. It needs the same key as a creation only because one
 * request can cost a thousand look-ups. It writes nothing. */
#include "files/ingest/internal.h"
#include "files/package/deleted_project.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "json/field.h"
#include "json/read.h"
#include "json/writer.h"

constexpr unsigned IDS_MAX = 1000;

struct question {
    struct op op; /* first, because the request's thread gets a pointer to it */
    struct metadata named;
    unsigned count;
    char ids[IDS_MAX][UPLOAD_ID_LEN + 1];
    struct buf answer;
    struct err failure;
};

static int parse(struct slice body, struct question *q, struct err *e)
{
    struct slice ids = {}, element, id;

    q->named.has_project =
        json_type_of(body) == JSON_OBJECT &&
        json_member_text(body, SLICE("project"), q->named.project, sizeof q->named.project);
    if (!q->named.has_project || !json_member(body, SLICE("object_ids"), &ids)) {
        return err_set(e, ERR_INVALID_REQUEST, "the body must have `project` and `object_ids`");
    }
    struct json_iter list = json_iter_array(ids);
    while (json_next_element(&list, &element)) {
        if (q->count == IDS_MAX || !json_string_raw(element, &id) || !upload_id_ok(id)) {
            list.bad = true;
            break;
        }
        memcpy(q->ids[q->count++], id.ptr, UPLOAD_ID_LEN);
    }
    if (list.bad) {
        return err_set(e, ERR_INVALID_REQUEST, "`object_ids` must list up to %u IDs", IDS_MAX);
    }
    return 0;
}

static void put_state(struct buf *out, const char *state, const char *message)
{
    jw_object(out, nullptr);
    jw_cstr(out, "state", state);
    if (message != nullptr) {
        jw_cstr(out, "message", message);
    }
    jw_end_object(out);
}

/* Empty unless the file's record was archived. */
static struct slice archived_receipt(struct op *op, struct buf *members)
{
    struct slice record, receipt = {};

    if (op->out.code == ERR_GONE && op->archived.len > 0) {
        buf_printf(members, "{%.*s}", (int)op->archived.len, op->archived.ptr);
        if (json_member(buf_slice(members), SLICE("record"), &record)) {
            (void)json_member(record, SLICE("receipt"), &receipt);
        }
    }
    return receipt;
}

static void put_file(struct question *q, struct op *op, struct buf *scratch)
{
    const char *data = op->a->options.data, *id = op->holder.id;
    struct file_deletion deletion = {};
    struct err e = {};
    bool marked = given_up_has(data, id), deleted = marked && file_is_deleted(data, id);
    int found = find_upload(op);
    struct slice receipt = found == FOUND_ACCEPTED
                               ? slice_of(op->out.receipt.json, op->out.receipt.json_len)
                               : archived_receipt(op, scratch);
    bool unknown =
        found == 0 || found == ERR_UPLOAD_NOT_FOUND || (found == ERR_GONE && op->archived.len == 0);
    uint64_t accepted_at = UINT32_MAX; /* a deletion with a damaged marker is still honoured */

    if (receipt.len > 0) {
        (void)json_field_u64(receipt, "accepted_at", &accepted_at);
    } else if (deleted && file_deletion_read(data, id, &deletion, &e) == 0) {
        accepted_at = deletion.accepted_at;
    }
    int owned = deleted_project_check_file(data, q->named.project, (int64_t)accepted_at, &e);
    withhold_receipt(op);
    bool withheld = found == FOUND_ACCEPTED && !op->out.accepted;
    if (owned == ERR_NOT_FOUND || (!deleted && (marked || unknown))) {
        put_state(&q->answer, "absent", nullptr);
    } else if (owned == 0 && receipt.len > 0 && !withheld) {
        jw_object(&q->answer, nullptr);
        jw_cstr(&q->answer, "state", deleted ? "deleted" : "accepted");
        jw_raw(&q->answer, "receipt", receipt);
        jw_end_object(&q->answer);
    } else if (deleted) {
        put_state(&q->answer, "deleted", nullptr);
    } else {
        put_state(&q->answer, "unavailable",
                  withheld ? op->out.text : "its records cannot be read");
    }
}

static void work(void *ctx, [[maybe_unused]] struct http_body *body)
{
    struct question *q = ctx;
    struct buf scratch = {};

    if (q->op.brief) {
        (void)err_set(&q->failure, ERR_UPLOADS_BUSY, "too many such requests; retry later");
        return;
    }
    jw_object(&q->answer, nullptr);
    jw_array(&q->answer, "files");
    for (unsigned i = 0; i < q->count; i++) {
        struct op one = {.a = q->op.a, .asks = true};

        memcpy(one.holder.id, q->ids[i], sizeof one.holder.id);
        buf_clear(&scratch);
        put_file(q, &one, &scratch);
        buf_free(&one.archived);
    }
    jw_end_array(&q->answer);
    jw_end_object(&q->answer);
    buf_free(&scratch);
    if (q->answer.failed) {
        (void)err_set(&q->failure, ERR_OVERLOADED, "out of memory for the response");
    }
}

static void done(void *ctx, struct http_request *req)
{
    struct question *q = ctx;

    op_end(&q->op);
    if (q->failure.code != 0) {
        http_add_header(req, "Retry-After", SLICE("1"));
        answer_refuse(req, &q->failure);
    } else {
        http_answer(req, 200, "application/json", buf_slice(&q->answer));
    }
    buf_free(&q->answer);
}

void artifact_receipts(void *door, struct http_request *req)
{
    struct question *q = arena_calloc(http_arena(req), 1, sizeof *q);
    struct err e = {};

    if (q == nullptr) {
        http_answer_error(req, ERR_OVERLOADED, "out of memory for the request", (struct slice){});
    } else if (parse(http_body(req), q, &e) != 0 ||
               artifact_check_project(door, req, &q->named, false, &e) != 0) {
        answer_refuse(req, &e);
    } else {
        q->op = (struct op){.a = door, .asks = true};
        (void)op_start(&q->op, req, work, done);
    }
}
