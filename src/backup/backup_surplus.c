/* backup_surplus: a lower --keep makes room before the copy, because a full disk could otherwise
 * never get there.
 *
 * Nothing goes while the data directory may have lost what those backups hold. The latest backup
 * stays, and so does the latest one that is whole and has the files that its list names. */
#include <inttypes.h>

#include "backup/backup.h"
#include "backup/data_loss.h"

static int verify_entry(void *tree, const struct backup_entry *entry, struct err *e)
{
    return entry->directory ? 0 : backup_verify_file(tree, entry, e);
}

static bool is_intact(const char *dir, uint64_t number)
{
    char tree[BACKUP_FULL_MAX];
    struct backup_about about;
    struct err e;

    return backup_each_entry(dir, number, &about, NULL, NULL, &e) == 0 &&
           about.file_violations == 0 && backup_join(tree, dir, about.tree, &e) == 0 &&
           backup_each_entry(dir, number, &about, verify_entry, tree, &e) == 0;
}

static int find_intact(const struct backup *b, uint64_t *number, struct err *e)
{
    int r = 0;

    for (*number = b->last.number; r == 0 && *number != 0 && !is_intact(b->dir, *number);) {
        r = backup_find_older(b->dir, *number, number, e);
    }
    return r == 0 && *number == 0 ? err_set(e, ERR_CORRUPT, "none of them is intact") : r;
}

static int check_for_loss(struct backup *b, struct err *e)
{
    int r = backup_find_server(b, e);

    r = r != 0 ? r : data_loss_check_database(b->data, e);
    r = r != 0 ? r : backup_check_engine(b, e);
    return r != 0 || b->options.replace ? r : backup_check_source(b, e);
}

int backup_remove_surplus(struct backup *b, struct err *e)
{
    struct backup_about retained = b->last;
    struct err why = {0};
    uint64_t keep = b->options.keep, surplus = 0, intact = 0;

    if (keep == 0 || keep >= b->last.keep || keep >= b->last.number) {
        return 0;
    }
    int r = backup_find_older(b->dir, b->last.number - keep + 1, &surplus, e);
    if (r != 0 || surplus == 0) {
        return r;
    }
    r = check_for_loss(b, &why);
    r = r != 0 ? r : find_intact(b, &intact, &why);
    if (r != 0) { /* the run goes on, and its own checks decide */
        b->surplus_kept = why;
        return 0;
    }
    if (intact != b->last.number) {
        retained.last_intact = intact;
    }
    retained.keep = keep;
    return backup_prune(b->dir, &retained, e);
}

static uint64_t count_backups(const struct backup *b)
{
    uint64_t count = 0, number = b->last.number;

    while (number != 0 && backup_find_older(b->dir, number, &number, &(struct err){0}) == 0) {
        count++;
    }
    return count;
}

void backup_explain_space(const struct backup *b, struct err *e)
{
    const struct err why = *e;
    uint64_t count = b->options.staging || b->data_disk_full ? 0 : count_backups(b);

    count = count < b->about.keep ? count : b->about.keep;
    if (b->surplus_kept.code != 0) {
        (void)err_set(e, ERR_NO_SPACE,
                      "no space left, and --keep has removed no backup: %.150s. Free some space%s",
                      b->surplus_kept.text,
                      b->surplus_kept.code == ERR_REFUSED ? ", or accept that with --replace" : "");
    } else if (count > 1) {
        (void)err_set(e, ERR_NO_SPACE,
                      "another backup does not fit beside %" PRIu64 ": pass --keep %" PRIu64
                      " to remove the oldest first. %.220s",
                      count, count - 1, why.text);
    }
}
