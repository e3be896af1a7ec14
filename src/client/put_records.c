/* The database has a rollback journal, because a home directory may be on NFS. */
#include "client/put_records.h"

#include <errno.h>
#include <stdio.h>

#include "os/os.h"
#include "store/sql_parts.h"
#include "term/output.h"

constexpr int CACHE_KIB = 4096;
constexpr int BUSY_MS = 600'000;
constexpr int64_t ABSENCE_DAYS_MAX =
    400; /* a disk that is attached once a year keeps its records */

SQL_FILE(put_records_sql, "src/client/put_records.sql");
static const struct sql_scope parts = {put_records_sql, nullptr, nullptr};

static const char *path_in(const char *dir, const char *suffix, char out[TUS_PATH_MAX])
{
    (void)snprintf(out, TUS_PATH_MAX, "%s/folders.sqlite%s", dir, suffix);
    return out;
}

static int64_t today(void)
{
    return (int64_t)(os_clock_real_ms() / 86'400'000);
}

bool put_records_exist(const char *dir)
{
    char path[TUS_PATH_MAX];
    struct os_stat st;

    return os_stat(path_in(dir, "", path), &st) == 0 && st.size > 0;
}

int put_records_open(struct put_records *r, const char *dir, struct err *e)
{
    char path[TUS_PATH_MAX];
    struct buf schema = {};
    int64_t tables = 0;

    *r = (struct put_records){};
    sql_expand(&schema, "{{schema}}", &parts);
    buf_put_char(&schema, '\0');
    int result = schema.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                               : db_open_waiting(path_in(dir, "", path), SQLITE_OPEN_READWRITE,
                                                 CACHE_KIB, BUSY_MS, &r->db, e);
    if (result == 0) {
        result = db_number(r->db, "SELECT count(*) FROM sqlite_schema WHERE name = 'files'", 0,
                           &tables, e);
    }
    if (result == 0 && tables == 0) {
        result = db_exec(r->db, schema.ptr, e);
    }
    buf_free(&schema);
    result = result != 0 ? result : sql_parts_prepare(r->db, &parts, "{{find}}", &r->find, e);
    return result != 0 ? result : sql_parts_prepare(r->db, &parts, "{{add}}", &r->add, e);
}

static int create_checked(struct put_records *r, const char *dir, struct err *e)
{
    char path[TUS_PATH_MAX];
    int64_t intact = 0;
    int fd = os_open(path_in(dir, "", path), O_WRONLY | O_CREAT, 0600); /* IDs are secrets */

    *r = (struct put_records){};
    if (fd < 0) {
        return err_os(e, fd, "open", path);
    }
    (void)os_close(fd);
    int result = put_records_open(r, dir, e);
    if (result == 0) {
        result =
            db_number(r->db, "SELECT quick_check = 'ok' FROM pragma_quick_check", 0, &intact, e);
    }
    return result == 0 && !intact ? err_set(e, ERR_CORRUPT, "it is damaged") : result;
}

int put_records_create(struct put_records *r, const char *dir, struct err *e)
{
    char path[TUS_PATH_MAX];
    int result = create_checked(r, dir, e);

    if (result != ERR_CORRUPT) {
        return result;
    }
    put_records_close(r);
    (void)os_unlink(path_in(dir, "-journal", path));
    (void)os_unlink(path_in(dir, "", path));
    output_error("put", "warning: %s is damaged and was reset, so folders are sent again", path);
    return create_checked(r, dir, e);
}

void put_records_close(struct put_records *r)
{
    sqlite3_finalize(r->find);
    sqlite3_finalize(r->add);
    sqlite3_close(r->db);
    *r = (struct put_records){};
}

int put_records_begin(struct put_records *r, struct err *e)
{
    return db_exec(r->db, "BEGIN IMMEDIATE", e);
}

int put_records_end(struct put_records *r, int result, struct err *e)
{
    result = result != 0 ? result : db_exec(r->db, "COMMIT", e);
    if (result != 0) {
        (void)sqlite3_exec(r->db, "ROLLBACK", nullptr, nullptr, nullptr);
    }
    return result;
}

/* ---- files that are gone ---- */

struct pruning {
    struct put_records *records;
    const struct put_folder *folder;
    char parent[TUS_PATH_MAX]; /* the last one that was listed */
    bool parent_has_entries;
};

static int note_entry(void *ctx, [[maybe_unused]] const char *name)
{
    *(bool *)ctx = true;
    return 1;
}

/* A folder that is empty or missing may be the place of a disk that is not mounted. */
static bool has_neighbours(struct pruning *p, char *path)
{
    strrchr(path, '/')[1] = '\0';
    if (strcmp(path, p->parent) != 0) {
        (void)snprintf(p->parent, sizeof p->parent, "%s", path);
        p->parent_has_entries = false;
        (void)os_list(path, note_entry, &p->parent_has_entries);
    }
    return p->parent_has_entries;
}

