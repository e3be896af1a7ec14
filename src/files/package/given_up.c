/* A package's rows are deleted before its files, so no row names a missing file. If a crash leaves
 * the plan of a merged package, the next start indexes it again and repeats the request. */
#include "files/package/given_up.h"

#include <stdio.h>

#include "files/package/delivery_index_internal.h"
#include "files/package/delivery_reader.h"
#include "files/package/package_internal.h"
#include "files/upload/upload_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/sql.h"

bool given_up_has(const char *data, const char *object_id)
{
    char path[PACKAGE_PATH_BYTES];

    (void)snprintf(path, sizeof path, "%s/" GIVEN_UP_FOLDER "/%s", data, object_id);
    return os_stat(path, &(struct os_stat){0}) == 0;
}

int given_up_commit(const char *data, const char *object_id, struct err *e)
{
    char folder[PACKAGE_PATH_BYTES];

    package_path(folder, data, GIVEN_UP_FOLDER);
    int r = os_mkdir_exist_ok(folder, UPLOAD_DIR_MODE);
    r = r != 0 ? r : os_sync_dir(data);
    return r != 0 ? err_os(e, r, "create", folder) : os_replace_in(folder, object_id, SLICE(""), e);
}

struct membership {
    char package_id[DELIVERY_PACKAGE_LEN + 1]; /* "": none */
    bool verified;
};

static int read_membership(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct membership *m = ctx;

    (void)e;
    delivery_reader_take(m->package_id, sizeof m->package_id, db_column(row, 0));
    m->verified = sqlite3_column_int(row, 1) != 0;
    return 0;
}

static int delete_rows(struct delivery_index *ix, const char *package_id, const char *object_id,
                       struct err *e)
{
    char sql[1024];

    sqlite3_snprintf((int)sizeof sql, sql,
                     "BEGIN IMMEDIATE; UPDATE artifacts SET waiting = 1 WHERE object_id IN"
                     " (SELECT object_id FROM package_members WHERE package_id = %Q);"
                     " DELETE FROM deliveries WHERE package_id = %Q;"
                     " DELETE FROM package_members WHERE package_id = %Q;"
                     " DELETE FROM packages WHERE package_id = %Q;"
                     " UPDATE artifacts SET waiting = 0 WHERE object_id = %Q;" /* for the totals */
                     " DELETE FROM artifacts WHERE object_id = %Q; COMMIT",
                     package_id, package_id, package_id, package_id, object_id, object_id);
    int r = db_exec(ix->db, sql, e);
    if (r < 0) {
        delivery_index_undo(ix);
    }
    return r;
}

int given_up_remove(struct delivery_index *ix, const char *data, const char *object_id,
                    struct err *e)
{
    static const char *const tails[] = {DELIVERY_PAYLOAD_TAIL, DELIVERY_MANIFEST_TAIL,
                                        DELIVERY_PLAN_TAIL};
    char name[DELIVERY_SOURCE_MAX];
    struct membership m = {.package_id = ""};
    int r = sql_each(ix->db,
                     "SELECT package_id, d.state IS 'verified' FROM package_members"
                     " LEFT JOIN deliveries d USING (package_id) WHERE object_id = ?1",
                     SQL_ARGS(SQL_TEXT(slice_cstr(object_id))), read_membership, &m, e);
    bool packaged = m.package_id[0] != '\0';

    if (r != 0 || m.verified) {
        return r;
    }
    if (packaged && index_in_progress(ix, m.package_id)) {
        return err_set(e, ERR_NOT_READY, "its package is in progress");
    }
    r = delete_rows(ix, m.package_id, object_id, e);
    for (size_t i = 0; r == 0 && packaged && i < sizeof tails / sizeof *tails; i++) {
        package_name(name, "", m.package_id, tails[i]);
        r = os_remove_in(data, name, e);
    }
    return r != 0 || !packaged ? r : package_sync_folder(data, e);
}
