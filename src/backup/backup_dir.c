/* backup: the place where backups are kept, and the commit.
 *
 * Steps, and what a crash behind each leaves:
 *   1 tree-N made, files in it written and synced (late_sync.h)  a tree that nothing names: removed
 *   2 the copy is proven (backup_prove.c)                        the same
 *   3 small files, the tree's directories and BACKUP synced      the same
 *   4 backup.json.tmp written, synced                            the same, and this file
 *   5 rename to backup.json, BACKUP synced: the commit           the last backup, or this one
 *   6 expired backups are removed (backup_set.c)                 parts of them: removed
 *
 * Files of the older tree are only read and given second names, so up to step 5 the last backup is
 * untouched, except a staging copy's databases (backup_database.c). Answers: all errors. */
#include <errno.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backup/backup.h"
#include "base/array.h"
#include "base/ensure.h"
#include "os/file.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/known_disks.h"
#include "store/replication/node_state.h"
#include "term/output.h"

#define LIST_TEMP   BACKUP_LIST ".tmp"
#define PIECE_BYTES (1u << 20)

/* ---- is it a place for backups? ---- */

struct strangers {
    char first[100];
};

static int see_name(void *ctx, const char *name)
{
    struct strangers *s = ctx;
    if (backup_number_in(name, "tree-", "") != 0 ||
        backup_number_in(name, "backup-", ".json") != 0 || strcmp(name, BACKUP_LIST) == 0 ||
        strcmp(name, LIST_TEMP) == 0 || strcmp(name, BACKUP_LOCK) == 0 ||
        strcmp(name, "lost+found") == 0) {
        return 0;
    }
    (void)snprintf(s->first, sizeof s->first, "%.90s", name);
    return 1;
}

/* True when a is b, or lies in it; both are real paths. */
static bool lies_in(const char *a, const char *b)
{
    size_t n = strlen(b);
    return strncmp(a, b, n) == 0 && (a[n] == '\0' || a[n] == '/' || (n > 0 && b[n - 1] == '/'));
}

static int check_place(struct backup *b, struct err *e)
{
    struct strangers s = {{0}};
    char *real_data = realpath(b->data, NULL);
    if (real_data == NULL) {
        return err_set(e, ERR_NOT_FOUND, "the data directory %.200s does not exist", b->data);
    }
    bool within = lies_in(b->dir, real_data) || lies_in(real_data, b->dir);
    free(real_data);
    if (within && !b->options.staging) {
        return err_set(e, ERR_USAGE,
                       "the backup and the data directory must not contain each other");
    }
    int r = os_list(b->dir, see_name, &s);
    if (r > 0) {
        return err_set(e, ERR_USAGE,
                       "%.150s is not empty and is not a backup directory: it contains %s", b->dir,
                       s.first);
    }
    return r < 0 ? err_os(e, r, "list", b->dir) : 0;
}

/* Sets b->dir to the real path that `dir` has or would have. False if its parent is missing too. */
static bool resolve_place(struct backup *b, const char *dir)
{
    char parent[BACKUP_ROOT_MAX], name[BACKUP_ROOT_MAX], real[OS_PATH_BYTES];
    static_assert(sizeof b->dir >= OS_PATH_BYTES, "as realpath needs");
    if (realpath(dir, b->dir) != NULL) {
        return true;
    }
    (void)snprintf(parent, sizeof parent, "%s", dir);
    (void)snprintf(name, sizeof name, "%s", dir);
    b->made_dir = true;
    return realpath(dirname(parent), real) != NULL &&
           path_join(b->dir, real[1] != '\0' ? real : "", basename(name), NULL) == 0;
}

