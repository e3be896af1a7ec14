/* A damaged list does not end the run, because the other backups are what the operator needs. */
#include "cli/restore_list.h"

#include <inttypes.h>
#include <stdlib.h>

#include "backup/backup.h"
#include "cli/backup_location.h"
#include "cli/verbs.h"
#include "term/output.h"

struct listed {
    uint64_t number; /* 0: the latest, whose list is unreadable */
    struct backup_about about;
    struct slice list; /* of a bucket's backup */
    bool verified;     /* completely, when it was made */
    int result;        /* of reading its list */
};

/* Called for each backup, newest first. Returns 0 to continue, 1 to stop, or an error. */
typedef int listed_fn(void *ctx, const struct listed *backup, const struct err *e);

struct listing {
    bool json, is_bucket, damaged;
};

static int print_backup(void *ctx, const struct listed *backup, const struct err *e)
{
    struct listing *l = ctx;
    const struct backup_about *a = &backup->about;
    uint64_t number = backup->number;
    int r = backup->result;

    if (r == ERR_CORRUPT && number == 0) {
        output_error("restore", "the latest backup: %s", e->text);
    } else if (r == ERR_CORRUPT) {
        output_error("restore", "backup %" PRIu64 ": %s", number, e->text);
    } else if (r == 0) {
        output_printf(l->json ? "{\"number\":%" PRIu64 ",\"made_at\":\"%s\","
                                "\"frontier_event_count\":%" PRIu64 ",\"bytes\":%" PRIu64
                              : "backup %" PRIu64 " of %s: %" PRIu64 " history events, %" PRIu64
                                " bytes",
                      number, a->made_at, a->events, a->bytes);
        if (a->captured > 0) { /* the lists of 0.2.0 lack the number */
            output_printf(l->json ? ",\"captured_events\":%" PRIu64
                                  : ", %" PRIu64 " captured events",
                          a->captured);
        }
        if (a->file_violations > 0) {
            output_printf("%s", l->json ? ",\"incomplete\":true" : ", incomplete");
        }
        if (a->held.known && (l->json || a->held.rows != a->captured)) {
            output_printf(l->json ? ",\"event_rows\":%" PRIu64 : ", holds %" PRIu64 " event rows",
                          a->held.rows);
        }
        if (a->held.elsewhere) {
            output_printf("%s", l->json ? ",\"events_elsewhere\":true"
                                        : ", without the events in an external ClickHouse");
        }
        if (strcmp(a->engine, "left_out") == 0) {
            output_printf("%s",
                          l->json ? ",\"engine\":\"left_out\"" : ", without the engine's data");
        }
        if (l->json) {
            output_printf(",\"verified\":%s}\n", backup->verified ? "true" : "false");
        } else { /* only a bucket has backups that skip the verification */
            output_printf("%s\n", l->is_bucket && backup->verified ? ", verified" : "");
        }
    }
    l->damaged = l->damaged || r == ERR_CORRUPT;
    return r == ERR_CORRUPT ? 0 : r;
}

static int list_directory(const char *dir, listed_fn *fn, void *ctx, struct err *e)
{
    uint64_t number = 0;
    int r;

    do {
        struct listed backup = {0};

        backup.result = backup_each_entry(dir, number, &backup.about, NULL, NULL, e);
        number = backup.result == 0 ? backup.about.number : number;
        backup.number = number;
        backup.verified = backup_is_complete(&backup.about);
        r = fn(ctx, &backup, e);
        r = r != 0 ? r : backup_find_older(dir, number != 0 ? number : UINT64_MAX, &number, e);
    } while (r == 0 && number != 0);
    return r;
}

