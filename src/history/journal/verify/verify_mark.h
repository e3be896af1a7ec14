/* Compares a journal with history-mark, since a journal that has lost its end is still valid. */
#ifndef JOURNAL_VERIFY_MARK_H
#define JOURNAL_VERIFY_MARK_H

#include "history/journal/verify/verify.h"

/* verify_journal_batches, with a violation if the journal lacks the marked position. */
int verify_journal_and_mark(const char *dir, verify_progress_fn *progress, void *ctx,
                            verify_batch_fn *batch, void *batch_ctx, struct verify_report *report,
                            struct err *e) MUST_CHECK;

#endif
