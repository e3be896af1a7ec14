/* With the project setting receipt_after = verified, an accepted upload looks one byte short of
 * complete until delivery.sqlite says that it is verified. Every response passes through here.
 *
 * Only a purge, which follows verification, or a deletion removes the .info of an accepted upload.
 * If the .info or the index cannot be read for now, the receipt is withheld. */
#include "files/ingest/internal.h"
#include "files/ingest/local_copy.h"
#include "files/package/delivery.h"
#include "files/package/file_deletion.h"
#include "os/os.h"

#define WAIT_NS      UINT64_C(25000000000) /* below the usual timeouts of proxies */
#define PAUSE_MS_MIN 20
#define PAUSE_MS_MAX 500
#define WAITERS_MAX  64 /* each has a thread; further requests get their 503 at once */
#define RETRY_S      5

enum fate : uint8_t { FATE_OPEN, FATE_VERIFIED, FATE_LOST };

static enum fate read_fate(const struct op *op)
{
    const char *data = op->a->options.data;
    struct delivery_view view;
    struct err e = {0};

    if (delivery_view_read(data, slice_cstr(op->out.receipt.object_id), &view, &e) != 0 ||
        !view.known) {
        return FATE_OPEN;
    }
    return view.state == DELIVERY_VERIFIED   ? FATE_VERIFIED
           : local_copy_is_lost(data, &view) ? FATE_LOST
                                             : FATE_OPEN;
}

static enum fate wait_for_fate(const struct op *op)
{
    uint64_t end_ns = os_clock_mono_ns() + WAIT_NS;
    bool may_wait = atomic_fetch_add(&op->a->receipt_waiters, 1) < WAITERS_MAX;
    enum fate fate = FATE_OPEN;
    int pause_ms = PAUSE_MS_MIN;

    while (may_wait && fate == FATE_OPEN && os_clock_mono_ns() < end_ns &&
           !uploads_stopping(op->a->uploads) &&
           !file_is_deleted(op->a->options.data, op->out.receipt.object_id)) {
        (void)os_poll_in(-1, pause_ms);
        pause_ms = pause_ms * 2 < PAUSE_MS_MAX ? pause_ms * 2 : PAUSE_MS_MAX;
        fate = read_fate(op);
    }
    atomic_fetch_sub(&op->a->receipt_waiters, 1);
    return fate;
}

static void answer_gone(struct op *op, const char *why)
{
    op->out = (struct outcome){0};
    op->location = false;
    outcome_fail(&op->out, ERR_GONE, why);
}

/* The receipt would tell the sender that the file has reached its destination. */
static void withhold_if_deleted_unverified(struct op *op)
{
    struct file_deletion deletion;
    struct err e = {0};

    if (file_deletion_read(op->a->options.data, op->out.receipt.object_id, &deletion, &e) != 0 ||
        deletion.receipt_withheld) {
        answer_gone(op, "the file was deleted before it was verified");
    }
}

void withhold_receipt(struct op *op)
{
    struct outcome *out = &op->out;
    uint64_t size = out->receipt.size_bytes;

    if (!out->accepted || (op->has_info && !op->info.withhold_receipt)) {
        return;
    }
    if (file_is_deleted(op->a->options.data, out->receipt.object_id)) {
        withhold_if_deleted_unverified(op);
        return;
    }
    if (!op->has_info && !op->info_unreadable) {
        return;
    }
    bool waits = op->awaits_receipt && out->code == 0;
    enum fate fate = read_fate(op);

    if (fate == FATE_OPEN && waits && op->has_info) {
        fate = wait_for_fate(op);
    }
    if (fate == FATE_LOST) { /* its sender has no receipt, so it still has the file */
        answer_gone(op, "the server's copy was lost or damaged before it was verified");
    }
    if (fate != FATE_OPEN) {
        return;
    }
    out->accepted = false;
    out->withheld = true;
    out->has_offset = size > 0 && (op->head || !op->asks);
    out->offset = size - 1;
    if (!op->has_info) {
        op->info = (struct upload_info){.size = size};
        op->has_info = true;
    }
    if (out->code == 0 && (waits || !out->has_offset)) {
        outcome_fail(
            out, ERR_NOT_READY,
            "the receipt is withheld until the file is verified at its destination; retry later");
        out->status = 503;
        out->retry_after_s = RETRY_S;
        /* Repeating the POST of an empty file would create another, so its client gets the URL. */
        op->location = op->location && size == 0;
    }
}
