/* mutation_row: builds the events_v2 rows of mutations. Rows are JSONEachRow lines, whether they
 * come from the encoder or from ClickHouse. */
#ifndef SINK_MUTATION_ROW_H
#define SINK_MUTATION_ROW_H

#include "base/buf.h"
#include "store/mutations/mutation.h"

/* The value that a column of `current` has after the correction, which may be empty for none. */
struct slice mutation_row_corrected(struct slice current, struct slice correction,
                                    const char *name);

/* Appends m's row for the copy of the event with that receipt time. `current` is the event's newest
 * row, which a deletion does not need. */
void mutation_row_put(struct buf *out, struct slice project, const struct mutation *m,
                      int64_t received_ms, struct slice current);

#endif