/* SQLite allows changing and deleting the current row of a running SELECT. */
static int prune_file(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct pruning *p = ctx;
    char path[TUS_PATH_MAX];
    struct os_stat st;
    const struct slice key = slice_cstr(p->folder->key), stored = db_column(row, 0);
    int64_t missing_since = sqlite3_column_int64(row, 1);
    char name[TUS_FILENAME_MAX + 1];

    (void)snprintf(name, sizeof name, "%.*s", (int)stored.len, stored.ptr);
    if (snprintf(path, sizeof path, "%s%s", p->folder->path, name) >= TUS_PATH_MAX) {
        return 0;
    }
    int found = os_stat(path, &st);
    bool missing = found == -ENOENT || found == -ENOTDIR;
    if (missing && (has_neighbours(p, path) ||
                    (missing_since != 0 && today() - missing_since > ABSENCE_DAYS_MAX))) {
        return sql_parts_run(p->records->db, &parts,
                             "DELETE FROM files WHERE folder = {{folder}} AND name = ?2",
                             SQL_ARGS(SQL_TEXT(key), SQL_BLOB(slice_cstr(name))), e);
    }
    if (missing == (missing_since != 0)) {
        return 0;
    }
    return sql_parts_run(
        p->records->db, &parts,
        "UPDATE files SET missing_since_day = ?3 WHERE folder = {{folder}} AND name = ?2",
        SQL_ARGS(SQL_TEXT(key), SQL_BLOB(slice_cstr(name)), SQL_INT(missing ? today() : 0)), e);
}

int put_records_keep_folder(struct put_records *r, const struct put_folder *folder, struct err *e)
{
    struct pruning pruning = {.records = r, .folder = folder};
    const struct slice key = slice_cstr(folder->key);
    int result = sql_parts_run(
        r->db, &parts, "{{keep folder}}",
        SQL_ARGS(SQL_TEXT(key), SQL_BLOB(slice_cstr(folder->path)), SQL_INT(today())), e);

    if (result != 0) {
        return result;
    }
    return sql_parts_each(r->db, &parts,
                          "SELECT name, missing_since_day FROM files WHERE folder = {{folder}}",
                          SQL_ARGS(SQL_TEXT(key)), prune_file, &pruning, e);
}

static int expire_folder(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct put_records *r = ctx;
    char path[TUS_PATH_MAX];
    struct os_stat st;
    int64_t id = sqlite3_column_int64(row, 0);
    const struct slice stored = db_column(row, 1);

    (void)snprintf(path, sizeof path, "%.*s", (int)stored.len, stored.ptr);
    if (os_stat(path, &st) != -ENOENT) {
        return 0;
    }
    int result = sql_run(r->db, "DELETE FROM files WHERE folder = ?1", SQL_ARGS(SQL_INT(id)), e);
    return result != 0
               ? result
               : sql_run(r->db, "DELETE FROM folders WHERE id = ?1", SQL_ARGS(SQL_INT(id)), e);
}

int put_records_expire(struct put_records *r, struct err *e)
{
    return sql_each(r->db, "SELECT id, path FROM folders WHERE used_day < ?1",
                    SQL_ARGS(SQL_INT(today() - ABSENCE_DAYS_MAX)), expire_folder, r, e);
}

/* ---- single records ---- */

static void copy_column(struct sqlite3_stmt *row, int column, char *out, size_t size)
{
    const struct slice text = db_column(row, column);

    (void)snprintf(out, size, "%.*s", (int)text.len, text.len > 0 ? text.ptr : "");
}

static int take_record(void *ctx, struct sqlite3_stmt *row, [[maybe_unused]] struct err *e)
{
    struct put_record *out = ctx;

    copy_column(row, 0, out->object_id, sizeof out->object_id);
    copy_column(row, 1, out->checksum, sizeof out->checksum);
    copy_column(row, 2, out->stamp, sizeof out->stamp);
    out->size_bytes = (uint64_t)sqlite3_column_int64(row, 3);
    return 0;
}

int put_records_find(struct put_records *r, const char *folder_key, const char *name,
                     struct put_record *out, struct err *e)
{
    *out = (struct put_record){};
    return sql_each_prepared(r->find,
                             SQL_ARGS(SQL_TEXT(slice_cstr(folder_key)), SQL_BLOB(slice_cstr(name))),
                             take_record, out, e);
}

int put_records_add(struct put_records *r, const struct tus_session *accepted, struct err *e)
{
    struct put_folder folder;

    if (!put_folder_of(accepted, &folder)) {
        return 0;
    }
    return sql_each_prepared(
        r->add,
        SQL_ARGS(SQL_TEXT(slice_cstr(folder.key)), SQL_BLOB(slice_cstr(accepted->filename)),
                 SQL_TEXT(slice_cstr(accepted->object_id)),
                 SQL_TEXT(slice_cstr(accepted->checksum)), SQL_TEXT(slice_cstr(accepted->stamp)),
                 SQL_INT((int64_t)accepted->size_bytes)),
        nullptr, nullptr, e);
}

int put_records_restamp(struct put_records *r, const char *folder_key, const char *name,
                        const char *stamp, struct err *e)
{
    return sql_parts_run(r->db, &parts,
                         "UPDATE files SET stamp = ?3 WHERE folder = {{folder}} AND name = ?2",
                         SQL_ARGS(SQL_TEXT(slice_cstr(folder_key)), SQL_BLOB(slice_cstr(name)),
                                  SQL_TEXT(slice_cstr(stamp))),
                         e);
}
