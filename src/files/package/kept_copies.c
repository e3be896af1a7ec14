/* The details hold only counts, because errors name object ids and paths of one project. */
#include "files/package/kept_copies.h"

#include "base/problem.h"
#include "base/thread.h"
#include "files/package/delivery_index_internal.h"
#include "files/package/delivery_reader.h"
#include "os/os.h"
#include "store/sql_parts.h"

enum { MISSING, CHANGED, BLOCKED, KINDS };

static const struct problem_kind kinds[KINDS] = {
    [MISSING] = {"file_copy_missing", "Delivered files are missing at the destination",
                 "Send them again with `tallyman park retry --all --kept --project PROJECT`. If "
                 "consumers remove delivered files, run `tallyman project set PROJECT "
                 "--consumers-remove`; after a restore or a change of disk, also confirm that they "
                 "collected these with `tallyman sinks resume --reviewed`",
                 false},
    [CHANGED] = {"file_copy_changed", "Delivered files have changed at the destination",
                 "See `tallyman park list --kept --project PROJECT`, move the changed files away, "
                 "then run `tallyman park retry --all --kept --project PROJECT`",
                 false},
    [BLOCKED] = {"file_purge_blocked",
                 "Local copies cannot be checked against the destination or removed",
                 "Fix the cause that `tallyman park list --kept --project PROJECT` shows. If the "
                 "destination has moved, name the new one, as with `tallyman project set PROJECT "
                 "--directory DIR`. Then `tallyman park retry --all --kept --project PROJECT` "
                 "sends the files that it lacks",
                 false}};

SQL_FILE(kept_copies_sql, "src/files/package/kept_copies.sql");

static const struct sql_value values[] = {
    {"missing", .sql = KEPT_MISSING},
    {"changed", .sql = KEPT_CHANGED},
    {"restored and unconfirmed", .sql = INDEX_RESTORED_UNCONFIRMED},
    {0}};
static const struct sql_scope parts = {kept_copies_sql, values, NULL};

enum kept_column {
    COLUMN_PROJECT,
    COLUMN_IS_MISSING,
    COLUMN_HAS_CHANGED,
    COLUMN_FILES,
    COLUMN_BYTES,
    COLUMN_IS_UNCONFIRMED
};

static const struct problem_kind *kind_of(struct sqlite3_stmt *row)
{
    if (sqlite3_column_int(row, COLUMN_IS_MISSING) != 0) {
        return &kinds[MISSING];
    }
    if (sqlite3_column_int(row, COLUMN_HAS_CHANGED) != 0) {
        return &kinds[CHANGED];
    }
    return &kinds[BLOCKED];
}

static int raise_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    char project[sizeof((struct problem){0}).subject];
    long long files = sqlite3_column_int64(row, COLUMN_FILES);

    (void)ctx;
    (void)e;
    delivery_reader_take(project, sizeof project, db_column(row, COLUMN_PROJECT));
    problem_raise(kind_of(row), project, "%lld local %s (%lld bytes) %s", files,
                  files == 1 ? "file" : "files", (long long)sqlite3_column_int64(row, COLUMN_BYTES),
                  sqlite3_column_int(row, COLUMN_IS_UNCONFIRMED) != 0
                      ? "not confirmed at the destination since a restore or a change of disk"
                      : "kept past the retention");
    return 0;
}

void kept_copies_report(const char *data)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    struct sqlite3 *db = NULL;
    struct err e = {0};
    int64_t version = 0;

    mutex_lock(&lock);
    uint64_t sweep = problem_sweep_begin();
    int r = delivery_reader_begin(data, &db, &version, &e);
    if (r == 0 && db != NULL) {
        int64_t latest_retry_ms = (int64_t)os_clock_real_ms() + KEPT_RETRY_MS_MAX;

        r = sql_parts_each(db, &parts, "{{kept copies}}",
                           SQL_ARGS(NAMED_INT(":latest_retry_ms", latest_retry_ms)), raise_row,
                           NULL, &e);
    }
    sqlite3_close(db);
    for (size_t k = 0; r == 0 && k < KINDS; k++) {
        problem_sweep_end(sweep, &kinds[k]);
    }
    mutex_unlock(&lock);
}
