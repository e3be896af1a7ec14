/* backup_space: how much room a new backup needs, and how much the removal of older ones gives.
 *
 * The need is found by a pass over the stores that writes nothing. Both figures count whole blocks,
 * and know nothing of a file system's compression or snapshots. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "backup/backup.h"
#include "os/identity.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "store/store.h"
#include "store/verify/verify_internal.h"

static constexpr uint64_t BLOCK_BYTES = 4096;
/* For the file system's own records, and for what arrives until the copy is made. */
static constexpr uint64_t SLACK_BYTES = 64 << 10;
static constexpr uint64_t SLACK_DIVISOR = 50;

static uint64_t in_blocks(uint64_t bytes)
{
    return (bytes + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
}

/* ---- the need ---- */

void backup_count_space(struct backup *b, uint64_t bytes)
{
    b->measured_bytes += in_blocks(bytes);
}

struct walk {
    struct backup *b;
    const char *folder;
    struct err *e;
};

static int measure_folder(struct backup *b, const char *folder, struct err *e);

static int measure_name(void *ctx, const char *name)
{
    const struct walk *w = ctx;
    char path[BACKUP_FULL_MAX], state[BACKUP_FULL_MAX + sizeof ".state"];

    if (name[0] == '.' || backup_join(path, w->folder, name, nullptr) != 0) {
        return 0;
    }
    (void)snprintf(state, sizeof state, "%s.state", path);
    bool unfinished = backup_exists(w->b->data, state, nullptr) == 1;
    int r = backup_take(w->b, path, unfinished ? BACKUP_FRESH : BACKUP_FIXED, BACKUP_ALL, w->e);
    if (r == ERR_REFUSED) { /* not a regular file */
        r = measure_folder(w->b, path, w->e);
    }
    return r != 0 && r != ERR_NOT_FOUND;
}

/* backup_artifacts reads its own copies, so it cannot run without writing them. */
static int measure_folder(struct backup *b, const char *folder, struct err *e)
{
    char full[BACKUP_FULL_MAX];
    int r = backup_join(full, b->data, folder, e);

    if (r != 0 || os_is_link(full)) {
        return r;
    }
    backup_count_space(b, 1);
    r = os_list(full, measure_name, &(struct walk){.b = b, .folder = folder, .e = e});
    return r > 0                                     ? e->code
           : r == 0 || r == -ENOENT || r == -ENOTDIR ? 0
                                                     : err_os(e, r, "list", full);
}

/* On the data's disk, backup_database_fits also asks for the size of the WAL. */
static void measure_database(struct backup *b, const char *name, bool on_data_disk)
{
    static const char sql[] =
        "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size";
    char path[BACKUP_FULL_MAX];
    struct sqlite3 *db = nullptr;
    struct err ignored = {};
    int64_t bytes = 0;

    if (on_data_disk || backup_join(path, b->data, name, nullptr) != 0 ||
        verify_open_read_only(path, name, &db, &ignored) != 0 ||
        db_number(db, sql, 0, &bytes, &ignored) != 0) {
        bytes = (int64_t)backup_database_bytes_max(b, name);
    }
    (void)sqlite3_close(db);
    backup_count_space(b, (uint64_t)bytes);
}

int backup_measure(struct backup *b, uint64_t *missing_bytes, struct err *e)
{
    struct os_disk disk;
    const char *name;
    bool is_database;

    b->measuring = true;
    int r = backup_journal(b, e); /* it also learns the server's reserve */
    uint64_t floor = disk_reserve_floor_in(b->dir, DISK_FOR_BACKUP);

    for (size_t i = 0; r == 0 && (name = backup_artifact_store(i, &is_database)) != nullptr; i++) {
        if (is_database) {
            measure_database(b, name, floor > 0);
        } else {
            r = measure_folder(b, name, e);
        }
    }
    measure_database(b, STORE_FILE, floor > 0);
    r = r != 0 ? r : backup_engine(b, e);
    b->measuring = false;
    if (r != 0) {
        return r;
    }
    r = os_disk(b->dir, &disk);
    if (r < 0) {
        return err_os(e, r, "measure", b->dir);
    }
    uint64_t needed = floor + b->measured_bytes + b->measured_bytes / SLACK_DIVISOR + SLACK_BYTES;
    *missing_bytes = needed > disk.free_bytes ? needed - disk.free_bytes : 0;
    return 0;
}

/* ---- what a removal gives ---- */

struct shared_file {
    uint64_t inode, links, bytes;
};

struct removal {
    const struct backup *b;
    char tree[BACKUP_FULL_MAX];
    struct backup_freed *freed;
};

static bool stat_in(const char *tree, const char *path, struct os_stat *st)
{
    char full[BACKUP_FULL_MAX];

    return backup_join(full, tree, path, nullptr) == 0 && os_stat(full, st) == 0;
}

static int add_entry(void *ctx, const struct backup_entry *entry, struct err *e)
{
    const struct removal *rm = ctx;
    struct os_stat st, latest;

    if (!stat_in(rm->tree, entry->path, &st)) {
        return 0;
    }
    if (entry->directory || st.links == 1) {
        rm->freed->bytes += in_blocks(st.size);
    } else if (!stat_in(rm->b->old_tree, entry->path, &latest) || latest.inode != st.inode) {
        const struct shared_file file = {st.inode, st.links, in_blocks(st.size)};

        buf_put(&rm->freed->shared, &file, sizeof file);
    }
    return rm->freed->shared.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

static int by_inode(const void *a, const void *b)
{
    const struct shared_file *x = a, *y = b;

    return (x->inode > y->inode) - (x->inode < y->inode);
}

/* A shared file is freed with its last name. Those that are counted here leave the list. */
static void settle_shared(struct backup_freed *freed)
{
    struct shared_file *files = (void *)freed->shared.ptr;
    size_t count = freed->shared.len / sizeof *files, left = 0;

    if (count > 1) {
        qsort(files, count, sizeof *files, by_inode);
    }
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && files[end].inode == files[first].inode) {
            end++;
        }
        if (end - first >= files[first].links) {
            freed->bytes += files[first].bytes;
        } else {
            memmove(&files[left], &files[first], (end - first) * sizeof *files);
            left += end - first;
        }
    }
    freed->shared.len = left * sizeof *files;
}

int backup_add_freed(const struct backup *b, uint64_t number, struct backup_freed *freed,
                     struct err *e)
{
    struct removal rm = {.b = b, .freed = freed};
    struct backup_about about;
    struct err why = {};
    int r = backup_each_entry(b->dir, number, &about, nullptr, nullptr, &why);

    r = r != 0 ? r : backup_join(rm.tree, b->dir, about.tree, &why);
    r = r != 0 ? r : backup_each_entry(b->dir, number, &about, add_entry, &rm, &why);
    settle_shared(freed);
    if (r == 0 || r == ERR_NOT_FOUND || r == ERR_CORRUPT) { /* it is gone, or cannot be counted */
        return 0;
    }
    *e = why;
    return r;
}
