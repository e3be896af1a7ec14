/* The counters that limit the list change in the same transaction as its rows. */
#include "store/rejected.h"

#include "store/sql.h"

int rejected_clear(struct store *s, int64_t project, int64_t through_id, int64_t *removed,
                   struct err *e)
{
    enum { ROWS, BYTES, LAST_ID, COLUMNS };
    int64_t slice[COLUMNS] = {0};
    struct sqlite3 *db = store_db(s);
    int r = sql_numbers(db,
                        "SELECT count(*), sum(bytes), max(id) FROM (SELECT id, length(text) bytes"
                        " FROM rejected WHERE project = ?1 AND id <= ?2 ORDER BY id LIMIT 200)",
                        SQL_ARGS(SQL_INT(project), SQL_INT(through_id)), slice, e);

    if (r != 0 || slice[ROWS] == 0) {
        return r;
    }
    r = sql_run(db, "DELETE FROM rejected WHERE project = ?1 AND id <= ?2",
                SQL_ARGS(SQL_INT(project), SQL_INT(slice[LAST_ID])), e);
    if (r == 0) {
        r = sql_run(db,
                    "UPDATE project_counters SET rejected_kept = rejected_kept - ?2,"
                    " rejected_bytes = rejected_bytes - ?3 WHERE project = ?1",
                    SQL_ARGS(SQL_INT(project), SQL_INT(slice[ROWS]), SQL_INT(slice[BYTES])), e);
    }
    *removed += slice[ROWS];
    return r != 0 ? r : STORE_AGAIN;
}
