/* `meta` holds integers, so the secret is four rows. */
#include "store/projects/reader_secret.h"

#include "os/os.h"
#include "store/sql.h"

#define WORD(n) "(SELECT value FROM meta WHERE name = 'reader_secret_" #n "')"

int reader_secret_create(struct sqlite3 *db, struct err *e)
{
    int64_t w[READER_SECRET_BYTES / 8];
    int r = os_random(w, sizeof w);

    if (r < 0) {
        return err_os(e, r, "getrandom", "the readers' secret");
    }
    return sql_run(db,
                   "INSERT OR IGNORE INTO meta(name, value) VALUES('reader_secret_0', ?1),"
                   " ('reader_secret_1', ?2), ('reader_secret_2', ?3), ('reader_secret_3', ?4)",
                   SQL_ARGS(SQL_INT(w[0]), SQL_INT(w[1]), SQL_INT(w[2]), SQL_INT(w[3])), e);
}

int reader_secret_read(struct sqlite3 *db, uint8_t out[READER_SECRET_BYTES], struct err *e)
{
    int64_t w[READER_SECRET_BYTES / 8] = {0};
    int r = sql_numbers(db, "SELECT " WORD(0) "," WORD(1) "," WORD(2) "," WORD(3), NULL, w, e);

    for (size_t i = 0; r == 0 && i < READER_SECRET_BYTES; i++) {
        if (w[i / 8] == 0) {
            return err_set(e, ERR_NOT_READY,
                           "the secret of the ClickHouse readers is not stored yet");
        }
        out[i] = (uint8_t)((uint64_t)w[i / 8] >> (i % 8 * 8));
    }
    return r;
}
