/* SQLite allows changing and deleting the current row of a running SELECT. */
#include "client/put/commands.h"

#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>

#include "client/put/spool.h"
#include "os/links.h"
#include "os/os.h"
#include "store/sql_parts.h"
#include "term/output.h"

/* A disk that is attached once a year keeps its records. */
constexpr int64_t ABSENCE_DAYS_MAX = 400;

#define TEXT(text) SQL_TEXT(slice_cstr(text))

static int run(struct put_state *s, const char *sql, const struct sql_arg *args, struct err *e)
{
    return sql_parts_run(s->db, &put_state_sql, sql, args, e);
}

static int each(struct put_state *s, const char *sql, const struct sql_arg *args, sql_row_fn *fn,
                void *ctx, struct err *e)
{
    return sql_parts_each(s->db, &put_state_sql, sql, args, fn, ctx, e);
}

static int64_t today(void)
{
    return (int64_t)(os_clock_real_ms() / 86'400'000);
}

static const char *text_of(struct sqlite3_stmt *row, int column)
{
    const unsigned char *text = sqlite3_column_text(row, column);

    return text != nullptr ? (const char *)text : "";
}

/* ---- records of files that are gone ---- */

struct pruning {
    struct put_state *state;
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

static int prune_file(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct pruning *p = ctx;
    char path[TUS_PATH_MAX], name[TUS_FILENAME_MAX + 1];
    int64_t missing_since = sqlite3_column_int64(row, 1);

    (void)snprintf(name, sizeof name, "%s", text_of(row, 0));
    if (!put_path_in(p->folder->path, name, path)) {
        return 0;
    }
    int found = os_file_type(path);
    bool missing = found == -ENOENT || found == -ENOTDIR;
    if (missing && (has_neighbours(p, path) ||
                    (missing_since != 0 && today() - missing_since > ABSENCE_DAYS_MAX))) {
        return run(p->state, "DELETE FROM files WHERE {{file}}",
                   SQL_ARGS(TEXT(p->folder->key), SQL_BLOB(slice_cstr(name))), e);
    }
    if (missing == (missing_since != 0)) {
        return 0;
    }
    return run(
        p->state, "UPDATE files SET missing_since_day = ?3 WHERE {{file}}",
        SQL_ARGS(TEXT(p->folder->key), SQL_BLOB(slice_cstr(name)), SQL_INT(missing ? today() : 0)),
        e);
}

static int expire_folder(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    int64_t id = sqlite3_column_int64(row, 0);

    if (os_stat(text_of(row, 1), &(struct os_stat){}) != -ENOENT) {
        return 0;
    }
    int r = run(ctx, "DELETE FROM files WHERE folder = ?1", SQL_ARGS(SQL_INT(id)), e);
    return r != 0 ? r : run(ctx, "DELETE FROM folders WHERE id = ?1", SQL_ARGS(SQL_INT(id)), e);
}

static int set_examining(struct put_state *s, const struct put_folder *f, bool on, struct err *e)
{
    return run(s, "UPDATE folders SET examining = ?2 WHERE key = ?1",
               SQL_ARGS(TEXT(f->key), SQL_INT(on)), e);
}

int put_command_open_folders(struct put_state *s, const struct put_target *target,
                             struct put_files *files, struct err *e)
{
    if (s->db == nullptr) {
        return 0;
    }
    int r = put_state_begin(s, true, e);
    for (struct put_folder *f = files->folders; r == 0 && f != nullptr; f = f->next) {
        struct pruning pruning = {.state = s, .folder = f};

        if (f->is_whole) {
            r = put_state_add_folder(s, target, f, e);
            r = r != 0 ? r : set_examining(s, f, true, e);
            r = r != 0 ? r
                       : each(s,
                              "SELECT name, missing_since_day FROM files"
                              " WHERE folder = {{folder}} AND state = 'accepted'",
                              SQL_ARGS(TEXT(f->key)), prune_file, &pruning, e);
        }
    }
    r = r != 0 ? r
               : each(s, "SELECT id, path FROM folders WHERE used_day < ?1",
                      SQL_ARGS(SQL_INT(today() - ABSENCE_DAYS_MAX)), expire_folder, s, e);
    return put_state_end(s, r, e);
}

/* ---- beginning and ending ---- */

static bool is_gone(const char *path)
{
    struct os_stat st;
    int r = os_stat(path, &st);

    return r == 0 ? !S_ISREG(st.mode) : r == -ENOENT || r == -ENOTDIR || r == -ELOOP;
}

enum dropping : uint8_t { DROP_SPOOLS, DROP_GONE, DROP_ALL };

struct drop {
    struct put_state *state;
    enum dropping which;
};

#define UNFINISHED                                                   \
    "SELECT path, name, key FROM files JOIN folders ON id = folder " \
    "WHERE state <> 'accepted' AND "

/* A copy of standard input that is gone was uploaded by another command, or given up. */
static int drop_file(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct drop *d = ctx;
    char path[TUS_PATH_MAX];
    bool gone = !put_path_in(text_of(row, 0), text_of(row, 1), path) || is_gone(path);
    bool is_spool = put_spool_is_one(path);

    if (d->which != DROP_ALL && !(gone && (d->which == DROP_GONE || is_spool))) {
        return 0;
    }
    if (gone && !is_spool) {
        output_error("put", "%s: is gone and was not uploaded; no longer waiting for it", path);
    }
    return run(d->state, "DELETE FROM files WHERE {{file}}",
               SQL_ARGS(SQL_TEXT(db_column(row, 2)), SQL_BLOB(db_column(row, 1))), e);
}

static int note_command(void *ctx, struct sqlite3_stmt *row, [[maybe_unused]] struct err *e)
{
    (void)put_state_lock_command(ctx, sqlite3_column_int64(row, 0));
    return 0;
}

/* The rows that this command wants are its own by now, so the folder no longer has the others. */
static int take_over(struct put_state *s, int64_t command, const struct put_folder *folders,
                     struct err *e)
{
    struct drop drop = {s, DROP_ALL};
    int r = 0;

