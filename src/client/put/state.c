/* The database has a rollback journal, because a home directory may be on NFS. */
#include "client/put/state.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/thread.h"
#include "os/byte_lock.h"
#include "os/os.h"
#include "store/sql_parts.h"
#include "term/output.h"

#define SUBDIRECTORY "tallyman/uploads"

constexpr int CACHE_KIB = 4096;
constexpr int BUSY_MS = 600'000;
constexpr int64_t SCHEMA = 2;
constexpr size_t QUEUE_MAX = 1000;

SQL_FILE(put_state_text, "src/client/put/state.sql");
const struct sql_scope put_state_sql = {put_state_text, nullptr, nullptr};

static const char *const state_names[] = {[ROW_NONE] = "",
                                          [ROW_WANTED] = "wanted",
                                          [ROW_UPLOADING] = "uploading",
                                          [ROW_UNVERIFIED] = "unverified",
                                          [ROW_ACCEPTED] = "accepted"};

struct change {
    const struct put_file *file;
    bool has_upload;
    struct put_row row;
};

#define TEXT(text)   SQL_TEXT(slice_cstr(text))
#define BYTES(text)  SQL_BLOB(slice_cstr(text))
#define ROW_OF(file) TEXT((file)->folder->key), BYTES((file)->name)

/* ---- opening ---- */

static const char *path_in(const struct put_state *s, const char *name, char out[TUS_PATH_MAX])
{
    (void)snprintf(out, TUS_PATH_MAX, "%.*s/%s", TUS_PATH_MAX - 64, s->dir, name);
    return out;
}

static int make_folders(char *path, struct err *e)
{
    for (char *slash = path; slash != nullptr;) {
        slash = strchr(slash + 1, '/');
        if (slash != nullptr) {
            *slash = '\0';
        }
        int r = os_mkdir_exist_ok(path, 0700);
        if (slash != nullptr) {
            *slash = '/';
        } else if (r < 0) {
            return err_os(e, r, "create directory", path); /* also if a parent has failed */
        }
    }
    return 0;
}

int put_state_init(struct put_state *s, const char *given, bool make_dir, struct err *e)
{
    const char *state = getenv("XDG_STATE_HOME"), *home = getenv("HOME");
    char dir[TUS_PATH_MAX];
    int length;

    *s = (struct put_state){.lock = -1};
    mutex_init(&s->db_lock);
    mutex_init(&s->queue_lock);
    if (given != nullptr && given[0] != '\0') {
        length = snprintf(dir, sizeof dir, "%s", given);
    } else if (state != nullptr && state[0] == '/') { /* XDG counts a relative one as not set */
        length = snprintf(dir, sizeof dir, "%s/" SUBDIRECTORY, state);
    } else if (home != nullptr && home[0] == '/') {
        length = snprintf(dir, sizeof dir, "%s/.local/state/" SUBDIRECTORY, home);
    } else {
        return err_set(e, ERR_USAGE,
                       "HOME is not set, so upload sessions cannot be saved; use --session DIR");
    }
    if (length + 64 > TUS_PATH_MAX) {
        return err_set(e, ERR_USAGE, "the path of the session directory is too long");
    }
    int r = make_dir ? make_folders(dir, e) : 0;
    if (r == 0) {
        memcpy(s->dir, dir, sizeof s->dir);
    }
    return r;
}

bool put_state_exists(const struct put_state *s)
{
    char path[TUS_PATH_MAX];
    struct os_stat st;

    return s->dir[0] != '\0' && os_stat(path_in(s, "folders.sqlite", path), &st) == 0 &&
           st.size > 0;
}

static int migrate(struct put_state *s, struct err *e)
{
    static const char *const scripts[SCHEMA] = {"{{schema 0}} {{schema 1}} {{schema 2}}",
                                                "{{schema 2}}"};
    struct buf script = {};
    int64_t version = 0;
    int r = db_number(s->db, "PRAGMA user_version", 0, &version, e);

    if (r == 0 && version < SCHEMA) {
        r = put_state_exists(s) ? 0 : db_exec(s->db, "PRAGMA auto_vacuum = FULL", e);
        r = r != 0 ? r : put_state_begin(s, true, e);
        r = r != 0 ? r : db_number(s->db, "PRAGMA user_version", 0, &version, e);
        if (r == 0 && version >= 0 && version < SCHEMA) { /* else another command was first */
            sql_expand(&script, scripts[version], &put_state_sql);
            buf_put_char(&script, '\0');
            r = script.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                              : db_exec(s->db, script.ptr, e);
        }
        r = put_state_end(s, r, e);
        buf_free(&script);
    }
    return r == 0 && version > SCHEMA
               ? err_set(e, ERR_UNSUPPORTED, "a newer version of Tallyman has written it")
               : r;
}

