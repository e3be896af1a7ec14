/* groundhog: converts the log/ of a Groundhog directory that has Parquet segments into journal/. */
#ifndef HISTORY_ADOPT_GROUNDHOG_H
#define HISTORY_ADOPT_GROUNDHOG_H

#include "history/journal/journal.h"

#define GROUNDHOG_KEPT "log.groundhog" /* the unchanged log/ after the conversion */

/* Passes the selected columns of a Parquet file to `rows` as whole JSON lines, in order, until it
 * returns false. */
typedef int groundhog_read_fn(void *ctx, int fd, const char *columns,
                              bool (*rows)(void *ctx, struct slice lines), void *rows_ctx,
                              struct err *e);

/* Returns 1 and the new journal's frontier, 0 if log/ can be used as it is, or an error. After an
 * error or a crash, call it again; the frontier is then not complete if only the clean-up was left.
 * The caller holds both programs' locks. */
int groundhog_adopt(const char *data, groundhog_read_fn *read, void *ctx,
                    struct journal_frontier *out, struct err *e) MUST_CHECK;
/* Opens or creates a journal, which verifies the files that it has not seen, and seals it. */
int adopt_open_and_seal(const char *data, struct journal_frontier *out, struct err *e) MUST_CHECK;

#endif
