/* reader_secret: the key from which the names and passwords of ClickHouse readers are derived. It
 * is kept in the table `meta`, so the readers still work after a restore. */
#ifndef STORE_READER_SECRET_H
#define STORE_READER_SECRET_H

#include "store/db.h"

#define READER_SECRET_BYTES 32

/* In a transaction. Keeps an existing secret. */
int reader_secret_create(struct sqlite3 *db, struct err *e) MUST_CHECK;
/* ERR_NOT_READY if there is none yet. */
int reader_secret_read(struct sqlite3 *db, uint8_t out[READER_SECRET_BYTES],
                       struct err *e) MUST_CHECK;

#endif