static void close_database(struct put_state *s)
{
    struct sqlite3_stmt **all[] = {&s->find, &s->want, &s->mark, &s->save};

    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        sqlite3_finalize(*all[i]);
        *all[i] = nullptr;
    }
    sqlite3_close(s->db);
    s->db = nullptr;
}

static int open_database(struct put_state *s, bool checks, struct err *e)
{
    char path[TUS_PATH_MAX];
    int64_t intact = 1;
    int fd = os_open(path_in(s, "folders.sqlite", path), O_WRONLY | O_CREAT, 0600); /* for IDs */

    if (fd < 0) {
        return err_os(e, fd, "open", path);
    }
    (void)os_close(fd);
    int r = db_open_waiting(path, SQLITE_OPEN_READWRITE, CACHE_KIB, BUSY_MS, &s->db, e);
    if (r == 0 && checks) {
        r = db_number(s->db, "SELECT quick_check = 'ok' FROM pragma_quick_check", 0, &intact, e);
    }
    r = r != 0 ? r : intact ? migrate(s, e) : err_set(e, ERR_CORRUPT, "it is damaged");
    r = r != 0 ? r : sql_parts_prepare(s->db, &put_state_sql, "{{find}}", &s->find, e);
    r = r != 0 ? r : sql_parts_prepare(s->db, &put_state_sql, "{{want}}", &s->want, e);
    r = r != 0 ? r : sql_parts_prepare(s->db, &put_state_sql, "{{mark}}", &s->mark, e);
    r = r != 0 ? r : sql_parts_prepare(s->db, &put_state_sql, "{{save}}", &s->save, e);
    if (r != 0) {
        close_database(s);
    }
    return r;
}

int put_state_open(struct put_state *s, bool checks, struct err *e)
{
    char path[TUS_PATH_MAX];
    int r = open_database(s, checks, e);

    if (r == ERR_CORRUPT) {
        (void)os_unlink(path_in(s, "folders.sqlite-journal", path));
        (void)os_unlink(path_in(s, "folders.sqlite", path));
        output_error("put",
                     "warning: %s is damaged and was reset; repeat any put that was not finished",
                     path);
        s->was_reset = true;
        r = open_database(s, checks, e);
    }
    if (r == 0) {
        s->lock = os_open(path_in(s, "folders.lock", path), O_WRONLY | O_CREAT, 0600);
    }
    return r;
}

void put_state_close(struct put_state *s)
{
    close_database(s);
    if (s->lock >= 0) {
        (void)os_close(s->lock);
    }
    buf_free(&s->idle);
    buf_free(&s->queue);
    mutex_destroy(&s->db_lock);
    mutex_destroy(&s->queue_lock);
}

/* ---- locks: a folder's byte is below 2^60, and a command's above ---- */

bool put_state_lock_folders(const struct put_state *s, const struct put_folder *folders, int *fd)
{
    char path[TUS_PATH_MAX];

    *fd = s->dir[0] != '\0' ? os_open(path_in(s, "folders.lock", path), O_WRONLY | O_CREAT, 0600)
                            : -1;
    for (const struct put_folder *f = folders; *fd >= 0 && f != nullptr; f = f->next) {
        char digits[16] = {};

        memcpy(digits, f->key, sizeof digits - 1);
        if (f->is_whole && os_byte_lock_try(*fd, strtoll(digits, nullptr, 16)) == -EAGAIN) {
            (void)os_close(*fd);
            *fd = -1;
            return false;
        }
    }
    return true;
}

