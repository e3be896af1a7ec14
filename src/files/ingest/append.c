/* append: PATCH on /files/ID (spec/tus.md 4; order of checks: artifacts.md 4.2, decisions).
 *
 * content type -> Upload-Offset -> Upload-Checksum -> known? -> is there a live writer? -> is the
 * offset right? -> already complete: its acceptance is finished -> does Content-Length fit? -> is
 * there room for what is missing? -> a deferred length is set -> the body. Nothing is stored
 * before the last two.
 *
 * A 409 tells the offset to go on from. A holder that is about to leave is waited for (registry.c),
 * so that a client which lost its connection gets on at its first or second try. */
#include "base/ensure.h"
#include "base/metrics.h"
#include "files/ingest/internal.h"
#include "files/ingest/refused.h"
#include "os/os.h"

static void refuse_offset(struct op *op, uint64_t offset, const char *text)
{
    op->out.has_offset = true;
    op->out.offset = offset;
    outcome_fail(&op->out, ERR_MISMATCHED_OFFSET, text);
}

/* There is a receipt: to go on from its end is fine, and tells it again. */
static void append_accepted(struct op *op, struct http_body *body)
{
    uint64_t size = op->out.receipt.size_bytes;
    ensure(op->out.accepted);
    unsigned char byte;
    if (op->has_info && op->info.withhold_receipt && op->offset + 1 == size) {
        /* The last byte was reported as missing while the receipt was withheld. */
        if (http_body_left(body) != 0 && http_body_read(body, &byte, 1) < 0) {
            return;
        }
    } else if (op->offset != size) {
        outcome_fail(&op->out, ERR_MISMATCHED_OFFSET, "the upload is complete and accepted");
        return;
    }
    uint64_t left = http_body_left(body);
    if (left == UINT64_MAX ? http_body_read(body, &byte, 1) > 0 : left > 0) {
        op_refuse_excess(op, size);
    }
}

/* All bytes are there and the receipt is not. */
static void append_complete(struct op *op, struct upload *u, struct http_body *body)
{
    int r = find_accept(op->a, u, &op->out);
    if (r == 0) {
        append_accepted(op, body);
    } else if (r == ERR_ACCEPT_FAILED) {
        op->out.has_offset = true;
        op->out.offset = upload_promised(u);
    }
}

/* Reserves space up to the offset `to`. Who is told "later" keeps the upload while asking. */
static int promise(struct op *op, const struct upload *u, uint64_t to)
{
    const struct room_owner owner = {.project = u->info.project,
                                     .address = op->address,
                                     .copies = pending_copies_of(&op->a->pending, &u->info),
                                     .stored = upload_blocks(u)};
    struct err e = {0};
    bool deferred = u->info.size == UPLOAD_SIZE_DEFERRED;
    uint64_t missing = to - upload_blocks(u);
    pending_wait(&op->a->pending);
    int r =
        room_take_again(&op->a->room, u->info.id, &owner, deferred ? 0 : missing, &op->promise, &e);
    if (r == 0 && deferred && missing > 0) {
        r = room_extend(&op->a->room, op->promise, upload_blocks(u), missing, &e);
    }
    if (r != 0) {
        op->out.has_offset = true;
        op->out.offset = atomic_load(&u->synced);
        outcome_no_room(&op->out, u->info.id, &e);
        attempts_note(&op->a->attempts, u->info.id);
    }
    space_reserved(op->a, to);
    op->reserved_to = to;
    return r;
}

static int set_size(struct op *op, struct upload *u)
{
    struct err e = {0};
    int r = upload_set_size(u, op->length, &e);
    if (r != 0) {
        outcome_broken(&op->out, u->info.id, &e,
                       "the length could not be stored; retry the request");
        return r;
    }
    /* Other requests read op->info through the registry, so it is swapped out while it changes. */
    registry_opened(&op->a->registry, &op->holder, &u->info, upload_promised(u));
    op->info.size = op->length;
    registry_opened(&op->a->registry, &op->holder, &op->info, upload_promised(u));
    return 0;
}