/* A new directory has no record, as when each night's has its date as its name. Its parent may. */
static int check_disk(struct backup *b, const char *dir, struct err *e)
{
    char parent[BACKUP_ROOT_MAX];
    if (!resolve_place(b, dir) || b->options.staging) {
        return 0;
    }
    if (known_disk_is_layer(b->data, b->dir)) {
        return err_set(e, ERR_REFUSED, "%.150s " DISK_LAYER_TEXT, b->dir);
    }
    memcpy(parent, b->dir, sizeof parent);
    enum disk_finding disk = b->options.replace ? DISK_PRESENT : known_disk_check(b->data, b->dir);
    if (disk == DISK_PRESENT && b->made_dir && !b->options.replace) {
        disk = known_disk_check(b->data, dirname(parent));
    }
    if (disk != DISK_PRESENT) {
        return err_set(e, ERR_REFUSED,
                       "%.150s %s: mount its disk, or if this is its new disk, pass --replace",
                       b->dir, disk == DISK_UNMOUNTED ? DISK_UNMOUNTED_TEXT : DISK_OTHER_TEXT);
    }
    return 0;
}

void backup_remember_disk(const struct backup *b)
{
    char parent[BACKUP_ROOT_MAX];
    known_disk_remember(b->data, b->dir);
    if (b->made_dir) {
        memcpy(parent, b->dir, sizeof parent);
        known_disk_remember(b->data, dirname(parent));
    }
}

/* Makes the last component, durably. */
static int make_place(const char *dir, struct err *e)
{
    int r = os_mkdir(dir, 0700);
    if (r == -EEXIST) {
        return 0;
    }
    if (r == -ENOENT) {
        return err_set(e, ERR_IO,
                       "the parent directory of %.150s does not exist: mount its disk, or create "
                       "the parent with mkdir -p",
                       dir);
    }
    if (r < 0) {
        return err_os(e, r, "make", dir);
    }
    char parent[BACKUP_FULL_MAX];
    r = backup_join(parent, dir, "..", e);
    if (r != 0) {
        return r;
    }
    r = os_sync_dir(parent);
    return r < 0 ? err_os(e, r, "sync", parent) : 0;
}

static int find_place(struct backup *b, const char *dir, struct err *e)
{
    int r = check_disk(b, dir, e);
    r = r != 0 ? r : make_place(dir, e);
    if (r != 0) {
        return r;
    }
    char *real = realpath(dir, NULL);
    if (real == NULL || strlen(real) >= sizeof b->dir) {
        free(real);
        return err_set(e, ERR_IO, "%.200s: it cannot be found, or its path is too long", dir);
    }
    memcpy(b->dir, real, strlen(real) + 1);
    free(real);
    os_create_files_as_owner_of(b->dir);
    return check_place(b, e);
}

static int take_lock(struct backup *b, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    int r = backup_join(path, b->dir, BACKUP_LOCK, e);
    if (r != 0) {
        return r;
    }
    b->dir_fd = os_open(path, O_RDWR | O_CREAT, 0600);
    if (b->dir_fd < 0) {
        return err_os(e, b->dir_fd, "open", path);
    }
    r = os_flock(b->dir_fd, LOCK_EX | LOCK_NB);
    if (r == -EWOULDBLOCK) {
        return err_set(e, ERR_LOCKED,
                       "another backup is being made, verified or restored in %.200s", b->dir);
    }
    return r < 0 ? err_os(e, r, "lock", path) : 0;
}

/* ---- the last backup ---- */

static int known_cmp(const void *a, const void *b)
{
    return memcmp(a, b, sizeof((const struct backup_known *)a)->name);
}

static int add_known(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct backup *b = ctx;
    uint8_t digest[SHA256_LEN];
    if (entry->directory) {
        return 0;
    }
    if (!ARRAY_RESERVE(b->known, b->known_count, b->known_cap, 256)) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the list of the last backup");
    }
    struct backup_known *k = &b->known[b->known_count++];
    sha256_once(slice_cstr(entry->path), digest);
    memcpy(k->name, digest, sizeof k->name);
    memcpy(k->sha256, entry->sha256, sizeof k->sha256);
    k->size = entry->size;
    return backup_note_part_file(b, entry, e);
}

static int is_later_tree(void *ctx, const char *name)
{
    (void)ctx;
    return backup_number_in(name, "tree-", "") > 1;
}

/* An interrupted first run leaves tree 1 with the temporary list. Any other tree with data is a
 * backup whose list was lost, and must not be removed as a leftover. */
