/* delivery_totals: sums over delivery.sqlite, for status: what is built, waits or is blocked, and
 * of each project how much is in which state, and what waits for a package to be made.
 *
 * Most are stored (delivery_listing.h). Overdue purges are counted, so a deadline ends the work,
 * and the sums are then left out whole. One read transaction. Power failure: nothing is written.
 * Answers: all errors. */
#include "files/package/delivery.h"

#include "base/timefmt.h"
#include "files/package/delivery_listing.h"
#include "files/package/delivery_reader.h"
#include "os/os.h"
#include "store/sql.h"
#include "json/field.h"

#define TOTALS_NS    700000000u
#define STEPS        10000 /* of SQLite's machine between two looks at the clock */
#define PROJECTS_MAX 200u

#define PROJECTS_SQL \
    "SELECT project, state, packages, bytes FROM listing_totals ORDER BY project, state"
#define PACKAGES_SQL                                                          \
    "SELECT building, build_failed, (SELECT min(next_build_ms) FROM packages" \
    " WHERE state = 'building' AND build_error <> ''), blocked FROM counters"
#define OLDEST_SQL                                                            \
    "SELECT min((SELECT min(created_at) FROM listing WHERE state = column1))" \
    " FROM (VALUES ('pending'), ('sending'), ('sent'), ('retry_wait'))"
#define PURGE_SQL                                                                             \
    "SELECT unpurged, unpurged_bytes, due.* FROM counters, (SELECT count(*), sum(size_bytes)" \
    " FROM packages INDEXED BY packages_purge WHERE purge_ms <= ?1 AND purged_at IS NULL) due"

static int is_late(void *ctx)
{
    const uint64_t *end_ns = ctx;

    return os_clock_mono_ns() > *end_ns ? 1 : 0;
}

static int put_sums(struct sqlite3 *db, int64_t version, struct buf *b, struct err *e)
{
    int64_t now_ms = (int64_t)os_clock_real_ms();
    int64_t build[4] = {0}, oldest = 0, purge[4] = {0};
    int r = sql_numbers(db, LISTING_QUERY(version, PACKAGES_SQL), NULL, build, e);

    if (r == 0) {
        r = sql_numbers(db, LISTING_QUERY(version, OLDEST_SQL), NULL, &oldest, e);
    }
    if (r == 0) {
        r = sql_numbers(db, LISTING_QUERY(version, PURGE_SQL), SQL_ARGS(SQL_INT(now_ms)), purge, e);
    }
    if (r < 0) {
        return r;
    }
    jw_object(b, "packages");
    json_put_i64(b, "building", build[0]);
    json_put_i64(b, "waiting", build[1]);
    jw_time(b, "next_build_at", build[2]);
    json_put_i64(b, "blocked", build[3]);
    buf_put_char(b, '}');
    jw_time(b, "oldest_pending_at", oldest * 1000);
    jw_object(b, "purge");
    json_put_i64(b, "awaited", purge[0]);
    json_put_i64(b, "awaited_bytes", purge[1]);
    json_put_i64(b, "due", purge[2]);
    json_put_i64(b, "due_bytes", purge[3]);
    buf_put_char(b, '}');
    return 0;
}

struct projects {
    char last[UPLOAD_PROJECT_MAX + 1];
    uint64_t count;
};

static void put_project_row(struct projects *p, struct sqlite3_stmt *st, struct buf *b)
{
    struct slice project = db_column(st, 0);
    struct slice state = db_column(st, 1);
    bool other = p->count == 0 || !slice_eq(project, slice_cstr(p->last));

    if (other) {
        if (p->count > 0 && p->count <= PROJECTS_MAX) {
            buf_put_char(b, '}');
        }
        delivery_reader_take(p->last, sizeof p->last, project);
        p->count++;
        if (p->count <= PROJECTS_MAX) {
            buf_put_cstr(b, p->count == 1 ? "{" : ",{");
            jw_text(b, "project", project);
        }
    }
    if (p->count <= PROJECTS_MAX) {
        buf_put_char(b, ',');
        json_put_string(b, state);
        buf_printf(b, ":{\"count\":%lld,\"bytes\":%lld}", (long long)sqlite3_column_int64(st, 2),
                   (long long)sqlite3_column_int64(st, 3));
    }
}

static int put_projects(struct sqlite3 *db, int64_t version, struct buf *b, struct err *e)
{
    struct projects p = {.count = 0};
    struct sqlite3_stmt *st = NULL;
    int r = db_prepare(db, LISTING_QUERY(version, PROJECTS_SQL), &st, e);

    jw_array(b, "projects");
    if (r == 0) {
        r = db_step(st, "count deliveries by project", e);
    }
    while (r > 0) {
        put_project_row(&p, st, b);
        r = db_step(st, "count deliveries by project", e);
    }
    sqlite3_finalize(st);
    buf_put_cstr(b, p.count > 0 && p.count <= PROJECTS_MAX ? "}]" : "]"); /* the last one told */
    json_put_i64(b, "projects_left_out",
                 p.count > PROJECTS_MAX ? (int64_t)(p.count - PROJECTS_MAX) : 0);
    return r;
}

/* Of projects that merge: what waits for a package. */
static void put_waiting_row(struct buf *b, struct sqlite3_stmt *st)
{
    int64_t bytes = sqlite3_column_int64(st, 2);
    int64_t trigger = sqlite3_column_int64(st, 3);

    jw_text(b, "project", db_column(st, 0));
    json_put_i64(b, "artifacts", sqlite3_column_int64(st, 1));
    json_put_i64(b, "bytes", bytes);
    json_put_i64(b, "bytes_to_trigger", trigger > bytes ? trigger - bytes : 0);
    jw_time(b, "until", sqlite3_column_int64(st, 4));
    jw_bool(b, "draining", sqlite3_column_int64(st, 5) != 0);
}

static int put_packaging(struct sqlite3 *db, struct buf *b, struct err *e)
{
    struct sqlite3_stmt *st = NULL;
    unsigned n = 0;
    int r = db_prepare(db,
                       "SELECT project, artifacts, bytes, trigger_bytes, until_ms, draining"
                       " FROM packaging WHERE artifacts > 0 ORDER BY project",
                       &st, e);

    jw_array(b, "packaging");
    if (r == 0) {
        r = db_step(st, "count waiting artifacts", e);
    }
    for (; r > 0 && n < PROJECTS_MAX; n++) {
        buf_put_cstr(b, n == 0 ? "{" : ",{");
        put_waiting_row(b, st);
        buf_put_char(b, '}');
        r = db_step(st, "count waiting artifacts", e);
    }
    sqlite3_finalize(st);
    buf_put_char(b, ']');
    return r < 0 ? r : 0;
}

int delivery_totals_put(const char *data, struct buf *b, struct err *e)
{
    uint64_t end_ns = os_clock_mono_ns() + TOTALS_NS;
    struct sqlite3 *db = NULL;
    int64_t version;
    int r = delivery_reader_begin(data, &db, &version, e);

    if (r == 0 && db != NULL) {
        sqlite3_progress_handler(db, STEPS, is_late, &end_ns);
        r = put_sums(db, version, b, e);
        if (r == 0) {
            r = put_projects(db, version, b, e);
        }
        if (r == 0) {
            r = put_packaging(db, b, e);
        }
    }
    sqlite3_close(db);
    return r;
}
