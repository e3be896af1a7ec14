/* backup_set: the backups that one directory retains.
 *
 * backup.json lists the latest backup, and backup-NNNNNN.json lists an older one. A tree without a
 * list is a leftover. A list is saved under its number before backup.json is replaced, and removed
 * before its tree, so after a crash every list still has a complete tree. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "backup/backup.h"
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
    return r == 0 ? backup_reader_open(reader, path, about, e) : r;
}

static int find_list(const char *dir, uint64_t number, struct backup_reader *reader,
                     struct backup_about *about, struct err *e)
{
    int r = open_list(dir, number, reader, about, e);
    if (r != ERR_NOT_FOUND) {
        return r;
    }
    r = open_list(dir, 0, reader, about, e);
    if (r == ERR_NOT_FOUND) {
        return err_set(e, r,
                       "%.200s has no %s: it is not a backup, or the backup never finished. "
                       "Give the directory that you gave to `tallyman backup`",
                       dir, BACKUP_LIST);
    }
    if (r == 0 && number != 0 && about->number != number) {
        backup_reader_close(reader);
        return err_set(e, ERR_NOT_FOUND, "%.200s has no backup %llu; the latest is %llu", dir,
                       (unsigned long long)number, (unsigned long long)about->number);
    }
    return r;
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

void backup_retain_replaced(struct backup *b)
{
    struct backup_about *a = &b->about;

    a->replaced_ms = os_clock_real_ms();
    a->replaced_first = a->replaced_first != 0 ? a->replaced_first : b->last.number;
    a->replaced_last = b->last.number;
}

bool backup_precedes_loss(const struct backup_about *older, const struct backup_about *next)
{
    return next->file_violations > older->file_violations ||
           (next->file_violations > 0 && next->losses != older->losses);
}

/* True also if a list cannot be read. */
static bool may_hold_lost_file(const char *dir, const struct backup_about *latest, uint64_t number)
{
    struct backup_about older = {0}, next = *latest;
    struct err e;
    if (latest->file_violations == 0 || number < latest->last_intact) {
        return false;
    }
    uint64_t following = latest->number, found = following;
    int r = backup_each_entry(dir, number, &older, NULL, NULL, &e);
    while (r == 0 && found > number) {
        following = found;
        r = backup_find_older(dir, following, &found, &e);
    }
    if (r == 0 && following != latest->number) {
        r = backup_each_entry(dir, following, &next, NULL, NULL, &e);
    }
    return r != 0 || backup_precedes_loss(&older, &next);
}

static bool is_retained(const struct backup_about *latest, uint64_t number)
{
    return number >= latest->number || latest->number - number < latest->keep ||
           number == latest->last_intact ||
           (number >= latest->replaced_first && number <= latest->replaced_last);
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
    if (b->last.number == 0 || !(precedes_loss || is_retained(&b->about, b->last.number))) {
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

bool backup_is_expired(const char *dir, const struct backup_about *latest, uint64_t number)
{
    return !is_retained(latest, number) && !may_hold_lost_file(dir, latest, number);
}

struct pruning {
    const char *dir;
    const struct backup_about *latest;
    struct err *e;
};

static int remove_expired_list(void *ctx, const char *name)
{
    const struct pruning *p = ctx;
    char path[BACKUP_FULL_MAX];
    uint64_t number = backup_number_in(name, "backup-", ".json");
    if (number == 0 || !backup_is_expired(p->dir, p->latest, number)) {
        return 0;
    }
    if (backup_join(path, p->dir, name, p->e) != 0) {
        return 1;
    }
    int r = os_unlink(path);
    r = r == 0 ? os_sync_dir(p->dir) : r;
    return r < 0 && err_os(p->e, r, "remove", path) != 0;
}

static int remove_unlisted_tree(void *ctx, const char *name)
{
    const struct pruning *p = ctx;
    char path[BACKUP_FULL_MAX];
    struct os_stat st;
    uint64_t number = backup_number_in(name, "tree-", "");
    if (number == 0 || strcmp(name, p->latest->tree) == 0) {
        return 0;
    }
    if (list_path(path, p->dir, number, p->e) != 0) {
        return 1;
    }
    if (os_stat(path, &st) != -ENOENT) {
        return 0;
    }
    return backup_join(path, p->dir, name, p->e) != 0 || backup_remove(path, p->e) != 0;
}

int backup_prune(const char *dir, const struct backup_about *latest, struct err *e)
{
    struct pruning p = {.dir = dir, .latest = latest, .e = e};
    int r = os_list(dir, remove_expired_list, &p);
    if (r == 0) {
        r = os_list(dir, remove_unlisted_tree, &p);
    }
    return r < 0 ? err_os(e, r, "list", dir) : r > 0 ? e->code : 0;
}
