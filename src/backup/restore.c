/* restore: a data directory of a backup.
 *
 * Steps, and what a crash behind each leaves:
 *   1 the directory, and DATA/restoring in it, synced      no server, deliverer or backup takes it
 *   2 files, each hashed as it is copied, and synced       the same; a repeat takes what is right
 *   3 small files (late_sync.h) and directories synced     the same
 *   4 DATA/paused, durable                                 the same
 *   5 with --verify: the proof                             the same
 *   6 a newer backup's decisions are repeated (carry.h)    the same
 *   7 DATA/restoring removed, DATA synced: the commit      a whole directory, every sink paused
 *
 * The marker says which backup it is of: a repeat with another one is refused, since what the first
 * one left could otherwise stay between the files of the second.
 *
 * Before anything is made, the list is proven by its own hash and every file is there with its
 * size; the bytes are compared while they are copied, so that each is read once. Only uploads,
 * their records and the files of the engine's parts may be damaged: those are left out and named.
 * After other damage, the copies of a directory's files are removed again. Those of a bucket's
 * stay, because nothing else can read them from there. Answers: all errors. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "backup/backup.h"
#include "backup/carry.h"
#include "backup/data_loss.h"
#include "base/ensure.h"
#include "events/parts/inventory.h"
#include "files/package/file_deletion.h"
#include "files/package/recheck.h"
#include "history/journal/epoch.h"
#include "os/bulk.h"
#include "os/file.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/disk_reserve.h"
#include "store/paused.h"
#include "store/restore/backup_record.h"
#include "store/restore/restored.h"

#define PIECE_BYTES         (1u << 20)
#define DAMAGED_PATHS_BYTES (1u << 20)

struct restore {
    struct bulk reader;
    const struct restore_source *source; /* NULL: the backup is in `dir` */
    struct newest_backup *newest;
    char dir[BACKUP_ROOT_MAX];
    char tree[BACKUP_ROOT_MAX + BACKUP_TREE_MAX + 1];
    const char *data;
    bool made_data, found_empty; /* this run; then all that `data` holds is its own */
    struct restore_result *out;
    struct late_sync small_files;
    struct buf directories;
    char *piece;
    struct progress progress;
};

int restore_check(const char *data, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    struct os_stat st;
    int r = backup_join(path, data, RESTORE_MARKER, e);
    if (r != 0) {
        return r;
    }
    r = os_stat(path, &st);
    if (r == 0) {
        return err_set(e, ERR_REFUSED,
                       "%.200s is an interrupted restore: run the same tallyman restore again",
                       data);
    }
    /* Where no directory can be, opening it says so better. */
    bool none = r == -ENOENT || r == -ENOTDIR || r == -ENAMETOOLONG;
    return none ? data_loss_check_rescued(data, e) : err_os(e, r, "stat", path);
}

int restore_check_space(const char *data, uint64_t bytes, struct err *e)
{
    return disk_reserve_check(data, bytes, DISK_FOR_RESTORE, e);
}

/* ---- the backup ---- */

static int check_one(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct restore *t = ctx;
    char path[BACKUP_FULL_MAX];
    struct os_stat st;
    int r = backup_join(path, t->tree, entry->path, e);
    if (r != 0 || entry->directory) { /* object stores drop empty directories */
        return r;
    }
    r = os_stat(path, &st);
    if (r == -ENOENT) {
        return err_set(e, ERR_CORRUPT, "the backup is incomplete: %s is missing", entry->path);
    }
    if (r < 0) {
        return err_os(e, r, "stat", path);
    }
    if (st.size != entry->size) {
        return err_set(e, ERR_CORRUPT, "the backup was changed: %s has %llu bytes, not %llu",
                       entry->path, (unsigned long long)st.size, (unsigned long long)entry->size);
    }
    return 0;
}

static int note_if_fatal(struct restore *t, const struct backup_entry *entry, int r)
{
    if (r == ERR_CORRUPT) {
        t->out->fatal = *entry;
    }
    return r;
}

static int check_needed(void *ctx, const struct backup_entry *entry, struct err *e)
{
    return backup_is_dispensable(entry->path) ? 0
                                              : note_if_fatal(ctx, entry, check_one(ctx, entry, e));
}

static int each_entry(struct restore *t, backup_entry_fn *see, struct err *e)
{
    if (t->source != NULL) {
        return backup_each_listed(t->source->list, &t->out->about, see, t, e);
    }
    return backup_each_entry(t->dir, t->out->about.number, &t->out->about, see, t, e);
}

