/* The files stay what the rest of the server reads. The active node copies them into the table in
 * every transaction, and a standby writes them before it commits the entry that changed them. */
#include "store/replication/node_state.h"

#include <endian.h>
#include <errno.h>

#include "os/file.h"
#include "os/os.h"
#include "store/paused.h"
#include "store/restore/restored.h"

#define FILE_BYTES_MAX 8192
#define POSITION_BYTES (sizeof(uint64_t) + SHA256_LEN)
#define IF_CHANGED                                      \
    " ON CONFLICT DO UPDATE SET value = excluded.value" \
    " WHERE value <> excluded.value"

static const char *const files[] = {PAUSED_FILE, IDENTITY_FILE};

struct content {
    bool exists;
    size_t size;
    char bytes[FILE_BYTES_MAX];
};

struct log_position log_position_after(const struct log_position *from, struct slice entry)
{
    struct log_position next = {.entries = from->entries + 1};
    struct sha256 h;

    sha256_start(&h);
    sha256_add(&h, from->hash, sizeof from->hash);
    sha256_add(&h, entry.ptr, entry.len);
    sha256_end(&h, next.hash);
    return next;
}

static int holds(struct sqlite3 *db, const char *sql, struct err *e)
{
    int64_t found;
    int r = db_number(db, sql, 0, &found, e);

    return r != 0 ? r : found != 0;
}

int node_state_exists(struct sqlite3 *db, struct err *e)
{
    return holds(db, "SELECT 1 FROM sqlite_master WHERE name = '" NODE_STATE_TABLE "'", e);
}

int node_state_is_logged(struct sqlite3 *db, struct err *e)
{
    return holds(db,
                 "SELECT 1 FROM node_state, pragma_user_version"
                 " WHERE name = 'schema' AND value = user_version",
                 e);
}

static int copy_value(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct content *c = ctx;
    struct slice value = db_column(row, 0);

    if (value.len > sizeof c->bytes) {
        return err_set(e, ERR_CORRUPT, "a row of " NODE_STATE_TABLE " is too long");
    }
    c->exists = true;
    c->size = value.len;
    if (value.len > 0) {
        memcpy(c->bytes, value.ptr, value.len);
    }
    return 0;
}

static int read_row(struct sqlite3 *db, const char *name, struct content *c, struct err *e)
{
    c->exists = false;
    c->size = 0;
    return sql_each(db, "SELECT value FROM node_state WHERE name = ?1",
                    SQL_ARGS(SQL_TEXT(slice_cstr(name))), copy_value, c, e);
}

static int write_row(struct sqlite3 *db, const char *name, struct slice value, struct err *e)
{
    return sql_run(db, "INSERT INTO node_state VALUES(?1, ?2)" IF_CHANGED,
                   SQL_ARGS(SQL_TEXT(slice_cstr(name)), SQL_BLOB(value)), e);
}

static int delete_row(struct sqlite3 *db, const char *name, struct err *e)
{
    return sql_run(db, "DELETE FROM node_state WHERE name = ?1",
                   SQL_ARGS(SQL_TEXT(slice_cstr(name))), e);
}

static int read_file(const char *data, const char *name, struct content *c, struct err *e)
{
    char path[OS_PATH_BYTES];
    int r = path_join(path, data, name, e);
    int64_t size = r != 0 ? -ENOENT : os_read_file(path, c->bytes, sizeof c->bytes);

    c->exists = size >= 0;
    c->size = size >= 0 ? (size_t)size : 0;
    if (size == -EMFILE || size == -ENFILE) {
        return err_set(e, ERR_STORE_BUSY, "no file descriptor is left to read %s", name);
    }
    return size >= 0 || size == -ENOENT ? r : err_os(e, (int)size, "read", path);
}

int node_state_position(struct sqlite3 *db, struct log_position *out, struct err *e)
{
    struct content c;
    int r = read_row(db, "position", &c, e);

    if (r != 0 || !c.exists) {
        return r;
    }
    if (c.size != POSITION_BYTES) {
        return err_set(e, ERR_CORRUPT, "the position in " NODE_STATE_TABLE " is damaged");
    }
    memcpy(&out->entries, c.bytes, sizeof out->entries);
    out->entries = be64toh(out->entries);
    memcpy(out->hash, c.bytes + sizeof out->entries, SHA256_LEN);
    return 1;
}

