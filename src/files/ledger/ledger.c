/* Only `releases` holds facts of its own. `parts` and `archived` are rebuilt from the parts, and
 * `removals` lists archived files whose receipt, proof or delivery rows may still exist. */
#include "files/ledger/ledger.h"

#include <errno.h>
#include <stdio.h>

#include "files/package/deleted_project.h"
#include "files/package/delivery_reader.h"
#include "os/os.h"
#include "store/pipelines/pipelines.h"
#include "store/verify/verify_internal.h"
#include "json/field.h"
#include "json/read.h"
#include "json/writer.h"

#define CACHE_KIB   2048
#define BUSY_MS     10000
#define QUOTE(n)    #n
#define TEXT_OF(n)  QUOTE(n)
#define SET_VERSION "PRAGMA user_version=" TEXT_OF(LEDGER_SCHEMA)

static const char schema[] =
    "CREATE TABLE releases(object_id TEXT PRIMARY KEY, chain TEXT NOT NULL,"
    " package_id TEXT NOT NULL, released_ms INTEGER NOT NULL) STRICT, WITHOUT ROWID;"
    "CREATE INDEX releases_package ON releases(chain, package_id, released_ms);"
    "CREATE TABLE parts(id INTEGER PRIMARY KEY, chain TEXT NOT NULL, sequence INTEGER NOT NULL,"
    " name TEXT NOT NULL, checksum TEXT NOT NULL, created_ms INTEGER NOT NULL,"
    " proof TEXT NOT NULL, UNIQUE(chain, sequence)) STRICT;"
    "CREATE TABLE archived(object_id TEXT PRIMARY KEY, part INTEGER NOT NULL,"
    " frame_offset INTEGER NOT NULL, frame_size INTEGER NOT NULL) STRICT, WITHOUT ROWID;"
    "CREATE TABLE removals(package_id TEXT NOT NULL, object_id TEXT NOT NULL,"
    " PRIMARY KEY(package_id, object_id)) STRICT, WITHOUT ROWID;"
    "CREATE TABLE errors(chain TEXT PRIMARY KEY, error TEXT NOT NULL) STRICT, WITHOUT ROWID;"
    "PRAGMA application_id=" TEXT_OF(LEDGER_APPLICATION_ID) ";" SET_VERSION;

int ledger_make_schema(struct sqlite3 *db, struct err *e)
{
    return db_exec(db, schema, e);
}

int ledger_begin(struct ledger *l, struct err *e)
{
    return db_exec(l->db, "BEGIN IMMEDIATE", e);
}

int ledger_end(struct ledger *l, int result, struct err *e)
{
    /* Setting the version always writes, and so syncs: a repeated request may have read a commit
     * whose process was killed before its sync. */
    int r = result != 0 ? result : db_exec(l->db, SET_VERSION "; COMMIT", e);

    if (r != 0 && l->db != NULL) {
        (void)sqlite3_exec(l->db, "ROLLBACK", NULL, NULL, NULL);
    }
    return r;
}

static int initialize(struct ledger *l, struct err *e)
{
    int64_t version = 0;
    int r = db_exec(l->db, "PRAGMA journal_mode=WAL", e);

    /* SQLite does not wait when two connections switch to WAL at once. */
    for (int waited_ms = 0; r == ERR_STORE_BUSY && waited_ms < 1000; waited_ms += 100) {
        (void)sqlite3_sleep(100);
        r = db_exec(l->db, "PRAGMA journal_mode=WAL", e);
    }
    if (r == 0) {
        r = os_sync_dir(l->data);
        r = r != 0 ? err_os(e, r, "sync", l->data) : ledger_begin(l, e);
    }
    r = r != 0 ? r : db_number(l->db, "PRAGMA user_version", 0, &version, e);
    return ledger_end(l, r != 0 || version != 0 ? r : ledger_make_schema(l->db, e), e);
}

static int open_database(struct ledger *l, int flags, struct err *e)
{
    bool create = (flags & SQLITE_OPEN_CREATE) != 0;
    char path[LEDGER_PATH_SIZE];
    int64_t version = 0;
    struct os_stat st;

    if (l->db != NULL) {
        return 0;
    }
    (void)snprintf(path, sizeof path, "%s/" LEDGER_FILE, l->data);
    int r = create ? 0 : os_stat(path, &st);
    if (r != 0) {
        return r == -ENOENT ? 0 : err_os(e, r, "stat", path);
    }
    r = flags == SQLITE_OPEN_READONLY ? verify_open_read_only(path, LEDGER_FILE, &l->db, e)
                                      : db_open_waiting(path, flags, CACHE_KIB, BUSY_MS, &l->db, e);
    r = r == VERIFY_AGAIN ? err_set(e, ERR_STORE_BUSY, LEDGER_FILE " is busy") : r;
    r = r != 0 ? r : db_number(l->db, "PRAGMA user_version", 0, &version, e);
    if (r == 0 && version > LEDGER_SCHEMA) {
        r = err_set(e, ERR_UNSUPPORTED, LEDGER_FILE " was written by a newer version");
    } else if (r == 0 && version == 0 && create) {
        r = initialize(l, e);
    }
    if (r != 0 || (version == 0 && !create)) {
        ledger_close(l);
    }
    return r;
}

