/* backup_set: finds, saves and removes the backups of one directory.
 *
 * backup.json lists the latest backup, and backup-NNNNNN.json lists an older one. A tree without a
 * list is a leftover. A list is saved under its number before backup.json is replaced, and removed
 * before its tree, so after a crash every list still has a complete tree. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "backup/backup.h"
#include "os/file.h"
#include "os/os.h"

#define LIST_NAME_MAX 40

uint64_t backup_number_in(const char *name, const char *prefix, const char *suffix)
{
    if (strncmp(name, prefix, strlen(prefix)) != 0) {
        return 0;
    }
    const char *digits = name + strlen(prefix);
    size_t count = strspn(digits, "0123456789");
    return count > 0 && strcmp(digits + count, suffix) == 0 ? strtoull(digits, NULL, 10) : 0;
}

static int list_path(char out[BACKUP_FULL_MAX], const char *dir, uint64_t number, struct err *e)
{
    char name[LIST_NAME_MAX];
    (void)snprintf(name, sizeof name, "backup-%06llu.json", (unsigned long long)number);
    return backup_join(out, dir, number == 0 ? BACKUP_LIST : name, e);
}

static int open_list(const char *dir, uint64_t number, struct backup_reader *reader,
                     struct backup_about *about, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    int r = list_path(path, dir, number, e);
    r = r == 0 ? backup_reader_open(reader, path, about, e) : r;
    return r == ERR_CORRUPT && number != 0 /* the reader's message names the latest list */
               ? err_set(e, r, "its list, %.40s, is damaged or was lost", strrchr(path, '/') + 1)
               : r;
}

static int open_latest(const char *dir, struct backup_reader *reader, struct backup_about *about,
                       struct err *e)
{
    uint64_t older = 0;
    int r = open_list(dir, 0, reader, about, e);
    if (r != ERR_NOT_FOUND) {
        return r;
    }
    if (backup_find_older(dir, UINT64_MAX, &older, &(struct err){}) == 0 && older != 0) {
        return err_set(e, ERR_CORRUPT, BACKUP_LIST " is missing");
    }
    return err_set(e, r,
                   "%.200s has no %s: it is not a backup, or the backup never finished. "
                   "Give the directory that you gave to `tallyman backup`",
                   dir, BACKUP_LIST);
}

/* A run that failed just before its commit leaves the latest list under its number too. */
static int find_list(const char *dir, uint64_t number, struct backup_reader *reader,
                     struct backup_about *about, struct err *e)
{
    int saved = number == 0 ? ERR_NOT_FOUND : open_list(dir, number, reader, about, e);
    if (saved == 0) {
        return 0;
    }
    int r = open_latest(dir, reader, about, saved == ERR_NOT_FOUND ? e : &(struct err){});
    if (r == 0 && number != 0 && about->number != number) {
        uint64_t latest = about->number;
        backup_reader_close(reader);
        *about = (struct backup_about){};
        r = saved != ERR_NOT_FOUND
                ? saved
                : err_set(e, saved, "%.200s has no backup %llu; the latest is %llu", dir,
                          (unsigned long long)number, (unsigned long long)latest);
    }
    return r == 0 || saved == ERR_NOT_FOUND ? r : saved;
}

/* Closes the reader. */
static int visit_entries(struct backup_reader *reader, backup_entry_fn *fn, void *ctx,
                         struct err *e)
{
    struct backup_entry entry;
    int r = 0;
    while (r == 0 && fn != NULL) {
        r = backup_reader_next(reader, &entry, e);
        if (r != 1) {
            break;
        }
        r = fn(ctx, &entry, e);
    }
    backup_reader_close(reader);
    return r;
}

int backup_each_entry(const char *dir, uint64_t number, struct backup_about *about,
                      backup_entry_fn *fn, void *ctx, struct err *e)
{
    struct backup_reader reader;
    int r = find_list(dir, number, &reader, about, e);
    return r != 0 ? r : visit_entries(&reader, fn, ctx, e);
}

int backup_each_listed(struct slice list, struct backup_about *about, backup_entry_fn *fn,
                       void *ctx, struct err *e)
{
    struct backup_reader reader;
    int r = backup_reader_open_text(&reader, list, about, e);
    return r != 0 ? r : visit_entries(&reader, fn, ctx, e);
}

struct wanted {
    const char *path;
    struct backup_entry *out;
};

static int stop_at_path(void *ctx, const struct backup_entry *entry, struct err *e)
{
    const struct wanted *w = ctx;
    (void)e;
    if (strcmp(entry->path, w->path) != 0) {
        return 0;
    }
    *w->out = *entry;
    return 1;
}

bool backup_find_entry(const char *dir, uint64_t number, const char *path,
                       struct backup_about *about, struct backup_entry *out)
{
    struct wanted w = {path, out};
    return backup_each_entry(dir, number, about, stop_at_path, &w, &(struct err){}) == 1;
}

struct search {
    uint64_t below, found;
};