static bool has_lost_its_list(const struct backup *b)
{
    return os_list(b->dir, is_later_tree, NULL) > 0 ||
           (backup_exists(b->dir, "tree-000001/" BACKUP_HEAD_KEY, NULL) == 1 &&
            backup_exists(b->dir, LIST_TEMP, NULL) != 1);
}

/* Without its list, a staging copy cannot show whether data was lost, so the operator decides. */
static int explain_damaged_list(const struct backup *b, struct err *e)
{
    return err_set(e, ERR_CORRUPT,
                   "%.120s/" BACKUP_LIST " is missing or damaged, so the check for lost data "
                   "cannot run. If the data directory has lost nothing, pass --replace",
                   b->dir);
}

static int read_older(struct backup *b, struct err *e)
{
    uint64_t number = 0;
    int r = backup_survey_lost_list(b, &number, e);
    b->last = (struct backup_about){};
    b->known_count = b->part_count = 0;
    return r != 0 || number == 0 ? r : backup_each_entry(b->dir, number, &b->last, add_known, b, e);
}

/* Also sets the number of the new backup. */
static int read_last(struct backup *b, struct err *e)
{
    int r = backup_each_entry(b->dir, 0, &b->last, add_known, b, e);
    b->about.number = b->last.number + 1;
    if (r == ERR_NOT_FOUND && !has_lost_its_list(b)) {
        return 0;
    }
    if (r == ERR_NOT_FOUND || backup_is_damage(r, e)) {
        r = b->options.staging ? explain_damaged_list(b, e) : read_older(b, e);
    }
    if (r != 0 || b->last.number == 0) {
        return r;
    }
    if (b->known_count > 1) {
        qsort(b->known, b->known_count, sizeof *b->known, known_cmp);
    }
    backup_sort_part_files(b);
    (void)snprintf(b->old_tree, sizeof b->old_tree, "%s/%s", b->dir, b->last.tree);
    return 0;
}

/* What cannot be removed stops the run only if it is in the way. The commit tries again. */
static int remove_leftovers(struct backup *b, struct err *e)
{
    struct backup_about retained = b->last;
    if (b->options.keep != 0 && b->options.keep != retained.keep) { /* the new number decides */
        retained.keep = UINT64_MAX;
    }
    int r = b->list_lost ? 0 : backup_prune(b->dir, &retained, e);
    return b->options.staging || backup_exists(b->dir, b->about.tree, NULL) != 0 ? r : 0;
}

int backup_make_tree(struct backup *b, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    (void)snprintf(b->tree, sizeof b->tree, "%s/%s", b->dir, b->about.tree);
    int r = os_mkdir(b->tree, 0700);
    if (r < 0) {
        return err_os(e, r, "make", b->tree);
    }
    late_sync_begin(&b->small_files, b->tree);
    r = backup_join(path, b->dir, LIST_TEMP, e);
    return r == 0 ? backup_writer_open(&b->list, path, e) : r;
}

int backup_begin(struct backup *b, const char *dir, struct err *e)
{
    b->piece = malloc(2 * (size_t)PIECE_BYTES);
    int r = b->piece == NULL ? err_set(e, ERR_NO_MEMORY, "out of memory for a copy buffer")
                             : find_place(b, dir, e);
    if (r == 0) {
        r = take_lock(b, e);
    }
    if (r == 0) {
        r = read_last(b, e);
    }
    if (r == 0) {
        (void)snprintf(b->about.tree, sizeof b->about.tree, "tree-%06llu",
                       (unsigned long long)b->about.number);
        r = remove_leftovers(b, e);
    }
    b->about.keep = b->options.keep != 0 ? b->options.keep : b->last.keep;
    if (b->about.keep == 0 && !b->options.staging) {
        b->about.keep = BACKUP_KEEP;
    }
    if (!b->options.staging && b->last.replaced_ms + REPLACED_KEEP_MS > os_clock_real_ms()) {
        b->about.replaced_ms = b->last.replaced_ms;
        b->about.replaced_first = b->last.replaced_first;
        b->about.replaced_last = b->last.replaced_last;
    }
    if (b->unlisted != 0) {
        backup_retain_replaced(b, b->unlisted);
    }
    return r;
}

