/* A damaged list does not end the run, because the other backups are what the operator needs. */
#include "cli/restore_list.h"

#include <inttypes.h>
#include <stdlib.h>

#include "backup/backup.h"
#include "cli/backup_location.h"
#include "cli/verbs.h"
#include "term/output.h"

struct listing {
    bool json, damaged;
};

/* `r` is the result of reading the list. A number of 0 is the latest. */
static int print_backup(struct listing *l, uint64_t number, const struct backup_about *a, int r,
                        const struct err *e)
{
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
            output_printf("%s", l->json ? ",\"incomplete\":true" : ", without damaged files");
        }
        if (a->held.known && (l->json || a->held.rows != a->captured)) {
            output_printf(l->json ? ",\"event_rows\":%" PRIu64 : ", holds %" PRIu64 " event rows",
                          a->held.rows);
        }
        if (a->held.elsewhere) {
            output_printf("%s", l->json ? ",\"events_elsewhere\":true"
                                        : ", without the events in an external ClickHouse");
        }
        output_printf("%s\n", l->json ? "}" : "");
    }
    l->damaged = l->damaged || r == ERR_CORRUPT;
    return r == ERR_CORRUPT ? 0 : r;
}

static int list_directory(struct listing *l, const char *dir, struct err *e)
{
    uint64_t number = 0;
    int r;

    do {
        struct backup_about about = {0};

        r = backup_each_entry(dir, number, &about, NULL, NULL, e);
        number = r == 0 ? about.number : number;
        r = print_backup(l, number, &about, r, e);
        r = r != 0 ? r : backup_find_older(dir, number != 0 ? number : UINT64_MAX, &number, e);
    } while (r == 0 && number != 0);
    return r;
}

static int list_bucket(struct listing *l, const struct offsite_target *target, struct err *e)
{
    struct snapshot_numbers all = {0};
    struct bucket *bucket = NULL;
    int r = bucket_open(&bucket, target, e);

    r = r != 0 ? r : snapshot_list(bucket, &all, e);
    if (r == 0 && all.count == 0) {
        r = err_set(e, ERR_NOT_FOUND, "%.200s has no backup", target->url);
    }
    for (size_t i = 0; r == 0 && i < all.count; i++) {
        struct backup_about about = {0};
        struct snapshot s;

        r = snapshot_get(bucket, all.items[i], &s, e);
        r = r != 0 ? r : backup_each_listed(s.list, &about, NULL, NULL, e);
        r = r == ERR_NOT_FOUND ? 0 : print_backup(l, all.items[i], &about, r, e); /* just expired */
        snapshot_free(&s);
    }
    free(all.items);
    bucket_close(bucket);
    return r;
}

int restore_list(const char *dir, const struct offsite_target *bucket, bool json)
{
    struct listing l = {.json = json};
    struct err e = {0};
    int r = bucket->url != NULL ? list_bucket(&l, bucket, &e) : list_directory(&l, dir, &e);

    if (r != 0) {
        output_error("restore", "%s", e.text);
        return backup_exit_code(r);
    }
    return l.damaged ? EXIT_VIOLATION : EXIT_DONE;
}