static int consider_list(void *ctx, const char *name)
{
    struct search *s = ctx;
    uint64_t number = backup_number_in(name, "backup-", ".json");
    if (number < s->below && number > s->found) {
        s->found = number;
    }
    return 0;
}

int backup_find_older(const char *dir, uint64_t below, uint64_t *number, struct err *e)
{
    struct search s = {.below = below};
    int r = os_list(dir, consider_list, &s);
    *number = s.found;
    return r < 0 ? err_os(e, r, "list", dir) : 0;
}

int backup_lock_shared(const char *dir)
{
    char path[BACKUP_FULL_MAX];
    int fd = backup_join(path, dir, BACKUP_LOCK, NULL) == 0 ? os_open(path, O_RDONLY, 0) : -ENOENT;
    int r = fd < 0 ? 0 : os_flock(fd, LOCK_SH | LOCK_NB);
    if (r < 0) {
        (void)os_close(fd);
    }
    return r < 0 ? r : fd;
}

static int copy_entry(void *ctx, const struct backup_entry *entry, struct err *e)
{
    (void)e;
    backup_writer_put(ctx, entry);
    return 0;
}

/* A tree needs a list to stay. The damaged one may still help to restore it by hand. */
static int retain_unlisted(const struct backup *b, struct err *e)
{
    char from[BACKUP_FULL_MAX];
    char path[BACKUP_FULL_MAX];
    int r = list_path(from, b->dir, 0, e);
    r = r == 0 ? list_path(path, b->dir, b->unlisted, e) : r;
    if (r != 0 || os_link(from, path) == 0) {
        return r;
    }
    int fd = os_open(path, O_WRONLY | O_CREAT, 0600);
    r = fd < 0 ? fd : os_close(fd);
    return r < 0 ? err_os(e, r, "create", path) : 0;
}

/* The list is copied because some file systems have no hard links. Until the rename the copy lies
 * in the new tree, which is removed after a crash. */
int backup_retain_last(struct backup *b, struct err *e)
{
    char temp[BACKUP_FULL_MAX];
    char path[BACKUP_FULL_MAX];
    struct backup_writer writer = {.fd = -1};
    struct backup_about last;
    bool precedes_loss = !b->options.staging && backup_precedes_loss(&b->last, &b->about);
    if (b->list_lost) {
        return b->unlisted != 0 ? retain_unlisted(b, e) : 0;
    }
    if (b->last.number == 0 ||
        !(b->about.keep > 1 || precedes_loss || backup_is_pinned(&b->about, b->last.number))) {
        return 0;
    }
    int r = backup_join(temp, b->tree, BACKUP_LIST, e);
    r = r == 0 ? list_path(path, b->dir, b->last.number, e) : r;
    r = r == 0 ? backup_writer_open(&writer, temp, e) : r;
    r = r == 0 ? backup_each_entry(b->dir, 0, &last, copy_entry, &writer, e) : r;
    r = r == 0 ? backup_writer_sync(&writer, &last, e) : r;
    backup_writer_close(&writer);
    if (r != 0) {
        return r;
    }
    r = os_rename(temp, path);
    return r < 0 ? err_os(e, r, "create", path) : 0;
}

int backup_remove_older(const char *dir, uint64_t number, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    int r = list_path(path, dir, number, e);
    if (r != 0) {
        return r;
    }
    r = os_unlink(path);
    r = r == 0 || r == -ENOENT ? os_sync_dir(dir) : r;
    if (r < 0) {
        return err_os(e, r, "remove", path);
    }
    (void)snprintf(path, sizeof path, "%s/tree-%06llu", dir, (unsigned long long)number);
    return backup_remove(path, e);
}

struct pruning {
    const char *dir;
    const struct backup_about *latest;
    int code; /* of the last failure */
    struct err *e;
};

static int remove_unlisted_tree(void *ctx, const char *name)
{
    struct pruning *p = ctx;
    char path[BACKUP_FULL_MAX];
    uint64_t number = backup_number_in(name, "tree-", "");
    if (number == 0 || strcmp(name, p->latest->tree) == 0) {
        return 0;
    }
    int r = list_path(path, p->dir, number, p->e);
    if (r == 0 && path_is_missing(path)) {
        r = backup_join(path, p->dir, name, p->e);
        r = r != 0 ? r : backup_remove(path, p->e);
    }
    p->code = r != 0 ? r : p->code;
    return 0;
}

int backup_prune(const char *dir, const struct backup_about *latest, struct err *e)
{
    struct backup_set set;
    struct pruning p = {.dir = dir, .latest = latest, .e = e};
    p.code = backup_set_read(dir, latest, &set, e);
    for (size_t i = set.count; i-- > 0;) {
        int r = set.members[i].expired ? backup_remove_older(dir, set.members[i].number, e) : 0;
        p.code = r != 0 ? r : p.code;
    }
    free(set.members);
    int r = os_list(dir, remove_unlisted_tree, &p);
    return r < 0 ? err_os(e, r, "list", dir) : p.code;
}