/* Its number sorts by time, so `resume` takes the oldest first. */
void put_state_new_command(struct put_state *s)
{
    const int64_t before = s->command;
    uint16_t salt = 0;

    (void)os_random(&salt, sizeof salt); /* the lock catches a collision */
    s->command = INT64_C(1) << 60 | (int64_t)(os_clock_real_ms() << 16 | salt);
    s->command = s->command > before ? s->command : before + 1;
    while (os_byte_lock_try(s->lock, s->command) == -EAGAIN) {
        s->command++;
    }
}

bool put_state_lock_command(struct put_state *s, int64_t command)
{
    if (command == s->command ||
        (s->idle.len > 0 && memmem(s->idle.ptr, s->idle.len, &command, sizeof command))) {
        return true;
    }
    if (os_byte_lock_try(s->lock, command) == -EAGAIN) {
        return false;
    }
    buf_put(&s->idle, &command, sizeof command);
    return true;
}

/* ---- rows ---- */

int put_state_begin(struct put_state *s, bool writes, struct err *e)
{
    return s->db != nullptr ? db_exec(s->db, writes ? "BEGIN IMMEDIATE" : "BEGIN", e) : 0;
}

int put_state_end(struct put_state *s, int result, struct err *e)
{
    if (s->db != nullptr) {
        result = result != 0 ? result : db_exec(s->db, "COMMIT", e);
    }
    if (s->db != nullptr && result != 0) {
        (void)sqlite3_exec(s->db, "ROLLBACK", nullptr, nullptr, nullptr);
    }
    return result;
}

int put_state_add_folder(struct put_state *s, const struct put_target *target,
                         struct put_folder *folder, struct err *e)
{
    int64_t known = 0;
    int r = sql_parts_run(s->db, &put_state_sql, "{{add folder}}",
                          SQL_ARGS(TEXT(folder->key), BYTES(folder->path),
                                   SQL_INT((int64_t)(os_clock_real_ms() / 86'400'000)),
                                   BYTES(target->server), TEXT(target->project),
                                   TEXT(target->metadata), SQL_INT(folder->is_whole)),
                          e);

    r = r != 0 ? r
               : sql_numbers(s->db, "SELECT known FROM folders WHERE key = ?1",
                             SQL_ARGS(TEXT(folder->key)), &known, e);
    folder->is_known = known != 0;
    return r;
}

static void copy_column(struct sqlite3_stmt *row, int column, char *out, size_t size)
{
    const struct slice text = db_column(row, column);

    (void)snprintf(out, size, "%.*s", (int)text.len, text.len > 0 ? text.ptr : "");
}

static int take_row(void *ctx, struct sqlite3_stmt *row, [[maybe_unused]] struct err *e)
{
    struct put_row *out = ctx;

    out->state = ROW_ACCEPTED;
    while (out->state > ROW_WANTED &&
           !slice_eq(db_column(row, 0), slice_cstr(state_names[out->state]))) {
        out->state--;
    }
    copy_column(row, 1, out->object_id, sizeof out->object_id);
    copy_column(row, 2, out->checksum, sizeof out->checksum);
    copy_column(row, 3, out->stamp, sizeof out->stamp);
    out->size_bytes = (uint64_t)sqlite3_column_int64(row, 4);
    copy_column(row, 5, out->upload_url, sizeof out->upload_url);
    out->may_be_link = sqlite3_column_int(row, 6) != 0;
    out->command = sqlite3_column_int64(row, 7);
    out->is_forced = sqlite3_column_int(row, 8) != 0;
    out->verified = sqlite3_column_int(row, 9) != 0;
    return 0;
}

int put_state_find(struct put_state *s, const struct put_file *file, struct put_row *out,
                   struct err *e)
{
    *out = (struct put_row){};
    return s->db != nullptr ? sql_each_prepared(s->find, SQL_ARGS(ROW_OF(file)), take_row, out, e)
                            : 0;
}

int put_state_read(struct put_state *s, const struct put_file *file, struct put_row *out,
                   struct err *e)
{
    mutex_lock(&s->db_lock);
    int r = put_state_find(s, file, out, e);
    mutex_unlock(&s->db_lock);
    return r;
}

