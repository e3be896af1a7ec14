/* backup_lost_list: a directory whose backup.json is damaged or missing still takes a new backup.
 *
 * The newest backup with a readable list then stands in for the last one. The tree that has lost
 * its list may hold more, so the new backup is compared with that tree too, and it stays for a
 * week. Nothing of it changes before the commit, in case the list is put back. */
#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "backup/backup.h"
#include "os/file.h"
#include "os/os.h"
#include "store/restore/lineage.h"
#include "store/store.h"

static constexpr size_t KEY_BYTES_MAX = 256;

struct survey {
    struct backup *b;
    uint64_t highest_tree, highest_list;
};

static int see_name(void *ctx, const char *name)
{
    struct survey *s = ctx;
    uint64_t tree = backup_number_in(name, "tree-", "");
    uint64_t list = backup_number_in(name, "backup-", ".json");
    char path[BACKUP_FULL_MAX];

    s->highest_tree = MAX(s->highest_tree, tree);
    s->highest_list = MAX(s->highest_list, list);
    /* The key is copied last, so a tree without it is of an interrupted run. */
    if (tree > s->b->unlisted && backup_join(path, s->b->dir, name, nullptr) == 0 &&
        !os_is_missing(path, BACKUP_HEAD_KEY)) {
        s->b->unlisted = tree;
    }
    return 0;
}

int backup_survey_lost_list(struct backup *b, uint64_t *readable, struct err *e)
{
    struct survey s = {.b = b};
    struct backup_about about;
    int r = os_list(b->dir, see_name, &s);

    if (r < 0) {
        return err_os(e, r, "list", b->dir);
    }
    if (s.highest_tree == 0) { /* it may be another program's file */
        return err_set(e, ERR_CORRUPT,
                       "%.150s holds no backup, and its " BACKUP_LIST " is not a backup's list: "
                       "use another directory, or empty this one",
                       b->dir);
    }
    *readable = s.highest_list;
    while (r == 0 && *readable != 0 &&
           backup_each_entry(b->dir, *readable, &about, nullptr, nullptr, e) != 0) {
        r = backup_find_older(b->dir, *readable, readable, e);
    }
    b->list_lost = true;
    b->unlisted = b->unlisted > *readable ? b->unlisted : 0;
    b->about.number = MAX(s.highest_tree, s.highest_list) + 1;
    return r;
}

static bool has_other_key(const char *tree, const char *newer)
{
    char before[KEY_BYTES_MAX], now[KEY_BYTES_MAX];
    int64_t n = os_read_in(tree, BACKUP_HEAD_KEY, before, sizeof before);

    return n > 0 && (os_read_in(newer, BACKUP_HEAD_KEY, now, sizeof now) != n ||
                     memcmp(before, now, (size_t)n) != 0);
}

/* A database that cannot be read proves nothing. */
static int compare_database(const char *tree, const char *newer, bool *used, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    struct buf record = {};
    int r = backup_join(path, tree, STORE_FILE, e);

    if (r == 0 && store_read_lineage(path, &record, &(struct err){}) == 0) {
        r = backup_join(path, newer, STORE_FILE, e);
        r = r != 0 ? r : store_check_lineage(buf_slice(&record), path, used, e);
    }
    buf_free(&record);
    return r;
}

int backup_compare_unlisted(const struct backup *b, const char *newer, bool *count_fell,
                            struct err *e)
{
    char tree[BACKUP_FULL_MAX];
    bool used = false;

    (void)snprintf(tree, sizeof tree, "%s/tree-%06" PRIu64, b->dir, b->unlisted);
    if (has_other_key(tree, newer)) {
        return err_set(e, ERR_REFUSED, BACKUP_HEAD_KEY " is missing or different");
    }
    if (backup_history_is_shorter(newer, tree)) {
        return err_set(e, ERR_REFUSED, "its history is shorter");
    }
    int r = compare_database(tree, newer, &used, e);

    *count_fell = r == ERR_REFUSED;
    if (r == 0 && used && !os_is_missing(tree, "engine/data/store") &&
        os_is_missing(newer, "engine/data/store")) {
        return err_set(e, ERR_REFUSED, "the embedded engine's data is missing");
    }
    return r == ERR_CONFLICT ? (e->code = ERR_REFUSED) : r;
}
