/* The row number alone decides what is moved, so a rollback or a crash has no progress to restore.
 * SQLite numbers a new row one above the highest, so no byte is skipped, even after deletions. */
#include "store/persons/person_index.h"

#include "store/internal.h"

#define ROWS_PER_MOVE 256

int person_index_open(struct sqlite3 *db, struct err *e)
{
    // clang-format off
    return db_exec(db,
                   PERSON_INDEX_SCHEMA("TEMP", "person_ids_recent")
                   "INSERT INTO person_ids_recent SELECT " PERSON_PREFIX("hash") ", id"
                   " FROM person_ids WHERE id > " PERSON_LAST_INDEXED, e);
    // clang-format on
}

static int move_entries(struct store *s, uint8_t first_byte, struct err *e)
{
    uint8_t last[PERSON_PREFIX_BYTES];

    memset(last, 0xff, sizeof last);
    last[0] = first_byte;
    const struct sql_arg *range =
        SQL_ARGS(SQL_BLOB(slice_of(last, 1)), SQL_BLOB(slice_of(last, sizeof last)));
    int r = sql_run(s->db,
                    "INSERT OR IGNORE INTO person_id_index"
                    " SELECT prefix, id FROM person_ids_recent WHERE prefix BETWEEN ?1 AND ?2",
                    range, e);

    if (r != 0) {
        return r;
    }
    return sql_run(s->db, "DELETE FROM person_ids_recent WHERE prefix BETWEEN ?1 AND ?2", range, e);
}

int person_index_add(struct store *s, const struct uuid *hash, int64_t row, struct err *e)
{
    struct slice prefix = slice_of(hash->byte, PERSON_PREFIX_BYTES);
    int r = sql_each_prepared(s->st[ST_PERSON_INDEX_ADD], SQL_ARGS(SQL_BLOB(prefix), SQL_INT(row)),
                              NULL, NULL, e);

    if (r != 0 || row % ROWS_PER_MOVE != 0) {
        return r;
    }
    return move_entries(s, (uint8_t)(row / ROWS_PER_MOVE % 256), e);
}
