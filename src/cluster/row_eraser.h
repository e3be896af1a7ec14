/* Applies the history's erasures to the rows in PostgreSQL.
 *
 * It has its own thread and connection, so commits do not wait for it. Its progress is kept only in
 * memory: a node that becomes active checks all erasures again. */
#ifndef CLUSTER_ROW_ERASER_H
#define CLUSTER_ROW_ERASER_H

#include "cluster/shared_log.h"
#include "history/journal/seal/eraser.h"

struct row_eraser;

/* Copies the settings and the owner of `log`. Returns NULL without memory. */
struct row_eraser *row_eraser_new(struct journal *j, const struct shared_log *log);
void row_eraser_free(struct row_eraser *r);
/* The active node calls it regularly. It starts the thread once there is an erasure. */
void row_eraser_tick(struct row_eraser *r);
/* Any thread. */
void row_eraser_get_progress(struct row_eraser *r, struct erasure_progress *out);

#endif
