/* Triggers are off, because a patchset already holds the rows that they wrote.
 *
 * Commits are not synced: an entry and its position are one transaction, so after a power failure
 * the node is only further behind. The store syncs the files when it opens them.
 *
 * Migrations are not in the log. Each node runs them itself when it reaches the first entry of the
 * newer schema, so a migration must give the same rows wherever it runs. */
#include "store/replication/replica.h"

#include <endian.h>
#include <errno.h>

#include "os/file.h"
#include "os/os.h"
#include "store/queue_mark.h"
#include "store/replication/patchset.h"
#include "store/schema.h"

#define CACHE_KIB       (64 * 1024)
#define COPY_CACHE_KIB  2048
#define BUSY_MS         5000
#define FREE_PAGES_MAX  4096
#define CANCEL_INTERVAL 10000 /* SQLite's instructions */

/* Leaves *db NULL if there is no such file. */
static int open_file(const char *data, const char *name, int flags, struct sqlite3 **db,
                     struct err *e)
{
    char path[OS_PATH_BYTES];
    int r = path_join(path, data, name, e);

    *db = NULL;
    if (r != 0 || os_stat(path, &(struct os_stat){0}) == -ENOENT) {
        return r;
    }
    return db_open_waiting(path, flags, flags == SQLITE_OPEN_READONLY ? COPY_CACHE_KIB : CACHE_KIB,
                           BUSY_MS, db, e);
}

static int set_triggers(struct sqlite3 *db, bool on, struct err *e)
{
    int rc = sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_TRIGGER, on, NULL);

    return rc == SQLITE_OK ? 0 : store_err(e, db, "switch triggers");
}

int replica_check_replaceable(const struct replica *r, struct err *e)
{
    int64_t projects = 0;
    int code = r->version == 0 ? 0 : db_number(r->db, "SELECT 1 FROM projects", 0, &projects, e);

    if (code == 0 && projects != 0) {
        return err_set(e, ERR_REFUSED,
                       STORE_FILE " has projects that are not part of this instance. To serve them "
                                  "alone, remove the store settings; to join, use a "
                                  "directory that contains only head.key");
    }
    return code;
}

int replica_open(struct replica *r, struct err *e)
{
    int code = open_file(r->data, STORE_FILE, SQLITE_OPEN_READWRITE, &r->db, e);

    if (code == 0 && r->db != NULL) {
        code = schema_check(r->db, &r->version, e);
        code = code != 0 ? code : node_state_exists(r->db, e);
        if (code >= 0) {
            code = code > 0 ? node_state_position(r->db, &r->position, e)
                            : replica_check_replaceable(r, e);
        }
    }
    if (code <= 0) {
        replica_close(r);
        return code;
    }
    r->state_changed = true; /* the files may have a change that never reached the log */
    code = db_exec(r->db,
                   "PRAGMA journal_mode=WAL; PRAGMA synchronous=NORMAL;"
                   "PRAGMA wal_autocheckpoint=4000; PRAGMA journal_size_limit=67108864",
                   e);
    return code != 0 ? code : set_triggers(r->db, false, e);
}

void replica_close(struct replica *r)
{
    sqlite3_close(r->db);
    r->db = NULL;
}

static int migrate(struct replica *r, int64_t to, struct err *e)
{
    if (to > SCHEMA_VERSION) {
        return err_set(e, ERR_UNSUPPORTED,
                       "the active node has schema version %lld, and this program supports up to "
                       "%d; upgrade this node",
                       (long long)to, SCHEMA_VERSION);
    }
    int code = set_triggers(r->db, true, e);

    code = code != 0 ? code : schema_migrate(r->db, &r->version, to, e);
    code = code != 0 ? code : schema_backfill(r->db, e);
    return code != 0 ? code : set_triggers(r->db, false, e);
}

static void note_table(void *ctx, const char *table)
{
    struct replica *r = ctx;

    r->state_changed = r->state_changed || strcmp(table, NODE_STATE_TABLE) == 0;
}

static int apply_patchset(struct replica *r, struct slice patchset, struct err *e)
{
    int rc = patchset_apply(r->db, patchset, note_table, r);

    switch (rc & 0xff) {
    case SQLITE_OK:
        return r->state_changed ? node_state_apply(r->db, r->data, e) : 0;
    case SQLITE_FULL:
        return ERR_NO_SPACE;
    case SQLITE_NOMEM:
    case SQLITE_IOERR:
        return err_set(e, ERR_IO, "cannot write " STORE_FILE ": %s", sqlite3_errstr(rc));
    default:
        return err_set(e, ERR_CORRUPT,
                       "entry %llu of the queue's log does not fit " STORE_FILE
                       " (%s); delete " STORE_FILE "* on this node to start from a snapshot",
                       (unsigned long long)r->position.entries + 1,
                       rc == SQLITE_ABORT ? "a row differs" : sqlite3_errstr(rc));
    }
}