    for (const struct put_folder *f = folders; r == 0 && f != nullptr; f = f->next) {
        const struct sql_arg *args = SQL_ARGS(TEXT(f->key), SQL_INT(command));

        if (f->is_whole) {
            r = run(s,
                    "UPDATE files SET state = 'accepted', {{release}} WHERE"
                    " {{of command in folder}} AND state IN ('unverified', 'accepted')",
                    args, e);
            r = r != 0 ? r
                       : each(s, UNFINISHED "{{of command in folder}}", args, drop_file, &drop, e);
        }
    }
    return r != 0 ? r
                  : run(s, "UPDATE files SET command = ?2 WHERE {{of command}}",
                        SQL_ARGS(SQL_INT(command), SQL_INT(s->command)), e);
}

static int want_files(struct put_state *s, const struct put_files *files, struct err *e)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < files->count; i++) {
        struct put_file *f = &files->item[i];
        bool is_sent = f->verdict == PUT_UNASKED || f->verdict == PUT_SEND;

        f->is_unfinished =
            !f->is_unrecorded && (f->is_unfinished || is_sent || put_file_is_unconfirmed(f));
        if (f->is_unfinished) {
            r = put_state_want(s, f, i, !is_sent || f->has_upload, e);
        }
    }
    return r;
}

int put_command_begin(struct put_state *s, const struct put_target *target,
                      const struct put_files *files, bool takes_over, struct err *e)
{
    if (s->db == nullptr) {
        return 0;
    }
    int r = put_state_begin(s, true, e);
    r = r != 0 ? r : put_state_write_queue(s, e);
    for (struct put_folder *f = files->folders; r == 0 && takes_over && f != nullptr; f = f->next) {
        r = put_state_add_folder(s, target, f, e);
        if (r == 0 && f->is_whole) {
            r = set_examining(s, f, false, e);
            r = r != 0 ? r
                       : each(s,
                              "SELECT DISTINCT command FROM files INDEXED BY files_command"
                              " WHERE command <> 0 AND folder = {{folder}}",
                              SQL_ARGS(TEXT(f->key)), note_command, s, e);
        }
    }
    r = r != 0 ? r : want_files(s, files, e);
    for (size_t i = 0; r == 0 && takes_over && i < s->idle.len / sizeof(int64_t); i++) {
        r = take_over(s, ((const int64_t *)(void *)s->idle.ptr)[i], files->folders, e);
    }
    return put_state_end(s, r, e);
}

static int release(struct put_state *s, struct err *e)
{
    const struct sql_arg *command = SQL_ARGS(SQL_INT(s->command));
    int r = run(s,
                "DELETE FROM files WHERE {{of command}}"
                " AND NOT (SELECT whole FROM folders WHERE id = folder)",
                command, e);

    r = r != 0 ? r : run(s, "UPDATE files SET {{release}} WHERE {{of command}}", command, e);
    return r != 0 ? r
                  : run(s,
                        "DELETE FROM folders WHERE NOT whole"
                        " AND NOT EXISTS (SELECT 1 FROM files WHERE folder = id)",
                        nullptr, e);
}

int put_command_end(struct put_state *s, const struct put_ending *ending, int64_t *unfinished,
                    struct err *e)
{
    const struct sql_arg *command = SQL_ARGS(SQL_INT(s->command));
    struct drop drop = {s, ending->succeeded ? DROP_GONE : DROP_SPOOLS};