int node_state_set_position(struct sqlite3 *db, const struct log_position *position, struct err *e)
{
    uint8_t bytes[POSITION_BYTES];
    uint64_t entries = htobe64(position->entries);

    memcpy(bytes, &entries, sizeof entries);
    memcpy(bytes + sizeof entries, position->hash, SHA256_LEN);
    return write_row(db, "position", slice_of(bytes, sizeof bytes), e);
}

int node_state_create(struct sqlite3 *db, const char *data, struct err *e)
{
    struct log_position start = {0};
    int r = os_random(start.hash, sizeof start.hash);

    if (r < 0) {
        return err_os(e, r, "get", "random bytes");
    }
    r = db_exec(db,
                "CREATE TABLE node_state(name TEXT PRIMARY KEY, value ANY NOT NULL)"
                " STRICT, WITHOUT ROWID",
                e);
    r = r != 0 ? r : node_state_record(db, data, e);
    return r != 0 ? r : node_state_set_position(db, &start, e);
}

int node_state_record(struct sqlite3 *db, const char *data, struct err *e)
{
    struct content c;
    int r = db_exec(db,
                    "INSERT INTO node_state VALUES"
                    " ('schema', (SELECT user_version FROM pragma_user_version)),"
                    " ('sequences', (SELECT json_group_object(name, seq) FROM"
                    "  (SELECT * FROM sqlite_sequence ORDER BY name)))" IF_CHANGED,
                    e);

    for (size_t i = 0; r == 0 && i < sizeof files / sizeof *files; i++) {
        r = read_file(data, files[i], &c, e);
        if (r == 0) {
            r = c.exists ? write_row(db, files[i], slice_of(c.bytes, c.size), e)
                         : delete_row(db, files[i], e);
        }
    }
    return r;
}

int node_state_touch(struct sqlite3 *db, struct err *e)
{
    return db_exec(db,
                   "INSERT INTO node_state VALUES('touched', 1)"
                   " ON CONFLICT DO UPDATE SET value = value + 1",
                   e);
}

static int apply_file(struct sqlite3 *db, const char *data, const char *name, struct err *e)
{
    struct content row, file;
    int r = read_row(db, name, &row, e);

    r = r != 0 ? r : read_file(data, name, &file, e);
    if (r != 0 || (row.exists == file.exists &&
                   slice_eq(slice_of(row.bytes, row.size), slice_of(file.bytes, file.size)))) {
        return r;
    }
    return row.exists ? os_replace_in(data, name, slice_of(row.bytes, row.size), e)
                      : os_remove_in(data, name, e);
}

int node_state_apply(struct sqlite3 *db, const char *data, struct err *e)
{
    int r = db_exec(db,
                    "DELETE FROM sqlite_sequence; INSERT INTO sqlite_sequence SELECT key, value"
                    " FROM json_each((SELECT value FROM node_state WHERE name = 'sequences'))",
                    e);

    for (size_t i = 0; r == 0 && i < sizeof files / sizeof *files; i++) {
        r = apply_file(db, data, files[i], e);
    }
    return r;
}

int node_state_note_erasure(struct sqlite3 *db, struct err *e)
{
    struct log_position at = {0};
    int r = node_state_exists(db, e);

    r = r <= 0 ? r : node_state_position(db, &at, e);
    return r <= 0 ? r
                  : sql_run(db, "INSERT INTO node_state VALUES('erased', ?1)" IF_CHANGED,
                            SQL_ARGS(SQL_INT((int64_t)at.entries + 1)), e);
}

int node_state_erased(struct sqlite3 *db, uint64_t *entries, struct err *e)
{
    int64_t value = 0;
    int r = db_number(db, "SELECT value FROM node_state WHERE name = 'erased'", 0, &value, e);

    *entries = (uint64_t)value;
    return r;
}

int node_state_forget_position(struct sqlite3 *db, struct err *e)
{
    int r = node_state_exists(db, e);

    return r <= 0 ? r : delete_row(db, "position", e);
}

int node_state_drop(struct sqlite3 *db, bool adopting, struct err *e)
{
    struct log_position position = {0};
    int r = node_state_exists(db, e);

    if (r <= 0) {
        return r;
    }
    r = node_state_position(db, &position, e);
    r = r < 0 ? r : db_exec(db, "BEGIN IMMEDIATE; DROP TABLE node_state", e);
    if (r == 0 && (!adopting || position.entries > 0)) {
        r = store_raise_counters(db, e);
    }
    return r != 0 ? r : db_exec(db, "COMMIT", e);
}