int replica_apply(struct replica *r, struct slice entry, struct err *e)
{
    struct log_position end = log_position_after(&r->position, entry);
    uint32_t version;

    if (entry.len <= ENTRY_HEADER_BYTES) {
        return err_set(e, ERR_CORRUPT, "an entry of the queue's log is too short");
    }
    memcpy(&version, entry.ptr, sizeof version);
    version = be32toh(version);
    if (version < r->version) {
        return 1;
    }
    int code = version > r->version ? migrate(r, version, e) : 0;
    code = code != 0 ? code : db_exec(r->db, "BEGIN IMMEDIATE", e);
    code = code != 0 ? code : apply_patchset(r, slice_from(entry, ENTRY_HEADER_BYTES), e);
    code = code != 0 ? code : node_state_set_position(r->db, &end, e);
    code = code != 0 ? code : db_exec(r->db, "COMMIT", e);
    if (code == 0) {
        r->position = end;
        r->state_changed = false;
    } else if (sqlite3_get_autocommit(r->db) == 0) {
        (void)sqlite3_exec(r->db, "ROLLBACK", NULL, NULL, NULL);
    }
    return code != ERR_NO_SPACE
               ? code
               : err_set(e, code, "the disk of %s is full; free space and start this node again",
                         r->data);
}

int replica_shrink(struct replica *r, struct err *e)
{
    int64_t free_pages;
    int code = db_number(r->db, "PRAGMA freelist_count", 0, &free_pages, e);

    return code != 0 || free_pages <= FREE_PAGES_MAX
               ? code
               : db_exec(r->db, "PRAGMA incremental_vacuum(128)", e);
}

/* The database goes first, so that its write-ahead log can never meet another one. */
int replica_install(struct replica *r, const char *name, struct err *e)
{
    static const char *const old[] = {STORE_FILE, STORE_FILE "-wal", STORE_FILE "-shm",
                                      STORE_FILE "-journal"};
    char from[OS_PATH_BYTES], to[OS_PATH_BYTES];
    struct sqlite3 *db;
    int code = open_file(r->data, name, SQLITE_OPEN_READWRITE, &db, e);

    replica_close(r);
    code = code != 0 ? code : schema_check(db, &r->version, e);
    code = code != 0 ? code : queue_mark_remove(r->data, e);
    for (size_t i = 0; code == 0 && i < sizeof old / sizeof *old; i++) {
        code = os_remove_in(r->data, old[i], e);
    }
    code = code != 0 ? code : node_state_apply(db, r->data, e);
    sqlite3_close(db);
    code = code != 0 ? code : path_join(from, r->data, name, e);
    code = code != 0 ? code : path_join(to, r->data, STORE_FILE, e);
    if (code != 0) {
        return code;
    }
    code = os_rename(from, to);
    code = code != 0 ? code : os_sync_dir(r->data);
    return code != 0 ? err_os(e, code, "install", to) : replica_open(r, e);
}

static int is_cancelled(void *cancel)
{
    return atomic_load((const atomic_bool *)cancel);
}

static int read_position(const char *path, struct log_position *position, struct err *e)
{
    struct sqlite3 *db = NULL;
    int r = db_open(path, SQLITE_OPEN_READONLY, COPY_CACHE_KIB, &db, e);

    r = r != 0 ? r : node_state_is_logged(db, e);
    r = r <= 0 ? r : node_state_position(db, position, e);
    sqlite3_close(db);
    return r;
}

/* VACUUM INTO reads one moment of the database, and leaves out the bytes of deleted rows. */
int replica_snapshot(const char *data, const char *to, const atomic_bool *cancel,
                     struct log_position *position, struct err *e)
{
    struct sqlite3 *db;
    int r = open_file(data, STORE_FILE, SQLITE_OPEN_READONLY, &db, e);

    r = r != 0 || db == NULL ? r : node_state_exists(db, e);
    r = r <= 0 ? r : node_state_is_logged(db, e);
    if (r > 0) {
        int fd = os_open(to, O_RDWR | O_CREAT | O_EXCL, 0600);

        r = fd < 0 ? fd : os_close(fd);
        r = r < 0 ? err_os(e, r, "create", to) : 0;
        sqlite3_progress_handler(db, CANCEL_INTERVAL, is_cancelled, (void *)(uintptr_t)cancel);
        r = r != 0 ? r : sql_run(db, "VACUUM INTO ?1", SQL_ARGS(SQL_TEXT(slice_cstr(to))), e);
        r = r != 0 ? r : read_position(to, position, e);
    }
    sqlite3_close(db);
    return r;
}

static int create_store(const char *data, struct err *e)
{
    struct store_options options = store_options_default;
    struct store *store;

    options.threads = false;
    int r = store_open(data, &options, &store, e);
    return r != 0 ? r : store_close(store, e);
}

/* An older schema stays as it is, for the first active node to migrate. */
int replica_begin(const char *data, struct err *e)
{
    struct sqlite3 *db;
    int64_t version = 0;
    int r = open_file(data, STORE_FILE, SQLITE_OPEN_READWRITE, &db, e);

    r = r != 0 || db == NULL ? r : schema_check(db, &version, e);
    r = r != 0 || db == NULL ? r : node_state_drop(db, true, e);
    if (r == 0 && (version == 0 || version == SCHEMA_VERSION)) {
        sqlite3_close(db);
        db = NULL;
        r = create_store(data, e);
        r = r != 0 ? r : open_file(data, STORE_FILE, SQLITE_OPEN_READWRITE, &db, e);
    }
    r = r != 0 ? r : db_exec(db, "BEGIN IMMEDIATE", e);
    r = r != 0 ? r : node_state_create(db, data, e);
    r = r != 0 ? r : db_exec(db, "COMMIT", e);
    sqlite3_close(db);
    return r;
}

int replica_end(const char *data, struct err *e)
{
    struct sqlite3 *db;
    int r = open_file(data, STORE_FILE, SQLITE_OPEN_READWRITE, &db, e);

    r = r != 0 || db == NULL ? r : node_state_drop(db, false, e);
    sqlite3_close(db);
    return r;
}
