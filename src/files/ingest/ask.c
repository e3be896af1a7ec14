/* ask: HEAD and GET on /files/ID, which answer alike (a cache that makes one of the other changes
 * nothing, cases T13), and GET on /api/v1/receipts/ID.
 *
 * Both finish an acceptance that was interrupted. HEAD of an upload that is known is 200, 404 or
 * 410, never a 5xx: clients would throw away all of their progress (spec/client-wire.md 6). What a
 * failing disk keeps from being known is told as less: an offset that is too low costs one 409.
 *
 *   receipt                    HEAD 200, offset = length, Artifact-Receipt     GET 200
 *   receipt withheld           HEAD 200, offset = length - 1                   503
 *   refused, or archived       410                                             410
 *   somebody is writing it     200, what is synced                             409
 *   complete, not accepted     accepted first; else 200 below the length       the same; else 409
 *   else                       200, what is synced                             409
 *
 * A brief answer (artifact.c) is what the files say: it waits for nobody and finishes nothing.
 */
#include <stdio.h>
#include <string.h>

#include "base/ensure.h"
#include "base/log.h"
#include "base/note.h"
#include "files/ingest/internal.h"
#include "files/package/deleted_project.h"
#include "files/package/given_up.h"
#include "os/os.h"
#include "json/read.h"

static struct slice id_of(const struct op *op)
{
    return slice_of(op->holder.id, UPLOAD_ID_LEN);
}

static void tell_offset(struct op *op, uint64_t offset, int64_t activity_ms)
{
    op->out.has_offset = true;
    op->out.offset = offset;
    op->out.expires_ms = expires_from(op->a, activity_ms);
}

/* What ID.state says, or less. */
static uint64_t saved_offset(const struct op *op)
{
    struct err e = {0};
    uint64_t offset = 0;
    ensure(op->has_info);
    if (upload_synced_offset(op->a->uploads, id_of(op), &offset, &e) != 0) {
        log_line(LOG_WARN, "artifact", "upload %.8s: %s", op->holder.id, e.text);
        return 0;
    }
    return offset < op->info.size || offset == 0 || op->info.is_part ? offset : op->info.size - 1;
}

/* No failure any more: what the upload was declared as is known. */
static void tell_less(struct op *op, uint64_t offset)
{
    op->out = (struct outcome){0};
    tell_offset(op, offset, cleaner_activity_ms(op->a, op->holder.id));
}

static void ask_open(struct op *op)
{
    struct upload *u = NULL;
    int r = find_open(op, &u);
    if (r == 0 && atomic_load(&u->synced) == u->info.size && !u->info.is_part) {
        r = find_accept(op->a, u, &op->out);
        if (r == ERR_CHECKSUM_MISMATCH || r == ERR_GONE) {
            op->out.code = ERR_GONE; /* as it will be from now on */
        } else if (r != 0) {
            tell_less(op, upload_promised(u));
        }
    } else if (r == 0) {
        tell_offset(op, upload_promised(u), cleaner_activity_ms(op->a, op->holder.id));
    } else if (r != ERR_UPLOAD_NOT_FOUND && r != ERR_GONE) {
        tell_less(op, saved_offset(op));
    }
    upload_close(u);
    registry_leave(&op->a->registry, &op->holder);
}

static void hide_deleted_metadata(struct op *op, int64_t accepted_at)
{
    if (op->head && op->has_info &&
        deleted_project_hides_file(op->a->options.data, op->info.project, accepted_at)) {
        op->info.metadata[0] = '\0';
    }
}

/* HEAD, and the receipt, or what would say that there is none, cannot be read. A receipt that is
 * there and damaged is an acceptance all the same. */
static void ask_blind(struct op *op, int code)
{
    struct err e = {0};
    if (!op->has_info && upload_load(op->a->uploads, id_of(op), &op->info, &e) != 0) {
        return;
    }
    op->has_info = true;
    hide_deleted_metadata(op, op->info.created_ms / 1000);
    bool accepted =
        code == ERR_CORRUPT && op->info.size != UPLOAD_SIZE_DEFERRED && !op->info.withhold_receipt;
    tell_less(op, accepted ? op->info.size : saved_offset(op));
}

/* True: an upload without a receipt. Anything else is the answer. */
static bool is_partial(struct op *op)
{
    int r = find_upload(op);
    if (r == FOUND_ACCEPTED) {
        hide_deleted_metadata(op, op->out.receipt.accepted_at);
    } else if (r != ERR_UPLOAD_NOT_FOUND && r != ERR_GONE && op->head) {
        ask_blind(op, r);
    }
    return r == 0;
}

/* Nobody else has it; or nobody is waited for, and what is synced is told. */
static void ask_held(struct op *op)
{
    bool partial = is_partial(op);
    if (partial && op->brief) {
        tell_offset(op, saved_offset(op), cleaner_activity_ms(op->a, op->holder.id));
    } else if (partial) {
        ask_open(op);
    }
    registry_leave(&op->a->registry, &op->holder);
}

static void ask_live(struct op *op, struct holder_seen *seen)
{
    if (seen->open) {
        op->info = seen->info;
        op->has_info = true;
        tell_offset(op, seen->told, (int64_t)os_clock_real_ms());
        return;
    }
    /* It is being opened, or removed, for long: what its files say. */
    if (is_partial(op)) {
        tell_offset(op, saved_offset(op), (int64_t)os_clock_real_ms());
    }
}

static void ask_work(void *ctx, struct http_body *body)
{
    struct op *op = ctx;
    struct holder_seen seen = {.open = false};
    (void)body;
    op->given_up = op->head && given_up_has(op->a->options.data, op->holder.id);
    if (op->given_up) { /* a client that resumes must start a new upload */
        outcome_fail(&op->out, ERR_GONE, "the file was given up or deleted; upload it again");
        return;
    }
    int r = op->brief ? 0 : registry_hold(&op->a->registry, &op->holder, &seen);
    if (r == 0) {
        ask_held(op);
    } else {
        ask_live(op, &seen);
    }
}

