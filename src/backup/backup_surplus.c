/* backup_surplus: a lower --keep makes room before the copy, because a full disk could otherwise
 * never get there. The default number is only an upper bound, so a run that lacked space under it
 * makes room too, if that lets it fit.
 *
 * Nothing goes while the data directory may have lost what those backups hold. The latest backup
 * stays, and so does the latest of those in the best condition. */
#include <inttypes.h>
#include <stdlib.h>
#include <sys/param.h>

#include "backup/backup.h"
#include "backup/data_loss.h"

enum condition : unsigned char { UNUSABLE, LACKS_EVENTS, LACKS_PARTS, LACKS_FILES, INTACT };

struct inspection {
    char tree[BACKUP_FULL_MAX];
    enum condition condition;
};

static int inspect_entry(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct inspection *x = ctx;

    if (!backup_is_dispensable(entry->path)) {
        return backup_verify_file(x->tree, entry, e);
    }
    const enum condition without = backup_is_of_part(entry->path) ? LACKS_PARTS : LACKS_FILES;
    if (x->condition > without && backup_verify_file(x->tree, entry, e) != 0) {
        x->condition = without;
    }
    return 0;
}

static enum condition inspect(const char *dir, uint64_t number)
{
    struct inspection x;
    struct backup_about about;
    struct err e;

    if (backup_each_entry(dir, number, &about, NULL, NULL, &e) != 0 ||
        backup_join(x.tree, dir, about.tree, &e) != 0) {
        return UNUSABLE;
    }
    x.condition = strcmp(about.engine, "left_out") == 0 ? LACKS_EVENTS
                  : about.file_violations > 0           ? LACKS_FILES
                                                        : INTACT;
    return backup_each_entry(dir, number, &about, inspect_entry, &x, &e) == 0 ? x.condition
                                                                              : UNUSABLE;
}

static enum condition pin_best(const char *dir, const struct backup_set *set)
{
    struct backup_member *best = set->members;
    enum condition found = UNUSABLE;

    for (size_t i = 0; i < set->count && found != INTACT; i++) {
        enum condition condition = inspect(dir, set->members[i].number);

        if (condition > found) {
            found = condition;
            best = &set->members[i];
        }
    }
    best->pinned = true;
    best->expired = false;
    return found;
}

static int check_for_loss(struct backup *b, struct err *e)
{
    int r = backup_find_server(b, e);

    r = r != 0 ? r : data_loss_check_database(b->data, e);
    r = r != 0 ? r : backup_check_engine(b, e);
    return r != 0 || b->options.replace ? r : backup_check_source(b, e);
}

static int check_for_lost_files(const struct backup *b, struct err *e)
{
    struct file_violations found = {};
    int r = backup_prove_files(b->data, false, &found, e);

    buf_free(&found.text);
    return r == 0 && found.count > b->last.file_violations
               ? err_set(e, ERR_REFUSED, "they may hold a file that the data directory has lost")
               : r;
}

/* Pins the best backup, and gives its condition. If false, b->surplus_kept says why all must stay.
 * A newly lost file is safe only in an intact backup, and an unlisted tree may be newer than it. */
static bool may_remove(struct backup *b, const struct backup_set *set, enum condition *best)
{
    struct err why = {};
    int r = check_for_loss(b, &why);

    *best = r == 0 ? pin_best(b->dir, set) : UNUSABLE;
    if (r == 0 && !b->options.replace && (*best != INTACT || b->unlisted != 0)) {
        r = check_for_lost_files(b, &why);
    }
    if (r != 0) {
        b->surplus_kept = why;
    }
    return r == 0;
}

int backup_remove_surplus(struct backup *b, struct err *e)
{
    struct backup_about retained = b->last;
    struct backup_set set;
    enum condition best;
    bool any = false;

    if (b->options.keep == 0 || b->options.keep >= b->last.keep) {
        return 0;
    }
    retained.keep = b->options.keep;
    int r = backup_set_read(b->dir, &retained, &set, e);
    for (size_t i = 0; i < set.count; i++) {
        any |= set.members[i].expired;
    }
    /* Otherwise the run goes on, and its own checks decide. */
    if (any && may_remove(b, &set, &best)) {
        for (size_t i = set.count; r == 0 && i-- > 0;) {
            r = set.members[i].expired ? backup_remove_older(b->dir, set.members[i].number, e) : 0;
        }
    }
    free(set.members);
    return r;
}

uint64_t backup_count(const char *dir, uint64_t latest)
{
    uint64_t count = 0, number = latest;

    while (number != 0 && backup_find_older(dir, number, &number, &(struct err){}) == 0) {
        count++;
    }
    return count;
}

/* Chooses backups until `missing_bytes` would be freed, and leaves at least `least_count`. */
static int choose(const struct backup *b, uint64_t missing_bytes, uint64_t least_count,
                  const struct backup_set *set, struct err *e)
{
    struct backup_freed freed = {};
    struct backup_member *m;
    int r = 0;

    for (uint64_t left = set->count; r == 0 && freed.bytes < missing_bytes && left > least_count &&
                                     (m = backup_set_least_needed(set)) != nullptr;
         left--) {
        m->chosen = true;
        r = backup_add_freed(b, m->number, &freed, e);
    }
    buf_free(&freed.shared);
    if (r == 0 && freed.bytes < missing_bytes) {
        r = err_set(e, ERR_NO_SPACE,
                    "even without the older ones, the new one lacks %" PRIu64 " MiB",
                    ((missing_bytes - freed.bytes) >> 20) + 1);
    }
    return r;
}

static int remove_chosen(const char *dir, const struct backup_set *set, struct err *e)
{
    int code = 0;

    for (size_t i = set->count; i-- > 0;) {
        int r = set->members[i].chosen ? backup_remove_older(dir, set->members[i].number, e) : 0;

        code = r != 0 ? r : code;
    }
    return code;
}

uint64_t backup_make_room(struct backup *b)
{
    struct backup_about retained = b->last;
    struct backup_set set;
    enum condition best = UNUSABLE;
    struct err why = {};
    uint64_t missing_bytes = 0, count = backup_count(b->dir, b->last.number);
    uint64_t least_count = MAX(b->options.keep, 1); /* --keep 7 asks for at least seven */

    if (b->options.staging || b->about.keep != BACKUP_KEEP ||
        count + (b->unlisted != 0) <= least_count || b->data_disk_full || b->named) {
        return 0;
    }
    b->tree[0] = '\0'; /* it has been removed */
    retained.keep = BACKUP_KEEP;
    int r = backup_set_read(b->dir, &retained, &set, &why);
    if (r == 0 && may_remove(b, &set, &best)) {
        r = backup_measure(b, &missing_bytes, &why);
    }
    /* No command restores a tree without a list, so it goes before any other. */
    if (r == 0 && missing_bytes > 0 && best >= LACKS_FILES && b->unlisted != 0) {
        count += backup_remove_older(b->dir, b->unlisted, &why) == 0;
        b->measured_bytes = 0;
        r = backup_measure(b, &missing_bytes, &why);
    }
    if (r == 0 && missing_bytes > 0) { /* otherwise inodes or a quota are short */
        r = choose(b, missing_bytes, least_count, &set, &why);
        r = r != 0 ? r : remove_chosen(b->dir, &set, &why);
    }
    if (r != 0 && b->options.keep == 0) { /* otherwise the remedy is a lower --keep */
        (void)err_set(&b->surplus_kept, ERR_NO_SPACE, "%s", why.text);
    }
    free(set.members);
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
