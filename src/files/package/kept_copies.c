/* The details hold only counts, because errors name object ids and paths of one project. */
#include "files/package/kept_copies.h"

#include "base/problem.h"
#include "base/thread.h"
#include "files/package/delivery_index_internal.h"
#include "files/package/delivery_reader.h"
#include "os/os.h"
#include "store/sql.h"

static const struct problem_kind kinds[] = {
    {"file_copy_missing", "Delivered files are missing at the destination",
     "Send them again with `tallyman park retry --all --kept`. If consumers remove delivered "
     "files, run `tallyman project set ID --consumers-remove`; after a restore, also confirm that "
     "they collected these with `tallyman sinks resume --reviewed`",
     false},
    {"file_copy_changed", "Delivered files have changed at the destination",
     "See `tallyman park list --kept`, move the changed files away, then run `tallyman park retry "
     "--all --kept`",
     false},
    {"file_purge_blocked", "Local copies cannot be checked against the destination or removed",
     "Fix the cause that `tallyman park list --kept` shows. If the destination has moved, "
     "`tallyman park retry --all --kept` sends the files to the current one",
     false}};
#define KINDS (sizeof kinds / sizeof *kinds)

static const char query[] =
    "SELECT project, CASE 1 WHEN instr(purge_error, '" KEPT_MISSING "') THEN 0"
    " WHEN instr(purge_error, '" KEPT_CHANGED "') THEN 1 ELSE 2 END,"
    " sum(member_count), sum(size_bytes), max((SELECT next_attempt_ms FROM deliveries d"
    " WHERE d.package_id = p.package_id) = " INDEX_RESTORED_UNCONFIRMED ")"
    " FROM packages p INDEXED BY packages_purge"
    " WHERE purge_ms <= ?1 AND purged_at IS NULL AND purge_error <> '' GROUP BY 1, 2";

static int raise_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct problem_kind *kind = &kinds[sqlite3_column_int(row, 1)];
    char project[sizeof((struct problem){0}).subject];
    long long files = sqlite3_column_int64(row, 2);

    (void)ctx;
    (void)e;
    delivery_reader_take(project, sizeof project, db_column(row, 0));
    problem_raise(kind, project, "%lld local %s (%lld bytes) %s", files,
                  files == 1 ? "file" : "files", (long long)sqlite3_column_int64(row, 3),
                  sqlite3_column_int(row, 4) != 0
                      ? "not confirmed at the destination since a restore"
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
        r = sql_each(db, query, SQL_ARGS(SQL_INT((int64_t)os_clock_real_ms() + KEPT_RETRY_MS_MAX)),
                     raise_row, NULL, &e);
    }
    sqlite3_close(db);
    for (size_t k = 0; r == 0 && k < KINDS; k++) {
        problem_sweep_end(sweep, &kinds[k]);
    }
    mutex_unlock(&lock);
}
