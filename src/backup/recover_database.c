/* Most events of a backup's queue were delivered soon afterwards, or even before the engine was
 * copied. Their identities are staged, so that the server can count those that are missing. */
#include "backup/recover_database.h"

#include "events/clickhouse/statement.h"
#include "events/recovery/project_recovery.h"
#include "store/mutations/suppression.h"
#include "store/verify/verify_internal.h"

#define INSERT_BYTES (128u << 10)
#define OF_PROJECT   " WHERE project = (SELECT id FROM projects WHERE name = ?1)"

struct reading {
    struct recovery *recovery;
    struct buf insert;
};

static int flush(struct reading *t, struct err *e)
{
    buf_put_char(&t->insert, '\0');
    if (t->insert.failed) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the backup's database");
    }
    int r = t->insert.len == 1 ? 0 : recovery_execute(t->recovery, t->insert.ptr, e);
    buf_clear(&t->insert);
    return r;
}

static int stage_event(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct reading *t = ctx;
    struct buf *sql = &t->insert;
    struct uuid uuid;
    int r = sql_column_uuid(row, 0, &uuid, e);

    if (r != 0) {
        return r;
    }
    if (sql->len == 0) {
        buf_put_cstr(sql, "INSERT INTO " RECOVERY_QUEUED
                          " (project, uuid, distinct_id, event_id, received_at)"
                          " SETTINGS max_partitions_per_insert_block = 0 VALUES");
    }
    buf_put_cstr(sql, " (");
    statement_put_string(sql, slice_cstr(t->recovery->project));
    buf_put_char(sql, ',');
    statement_put_uuid(sql, &uuid);
    buf_put_char(sql, ',');
    statement_put_string(sql, db_column(row, 1));
    buf_printf(sql, ",%lld,fromUnixTimestamp64Milli(toInt64(%lld)))", sqlite3_column_int64(row, 2),
               sqlite3_column_int64(row, 3));
    return sql->len < INSERT_BYTES ? 0 : flush(t, e);
}

static int stage_correction(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct reading *t = ctx;
    struct buf *sql = &t->insert;
    struct uuid uuid;
    int r = sql_column_uuid(row, 0, &uuid, e);

    if (r != 0) {
        return r;
    }
    buf_put_cstr(sql, sql->len == 0 ? "INSERT INTO " RECOVERY_UNDONE " VALUES (" : " (");
    statement_put_uuid(sql, &uuid);
    buf_printf(sql, ",%lld)", sqlite3_column_int64(row, 1));
    return sql->len < INSERT_BYTES ? 0 : flush(t, e);
}

/* If a backup has both an event and a suppression of it, a restore had undone that correction. */
static int stage_undone_corrections(struct reading *t, struct sqlite3 *db, struct err *e)
{
    static const char undone_sql[] =
        "SELECT hash, max(revision) FROM suppressions"
        " WHERE project_name = ?1 AND kind = " SUPPRESSED_CORRECTION " GROUP BY hash";
    const struct sql_arg *project = SQL_ARGS(SQL_TEXT(slice_cstr(t->recovery->project)));
    int64_t has_table = 0;
    int r = sql_numbers(db, "SELECT 1 FROM sqlite_schema WHERE name = 'suppressions'", NULL,
                        &has_table, e);

    if (r != 0 || has_table == 0) {
        return r;
    }
    r = recovery_execute(t->recovery, RECOVERY_CREATE_UNDONE, e);
    r = r != 0 ? r : sql_each(db, undone_sql, project, stage_correction, t, e);
    return r != 0 ? r : flush(t, e);
}

/* False also if the running server's database cannot be read at this moment. */
static bool server_has_key(const char *data, struct slice hash)
{
    char path[BACKUP_FULL_MAX];
    struct sqlite3 *db = NULL;
    struct err ignored;
    int64_t found = 0;
    bool known = backup_join(path, data, STORE_FILE, &ignored) == 0 &&
                 verify_open_read_only(path, STORE_FILE, &db, &ignored) == 0 &&
                 sql_numbers(db, "SELECT 1 FROM keys WHERE hash = ?1", SQL_ARGS(SQL_BLOB(hash)),
                             &found, &ignored) == 0;

    sqlite3_close(db);
    return known && found != 0;
}

static int note_key(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct recovery *recovery = ctx;

    if (!server_has_key(recovery->data, db_column(row, 0))) {
        buf_put_slice(&recovery->key_options, db_column(row, 1));
    }
    return recovery->key_options.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for keys") : 0;
}

int recovery_read_database(struct recovery *recovery, const char *tree, struct err *e)
{
    static const char events_sql[] =
        "SELECT uuid, distinct_id, id, received_ms FROM events" OF_PROJECT;
    static const char keys_sql[] =
        "SELECT hash, printf('--kind %s --name %s --token %s\n', kind, name, text) FROM "
        "keys" OF_PROJECT " AND kind IN ('capture', 'segment') AND revoked_ms IS NULL";
    const struct sql_arg *project = SQL_ARGS(SQL_TEXT(slice_cstr(recovery->project)));
    struct reading t = {.recovery = recovery};
    char path[BACKUP_FULL_MAX];
    struct sqlite3 *db = NULL;
    int r = backup_join(path, tree, STORE_FILE, e);

    r = r != 0 ? r : verify_open_read_only(path, STORE_FILE, &db, e);
    r = r != 0 ? r : sql_each(db, keys_sql, project, note_key, recovery, e);
    r = r != 0 ? r : sql_each(db, events_sql, project, stage_event, &t, e);
    r = r != 0 ? r : flush(&t, e);
    r = r != 0 ? r : stage_undone_corrections(&t, db, e);
    sqlite3_close(db);
    buf_free(&t.insert);
    return r;
}
