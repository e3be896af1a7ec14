/* backup_surplus: a lower --keep makes room before the copy, because a full disk could otherwise
 * never get there. The default number is only an upper bound, so a run that lacked space under it
 * makes room too, if that lets it fit.
 *
 * Nothing goes while the data directory may have lost what those backups hold. The latest backup
 * stays, and so does the latest one that is whole and has the files that its list names. */
#include <inttypes.h>
#include <sys/param.h>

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

/* Sets *retained to what must always stay. If false, b->surplus_kept says why all must. */
static bool may_remove(struct backup *b, struct backup_about *retained)
{
    struct err why = {};
    uint64_t intact = 0;

    if (check_for_loss(b, &why) != 0 || find_intact(b, &intact, &why) != 0) {
        b->surplus_kept = why;
        return false;
    }
    *retained = b->last;
    if (intact != b->last.number) {
        retained->last_intact = intact;
    }
    return true;
}

int backup_remove_surplus(struct backup *b, struct err *e)
{
    struct backup_about retained;
    uint64_t keep = b->options.keep, surplus = 0;

    if (keep == 0 || keep >= b->last.keep || keep >= b->last.number) {
        return 0;
    }
    int r = backup_find_older(b->dir, b->last.number - keep + 1, &surplus, e);
    if (r != 0 || surplus == 0) {
        return r;
    }
    if (!may_remove(b, &retained)) {
        return 0; /* the run goes on, and its own checks decide */
    }
    retained.keep = keep;
    return backup_prune(b->dir, &retained, e);
}

uint64_t backup_count(const char *dir, uint64_t latest)
{
    uint64_t count = 0, number = latest;

    while (number != 0 && backup_find_older(dir, number, &number, &(struct err){}) == 0) {
        count++;
    }
    return count;
}

/* Lowers retained->keep until `missing_bytes` would be freed. */
static int choose_keep(const struct backup *b, uint64_t missing_bytes,
                       struct backup_about *retained, struct err *e)
{
    struct backup_freed freed = {};
    int r = 0;

    retained->keep = MIN(BACKUP_KEEP, b->last.number);
    while (r == 0 && freed.bytes < missing_bytes && retained->keep > 1) {
        uint64_t number = b->last.number - --retained->keep;

        if (backup_is_expired(b->dir, retained, number)) {
            r = backup_add_freed(b, number, &freed, e);
        }
    }
    buf_free(&freed.shared);
    if (r == 0 && freed.bytes < missing_bytes) {
        r = err_set(e, ERR_NO_SPACE,
                    "even without the older ones, the new one lacks %" PRIu64 " MiB",
                    ((missing_bytes - freed.bytes) >> 20) + 1);
    }
    return r;
}

uint64_t backup_make_room(struct backup *b)
{
    struct backup_about retained;
    struct err why = {};
    uint64_t missing_bytes = 0, count = backup_count(b->dir, b->last.number);

    if (b->options.staging || b->options.keep != 0 || b->about.keep != BACKUP_KEEP || count < 2 ||
        b->data_disk_full || b->named) {
        return 0;
    }
    b->tree[0] = '\0'; /* it has been removed */
    if (!may_remove(b, &retained)) {
        return 0;
    }
    int r = backup_measure(b, &missing_bytes, &why);
    if (r == 0 && missing_bytes > 0) { /* otherwise inodes or a quota are short */
        r = choose_keep(b, missing_bytes, &retained, &why);
        r = r != 0 ? r : backup_prune(b->dir, &retained, &why);
    }
    if (r != 0) {
        (void)err_set(&b->surplus_kept, ERR_NO_SPACE, "%s", why.text);
    }
    return count - backup_count(b->dir, b->last.number);
}

void backup_explain_space(const struct backup *b, struct err *e)
{
    const struct err why = *e;
    uint64_t count =
        b->options.staging || b->data_disk_full ? 0 : backup_count(b->dir, b->last.number);

    count = count < b->about.keep ? count : b->about.keep;
    if (b->surplus_kept.code != 0) {
        (void)err_set(e, ERR_NO_SPACE,
                      "no space left, and no backup was removed: %.150s. Free some space%s",
                      b->surplus_kept.text,
                      b->surplus_kept.code == ERR_REFUSED ? ", or accept that with --replace" : "");
    } else if (count > 1) {
        (void)err_set(e, ERR_NO_SPACE,
                      "another backup does not fit beside %" PRIu64 ": pass --keep %" PRIu64
                      " to remove the oldest first. %.220s",
                      count, count - 1, why.text);
    }
}
