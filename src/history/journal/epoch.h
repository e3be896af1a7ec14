/* The file DATA/epoch. A restored directory, or one that has left its instance, may grow a history
 * that differs from the one its key has signed. It gets a new epoch, which is part of the origin of
 * its checkpoints, so that one origin never signs two histories. */
#ifndef JOURNAL_EPOCH_H
#define JOURNAL_EPOCH_H

#include "base/err.h"

#define EPOCH_FILE "epoch"
#define EPOCH_LEN  16

/* Durably replaces the epoch with a random one. */
int epoch_renew(const char *data, struct err *e) MUST_CHECK;
/* Gives "" if there is no file, and ERR_REFUSED if it is malformed. */
int epoch_read(const char *data, char out[EPOCH_LEN + 1], struct err *e) MUST_CHECK;

#endif