/* size: the upload's, or the one that this request declares for it. */
static void append_body(struct op *op, struct upload *u, struct http_body *body, uint64_t size)
{
    uint64_t left = http_body_left(body);
    uint64_t end = op->offset + (left == UINT64_MAX ? 0 : left);
    bool deferred = size == UPLOAD_SIZE_DEFERRED;
    bool declares = size != u->info.size;
    if (end < op->offset || end > (deferred ? op->a->options.upload_bytes_max : size)) {
        op->out.has_offset = true;
        op->out.offset = op->offset;
        op_refuse_excess(op, size);
        return;
    }
    if ((left != 0 || declares) && promise(op, u, deferred ? end : size) != 0) {
        return;
    }
    if (declares && set_size(op, u) != 0) {
        return;
    }
    metric_add(METRIC_ARTIFACT_RESUMED, left != 0 && op->offset > 0 ? 1 : 0);
    (void)artifact_receive(op, u, body);
}

static void append_open(struct op *op, struct upload *u, struct http_body *body)
{
    uint64_t synced = atomic_load(&u->synced);
    if (synced == u->info.size && !u->info.is_part) {
        append_complete(op, u, body);
    } else if (op->offset != synced) {
        refuse_offset(op, synced, "Upload-Offset does not match the upload's current offset");
    } else if (u->info.size != UPLOAD_SIZE_DEFERRED) {
        append_body(op, u, body, u->info.size);
    } else if (op->length_error.code != 0) {
        outcome_fail(&op->out, op->length_error.code, op->length_error.text);
    } else if (op->length < synced) {
        outcome_fail(&op->out, ERR_INVALID_SIZE, "Upload-Length is less than the upload's offset");
    } else {
        append_body(op, u, body, op->length);
    }
}

static void append_held(struct op *op, const struct holder_seen *seen, int code)
{
    if (code == ERR_UPLOADS_BUSY) {
        outcome_fail(&op->out, code, "too many uploads are in progress; retry later");
        op->out.retry_after_s = 1;
        attempts_note(&op->a->attempts, op->holder.id);
    } else {
        refuse_offset(op, seen->told, "another request is writing this upload");
        op->out.has_offset = seen->open;
        op->out.retry_after_s = 1;
    }
}

static void append_work(void *ctx, struct http_body *body)
{
    struct op *op = ctx;
    struct holder_seen seen = {.open = false};
    struct upload *u = NULL;
    int r = find_upload(op);
    if (r >= 0 && op->has_info && op->info.parts.count > 0) {
        op->out = (struct outcome){0};
        outcome_fail(&op->out, ERR_UPLOAD_ACCEPTED, "a final upload cannot be modified");
        return;
    }
    if (r == FOUND_ACCEPTED) {
        append_accepted(op, body);
        return;
    }
    if (r != 0) {
        return;
    }
    op->holder.body = body;
    op->holder.writer = true;
    op->holder.address = op->address;
    r = registry_hold(&op->a->registry, &op->holder, &seen);
    if (r != 0) {
        append_held(op, &seen, r);
        return;
    }
    if (find_open(op, &u) == 0) {
        append_open(op, u, body);
        op_promise_end(op, u);
    }
    upload_close(u); /* it may cut the file: never beside a successor */
    registry_leave(&op->a->registry, &op->holder);
}

static void append_done(void *ctx, struct http_request *req)
{
    struct op *op = ctx;
    const struct project *p = outcome_is_refusal(&op->out) && op->a->control != NULL
                                  ? control_project(op->a->control, slice_cstr(op->info.project))
                                  : NULL;
    if (p != NULL) {
        refused_uploads_add(p->id, req, op->out.text);
    }
    answer_tus(req, &op->out, 204);
}

void artifact_append(struct artifact *a, struct http_request *req, const struct tus_head *h,
                     const char *id)
{
    struct err e = {0};
    struct checksum sum;
    uint64_t offset = 0;
    if (tus_append(h, &offset, &e) != 0 || tus_checksum(h, &sum, &e) != 0) {
        answer_refuse(req, &e);
        return;
    }
    struct op *op = op_new(a, req, id);
    if (op == NULL) {
        return;
    }
    op->offset = offset;
    op->awaits_receipt = true;
    if (h->field[TUS_LENGTH].count == 0 ||
        tus_length(h, a->options.upload_bytes_max, &op->length, &op->length_error) != 0) {
        op->length = UPLOAD_SIZE_DEFERRED;
    }
    op->sum = sum;
    op->forwarded = http_was_forwarded(req);
    if (!op_start(op, req, append_work, append_done)) {
        attempts_note(&a->attempts, id);
    }
}