int ledger_open(struct ledger *l, struct err *e)
{
    return open_database(l, SQLITE_OPEN_READWRITE, e);
}

int ledger_open_read_only(struct ledger *l, struct err *e)
{
    return open_database(l, SQLITE_OPEN_READONLY, e);
}

int ledger_create(struct ledger *l, struct err *e)
{
    return open_database(l, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE, e);
}

void ledger_close(struct ledger *l)
{
    sqlite3_close(l->db);
    l->db = NULL;
}

/* The lock is on receipts/, which exists before the ledger does and needs no write access. */
int ledger_lock(const char *data, int how, int *fd, struct err *e)
{
    char path[LEDGER_PATH_SIZE];

    (void)snprintf(path, sizeof path, "%s/receipts", data);
    *fd = os_open(path, O_RDONLY | O_DIRECTORY, 0);
    int r = *fd < 0 ? *fd : os_flock(*fd, how);
    if (r == -EWOULDBLOCK) {
        return err_set(e, ERR_LOCKED, "a backup or verify is running");
    }
    return r == 0 || r == -ENOENT ? 0 : err_os(e, r, "lock", path);
}

void ledger_unlock(int fd)
{
    if (fd >= 0) {
        (void)os_close(fd);
    }
}

int ledger_chain_of(const char *data, const char *project, char out[LEDGER_CHAIN_SIZE],
                    struct err *e)
{
    int64_t cutoff = 0;
    int r = deleted_project_highest_cutoff(data, project, &cutoff, e);

    (void)snprintf(out, LEDGER_CHAIN_SIZE, cutoff == 0 ? "%s" : "%s.%lld", project,
                   (long long)cutoff);
    return r;
}

/* ---- releases ---- */

int ledger_release(struct ledger *l, const struct delivery_view *file, struct err *e)
{
    char chain[LEDGER_CHAIN_SIZE];
    int r = ledger_chain_of(l->data, file->project, chain, e);

    return r != 0
               ? r
               : sql_run(l->db, "INSERT INTO releases VALUES(?1, ?2, ?3, ?4)",
                         SQL_ARGS(SQL_CSTR(file->object_id), SQL_CSTR(chain),
                                  SQL_CSTR(file->package_id), SQL_INT((int64_t)os_clock_real_ms())),
                         e);
}

int ledger_withdraw(struct ledger *l, const char *object_id, struct err *e)
{
    return sql_run(l->db, "DELETE FROM releases WHERE object_id = ?1",
                   SQL_ARGS(SQL_CSTR(object_id)), e);
}

/* ---- look-ups ---- */

static int copy_entry(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct ledger_entry *out = ctx;

    (void)e;
    delivery_reader_take(out->chain, sizeof out->chain, db_column(row, 0));
    out->released_ms = sqlite3_column_int64(row, 1);
    out->part = sqlite3_column_int64(row, 2);
    out->frame_offset = sqlite3_column_int64(row, 3);
    out->frame_size = sqlite3_column_int64(row, 4);
    out->state = out->part != 0 ? LEDGER_ARCHIVED : LEDGER_RELEASED;
    return 1;
}

int ledger_find(struct ledger *l, const char *object_id, struct ledger_entry *out, struct err *e)
{
    *out = (struct ledger_entry){0};
    if (l->db == NULL) {
        return 0;
    }
    return sql_each(l->db,
                    "SELECT chain, 0, part, frame_offset, frame_size FROM archived"
                    " JOIN parts ON id = part WHERE object_id = ?1 UNION ALL"
                    " SELECT chain, released_ms, 0, 0, 0 FROM releases WHERE object_id = ?1",
                    SQL_ARGS(SQL_CSTR(object_id)), copy_entry, out, e);
}

int ledger_is_archived(struct ledger *l, const char *object_id, struct err *e)
{
    struct ledger_entry entry;
    int r = ledger_find(l, object_id, &entry, e);

    return r != 0 ? r : entry.state == LEDGER_ARCHIVED;
}

int ledger_check_owner(struct ledger *l, const struct ledger_entry *entry, const char *project,
                       struct err *e)
{
    char chain[LEDGER_CHAIN_SIZE];

    if (project == NULL) {
        return 0;
    }
    int r = ledger_chain_of(l->data, project, chain, e);
    if (r == 0 && strcmp(chain, entry->chain) != 0) {
        return err_set(e, ERR_NOT_FOUND, "there is no such artifact");
    }
    return r;
}