static int list_bucket(const struct offsite_target *target, listed_fn *fn, void *ctx, struct err *e)
{
    struct snapshot_numbers all = {0};
    struct bucket *bucket = NULL;
    int r = bucket_open(&bucket, target, e);

    r = r != 0 ? r : snapshot_list(bucket, &all, e);
    if (r == 0 && all.count == 0) {
        r = err_set(e, ERR_NOT_FOUND, "%.200s has no backup", target->url);
    }
    for (size_t i = 0; r == 0 && i < all.count; i++) {
        struct listed backup = {.number = all.items[i]};
        struct snapshot s;

        r = snapshot_get(bucket, backup.number, &s, e);
        backup.result = r != 0 ? r : backup_each_listed(s.list, &backup.about, NULL, NULL, e);
        backup.list = s.list;
        backup.verified = s.verified == backup.number;
        r = r == ERR_NOT_FOUND ? 0 : fn(ctx, &backup, e); /* just expired */
        snapshot_free(&s);
    }
    free(all.items);
    bucket_close(bucket);
    return r;
}

static int each_backup(const char *dir, const struct offsite_target *bucket, listed_fn *fn,
                       void *ctx, struct err *e)
{
    return bucket->url != NULL ? list_bucket(bucket, fn, ctx, e) : list_directory(dir, fn, ctx, e);
}

int restore_list(const char *dir, const struct offsite_target *bucket, bool json)
{
    struct listing l = {.json = json, .is_bucket = bucket->url != NULL};
    struct err e = {0};
    int r = each_backup(dir, bucket, print_backup, &l, &e);

    if (r != 0) {
        output_error("restore", "%s", e.text);
        return backup_exit_code(r);
    }
    return l.damaged ? EXIT_VIOLATION : EXIT_DONE;
}

struct search {
    const char *dir; /* nullptr for a bucket */
    const struct backup_entry *damaged;
    uint64_t failed; /* 0: the latest */
    bool past_latest;
    bool is_shared;             /* the damage, by a backup that was passed over */
    char tree[BACKUP_FULL_MAX]; /* of the backup in question */
};

/* Files are shared by their content. A directory may have a separate copy, but a bucket never. */
static int find_same_damage(void *ctx, const struct backup_entry *entry, struct err *e)
{
    const struct search *search = ctx;

    return !entry->directory && memcmp(entry->sha256, search->damaged->sha256, SHA256_LEN) == 0 &&
           (search->dir == nullptr || backup_verify_file(search->tree, entry, e) != 0);
}

static bool shares_damage(struct search *search, const struct listed *backup)
{
    struct backup_about about;
    struct err e;

    if (search->damaged->path[0] == '\0') {
        return false;
    }
    if (search->dir == nullptr) {
        return backup_each_listed(backup->list, &about, find_same_damage, search, &e) == 1;
    }
    return backup_join(search->tree, search->dir, backup->about.tree, &e) == 0 &&
           backup_each_entry(search->dir, backup->number, &about, find_same_damage, search, &e) ==
               1;
}

static const char *describe_skipped(const struct search *search)
{
    return search->is_shared ? " without that damaged file" : "";
}

/* Looks only at older backups, so that following the advice never leads in a circle. */
static int suggest_if_verified(void *ctx, const struct listed *backup, const struct err *e)
{
    struct search *search = ctx;

    (void)e;
    if (backup->result != 0 && backup->result != ERR_CORRUPT) {
        return backup->result;
    }
    bool is_older = search->failed == 0 ? search->past_latest : backup->number < search->failed;
    search->past_latest = true;
    if (!is_older || backup->result != 0 || !backup->verified) {
        return 0;
    }
    if (shares_damage(search, backup)) {
        search->is_shared = true;
        return 0;
    }
    output_error("restore",
                 "the newest verified backup before this one%s is %" PRIu64 ", of %s. Restore it "
                 "into an empty directory with --number %" PRIu64 ", or see --list for others",
                 describe_skipped(search), backup->number, backup->about.made_at, backup->number);
    return 1;
}

void restore_suggest_verified(const char *dir, const struct offsite_target *bucket, uint64_t failed,
                              const struct backup_entry *damaged)
{
    struct search search = {
        .dir = bucket->url == nullptr ? dir : nullptr, .damaged = damaged, .failed = failed};

    if (each_backup(dir, bucket, suggest_if_verified, &search, &(struct err){0}) == 0) {
        output_error("restore", "no verified backup%s precedes this one; --list shows all backups",
                     describe_skipped(&search));
    } else if (bucket->url == nullptr) {
        output_error("restore", "other files may be damaged too; `tallyman verify --backup` says "
                                "which backups are intact");
    }
}
