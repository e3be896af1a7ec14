/* backup_database: copies one SQLite database into the tree.
 *
 * A staging copy moves the previous tree's file into the new tree, and overwrites the pages that
 * differ. The run's lock ensures that nothing uploads it meanwhile. After a failure or a crash the
 * file is removed with the new tree, and the next run writes a whole one. */
#include <stdio.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "backup/backup.h"
#include "os/os.h"
#include "store/restore/copy.h"

/* The size of the previous copy, or 0 if it is missing or may be in use under another name. */
static uint64_t reusable_bytes(const struct backup *b, const char *name)
{
    char path[BACKUP_FULL_MAX];
    struct os_stat st;

    if (b->last.number == 0 || backup_join(path, b->old_tree, name, NULL) != 0) {
        return 0;
    }
    int fd = os_open(path, O_RDWR | O_NOFOLLOW, 0);
    if (fd < 0) {
        return 0;
    }
    bool reusable = os_fstat(fd, &st) == 0 && S_ISREG(st.mode) && st.links == 1;
    (void)os_close(fd);
    return reusable ? st.size : 0;
}

/* Pages that are still in the WAL may add to the size of the copy. */
uint64_t backup_database_bytes_max(const struct backup *b, const char *name)
{
    static const char *const suffixes[] = {"", "-wal"};
    char path[BACKUP_FULL_MAX];
    struct os_stat st;
    uint64_t bytes = 0;

    for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
        (void)snprintf(path, sizeof path, "%s/%s%s", b->data, name, suffixes[i]);
        bytes += os_stat(path, &st) == 0 ? st.size : 0;
    }
    return bytes;
}

int backup_database_fits(const struct backup *b, const char *name, bool overwrites, struct err *e)
{
    uint64_t bytes = backup_database_bytes_max(b, name);
    uint64_t reused = overwrites ? reusable_bytes(b, name) : 0;

    return bytes > 0 ? backup_check_space(b, bytes - MIN(bytes, reused), e) : 0;
}

static int move_previous(const struct backup *b, const char *name, const char *to, struct err *e)
{
    char from[BACKUP_FULL_MAX];
    int r = backup_join(from, b->old_tree, name, e);

    if (r != 0) {
        return r;
    }
    r = os_rename(from, to);
    return r < 0 ? err_os(e, r, "move", from) : 0;
}

static void on_pages(void *ctx, uint64_t done, uint64_t total)
{
    struct backup *b = ctx;

    (void)done;
    (void)total;
    progress_update(&b->progress, b->moved);
}

int backup_database(struct backup *b, const char *name, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    struct backup_entry entry;
    int r = backup_database_fits(b, name, b->overwrites, e);

    r = r != 0 ? r : backup_join(path, b->tree, name, e);
    if (r == 0 && b->overwrites && reusable_bytes(b, name) > 0) {
        r = move_previous(b, name, path, e);
    }
    if (r != 0) {
        return r;
    }
    r = store_copy(b->data, name, path, on_pages, b, e);
    if (r == ERR_NOT_FOUND) {
        backup_drop(b, name);
        return 0;
    }
    r = r != 0 ? r : backup_hash(b, name, &entry, e);
    if (r == 0) {
        backup_put(b, &entry, false);
    }
    return r;
}