void ledger_put_public(struct buf *out, const char *name, struct slice object)
{
    struct json_iter it = json_iter_object(object);
    const char *separator = "";

    jw_object(out, name);
    for (struct slice key, value; json_next_member(&it, &key, &value);) {
        if (!slice_eq(key, SLICE("storage"))) {
            buf_put_cstr(out, separator);
            buf_put_char(out, '"');
            buf_put_slice(out, key);
            buf_put_cstr(out, "\":");
            buf_put_slice(out, value);
            separator = ",";
        }
    }
    jw_end_object(out);
}

struct look_up {
    const char *data, *object_id;
    const struct ledger_entry *entry;
    bool admin;
    struct buf *out;
};

/* A deleted project's records are in another chain than those of a project with its name. */
static bool hides_names(const struct look_up *look, struct slice record)
{
    char project[UPLOAD_PROJECT_MAX + 1] = "";
    char chain[LEDGER_CHAIN_SIZE];

    (void)json_member_text(record, SLICE("project"), project, sizeof project);
    return !look->admin && (ledger_chain_of(look->data, project, chain, &(struct err){}) != 0 ||
                            strcmp(chain, look->entry->chain) != 0);
}

static void put_without_names(struct buf *out, struct slice record)
{
    static const char *const kept[] = {"type",    "object_id", "package_id", "project",
                                       "receipt", "purged_at", "released_at"};
    struct slice value;

    jw_object(out, "record");
    for (size_t i = 0; i < sizeof kept / sizeof *kept; i++) {
        if (json_member(record, slice_cstr(kept[i]), &value)) {
            jw_raw(out, kept[i], value);
        }
    }
    jw_cstr(out, "filename", NULL);
    jw_cstr(out, "delivery", NULL);
    jw_end_object(out);
}

static int put_record(void *ctx, const struct ledger_record *record, struct err *e)
{
    const struct look_up *look = ctx;

    (void)e;
    if (strcmp(record->object_id, look->object_id) != 0) {
        return 0;
    }
    if (hides_names(look, record->json)) {
        put_without_names(look->out, record->json);
    } else {
        ledger_put_public(look->out, "record", record->json);
    }
    return 1;
}

static int read_frame(const char *path, const struct ledger_entry *entry, struct buf *frame,
                      struct err *e)
{
    if (!buf_reserve(frame, (size_t)entry->frame_size)) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the ledger");
    }
    int fd = os_open(path, O_RDONLY, 0);
    if (fd < 0) {
        return err_set(e, ERR_IO, "cannot open %s: %s", path, strerrordesc_np(-fd));
    }
    int64_t n =
        os_pread_full(fd, frame->ptr, (size_t)entry->frame_size, (uint64_t)entry->frame_offset);
    (void)os_close(fd);
    frame->len = n > 0 ? (size_t)n : 0;
    return n < 0 ? err_os(e, (int)n, "read", path) : 0;
}

static int put_from_part(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct look_up *look = ctx;
    char name[LEDGER_NAME_SIZE], path[LEDGER_PATH_SIZE];
    struct buf frame = {0};

    delivery_reader_take(name, sizeof name, db_column(row, 0));
    int r =
        read_frame(ledger_path(path, look->data, look->entry->chain, name), look->entry, &frame, e);
    r = r != 0 ? r : ledger_each_record(buf_slice(&frame), put_record, look, e);
    buf_free(&frame);
    if (r > 0) {
        ledger_put_public(look->out, "archive", db_column(row, 1));
    }
    return r != 0 ? r : err_set(e, ERR_CORRUPT, "%s lacks an archived record", name);
}

int ledger_put_archived(struct ledger *l, const char *object_id, const struct ledger_entry *entry,
                        bool admin, struct buf *out, struct err *e)
{
    struct look_up look = {l->data, object_id, entry, admin, out};
    int r = sql_each(l->db, "SELECT name, proof FROM parts WHERE id = ?1",
                     SQL_ARGS(SQL_INT(entry->part)), put_from_part, &look, e);

    return r == 0 && out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the ledger") : r;
}

int ledger_look_up(const char *data, const char *object_id, struct buf *out, struct err *e)
{
    struct ledger l = {.data = data};
    struct ledger_entry entry = {0};
    int r = ledger_open(&l, e);

    r = r != 0 ? r : ledger_find(&l, object_id, &entry, e);
    if (r == 0 && entry.state == LEDGER_ARCHIVED) {
        r = out != NULL ? ledger_put_archived(&l, object_id, &entry, false, out, e) : 0;
        r = r != 0 ? r : err_set(e, ERR_GONE, LEDGER_GONE_MESSAGE);
    }
    ledger_close(&l);
    return r;
}