static void add_concat(struct http_request *req, const struct upload_info *info)
{
    char text[sizeof "final;" + UPLOAD_PARTS_MAX * (sizeof " /files/" + UPLOAD_ID_LEN)] = "partial";
    size_t n = 0;
    for (unsigned i = 0; i < info->parts.count; i++) {
        n += (size_t)snprintf(text + n, sizeof text - n, "%s/files/%s", i == 0 ? "final;" : " ",
                              info->parts.id[i]);
    }
    if (info->is_part || n > 0) {
        http_add_header(req, "Upload-Concat", slice_cstr(text));
    }
}

static void head_done(void *ctx, struct http_request *req)
{
    struct op *op = ctx;
    char length[24];
    uint64_t size = op->out.accepted ? op->out.receipt.size_bytes : op->info.size;
    op_end(op);
    if (op->out.code == 0) {
        ensure(op->has_info || op->out.accepted);
        (void)snprintf(length, sizeof length, "%llu", (unsigned long long)size);
        if (size == UPLOAD_SIZE_DEFERRED) {
            http_add_header(req, "Upload-Defer-Length", SLICE("1"));
        } else {
            http_add_header(req, "Upload-Length", slice_cstr(length));
        }
        if (op->has_info && op->info.metadata[0] != '\0') {
            http_add_header(req, "Upload-Metadata", slice_cstr(op->info.metadata));
        }
        if (op->has_info) {
            add_concat(req, &op->info);
        }
    } else if (op->given_up) {
        http_add_header(req, "Artifact-Given-Up", SLICE("1"));
    } else if (op->out.code == ERR_INTERNAL_ERROR) {
        op->out.status = 503; /* what was declared cannot be read: later, perhaps */
        op->out.retry_after_s = LOW_SPACE_RETRY_S;
    }
    answer_tus(req, &op->out, 200);
}

static void receipt_done(void *ctx, struct http_request *req)
{
    struct op *op = ctx;
    const struct outcome *out = &op->out;
    struct slice none = {0};
    struct buf archived = op->archived;
    op_end(op);
    http_add_header(req, "Cache-Control", SLICE("no-store"));
    if (out->accepted) {
        char text[RECEIPT_BYTES_MAX + 1];
        memcpy(text, out->receipt.json, out->receipt.json_len);
        text[out->receipt.json_len] = '\n';
        http_answer(req, 200, "application/json", slice_of(text, out->receipt.json_len + 1));
    } else if (out->code == ERR_NOT_READY) {
        answer_tus(req, out, 0);
    } else if (out->code == 0) {
        http_answer_error(req, ERR_NOT_ACCEPTED, "the upload is not accepted yet", none);
    } else if (out->code == ERR_UPLOAD_NOT_FOUND) {
        http_answer_error(req, ERR_NOT_FOUND, out->text, none);
    } else if (out->code == ERR_GONE &&
               slice_starts(slice_cstr(out->text), SLICE(UPLOAD_REASON_MISMATCH))) {
        http_answer_error(req, ERR_GONE, out->text, SLICE("\"checksum_mismatch\":true"));
    } else {
        http_answer_error(req, out->code, out->text,
                          out->code == ERR_GONE ? buf_slice(&archived) : none);
    }
    buf_free(&archived);
}

static void answer_note(const struct artifact *a, struct http_request *req, struct slice receipt)
{
    struct buf note = {0};
    http_add_header(req, "Cache-Control", SLICE("no-store"));
    if (a->key == NULL || *a->key == NULL) {
        http_answer_error(req, ERR_INTERNAL_ERROR, "head.key cannot be used; see the server's log",
                          (struct slice){0});
        return;
    }
    buf_printf(&note, NOTE_RECEIPT_TAG "%.*s\n", (int)receipt.len, receipt.ptr);
    note_sign(&note, 0, *a->key);
    if (note.failed) {
        http_answer_error(req, ERR_OVERLOADED, "out of memory for a signature", (struct slice){0});
    } else {
        http_answer(req, 200, "text/plain; charset=utf-8", buf_slice(&note));
    }
    buf_free(&note);
}

/* The record of an archived file still holds its receipt. */
static void note_done(void *ctx, struct http_request *req)
{
    struct op *op = ctx;
    struct buf archived = {0};
    struct slice receipt = slice_of(op->out.receipt.json, op->out.receipt.json_len);
    struct slice record;
    bool found = op->out.accepted;
    if (!found && op->out.code == ERR_GONE && op->archived.len > 0) {
        buf_printf(&archived, "{%.*s}", (int)op->archived.len, op->archived.ptr);
        found = json_member(buf_slice(&archived), SLICE("record"), &record) &&
                json_member(record, SLICE("receipt"), &receipt);
    }
    if (found) {
        op_end(op);
        buf_free(&op->archived);
        answer_note(op->a, req, receipt);
    } else {
        receipt_done(op, req);
    }
    buf_free(&archived);
}

void artifact_head(struct artifact *a, struct http_request *req, const char *id)
{
    struct op *op = op_new(a, req, id);
    if (op != NULL) {
        op->head = true;
        op->asks = true;
        (void)op_start(op, req, ask_work, head_done);
    }
}

void artifact_receipt(struct artifact *a, struct http_request *req, const char *id, bool as_note)
{
    struct op *op = op_new(a, req, id);
    if (op != NULL) {
        op->asks = true;
        (void)op_start(op, req, ask_work, as_note ? note_done : receipt_done);
    }
}
