/* backup_lineage: refuses a new backup that does not continue the previous one, because committing
 * it would delete data that may exist nowhere else.
 *
 * The two finished copies are compared, so a running server cannot change the result. Only things
 * that normal operation never removes are checked. The signing key serves as the instance id: every
 * instance creates its own, and every backup includes it.
 *
 * New events, keys and projects would make up a count that is too low. So that refusal leaves a
 * mark, which lasts until --replace. It is in the data directory and in no backup, so a restored
 * directory is free of it.
 *
 * A staging copy gives its databases to the next one, which overwrites them. So its tree has a
 * record of what this check needs of tallyman.sqlite. The record is written after the check has
 * passed, is committed with its tree, and never changes. The list does not name it. */
#include <fnmatch.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "backup/backup.h"
#include "backup/checked_file.h"
#include "events/parts/inventory.h"
#include "files/ledger/ledger.h"
#include "files/package/given_up.h"
#include "os/file.h"
#include "os/owner.h"
#include "store/restore/lineage.h"
#include "store/store.h"
#include "term/output.h"

#define RECORD_FILE  "lineage"
#define REFUSED_FILE "lineage-refused" /* in the tree that a later run did not continue */
#define MARK_PREFIX  "backup-refused-" /* and the time of the backup that was not continued */
#define MARK_BYTES   (sizeof MARK_PREFIX + TIMEFMT_MS_LEN)

struct comparison {
    const char *dir, *old_tree;
    uint64_t number;      /* of that tree; 0: the latest */
    uint64_t replaced;    /* backups up to this one may be of another line */
    struct slice named;   /* the damage to files that this run has reported */
    const char *newer;    /* the new copy, or the data directory */
    struct ledger ledger; /* of that */
    bool needs_record, skips_receipts;
    bool had_projects;
    bool other_key;
    bool count_fell;
    bool copy_damaged; /* the database that was compared last */
    bool repaired;     /* all lost events were recovered, perhaps into a new table */
};

/* Files that stay for the life of an instance; a receipt may move into the ledger.
 * The path of the table's definition contains the UUID of its database, which changes when the
 * engine starts again from nothing. */
static bool is_permanent(const char *path)
{
    return strcmp(path, STORE_FILE) == 0 || fnmatch("receipts/*.json", path, 0) == 0 ||
           fnmatch("ledger/*/ledger-*", path, 0) == 0 ||
           fnmatch("deleted-projects/*", path, 0) == 0 ||
           fnmatch("engine/data/store/*/events_v2.sql", path, 0) == 0;
}

/* Compares the database in `newer` with the record in `tree`. ERR_NOT_FOUND: it has no record. */
static int compare_with_record(const char *tree, const char *newer, bool *used, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    struct buf record = {0};
    int r = checked_file_load(tree, RECORD_FILE, &record, e);
    r = r != 0 ? r : backup_join(path, newer, STORE_FILE, e);
    r = r != 0 ? r : store_check_lineage(buf_slice(&record), path, used, e);
    buf_free(&record);
    return r;
}

/* Sets `copy_damaged`, which is no error. */
static int compare_with_copy(struct comparison *c, const char *tree,
                             const struct backup_entry *entry, struct err *e)
{
    char older[BACKUP_FULL_MAX];
    char newer[BACKUP_FULL_MAX];
    struct buf record = {0};
    struct err why = {};
    int r = backup_join(older, tree, STORE_FILE, e);
    r = r != 0 ? r : backup_join(newer, c->newer, STORE_FILE, e);
    r = r != 0 ? r : store_read_lineage(older, &record, e);
    r = r != 0 ? r : store_check_lineage(buf_slice(&record), newer, &c->had_projects, e);
    buf_free(&record);
    c->copy_damaged = r != 0 && backup_is_damage(backup_verify_file(tree, entry, &why), &why);
    if (c->copy_damaged) {
        output_error("backup", "%s is damaged and was not compared with the new copy", older);
        c->had_projects = true;
        return 0;
    }
    return r;
}

/* A damaged copy proves nothing, and must not prevent the backup that replaces it. But a loss must
 * not cost the intact ones before it, so the newest of those is compared instead. */
static int compare_with_copies(struct comparison *c, const struct backup_entry *entry,
                               struct err *e)
{
    char tree[BACKUP_FULL_MAX];
    struct backup_entry older;
    struct backup_about about;
    uint64_t number = c->number, replaced = c->replaced;
    int r = compare_with_copy(c, c->old_tree, entry, e);
    while (r == 0 && c->copy_damaged && (r = backup_find_older(c->dir, number, &number, e)) == 0 &&
           number > replaced) {
        if (backup_find_entry(c->dir, number, STORE_FILE, &about, &older)) {
            replaced = MAX(replaced, about.replaced_last);
            r = backup_join(tree, c->dir, about.tree, e);
            r = r != 0 ? r : compare_with_copy(c, tree, &older, e);
        }
    }
    return r;
}

