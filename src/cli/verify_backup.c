/* A damaged backup does not stop the run: the operator needs to know which others are usable. */
#include "cli/verify_backup.h"

#include <errno.h>
#include <stdlib.h>

#include "backup/offsite/offsite.h"
#include "cli/backup_location.h"
#include "cli/verbs.h"
#include "os/os.h"
#include "term/output.h"
#include "json/writer.h"

struct report {
    bool json, damaged;
    struct buf rows;
    struct bucket *bucket; /* NULL: a directory */
    struct buf others;     /* rows of the backups that were only listed */
};

static void put_json(struct buf *b, const struct backup_about *a, const char *violation)
{
    buf_printf(
        b,
        "%s{\"number\":%llu,\"ok\":%s,\"frontier_event_count\":%llu,\"files\":%llu,\"bytes\":%llu",
        b->len > 0 ? "," : "", (unsigned long long)a->number, violation == NULL ? "true" : "false",
        (unsigned long long)a->events, (unsigned long long)a->files, (unsigned long long)a->bytes);
    jw_cstr(b, "made_at", a->made_at);
    jw_cstr(b, "engine", a->engine);
    buf_printf(b, ",\"file_violations\":%llu", (unsigned long long)a->file_violations);
    if (violation != NULL) {
        jw_cstr(b, "violation", violation);
    }
    buf_put_char(b, '}');
}

/* Replaces a *number of 0 with that of the latest backup, if its list is readable. */
static int verify_one(const char *dir, uint64_t *number, struct report *report, struct err *e)
{
    struct backup_about a = {0};
    int r = report->bucket != NULL ? offsite_verify(report->bucket, *number, &a, e)
                                   : backup_verify(dir, *number, &a, e);
    if (r != 0 && r != ERR_CORRUPT) {
        return r;
    }
    a.number = *number != 0 ? *number : a.number;
    *number = a.number;
    report->damaged = report->damaged || r != 0;
    if (report->json) {
        put_json(&report->rows, &a, r == 0 ? NULL : e->text);
    } else if (r == 0) {
        output_printf("backup %llu of %s: ok, %llu history events, %llu files, %llu bytes%s%s\n",
                      (unsigned long long)a.number, a.made_at, (unsigned long long)a.events,
                      (unsigned long long)a.files, (unsigned long long)a.bytes,
                      strcmp(a.engine, "left_out") == 0 ? ", without the engine's data" : "",
                      a.file_violations > 0 ? ", without files that were damaged" : "");
    } else if (a.number == 0) {
        output_printf("violation: latest backup: %s\n", e->text);
    } else {
        output_printf("violation: backup %llu: %s\n", (unsigned long long)a.number, e->text);
    }
    return report->rows.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

static int verify_directory(const char *dir, uint64_t number, struct report *report, struct err *e)
{
    bool all = number == 0;
    int lock = backup_lock_shared(dir);
    /* A data directory given by mistake has a lock file too. */
    int r = lock == -EWOULDBLOCK && backup_exists(dir, BACKUP_LIST, NULL) == 1
                ? err_set(e, ERR_LOCKED, "a backup is being made in %.200s; try again later", dir)
                : verify_one(dir, &number, report, e);
    while (r == 0 && all) {
        r = backup_find_older(dir, number != 0 ? number : UINT64_MAX, &number, e);
        if (r != 0 || number == 0) {
            break;
        }
        r = verify_one(dir, &number, report, e);
    }
    if (lock >= 0) {
        (void)os_close(lock);
    }
    return r;
}

/* Gives the time of a backup whose data is not downloaded, so that one can be chosen. */
static int list_other(struct report *report, uint64_t number, struct err *e)
{
    struct backup_about a = {0};
    struct snapshot s;
    int r = snapshot_get(report->bucket, number, &s, e);

    r = r != 0 ? r : backup_each_listed(s.list, &a, NULL, NULL, e);
    snapshot_free(&s);
    if (r == ERR_CORRUPT) {
        return verify_one(NULL, &number, report, e);
    }
    if (r == 0 && report->json) {
        buf_printf(&report->others, "%s{\"number\":%llu", report->others.len > 0 ? "," : "",
                   (unsigned long long)number);
        jw_cstr(&report->others, "made_at", a.made_at);
        buf_put_char(&report->others, '}');
    } else if (r == 0) {
        output_printf("backup %llu of %s: not checked\n", (unsigned long long)number, a.made_at);
    }
    return r == ERR_NOT_FOUND ? 0 : r; /* it has just expired */
}

/* Checksums show that the bucket has what was uploaded, but not that it was intact then. */
static void note_if_unverified(struct bucket *bucket, uint64_t number)
{
    struct snapshot s;

    if (snapshot_get(bucket, number, &s, &(struct err){0}) == 0 && s.verified != number) {
        output_error(
            "verify",
            "only the checksums of backup %llu were checked. `tallyman restore --verify` "
            "checks its contents, and `tallyman restore --list` marks the verified backups",
            (unsigned long long)number);
    }
    snapshot_free(&s);
}

static int verify_bucket(const struct offsite_target *target, uint64_t number,
                         struct report *report, struct err *e)
{
    struct snapshot_numbers all = {0};
    bool list = number == 0;
    int r = bucket_open(&report->bucket, target, e);

    r = r != 0 ? r : verify_one(NULL, &number, report, e);
    if (r == 0 && !report->damaged) {
        note_if_unverified(report->bucket, number);
    }
    r = r != 0 || !list ? r : snapshot_list(report->bucket, &all, e);
    for (size_t i = 0; r == 0 && i < all.count; i++) {
        r = all.items[i] == number ? 0 : list_other(report, all.items[i], e);
    }
    free(all.items);
    bucket_close(report->bucket);
    return r == 0 && report->others.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : r;
}

int verify_backups(const char *location, struct offsite_target *bucket, uint64_t number, bool json)
{
    struct report report = {.json = json};
    struct err e = {0};
    if (!backup_location_parse("verify", location, bucket)) {
        return EXIT_USAGE;
    }
    int r = bucket->url != NULL ? verify_bucket(bucket, number, &report, &e)
                                : verify_directory(location, number, &report, &e);
    if (r != 0) {
        output_error("verify", "%s", e.text);
    } else if (json) {
        output_printf("{\"ok\":%s,\"backups\":[", report.damaged ? "false" : "true");
        output_put(buf_slice(&report.rows));
        if (bucket->url != NULL) {
            output_put(SLICE("],\"unchecked\":["));
            output_put(buf_slice(&report.others));
        }
        output_put(SLICE("]}\n"));
    }
    buf_free(&report.rows);
    buf_free(&report.others);
    return r != 0 ? backup_exit_code(r) : report.damaged ? EXIT_VIOLATION : EXIT_DONE;
}
