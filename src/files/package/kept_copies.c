/* The details hold only counts, because errors name object ids and paths of one project. */
#include "files/package/kept_copies.h"

#include <string.h>

#include "base/problem.h"
#include "base/thread.h"
#include "files/package/delivery_reader.h"
#include "os/os.h"
#include "store/sql.h"

static const struct problem_kind kinds[] = {
    {"file_copy_missing", "Delivered files are missing at the destination",
     "Send them again with `tallyman park retry --all --kept`. If consumers remove delivered "
     "files, run `tallyman project set ID --consumers-remove`",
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
    " sum(member_count), sum(size_bytes) FROM packages INDEXED BY packages_purge"
    " WHERE purge_ms <= ?1 AND purged_at IS NULL AND purge_error <> '' GROUP BY 1, 2";

struct report {
    struct problem stale[PROBLEMS_MAX]; /* listed before, and not found again so far */
    unsigned count;
};

static int raise_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct report *report = ctx;
    const struct problem_kind *kind = &kinds[sqlite3_column_int(row, 1)];
    char project[sizeof report->stale->subject];
    long long files = sqlite3_column_int64(row, 2);

    (void)e;
    delivery_reader_take(project, sizeof project, db_column(row, 0));
    problem_raise(kind, project, "%lld local %s (%lld bytes) kept past the retention", files,
                  files == 1 ? "file" : "files", (long long)sqlite3_column_int64(row, 3));
    for (struct problem *p = report->stale; p < report->stale + report->count; p++) {
        if (p->kind == kind && strcmp(p->subject, project) == 0) {
            p->kind = NULL;
        }
    }
    return 0;
}

void kept_copies_report(const char *data)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static struct report report;
    struct sqlite3 *db = NULL;
    struct err e = {0};
    int64_t version = 0;

    mutex_lock(&lock);
    report.count = problem_list(report.stale);
    int r = delivery_reader_begin(data, &db, &version, &e);
    if (r == 0 && db != NULL) {
        r = sql_each(db, query, SQL_ARGS(SQL_INT((int64_t)os_clock_real_ms() + KEPT_RETRY_MS_MAX)),
                     raise_row, &report, &e);
    }
    sqlite3_close(db);
    for (unsigned i = 0; r == 0 && i < report.count; i++) {
        for (size_t k = 0; k < KINDS; k++) {
            if (report.stale[i].kind == &kinds[k]) {
                problem_clear(&kinds[k], report.stale[i].subject);
            }
        }
    }
    mutex_unlock(&lock);
}