static int compare_database(struct comparison *c, const struct backup_entry *entry, struct err *e)
{
    int r = compare_with_record(c->old_tree, c->newer, &c->had_projects, e);
    r = r == ERR_NOT_FOUND && !c->needs_record ? compare_with_copies(c, entry, e) : r;
    c->count_fell = r == ERR_REFUSED;
    return r == ERR_CONFLICT ? (e->code = ERR_REFUSED) : r;
}

/* 1 if the new copy has the file or its archived record, 0 if not, or an error. */
static int is_kept(struct comparison *c, const struct backup_entry *entry, struct err *e)
{
    char id[UPLOAD_ID_LEN + 1] = "";
    int r = backup_exists(c->newer, entry->path, e);
    if (r == 1 && fnmatch("ledger/*", entry->path, 0) == 0) {
        r = backup_verify_file(c->newer, entry, e); /* a restored instance reuses names */
        return r == 0 ? 1 : r == ERR_CORRUPT ? 0 : r;
    }
    if (r != 0 || fnmatch("receipts/*", entry->path, 0) != 0) {
        return r;
    }
    const char *name = entry->path + strlen("receipts/");
    memcpy(id, name, strnlen(name, UPLOAD_ID_LEN));
    /* A loss that this run has named does not displace the last intact backup. */
    struct slice named = c->named;
    if (c->skips_receipts || given_up_has(c->newer, id) ||
        (named.len > 0 && memmem(named.ptr, named.len, id, strlen(id)) != NULL)) {
        return 1;
    }
    r = ledger_open_read_only(&c->ledger, e);
    return r != 0 ? r : ledger_is_archived(&c->ledger, id, e);
}

static int compare_entry(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct comparison *c = ctx;
    if (strcmp(entry->path, BACKUP_HEAD_KEY) == 0) {
        int r = backup_verify_file(c->newer, entry, e);
        c->other_key = r == ERR_CORRUPT;
        return c->other_key ? 0 : r;
    }
    /* The database precedes the engine in the list. Without a project the engine has no events. */
    bool engine = fnmatch("engine/*", entry->path, 0) == 0;
    if (!is_permanent(entry->path) || (engine && !c->had_projects)) {
        return 0;
    }
    int r = is_kept(c, entry, e);
    if (r == 0 && !(engine && c->repaired)) {
        return err_set(e, ERR_REFUSED, "%.100s is missing",
                       engine ? "the embedded engine's data" : entry->path);
    }
    if (r < 0) {
        return r;
    }
    return strcmp(entry->path, STORE_FILE) == 0 ? compare_database(c, entry, e) : 0;
}

/* The number of such repairs since the previous backup, or an error. */
static int count_new_repairs(const struct comparison *c, const char *word, struct err *e)
{
    struct backup_entry listed;
    struct backup_about about;
    int before = inventory_count_repairs(c->old_tree, word, e);
    int now = before < 0 ? before : inventory_count_repairs(c->newer, word, e);
    int added = now < 0 ? now : now > before ? now - before : 0;
    /* If the file is as the list says, only the backup's copy has changed. */
    return added != 0 && backup_find_entry(c->dir, c->number, REPAIRS_FILE, &about, &listed) &&
                   backup_verify_file(c->newer, &listed, NULL) == 0
               ? 0
               : added;
}

static int compare_files(struct comparison *c, struct err *e)
{
    struct backup_about last;
    int r = count_new_repairs(c, REPAIR_ACCEPTED, e);
    if (r > 0) {
        return err_set(e, ERR_REFUSED, "it has lost delivered events that the backup may hold");
    }
    r = r < 0 ? r : count_new_repairs(c, REPAIR_RECOVERED, e);
    c->repaired = r > 0;
    r = r < 0 ? r : backup_each_entry(c->dir, c->number, &last, compare_entry, c, e);
    ledger_close(&c->ledger);
    if (r == 0 && c->other_key && (c->had_projects || last.events > 0)) {
        return err_set(e, ERR_REFUSED, BACKUP_HEAD_KEY " is missing or different");
    }
    return r;
}

/* Returns its directory. A staging copy is in the data directory, and takes its mark with it. */
static const char *name_mark(const struct backup *b, char name[MARK_BYTES])
{
    (void)snprintf(name, MARK_BYTES, MARK_PREFIX "%s", b->last.made_at);
    return b->options.staging ? b->old_tree : b->data;
}