int put_state_want(struct put_state *s, const struct put_file *file, size_t position,
                   bool continues, struct err *e)
{
    return sql_each_prepared(
        s->want,
        SQL_ARGS(ROW_OF(file), SQL_INT(continues), SQL_INT(s->command), SQL_INT((int64_t)position),
                 SQL_INT(file->is_forced), SQL_INT(s->verified), SQL_INT(file->may_be_link),
                 SQL_INT(s->verified || file->was_touched || put_file_is_unconfirmed(file))),
        nullptr, nullptr, e);
}

/* ---- the queue ---- */

static int write_change(struct put_state *s, const struct change *c, struct err *e)
{
    const struct put_row *row = &c->row;
    const char *state = state_names[row->state];

    if (!c->has_upload) {
        return sql_each_prepared(
            s->mark,
            SQL_ARGS(ROW_OF(c->file), TEXT(state), SQL_INT(s->command), SQL_INT(s->verified)),
            nullptr, nullptr, e);
    }
    return sql_each_prepared(s->save,
                             SQL_ARGS(ROW_OF(c->file), TEXT(state), SQL_INT(s->command),
                                      SQL_INT(s->verified), TEXT(row->object_id),
                                      TEXT(row->checksum), TEXT(row->stamp),
                                      SQL_INT((int64_t)row->size_bytes), TEXT(row->upload_url),
                                      SQL_INT(c->file->may_be_link)),
                             nullptr, nullptr, e);
}

/* Empties the queue even if `r` is an error. *last is the number of its last change. */
static int write_queue(struct put_state *s, int r, uint64_t *last, struct err *e)
{
    mutex_lock(&s->queue_lock);
    struct buf queue = s->queue;
    s->queue = (struct buf){};
    *last = s->queued;
    mutex_unlock(&s->queue_lock);
    r = r == 0 && queue.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : r;
    for (size_t i = 0; r == 0 && i < queue.len / sizeof(struct change); i++) {
        r = write_change(s, (const struct change *)(void *)queue.ptr + i, e);
    }
    buf_free(&queue);
    return r;
}

int put_state_write_queue(struct put_state *s, struct err *e)
{
    return write_queue(s, 0, &(uint64_t){}, e);
}

int put_state_sync(struct put_state *s, uint64_t change, struct err *e)
{
    uint64_t last;
    int r = 0;

    mutex_lock(&s->db_lock);
    if (s->db != nullptr && change > s->committed && change > s->failed) {
        r = write_queue(s, put_state_begin(s, true, &s->failure), &last, &s->failure);
        r = put_state_end(s, r, &s->failure);
        *(r == 0 ? &s->committed : &s->failed) = last;
    }
    if (r != 0 || (change != 0 && change <= s->failed)) {
        r = err_set(e, ERR_IO, "cannot update %.100s/folders.sqlite: %.150s", s->dir,
                    s->failure.text);
    }
    mutex_unlock(&s->db_lock);
    return r;
}

static uint64_t enqueue(struct put_state *s, const struct change *c)
{
    struct err e = {};

    if (s->db == nullptr || c->file->is_unrecorded) {
        return 0;
    }
    mutex_lock(&s->queue_lock);
    buf_put(&s->queue, c, sizeof *c);
    const uint64_t number = ++s->queued;
    bool is_full = s->queue.len >= QUEUE_MAX * sizeof *c;
    mutex_unlock(&s->queue_lock);
    if (is_full) { /* after a failure, these files are examined again next time */
        [[maybe_unused]] int ignored = put_state_sync(s, number, &e);
    }
    return number;
}

void put_state_mark(struct put_state *s, const struct put_file *file, enum put_row_state state)
{
    (void)enqueue(s, &(struct change){.file = file, .row.state = state});
}

uint64_t put_state_save(struct put_state *s, const struct put_file *file, const struct put_row *row)
{
    return enqueue(s, &(struct change){.file = file, .has_upload = true, .row = *row});
}

void put_state_save_record(struct put_state *s, const struct put_file *file,
                           enum put_row_state state)
{
    struct put_row row = {.state = state, .size_bytes = file->size_bytes};

    (void)snprintf(row.object_id, sizeof row.object_id, "%s", file->object_id);
    (void)snprintf(row.checksum, sizeof row.checksum, "%s", file->checksum);
    (void)snprintf(row.stamp, sizeof row.stamp, "%s", file->stamp);
    (void)put_state_save(s, file, &row);
}