/* ---- the new directory ---- */

static int real_path(const char *path, char out[BACKUP_ROOT_MAX], struct err *e)
{
    char *real = realpath(path, NULL);
    bool fits = real != NULL && strlen(real) < BACKUP_ROOT_MAX;
    if (fits) {
        memcpy(out, real, strlen(real) + 1);
    }
    free(real);
    return fits ? 0 : err_set(e, ERR_NOT_FOUND, "%.200s does not exist", path);
}

/* A file system of its own has lost+found at its root. */
static int one_name(void *ctx, const char *name)
{
    (void)ctx;
    return strcmp(name, "lost+found") != 0;
}

/* What a restore begins with, and a repeat must find. */
static int marker_text(struct restore *t, struct buf *out, struct err *e)
{
    buf_printf(out, "{\"backup\":\"%s %s\"}\n", t->out->about.tree, t->out->about.made_at);
    return out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

static int write_marker(const char *path, struct slice text, const char *data, struct err *e)
{
    int fd = os_open(path, O_RDWR | O_CREAT | O_TRUNC, 0600);
    if (fd < 0) {
        return err_os(e, fd, "make", path);
    }
    int r = os_pwrite_all(fd, text.ptr, text.len, 0, NULL);
    if (r == 0) {
        r = os_fsync(fd);
    }
    int closed = os_close(fd);
    r = r < 0 ? r : closed;
    if (r == 0) {
        r = os_sync_dir(data);
    }
    return r < 0 ? err_os(e, r, "write", path) : 0;
}

/* An empty directory gets the marker; one with a marker of this backup is gone on with. */
static int mark(struct restore *t, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    char there[256];
    struct buf text = {0};
    int r = backup_join(path, t->data, RESTORE_MARKER, e);
    if (r == 0) {
        r = marker_text(t, &text, e);
    }
    if (r != 0) {
        buf_free(&text);
        return r;
    }
    int fd = os_open(path, O_RDONLY, 0);
    if (fd >= 0) {
        int64_t n = os_pread_full(fd, there, sizeof there, 0);
        (void)os_close(fd);
        /* A torn marker is of a restore that had copied nothing yet. */
        bool torn = n >= 0 && (n == 0 || there[n - 1] != '\n');
        bool same = n == (int64_t)text.len && memcmp(there, text.ptr, text.len) == 0;
        r = same || torn
                ? write_marker(path, buf_slice(&text), t->data, e)
                : err_set(e, ERR_USAGE,
                          "%.200s is an interrupted restore of another backup: remove it", t->data);
        r = r != 0 || !same ? r : carry_reset(t->data, e);
    } else if (os_list(t->data, one_name, NULL) != 0) {
        r = err_set(e, ERR_USAGE, "%.200s is not empty: restore into a new or empty directory",
                    t->data);
    } else {
        t->found_empty = true;
        r = write_marker(path, buf_slice(&text), t->data, e);
    }
    buf_free(&text);
    return r;
}

static int make_data(struct restore *t, struct err *e)
{
    char real[BACKUP_ROOT_MAX];
    char parent[BACKUP_FULL_MAX];
    size_t n = strlen(t->dir);
    int made = os_mkdir(t->data, 0700);
    if (made < 0 && made != -EEXIST) {
        return err_os(e, made, "make", t->data);
    }
    t->made_data = made == 0;
    int r = real_path(t->data, real, e);
    if (r == 0 && n > 0 && strncmp(real, t->dir, n) == 0 && (real[n] == '\0' || real[n] == '/')) {
        if (made == 0) {
            (void)os_rmdir(t->data);
        }
        return err_set(e, ERR_USAGE, "%.200s is inside the backup; choose a path outside it",
                       t->data);
    }
    if (r == 0) {
        r = backup_join(parent, t->data, "..", e);
    }
    if (r == 0 && made == 0) {
        int synced = os_sync_dir(parent);
        r = synced < 0 ? err_os(e, synced, "sync", parent) : 0;
    }
    /* A repeat overwrites what the interrupted restore copied, so it is checked file by file. */
    if (r == 0 && os_is_missing(t->data, RESTORE_MARKER)) {
        r = restore_check_space(t->data, t->out->about.bytes, e);
    }
    return r == 0 ? mark(t, e) : r;
}

static int is_copied(void *ctx, const char *name)
{
    return one_name(ctx, name) && strcmp(name, RESTORE_MARKER) != 0;
}

static int remove_copied(void *ctx, const char *name)
{
    const struct restore *t = ctx;
    char path[BACKUP_FULL_MAX];
    struct err ignored;

    return is_copied(ctx, name) && (backup_join(path, t->data, name, &ignored) != 0 ||
                                    (os_unlink(path) != 0 && backup_remove(path, &ignored) != 0));
}

/* The marker goes last, so no server takes what a crash or a failure leaves. */
static void unmake_data(struct restore *t)
{
    if (os_list(t->data, remove_copied, t) == 0 && os_list(t->data, is_copied, t) == 0 &&
        os_sync_dir(t->data) == 0 && os_remove_in(t->data, RESTORE_MARKER, &(struct err){}) == 0 &&
        t->made_data) {
        (void)os_rmdir(t->data);
    }
}

/* ---- files ---- */

/* For an error in reading the backup. */
static int blame_backup(int r, struct err *e)
{
    return backup_is_damage(r, e) || e->os_errno == ENOENT ? (e->code = ERR_CORRUPT) : r;
}

static int read_piece(struct restore *t, const struct backup_entry *entry, int from, uint64_t at,
                      struct slice *out, struct err *e)
{
    if (t->source != NULL) {
        return t->source->read(t->source->ctx, entry, at, out, e);
    }
    size_t n = entry->size - at < PIECE_BYTES ? (size_t)(entry->size - at) : PIECE_BYTES;
    t->reader.end = entry->size;
    int64_t got = bulk_read(&t->reader, from, t->piece, n, at);
    *out = slice_of(t->piece, n);
    if (got < 0) {
        return blame_backup(err_os(e, (int)got, "read from the backup", entry->path), e);
    }
    return got < (int64_t)n
               ? err_set(e, ERR_CORRUPT, "the backup was changed: %s is cut short", entry->path)
               : 0;
}

/* Copies, and compares with the list. */
static int copy_bytes(struct restore *t, const struct backup_entry *entry, int from, int to,
                      struct err *e)
{
    struct bulk writer = {0};
    struct sha256 h;
    uint8_t digest[SHA256_LEN];
    sha256_start(&h);
    for (uint64_t at = 0; at < entry->size;) {
        struct slice piece;
        int r = read_piece(t, entry, from, at, &piece, e);
        if (r != 0) {
            return r;
        }
        size_t n = piece.len;
        sha256_add(&h, piece.ptr, n);
        r = bulk_write(&writer, to, piece.ptr, n, at, NULL);
        if (r < 0) {
            return err_os(e, r, "write", entry->path);
        }
        at += n;
        t->out->bytes += n;
        progress_update(&t->progress, t->out->bytes);
    }
    sha256_end(&h, digest);
    if (memcmp(digest, entry->sha256, sizeof digest) != 0) {
        return err_set(e, ERR_CORRUPT, "the backup was changed: %s has a different SHA-256",
                       entry->path);
    }
    int r = late_sync_file(&t->small_files, to, entry->size);
    return r < 0 ? err_os(e, r, "sync", entry->path) : 0;
}

static int restore_file(struct restore *t, const struct backup_entry *entry, const char *to,
                        struct err *e)
{
    char from[BACKUP_FULL_MAX];
    int r = backup_join(from, t->tree, entry->path, e);
    if (r != 0) {
        return r;
    }
    int in = t->source != NULL ? -1 : os_open(from, O_RDONLY | O_NOFOLLOW, 0);
    if (t->source == NULL && in < 0) {
        return blame_backup(err_os(e, in, "open", from), e);
    }
    int out = os_open(to, O_RDWR | O_CREAT | O_TRUNC | O_NOFOLLOW, entry->mode | 0600);
    r = out < 0 ? err_os(e, out, "make", to) : copy_bytes(t, entry, in, out, e);
    if (in >= 0) {
        (void)os_close(in);
    }
    int closed = out < 0 ? 0 : os_close(out);
    if (r == 0 && closed < 0) {
        r = err_os(e, closed, "close", to);
    }
    t->out->files += r == 0 ? 1 : 0;
    return r;
}

/* The server then treats the file as lost. */
static int leave_out(struct restore *t, const struct backup_entry *entry, const char *path,
                     struct err *e)
{
    int r = os_unlink(path);
    if (backup_is_of_part(entry->path)) {
        t->out->damaged_of_parts++;
    } else {
        t->out->damaged++;
    }
    if (t->out->damaged_paths.len < DAMAGED_PATHS_BYTES) {
        buf_put(&t->out->damaged_paths, entry->path, strlen(entry->path) + 1);
    }
    return r < 0 && r != -ENOENT ? err_os(e, r, "remove", path) : 0;
}

static int restore_one(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct restore *t = ctx;
    char path[BACKUP_FULL_MAX];
    int r = backup_join(path, t->data, entry->path, e);
    if (r != 0 || !entry->directory) {
        if (r == 0 && path_is_missing(path)) {
            r = restore_check_space(t->data, entry->size, e);
        }
        uint64_t bytes = t->out->bytes;
        r = r != 0 ? r : restore_file(t, entry, path, e);
        if (r == ERR_CORRUPT && backup_is_dispensable(entry->path)) {
            t->out->bytes = bytes;
            r = leave_out(t, entry, path, e);
        }
        return note_if_fatal(t, entry, r);
    }
    r = os_mkdir_exist_ok(path, entry->mode | 0700);
    if (r < 0) {
        return err_os(e, r, "make", path);
    }
    buf_put(&t->directories, path, strlen(path) + 1);
    return t->directories.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

int restore_entry(const struct restore_source *source, const char *tree,
                  const struct backup_entry *entry, const char *path, struct err *e)
{
    struct restore_result totals = {0};
    struct restore t = {.source = source, .out = &totals};
    if (entry->directory) {
        int made = os_mkdir_exist_ok(path, entry->mode | 0700);
        return made < 0 ? err_os(e, made, "make", path) : 0;
    }
    (void)snprintf(t.tree, sizeof t.tree, "%s", tree);
    progress_start_silent(&t.progress, "restore", entry->size, 0);
    t.piece = malloc(PIECE_BYTES);
    int r = t.piece == NULL ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
    r = r != 0 || source != NULL ? r : check_one(&t, entry, e);
    r = r != 0 ? r : restore_file(&t, entry, path, e);
    progress_end();
    free(t.piece);
    return r;
}

static int sync_directories(struct restore *t, struct err *e)
{
    int synced = late_sync_finish(&t->small_files);
    if (synced < 0) {
        return err_os(e, synced, "sync", t->data);
    }
    for (size_t at = 0; at < t->directories.len;) {
        const char *path = t->directories.ptr + at;
        int r = os_sync_dir(path);
        if (r < 0) {
            return err_os(e, r, "sync", path);
        }
        at += strlen(path) + 1;
    }
    int r = os_sync_dir(t->data);
    return r < 0 ? err_os(e, r, "sync", t->data) : 0;
}

/* ---- all ---- */

static int pause_sinks(struct restore *t, struct err *e)
{
    char reason[PAUSED_REASON_MAX];
    (void)snprintf(reason, sizeof reason, PAUSED_BY_RESTORE "%s", t->out->about.made_at);
    return paused_write(t->data, slice_cstr(reason), NULL, e);
}

/* The status then gives the age of this backup, until the next one is made. */
static int record_backup(struct restore *t, struct err *e)
{
    struct backup_success backup = {.target = t->source != NULL ? t->source->name : t->dir,
                                    .warning = ""};
    (void)timefmt_parse_ms(slice_cstr(t->out->about.made_at), &backup.started_ms);
    return backup_record_success(t->data, &backup, e);
}

static int end(struct restore *t, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    int r = backup_join(path, t->data, RESTORE_MARKER, e);
    if (r != 0) {
        return r;
    }
    r = os_unlink(path);
    if (r == 0) {
        r = os_sync_dir(t->data);
    }
    return r < 0 ? err_os(e, r, "remove", path) : 0;
}

/* An unreadable newest backup may be from after that time. */
static int check_undo_from(const struct restore *t, uint64_t undo_from_ms, struct err *e)
{
    const struct newest_backup *n = t->newest;
    struct backup_about about = t->out->about;
    uint64_t made_ms = 0;
    int r = n->error.code;
    if (undo_from_ms >= TIMEFMT_MS_END) {
        return 0;
    }
    if (r == 0 && n->number != 0) {
        r = n->dir != NULL ? backup_each_entry(n->dir, n->number, &about, NULL, NULL, e)
                           : backup_each_listed(n->source.list, &about, NULL, NULL, e);
    }
    if (r == 0 && timefmt_parse_ms(slice_cstr(about.made_at), &made_ms) && undo_from_ms > made_ms) {
        return err_set(e, ERR_USAGE,
                       "--undo-from is later than the newest backup, of %s, so it would undo "
                       "nothing; give the time in UTC, or omit the option",
                       about.made_at);
    }
    return 0;
}

static int run(struct restore *t, const struct restore_options *options, struct err *e)
{
    uint64_t made_ms = 0;
    int r = each_entry(t, t->source == NULL ? check_needed : NULL, e);
    r = r != 0 ? r : check_undo_from(t, options->undo_from_ms, e);
    if (r == 0 && timefmt_parse_ms(slice_cstr(t->out->about.made_at), &made_ms) &&
        made_ms > options->undo_from_ms) {
        r = err_set(
            e, ERR_USAGE,
            "the backup of %s is later than --undo-from; choose an earlier one with --number",
            t->out->about.made_at);
    }
    if (r == 0) {
        r = make_data(t, e);
    }
    if (r == 0) {
        progress_start_silent(&t->progress, "restore", t->out->about.bytes, 0);
        late_sync_begin(&t->small_files, t->data);
        r = each_entry(t, restore_one, e);
        progress_end();
    }
    if (r == 0) {
        r = sync_directories(t, e);
    }
    late_sync_close(&t->small_files);
    if (r == 0) {
        backup_count_events(t->data, t->out->about.held.elsewhere, &t->out->about);
        r = store_commit_restored(t->data, &t->out->pending_mutations, e);
    }
    if (r == 0) {
        r = inventory_commit_restore(t->data, t->out->about.made_at, e);
    }
    if (r == 0) {
        r = epoch_renew(t->data, e);
    }
    if (r == 0) {
        r = pause_sinks(t, e);
    }
    if (r == 0) {
        r = recheck_request(t->data, &t->out->files_to_check, e);
    }
    if (r == 0) {
        r = record_backup(t, e);
    }
    if (r == 0 && options->verify) {
        struct backup_about expected = t->out->about;
        expected.file_violations += t->out->damaged;
        if (t->out->damaged_of_parts > 0) {
            (void)snprintf(expected.engine, sizeof expected.engine, "left_out");
        }
        r = backup_verify_contents(t->data, &expected, "restore", e);
    }
    if (r == 0) {
        r = carry_forward(t->data, t->newest, options->undo_from_ms, t->out, e);
    }
    if (r == 0) {
        r = file_removal_resume_all(t->data, e);
    }
    if (r == 0 && t->source != NULL) {
        r = t->source->finish(t->source->ctx, t->data, e);
    }
    return r == 0 ? end(t, e) : r;
}

int restore_run_from(const struct restore_source *source, struct newest_backup *newest,
                     const char *data, const struct restore_options *options,
                     struct restore_result *out, struct err *e)
{
    struct restore t = {.source = source, .newest = newest, .data = data, .out = out};
    memset(out, 0, sizeof *out);
    os_create_files_as_owner_of(data);
    int r = run(&t, options, e);
    buf_free(&t.directories);
    return r;
}

int restore_run(const char *dir, uint64_t number, const char *data,
                const struct restore_options *options, struct restore_result *out, struct err *e)
{
    struct newest_backup newest;
    struct restore t = {.newest = &newest, .data = data, .out = out};
    memset(out, 0, sizeof *out);
    int r = real_path(dir, t.dir, e);
    if (r == 0) {
        r = backup_each_entry(t.dir, number, &out->about, NULL, NULL, e);
    }
    if (r != 0) {
        return r;
    }
    (void)snprintf(t.tree, sizeof t.tree, "%s/%s", t.dir, out->about.tree);
    os_create_files_as_owner_of(data);
    /* The lock keeps a scheduled backup from removing the tree; a restore never waits for it. */
    int lock = backup_lock_shared(t.dir);
    carry_find_newest(t.dir, number, &newest);
    t.piece = malloc(PIECE_BYTES);
    r = t.piece == NULL ? err_set(e, ERR_NO_MEMORY, "out of memory") : run(&t, options, e);
    if (r == ERR_CORRUPT && t.found_empty) {
        unmake_data(&t);
    }
    if (lock >= 0) {
        (void)os_close(lock);
    }
    free(t.piece);
    buf_free(&t.directories);
    return r;
}
