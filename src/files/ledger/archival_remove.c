/* Step 5 of archival.h, on the thread that owns delivery.sqlite. A row needs its proof and a proof
 * its receipts, so they go in that order. The rows of `removals` go last. */
#include <errno.h>
#include <stdio.h>

#include "files/ledger/archival.h"
#include "files/package/delivery_index_internal.h"
#include "files/package/delivery_reader.h"
#include "os/os.h"

#define BATCH \
    "SELECT DISTINCT package_id FROM (SELECT package_id FROM removals ORDER BY 1 LIMIT 500)"
#define BATCH_FILES "SELECT object_id FROM removals WHERE package_id IN (" BATCH ")"

struct removal {
    struct delivery_index *index;
    int64_t packages;
    const char *suffix;
    char folder[LEDGER_PATH_SIZE];
};

static int delete_rows(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    static const char *const statements[] = {
        ("DELETE FROM artifacts WHERE object_id IN"
         " (SELECT object_id FROM package_members WHERE package_id = ?1)"),
        "DELETE FROM package_members WHERE package_id = ?1",
        "DELETE FROM deliveries WHERE package_id = ?1",
        "DELETE FROM packages WHERE package_id = ?1"};
    struct removal *removal = ctx;
    char id[DELIVERY_PACKAGE_LEN + 1];

    delivery_reader_take(id, sizeof id, db_column(row, 0));
    if (index_in_progress(removal->index, id)) {
        return err_set(e, ERR_LOCKED, "an archived package is in use");
    }
    int r = removal->packages++ == 0 ? delivery_index_begin(removal->index, e) : 0;
    for (size_t i = 0; r == 0 && i < sizeof statements / sizeof *statements; i++) {
        r = sql_run(removal->index->db, statements[i], SQL_ARGS(SQL_TEXT(slice_cstr(id))), e);
    }
    return r;
}

static int delete_file(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct removal *removal = ctx;
    char id[DELIVERY_PACKAGE_LEN + 1], path[LEDGER_PATH_SIZE + sizeof id + 8];

    delivery_reader_take(id, sizeof id, db_column(row, 0));
    (void)snprintf(path, sizeof path, "%s/%s%s", removal->folder, id, removal->suffix);
    int r = hex_is(slice_cstr(id)) ? os_unlink(path) : -EINVAL;
    return r == 0 || r == -ENOENT ? 0 : err_os(e, r, "remove a file in", removal->folder);
}

static int delete_files(struct ledger *l, struct removal *removal, const char *folder,
                        const char *suffix, const char *ids, struct err *e)
{
    removal->suffix = suffix;
    (void)snprintf(removal->folder, sizeof removal->folder, "%s/%s", l->data, folder);
    int r = sql_each(l->db, ids, NULL, delete_file, removal, e);
    int synced = r != 0 ? 0 : os_sync_dir(removal->folder);

    return synced != 0 ? err_os(e, synced, "sync", removal->folder) : r;
}

int archival_remove(struct ledger *l, struct delivery_index *index, struct err *e)
{
    struct removal removal = {.index = index};
    int r = sql_each(l->db, BATCH, NULL, delete_rows, &removal, e);

    if (removal.packages == 0) {
        return r;
    }
    r = r != 0 ? r : delivery_index_commit(index, e);
    if (r != 0) {
        delivery_index_undo(index);
        return r;
    }
    r = delete_files(l, &removal, PROOF_FOLDER, ".info", BATCH_FILES, e);
    r = r != 0 ? r : delete_files(l, &removal, PROOF_FOLDER, PROOF_TAIL, BATCH, e);
    r = r != 0 ? r : delete_files(l, &removal, "receipts", ".json", BATCH_FILES, e);
    r = r != 0 ? r : db_exec(l->db, "DELETE FROM removals WHERE package_id IN (" BATCH ")", e);
    return r != 0 ? r : 1;
}
