/* backlog: an undelivered file waits for a merge, is in an unsealed package, or is in a package
 * with an open delivery. Each case has an index, so delivered files are never read. */
#include "files/package/backlog.h"

#include "files/package/deleted_project.h"
#include "files/package/delivery_reader.h"
#include "store/sql.h"

static const char query[] =
    "WITH open(package_id, parked, retrying, late) AS ("
    " SELECT package_id, state = 'blocked', state = 'building' AND build_error <> '', 0"
    " FROM packages WHERE state IN ('building', 'blocked') UNION ALL"
    " SELECT package_id, state = 'parked', state = 'retry_wait', state = 'sent' AND late <> 0"
    " FROM deliveries WHERE state IN ('pending', 'sending', 'sent', 'retry_wait', 'parked')),"
    " files(parked, retrying, late, size_bytes, accepted_at, project) AS ("
    " SELECT parked, retrying, late, a.size_bytes, a.accepted_at, a.project FROM open"
    " CROSS JOIN package_members USING (package_id) CROSS JOIN artifacts a USING (object_id)"
    " UNION ALL SELECT 0, 0, 0, size_bytes, accepted_at, project"
    " FROM artifacts INDEXED BY artifacts_waiting WHERE waiting = 1)"
    " SELECT sum(NOT parked), sum(size_bytes) FILTER (WHERE NOT parked), sum(retrying), sum(late),"
    " sum(parked), min(accepted_at) FILTER (WHERE NOT parked) FROM files"
    " WHERE ?1 IN ('', project)";

int backlog_read(const char *data, const char *project, struct backlog *out, struct err *e)
{
    struct sqlite3 *db = NULL;
    struct sqlite3_stmt *st = NULL;
    int64_t version = 0;
    int r = delivery_reader_begin(data, &db, &version, e);

    *out = (struct backlog){0};
    if (r == 0 && db != NULL) {
        r = db_prepare(db, query, &st, e);
    }
    if (st != NULL) {
        db_bind_text(st, 1, slice_cstr(project));
        r = db_step(st, "count undelivered files", e);
    }
    if (r > 0) {
        out->waiting = (uint64_t)sqlite3_column_int64(st, 0);
        out->waiting_bytes = (uint64_t)sqlite3_column_int64(st, 1);
        out->retrying = (uint64_t)sqlite3_column_int64(st, 2);
        out->late = (uint64_t)sqlite3_column_int64(st, 3);
        out->parked = (uint64_t)sqlite3_column_int64(st, 4);
        out->oldest_accepted_at = sqlite3_column_int64(st, 5);
    }
    sqlite3_finalize(st);
    sqlite3_close(db);
    return r < 0 ? r : 0;
}

int backlog_count_move(const char *data, const char *project, struct backlog_move *out,
                       struct err *e)
{
    struct sqlite3 *db = nullptr;
    int64_t version = 0, cutoff = 0, counts[2] = {};
    int r = deleted_project_cutoff(data, project, &cutoff, e);

    r = r != 0 ? r : delivery_reader_begin(data, &db, &version, e);
    if (r == 0 && db != nullptr) {
        r = sql_numbers(db,
                        "SELECT count(*), sum(d.state IN ('sent', 'verified')) FROM artifacts a"
                        " LEFT JOIN package_members USING (object_id)"
                        " LEFT JOIN deliveries d USING (package_id)"
                        " WHERE a.project = ?1 AND a.accepted_at > ?2",
                        SQL_ARGS(SQL_TEXT(slice_cstr(project)), SQL_INT(cutoff)), counts, e);
    }
    sqlite3_close(db);
    *out = (struct backlog_move){.following = counts[0] - counts[1], .staying = counts[1]};
    return r;
}
