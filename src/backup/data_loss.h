/* data_loss: notices that a data directory has lost its database or its whole journal. Opening
 * either would create an empty one and hide the loss. All functions only read. */
#ifndef BACKUP_DATA_LOSS_H
#define BACKUP_DATA_LOSS_H

#include "base/err.h"

/* Both return ERR_UNSUPPORTED for a directory of Canner. */

/* ERR_CORRUPT if tallyman.sqlite is missing or empty although the directory had one. */
int data_loss_check_database(const char *data, struct err *e) MUST_CHECK;
/* ERR_CORRUPT if tallyman.sqlite is older than the queue mark. An unreadable file passes. */
int data_loss_check_mark(const char *data, struct err *e) MUST_CHECK;
/* For a starting server: ERR_CORRUPT if the database or the journal is missing. An empty database
 * is only logged, because that is how an operator accepts the loss. */
int data_loss_check_start(const char *data, struct err *e) MUST_CHECK;

/* ERR_REFUSED while the copy of a displaced database or tail waits for the operator (rescue.h). */
int data_loss_check_rescued(const char *data, struct err *e) MUST_CHECK;

#endif
