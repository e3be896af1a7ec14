/* Each function is one transaction. Its statements run rarely enough to be prepared each time. */
#include "files/package/purge_schedule.h"

#include "files/package/delivery_index_internal.h"
#include "files/package/delivery_reader.h"
#include "store/sql.h"

#define ID(text) SQL_TEXT(slice_cstr(text))
#define DESTINATION_OF(plan)                                                                \
    "iif(json_valid(" plan "), json_extract(" plan ", '$.sink', '$.directory', '$.bucket'," \
    " '$.endpoint', '$.credentials_file'), NULL)"

static int add_name(void *names, struct sqlite3_stmt *row, struct err *e)
{
    char name[UPLOAD_PROJECT_MAX + 1] = "";
    struct buf *list = names;

    delivery_reader_take(name, sizeof name, db_column(row, 0));
    buf_put(list, name, sizeof name);
    return list->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a list of projects") : 0;
}

int purge_schedule_projects(struct delivery_index *ix, struct buf *names, struct err *e)
{
    return sql_each(ix->db, "SELECT project FROM listing_totals WHERE state = 'verified'", NULL,
                    add_name, names, e);
}

struct application {
    struct sqlite3_stmt *update;
    const struct retention_rules *rules;
    int64_t now_ms;
};

static int apply_to_copy(void *ctx, const struct local_copy *copy, struct err *e)
{
    const struct application *a = ctx;
    struct retention_policy policy = retention_policy_of(a->rules, copy->accepted_at);
    int64_t retention_ms = retention_effective_ms(&policy, copy->planned_ms);
    int64_t due_ms = copy->failed ? a->now_ms : retention_end_ms(copy->verified_at, retention_ms);

    if (copy->purge_ms <= a->now_ms || copy->purge_ms == due_ms) {
        return 0;
    }
    db_bind_text(a->update, 1, slice_cstr(copy->package_id));
    db_bind_int(a->update, 2, due_ms);
    db_bind_int(a->update, 3, RETENTION_NEVER);
    return db_run(a->update, "reschedule a purge", e);
}

int purge_schedule_apply(struct delivery_index *ix, const char *project,
                         const struct retention_rules *rules, int64_t now_ms,
                         struct local_copy_cursor *cursor, struct err *e)
{
    struct application a = {.rules = rules, .now_ms = now_ms};
    int r =
        db_prepare(ix->db, "UPDATE packages SET purge_ms = nullif(?2, ?3) WHERE package_id = ?1",
                   &a.update, e);

    r = r != 0 ? r : delivery_index_begin(ix, e);
    r = r != 0 ? r : local_copies_next(ix->db, project, cursor, apply_to_copy, &a, e);
    sqlite3_finalize(a.update);
    return delivery_index_end(ix, r, e);
}

/* Opens a transaction. */
static int begin_with_time(struct delivery_index *ix, const char *package_id, int64_t due_ms,
                           int64_t now_ms, struct err *e)
{
    int r = delivery_index_begin(ix, e);

    return r != 0 ? r
                  : sql_run(ix->db,
                            "UPDATE packages SET purge_ms = nullif(?2, ?3), purge_error = '',"
                            " updated_at = ?4 WHERE package_id = ?1 AND purged_at IS NULL",
                            SQL_ARGS(ID(package_id), SQL_INT(due_ms), SQL_INT(RETENTION_NEVER),
                                     SQL_INT(now_ms / 1000)),
                            e);
}

int purge_schedule_set(struct delivery_index *ix, const char *package_id, int64_t due_ms,
                       int64_t now_ms, bool checked, struct err *e)
{
    int r = begin_with_time(ix, package_id, due_ms, now_ms, e);

    r = r != 0 || !checked
            ? r
            : sql_run(ix->db,
                      "UPDATE deliveries SET next_attempt_ms = 0"
                      " WHERE package_id = ?1 AND +next_attempt_ms <= " INDEX_CHECK_REQUESTED,
                      SQL_ARGS(ID(package_id)), e);
    return delivery_index_end(ix, r, e);
}

int purge_schedule_postpone_all(struct delivery_index *ix, const char *package_id, int64_t due_ms,
                                int64_t now_ms, const char *text, struct err *e)
{
    // clang-format off
    return sql_run(ix->db,
                   "UPDATE packages INDEXED BY packages_purge SET purge_ms = ?2, purge_error = ?4"
                   " WHERE purge_ms <= ?3 AND purged_at IS NULL"
                   " AND (project, " DESTINATION_OF("plan") ") ="
                   " (SELECT project, " DESTINATION_OF("plan")
                   " FROM packages WHERE package_id = ?1)",
                   SQL_ARGS(ID(package_id), SQL_INT(due_ms), SQL_INT(now_ms), ID(text)), e);
    // clang-format on
}

int purge_schedule_redeliver(struct delivery_index *ix, const char *package_id, int64_t due_ms,
                             int64_t now_ms, const char *text, struct err *e)
{
    int r = begin_with_time(ix, package_id, RETENTION_NEVER, now_ms, e);

    r = r != 0
            ? r
            : sql_run(ix->db,
                      "UPDATE deliveries SET state = 'retry_wait', sent_at = NULL,"
                      " verified_at = NULL, verified_no = NULL, maybe_files = 0, maybe_at = 0,"
                      " late = 0, next_attempt_ms = ?2, updated_at = ?3, last_error = ?4"
                      " WHERE package_id = ?1",
                      SQL_ARGS(ID(package_id), SQL_INT(due_ms), SQL_INT(now_ms / 1000), ID(text)),
                      e);
    return delivery_index_end(ix, r, e);
}