/* ---- the commit ---- */

static int sync_directories(struct backup *b, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    int synced = late_sync_finish(&b->small_files);
    if (synced < 0) {
        return err_os(e, synced, "sync", b->tree);
    }
    for (size_t at = 0; at < b->directories.len;) {
        const char *name = b->directories.ptr + at;
        int r = backup_join(path, b->tree, name, e);
        if (r != 0) {
            return r;
        }
        r = os_sync_dir(path);
        if (r < 0) {
            return err_os(e, r, "sync", path);
        }
        at += strlen(name) + 1;
    }
    int r = os_sync_dir(b->tree);
    if (r == 0) {
        r = os_sync_dir(b->dir);
    }
    return r < 0 ? err_os(e, r, "sync", b->tree) : 0;
}

static int rename_list(struct backup *b, struct err *e)
{
    char temp[BACKUP_FULL_MAX];
    char path[BACKUP_FULL_MAX];
    int r = backup_join(temp, b->dir, LIST_TEMP, e);
    if (r == 0) {
        r = backup_join(path, b->dir, BACKUP_LIST, e);
    }
    if (r != 0) {
        return r;
    }
    b->named = true;
    r = os_rename(temp, path);
    if (r == 0) {
        r = os_sync_dir(b->dir);
    }
    return r < 0 ? err_os(e, r, "move into place", path) : 0;
}

/* The default retains more than seven, so a higher number can mean fewer backups. Whoever raises it
 * to save one gets the time until the next run to learn that. */
static bool postpones_removal(const struct backup *b)
{
    uint64_t count = backup_count(b->dir, b->about.number);
    if (b->last.keep != BACKUP_KEEP || b->about.keep <= BACKUP_KEEP || count <= b->about.keep) {
        return false;
    }
    output_error("backup",
                 "the directory has %llu backups, and the next run keeps only the latest %llu, "
                 "whatever their days. To keep the older ones, give that run a --keep above %llu",
                 (unsigned long long)count, (unsigned long long)b->about.keep,
                 (unsigned long long)count);
    return true;
}

int backup_commit(struct backup *b, struct err *e)
{
    backup_count_events(b->tree, !os_is_missing(b->data, IDENTITY_FILE), &b->about);
    int r = backup_retain_last(b, e);
    if (r == 0) {
        r = sync_directories(b, e);
    }
    if (r == 0) {
        r = backup_writer_sync(&b->list, &b->about, e);
    }
    if (r == 0) {
        r = rename_list(b, e);
    }
    if (r == 0 && !postpones_removal(b)) {
        /* It is made; what cannot be removed now the next run removes. */
        b->prune_error.code = backup_prune(b->dir, &b->about, &b->prune_error);
        if (b->prune_error.code != 0) {
            output_error("backup", "cannot remove the older backup: %s", b->prune_error.text);
        }
    }
    return r;
}

void backup_give_up(struct backup *b)
{
    char temp[BACKUP_FULL_MAX];
    struct err left = {0};
    if (b->tree[0] == '\0' || b->named) {
        return;
    }
    if (backup_remove(b->tree, &left) != 0) {
        output_error("backup", "the partial copy remains until the next run: %s", left.text);
    }
    if (backup_join(temp, b->dir, LIST_TEMP, &left) == 0) {
        (void)os_unlink(temp);
    }
}

void backup_free(struct backup *b)
{
    const int fds[] = {b->data_fd, b->dir_fd};
    backup_writer_close(&b->list);
    free(b->known);
    free(b->part_files);
    buf_free(&b->part_paths);
    free(b->part_hashes.file);
    free(b->piece);
    late_sync_close(&b->small_files);
    buf_free(&b->directories);
    buf_free(&b->violations.text);
    for (size_t i = 0; i < sizeof fds / sizeof *fds; i++) {
        if (fds[i] >= 0) {
            (void)os_close(fds[i]);
        }
    }
}
