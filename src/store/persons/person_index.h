/* person_index: finds a row of person_ids by the first 8 bytes of its hash.
 *
 * An ordinary index would write about two random pages for each new id. Instead, new entries go to
 * person_ids_recent, a temporary table in memory that commits and rolls back with the database.
 * Every 256th row moves the entries with one first byte to person_id_index, where they share pages.
 * The bytes take turns, so only the last 256 * 256 rows can be missing there, and startup reloads
 * those. An entry may be in both tables. A lookup compares the whole hash in the row. */
#ifndef STORE_PERSON_INDEX_H
#define STORE_PERSON_INDEX_H

#include "store/sql.h"

/* These are part of the file format. */
#define PERSON_PREFIX_BYTES 8
#define PERSON_PREFIX(hash) "substr(" hash ", 1, 8)"
#define PERSON_LAST_INDEXED "((SELECT max(id) FROM person_ids) - 256 * 256)"

#define PERSON_INDEX_SCHEMA(temp, name)                                                          \
    "CREATE " temp " TABLE " name "(prefix BLOB NOT NULL, id INTEGER NOT NULL,"                  \
    " PRIMARY KEY(prefix, id)) STRICT, WITHOUT ROWID;"                                           \
    "CREATE " temp " TRIGGER " name "_remove AFTER DELETE ON person_ids BEGIN DELETE FROM " name \
    " WHERE prefix = " PERSON_PREFIX("old.hash") " AND id = old.id; END;"

/* Call it before preparing the statements of the write connection. */
int person_index_open(struct sqlite3 *db, struct err *e) MUST_CHECK;
/* Call it for every new row, in the same job. */
int person_index_add(struct store *s, const struct uuid *hash, int64_t row,
                     struct err *e) MUST_CHECK;

#endif