static void mark_refused(const char *dir, const char *name)
{
    struct err e;
    os_create_files_as_owner_of(dir);
    if (os_replace_in(dir, name, SLICE(""), &e) != 0) {
        output_error("backup", "cannot record the refusal: %s", e.text);
    }
}

static int compare(struct backup *b, const char *newer, bool history_continues, struct err *e)
{
    struct comparison c = {.dir = b->dir,
                           .old_tree = b->old_tree,
                           .number = b->last.number,
                           .replaced = b->last.replaced_last,
                           .named = buf_slice(&b->violations.text),
                           .newer = newer,
                           .ledger = {.data = newer},
                           .needs_record = newer == b->data && b->options.staging};
    char mark[MARK_BYTES];
    const char *marks = name_mark(b, mark);
    if (!history_continues) {
        return b->about.events < b->last.events
                   ? err_set(e, ERR_REFUSED, "its history has %llu events and the backup has %llu",
                             (unsigned long long)b->about.events,
                             (unsigned long long)b->last.events)
                   : err_set(e, ERR_REFUSED, "it has a different history");
    }
    int r = b->unlisted != 0 ? backup_compare_unlisted(b, newer, &c.count_fell, e) : 0;
    r = r != 0 || (b->list_lost && b->last.number == 0) ? r : compare_files(&c, e);
    if (c.count_fell && !b->options.replace) {
        mark_refused(marks, mark);
    }
    return r == 0 && !os_is_missing(marks, mark)
               ? err_set(e, ERR_REFUSED, "an earlier run found that " STORE_FILE " had lost data")
               : r;
}

int backup_check_source(struct backup *b, struct err *e)
{
    return backup_history_reaches_last(b)
               ? compare(b, b->data, true, e)
               : err_set(e, ERR_REFUSED, "the history does not continue the latest backup");
}

bool backup_source_continues(struct backup *b, bool history_continues)
{
    return compare(b, b->data, history_continues, &(struct err){0}) == 0;
}

void backup_remove_mark(const struct backup *b)
{
    char mark[MARK_BYTES];
    const char *marks = name_mark(b, mark);
    if ((b->last.number != 0 || b->list_lost) && !os_is_missing(marks, mark)) {
        (void)!os_remove_in(marks, mark, &(struct err){0}); /* it names no latest backup now */
    }
}

int backup_check_lineage(struct backup *b, bool history_continues, struct err *e)
{
    int r = b->last.number == 0 && b->unlisted == 0 ? 0 : compare(b, b->tree, history_continues, e);
    if (b->options.replace) {
        if (r != 0 || b->options.staging) {
            backup_retain_replaced(b, b->last.number);
        }
        return 0;
    }
    if (r == ERR_REFUSED) {
        struct err why = *e;
        b->refused = true;
        if (b->options.staging) {
            mark_refused(b->old_tree, REFUSED_FILE);
        }
        return err_set(
            e, r,
            "the data directory does not continue backup %llu%s%s: %.110s. The backup "
            "is unchanged. Restore it, use another backup directory, or pass --replace",
            (unsigned long long)MAX(b->last.number, b->unlisted), b->unlisted != 0 ? "" : " of ",
            b->unlisted != 0 ? ", whose list is damaged or missing" : b->last.made_at, why.text);
    }
    return r;
}

int backup_save_lineage(const struct backup *b, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    struct buf record = {0};
    if (os_is_missing(b->tree, STORE_FILE)) {
        return 0;
    }
    int r = backup_join(path, b->tree, STORE_FILE, e);
    if (r == 0 && store_read_lineage(path, &record, &(struct err){0}) == 0) {
        r = checked_file_save(b->tree, RECORD_FILE, buf_slice(&record), e);
    }
    buf_free(&record);
    return r;
}

bool backup_lineage_refused(const char *dir, const char *tree, const char *data)
{
    struct comparison c = {.dir = dir,
                           .old_tree = tree,
                           .newer = data,
                           .ledger = {.data = data},
                           .skips_receipts = true};
    return !os_is_missing(tree, REFUSED_FILE) || backup_history_is_shorter(data, tree) ||
           compare_files(&c, &(struct err){0}) == ERR_REFUSED;
}

bool backup_lineage_needs(const char *tree, const char *data, const char *name)
{
    bool used = false;
    if (strcmp(name, STORE_FILE) == 0) {
        return compare_with_record(tree, data, &used, &(struct err){0}) != 0;
    }
    return strcmp(name, RECORD_FILE) == 0 || strcmp(name, REPAIRS_FILE) == 0;
}
