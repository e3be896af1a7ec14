/* The mark is read first, so a running server cannot move it past the events that are verified. */
#include "history/journal/verify/verify_mark.h"

#include <inttypes.h>
#include <stdio.h>

#include "history/journal/mark.h"

struct comparison {
    struct mark mark;
    bool reached;
    verify_batch_fn *batch;
    void *batch_ctx;
};

static void compare_batch(void *ctx, const struct verify_batch *b)
{
    struct comparison *c = ctx;

    if (b->events_after == c->mark.saved.events) {
        c->reached = memcmp(b->head_after, c->mark.saved.head, SHA256_LEN) == 0;
    }
    if (c->batch != NULL) {
        c->batch(c->batch_ctx, b);
    }
}

int verify_journal_and_mark(const char *dir, verify_progress_fn *progress, void *ctx,
                            verify_batch_fn *batch, void *batch_ctx, struct verify_report *report,
                            struct err *e)
{
    struct comparison c = {.mark.data = dir, .batch = batch, .batch_ctx = batch_ctx};
    struct err why = {0};
    int result = mark_load(&c.mark, &why);

    if (result == ERR_CORRUPT) { /* a server may have been overwriting it */
        result = mark_load(&c.mark, &why);
    }
    int r = verify_journal_batches(dir, progress, ctx, compare_batch, &c, report, e);
    if (r != 0 || !report->ok) {
        return r;
    }
    if (result == 0 && c.mark.saved.events > 0 && !c.reached) {
        result = err_set(
            &why, ERR_CORRUPT,
            "the journal has %" PRIu64 " events and does not continue the %" PRIu64
            " that it had; put the right journal/ back, or start the server to accept the loss",
            report->events_checked, c.mark.saved.events);
    }
    if (result == ERR_CORRUPT) {
        report->ok = false;
        report->fault = VERIFY_CHAIN;
        (void)snprintf(report->fault_file, sizeof report->fault_file, MARK_FILE);
        (void)snprintf(report->fault_text, sizeof report->fault_text, "%.255s", why.text);
    } else if (result != 0) {
        verify_report_free(report);
        *e = why;
        return result;
    }
    return 0;
}