    *unfinished = 0;
    if (s->db == nullptr) {
        return 0;
    }
    int r = put_state_begin(s, true, e);
    r = r != 0 ? r : put_state_write_queue(s, e);
    if (r == 0 && ending->was_mistake) {
        r = run(s, "DELETE FROM files WHERE {{of command}} AND state = 'wanted'", command, e);
    }
    for (const struct put_folder *f = ending->known; r == 0 && f != nullptr; f = f->next) {
        r = run(s, "UPDATE folders SET known = 1 WHERE key = ?1 AND ?2 AND NOT known",
                SQL_ARGS(TEXT(f->key), SQL_INT(f->is_whole)), e);
    }
    r = r != 0 ? r : each(s, UNFINISHED "{{of command}}", command, drop_file, &drop, e);
    r = r != 0 ? r
               : sql_parts_numbers(
                     s->db, &put_state_sql,
                     "SELECT count(*) FROM files WHERE {{of command}} AND state <> 'accepted'",
                     command, unfinished, e);
    return put_state_end(s, r == 0 && *unfinished == 0 && !ending->keeps_rows ? release(s, e) : r,
                         e);
}

/* ---- resuming ---- */

static int add_command(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct put_command command = {sqlite3_column_int64(row, 0),
                                        sqlite3_column_int(row, 1) != 0};
    struct buf *list = ctx;

    buf_put(list, &command, sizeof command);
    return list->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

int put_command_list(struct put_state *s, struct buf *out, struct err *e)
{
    return s->db == nullptr ? 0
                            : each(s,
                                   "SELECT DISTINCT command, verified FROM files"
                                   " WHERE command <> 0 ORDER BY 1, 2",
                                   nullptr, add_command, out, e);
}

static int report_examining(void *ctx, struct sqlite3_stmt *row, [[maybe_unused]] struct err *e)
{
    if (os_stat(text_of(row, 0), &(struct os_stat){}) == 0) {
        output_error("resume",
                     "%s: a put is still reading this folder, or was killed before it had saved "
                     "its list; in that case, repeat it",
                     text_of(row, 0));
        ++*(size_t *)ctx;
    }
    return 0;
}

int put_command_report_unsaved(struct put_state *s, size_t *count, struct err *e)
{
    *count = 0;
    return s->db == nullptr ? 0
                            : each(s, "SELECT path FROM folders WHERE examining", nullptr,
                                   report_examining, count, e);
}

struct loading {
    const char *path;
    struct put_target *target;
    struct put_files *files;
};

static int load_file(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    enum { PATH, NAME, SERVER, PROJECT, METADATA, WHOLE, KNOWN, FORCED, LINK, CHECKSUM, STAMP };
    const struct loading *l = ctx;
    struct put_target *target = l->target;
    char path[TUS_PATH_MAX];

    (void)put_path_in(text_of(row, PATH), text_of(row, NAME), path); /* opening it reports that */
    if ((l->path != nullptr && strcmp(path, l->path) != 0) ||
        (put_spool_is_one(path) && is_gone(path))) {
        return 0;
    }
    (void)snprintf(target->server, sizeof target->server, "%s", text_of(row, SERVER));
    (void)snprintf(target->project, sizeof target->project, "%s", text_of(row, PROJECT));
    (void)snprintf(target->metadata, sizeof target->metadata, "%s", text_of(row, METADATA));
    struct put_folder *folder = put_files_folder(l->files, target, db_column(row, PATH));
    struct put_file *file = put_files_add(l->files, folder, path, text_of(row, NAME));
    if (file != nullptr) {
        folder->is_whole = sqlite3_column_int(row, WHOLE) != 0;
        folder->is_known = sqlite3_column_int(row, KNOWN) != 0;
        file->is_forced = sqlite3_column_int(row, FORCED) != 0;
        file->may_be_link = sqlite3_column_int(row, LINK) != 0;
        file->checksum = put_files_keep(l->files, slice_cstr(text_of(row, CHECKSUM)));
        file->stamp = put_files_keep(l->files, slice_cstr(text_of(row, STAMP)));
    }
    return l->files->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

static bool has_changed(const struct put_file *file)
{
    struct os_file_stamp now;

    return os_file_stamp(file->shown, &now) == 0 && !os_file_stamps_match(now.text, file->stamp) &&
           tus_content_differs(file->shown, file->checksum);
}

int put_command_load(struct put_state *s, bool changed, const char *path, struct put_target *target,
                     struct put_files *out, struct err *e)
{
    struct loading loading = {path, target, out};
    size_t kept = 0;
    int r = each(
        s, "{{files of command}} AND verified = ?2 AND (state = 'accepted') = ?3 ORDER BY position",
        SQL_ARGS(SQL_INT(s->command), SQL_INT(s->verified), SQL_INT(changed)), load_file, &loading,
        e);

    for (size_t i = 0; r == 0 && i < out->count; i++) {
        if (!changed || has_changed(&out->item[i])) {
            out->item[kept++] = out->item[i];
        }
    }
    out->count = kept;
    return r;
}
