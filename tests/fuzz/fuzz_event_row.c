/* A queued event reads back as it was written. With any column replaced, or with arbitrary bytes as
 * its compressed text, the reader and the SQL function agree on whether the row is damaged. */
#include "base/arena.h"
#include "base/ensure.h"
#include "store/queue/event_row.h"
#include "store/sql.h"

#define COLUMNS "id, project, " EVENT_ROW_COLUMNS

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Returns whether the row is intact, in which case its text must be `text`. */
static bool reads_back(struct sqlite3 *db, struct slice text)
{
    struct sqlite3_stmt *st = NULL;
    struct arena arena = {0};
    struct queue_event ev;
    struct err e;

    ensure(db_prepare(db,
                      "SELECT " COLUMNS ", event_is_damaged(" COLUMNS
                      "), event_text(text, text_bytes) FROM events",
                      &st, &e) == 0);
    ensure(db_step(st, "read", &e) == 1);
    int last = sqlite3_column_count(st) - 1;
    int r = event_row_read(st, &arena, &ev, &e);
    ensure(r == sqlite3_column_int(st, last - 1));
    if (r == 0) {
        ensure(slice_eq(ev.text, text));
        ensure(slice_eq(db_column(st, last), text));
    }
    sqlite3_finalize(st);
    arena_free(&arena);
    return r == 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const char *const damage[] = {
        "UPDATE events SET text = ?1, text_bytes = ?2",
        "UPDATE events SET text = ?1, text_bytes = -?2, checksum = NULL",
        "UPDATE events SET text = substr(text, 1, ?2) || ?1",
        "UPDATE events SET uuid = substr(?1, 1, ?2)",
        "UPDATE events SET distinct_id = ?1, received_ms = ?2",
        "UPDATE events SET layout = ?2",
        "UPDATE events SET envelope = ?2, checksum = ?1"};
    struct sqlite3_stmt *insert = NULL;
    struct sqlite3 *db = NULL;
    struct err e;

    if (size < 4) {
        return 0;
    }
    const struct queue_event ev = {.project = 1, .text = slice_of(data + 3, size - 3)};
    ensure(sqlite3_open(":memory:", &db) == SQLITE_OK);
    ensure(event_row_add_functions(db) == SQLITE_OK);
    ensure(db_exec(db, "CREATE TABLE events(" COLUMNS ")", &e) == 0);
    ensure(db_prepare(db, "INSERT INTO events VALUES(?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
                      &insert, &e) == 0);
    ensure(event_row_insert(insert, 1, &ev, &e) == 0);
    ensure(reads_back(db, ev.text));
    ensure(sql_run(db, damage[data[0] % (sizeof damage / sizeof *damage)],
                   SQL_ARGS(SQL_BLOB(ev.text), SQL_INT(data[1] << 8 | data[2])), &e) == 0);
    (void)reads_back(db, ev.text);
    sqlite3_finalize(insert);
    sqlite3_close(db);
    return 0;
}
