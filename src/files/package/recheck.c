/* The state is in next_attempt_ms, which a verified delivery does not otherwise need. */
#include "files/package/recheck.h"

#include <stdio.h>

#include "files/package/delivery_index_internal.h"
#include "files/package/delivery_reader.h"
#include "files/package/kept_copies.h"
#include "files/package/proof.h"
#include "files/package/purge_schedule.h"
#include "files/package/request.h"
#include "os/file.h"
#include "store/sql.h"
#include "store/verify/verify_internal.h"

#define DELIVERED                                         \
    " FROM deliveries d JOIN packages USING (package_id)" \
    " WHERE d.state = 'verified' AND sink = 'directory'"
#define HAS_COPY " AND purged_at IS NULL"
#define MARK(state, condition)                         \
    "UPDATE deliveries SET next_attempt_ms = " state   \
    " WHERE next_attempt_ms <> " INDEX_CHECK_REQUESTED \
    " AND package_id IN (SELECT package_id" DELIVERED condition ")"
#define MARK_COPIES(condition) MARK(INDEX_RESTORED_DUE, HAS_COPY condition)
#define MARK_PURGED(condition) MARK(INDEX_RESTORED_UNCONFIRMED, " AND purged_at NOT NULL" condition)
#define IN_DIRECTORY \
    " AND rtrim(iif(json_valid(plan), plan ->> 'directory', ''), '/') = rtrim(?1, '/')"
#define UNCONFIRMED                                              \
    "SELECT package_id FROM deliveries WHERE state = 'verified'" \
    " AND next_attempt_ms = " INDEX_RESTORED_UNCONFIRMED
#define WAS_MISSING "instr(purge_error, '" KEPT_MISSING "') = 1"

static const struct request restored = {REQUEST_ALL_FILES, .kind = REQUEST_RESTORED};
static const struct request reviewed = {REQUEST_ALL_FILES, .kind = REQUEST_REVIEWED};

int recheck_request(const char *data, int64_t *files, struct err *e)
{
    char path[OS_PATH_BYTES];
    struct sqlite3 *db = NULL;
    struct err ignored;
    int64_t any = 0;

    *files = 0;
    if (os_is_missing(data, DELIVERY_FILE)) {
        return 0; /* a rebuilt index sends every local copy again */
    }
    bool counted =
        path_join(path, data, DELIVERY_FILE, &ignored) == 0 &&
        verify_open_read_only(path, DELIVERY_FILE, &db, &ignored) == 0 &&
        db_number(db, "SELECT sum(member_count)" DELIVERED HAS_COPY, 0, files, &ignored) == 0 &&
        db_number(db, "SELECT EXISTS (SELECT 1" DELIVERED ")", 0, &any, &ignored) == 0;
    sqlite3_close(db);
    return counted && any == 0 ? 0 : request_put(data, &restored, e);
}

int recheck_request_review(const char *data, struct err *e)
{
    return os_is_missing(data, DELIVERY_FILE) ? 0 : request_put(data, &reviewed, e);
}

static struct request resend_request(const char *object_id)
{
    struct request request = {.kind = REQUEST_RESEND};

    (void)snprintf(request.object_id, sizeof request.object_id, "%s", object_id);
    return request;
}

int recheck_request_resend(const char *data, const char *object_id, struct err *e)
{
    const struct request request = resend_request(object_id);

    return request_put(data, &request, e);
}

bool recheck_resend_waits(const char *data, const char *object_id)
{
    const struct request request = resend_request(object_id);

    return request_waits(data, &request);
}

static int take_package_id(void *package_id, struct sqlite3_stmt *row, struct err *)
{
    delivery_reader_take(package_id, DELIVERY_PACKAGE_LEN + 1, db_column(row, 0));
    return 0;
}

int recheck_resend(struct delivery_index *ix, const char *data, const char *object_id,
                   int64_t now_ms, struct err *e)
{
    char package_id[DELIVERY_PACKAGE_LEN + 1] = "";
    char proof[sizeof PROOF_FOLDER "/" PROOF_TAIL + DELIVERY_PACKAGE_LEN];
    int r = sql_each(ix->db,
                     "SELECT package_id FROM package_members JOIN packages USING (package_id)"
                     " JOIN deliveries d USING (package_id)"
                     " WHERE object_id = ?1 AND +d.state = 'verified' AND purged_at IS NULL",
                     SQL_ARGS(SQL_TEXT(slice_cstr(object_id))), take_package_id, package_id, e);

    if (r != 0 || package_id[0] == '\0') {
        return r;
    }
    if (index_in_progress(ix, package_id)) {
        return err_set(e, ERR_NOT_READY, "its package is in progress");
    }
    (void)snprintf(proof, sizeof proof, PROOF_FOLDER "/%s" PROOF_TAIL, package_id);
    return os_is_missing(data, proof)
               ? purge_schedule_redeliver(ix, package_id, now_ms, now_ms, "", e)
               : 0;
}

int recheck_begin(struct delivery_index *ix, const char *data, struct err *e)
{
    if (!request_waits(data, &restored)) {
        return 0;
    }
    return db_exec(ix->db, MARK_PURGED("") ";" MARK_COPIES(""), e);
}

int recheck_directory(struct delivery_index *ix, const char *directory, int64_t *packages,
                      struct err *e)
{
    const struct slice path = slice_cstr(directory);
    int r = delivery_index_begin(ix, e);

    r = r != 0 ? r : sql_run(ix->db, MARK_PURGED(IN_DIRECTORY), SQL_ARGS(SQL_TEXT(path)), e);
    r = r != 0 ? r : sql_run(ix->db, MARK_COPIES(IN_DIRECTORY), SQL_ARGS(SQL_TEXT(path)), e);
    *packages = r == 0 ? sqlite3_changes64(ix->db) : 0;
    return delivery_index_end(ix, r, e);
}

/* The purge is scheduled first, so that a crash between the two leaves the check due. */
int recheck_postpone(struct delivery_index *ix, const char *package_id, int64_t due_ms,
                     int64_t now_ms, const char *cause, struct err *e)
{
    int r = delivery_index_purge_retry(ix, package_id, now_ms / 1000, due_ms, cause, e);

    return r != 0 ? r
                  : sql_run(ix->db,
                            "UPDATE deliveries SET next_attempt_ms = " INDEX_RESTORED_UNCONFIRMED
                            " WHERE package_id = ?1 AND +next_attempt_ms = " INDEX_RESTORED_DUE,
                            SQL_ARGS(SQL_TEXT(slice_cstr(package_id))), e);
}

/* A purge that is due reads the retention itself, and is rescheduled if that has not ended. */
int recheck_review(struct delivery_index *ix, int64_t now_ms, struct err *e)
{
    static const char make_due[] = "UPDATE packages SET purge_ms = ?1 WHERE " WAS_MISSING
                                   " AND package_id IN (" UNCONFIRMED ")";
    static const char unmark[] =
        "UPDATE deliveries SET next_attempt_ms = 0 WHERE package_id IN (SELECT package_id"
        " FROM packages WHERE (" WAS_MISSING " OR purged_at NOT NULL)"
        " AND package_id IN (" UNCONFIRMED "))";
    int r = delivery_index_begin(ix, e);

    r = r != 0 ? r : sql_run(ix->db, make_due, SQL_ARGS(SQL_INT(now_ms)), e);
    r = r != 0 ? r : db_exec(ix->db, unmark, e);
    return delivery_index_end(ix, r, e);
}
