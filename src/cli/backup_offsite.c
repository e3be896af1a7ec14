/* Each run starts afresh and reads the credentials again. A run may be killed at any point, so the
 * schedule needs no signal handling. */
#include "cli/backup_offsite.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/backoff.h"
#include "cli/backup_location.h"
#include "os/os.h"
#include "store/restore/backup_record.h"
#include "term/output.h"
#include "term/pause.h"
#include "json/writer.h"

#define VERB         "backup"
#define RETRY_MIN_MS 10000
#define STALE_MIN_MS (UINT64_C(3600) * 1000)
#define GAP_FACTOR   4 /* incremental runs take at most a quarter of the time */

static void print_json(const char *url, const struct offsite_result *r)
{
    struct buf b = {0};

    jw_object(&b, NULL);
    jw_cstr(&b, "backup", url);
    jw_uint(&b, "number", r->about.number);
    jw_time(&b, "started_at", (int64_t)r->started_ms);
    jw_cstr(&b, "made_at", r->about.made_at);
    jw_bool(&b, "full", r->full);
    jw_uint(&b, "frontier_event_count", r->about.events);
    jw_uint(&b, "keep_days", r->keep_days);
    jw_uint(&b, "files", r->about.files);
    jw_uint(&b, "bytes", r->about.bytes);
    jw_uint(&b, "sent_objects", r->sent_objects);
    jw_uint(&b, "sent_bytes", r->sent_bytes);
    jw_uint(&b, "repaired_objects", r->repaired_objects);
    jw_uint(&b, "file_violations", r->about.file_violations);
    jw_cstr(&b, "engine", r->about.engine);
    jw_end_object(&b);
    buf_put_char(&b, '\n');
    output_put(buf_slice(&b));
    buf_free(&b);
}

static void describe_faults(const struct offsite_result *r, char out[BACKUP_WARNING_BYTES])
{
    const struct {
        bool present;
        const char *text;
    } faults[] = {
        {r->about.file_violations > 0, BACKUP_FILES_WARNING},
        {(r->faults & FAULT_VANISHED) != 0, "backups have vanished from the bucket"},
        {(r->faults & FAULT_DAMAGED) != 0,
         "objects in the bucket were missing or damaged, so older backups may be unusable"},
        {(r->faults & (FAULT_VANISHED | FAULT_DAMAGED)) != 0,
         "check its lifecycle rules and who can write to it"},
        {(r->faults & FAULT_UNDELETED) != 0,
         "expired backups could not be deleted, so erased data stays in the bucket"},
        {r->list_half_full, "the list of files is over half of the size at which backups "
                            "fail: " SNAPSHOT_LIST_REMEDY}};
    int n = 0;

    out[0] = '\0';
    for (size_t i = 0; i < sizeof faults / sizeof *faults; i++) {
        if (faults[i].present && n < BACKUP_WARNING_BYTES) {
            n += snprintf(out + n, BACKUP_WARNING_BYTES - (size_t)n, "%s%s", n > 0 ? "; " : "",
                          faults[i].text);
        }
    }
}

static void print_result(const char *url, const struct offsite_result *r, const char *warning,
                         bool json)
{
    const char *kind = r->full ? "verified" : "incremental";

    if (json) {
        print_json(url, r);
    } else {
        output_printf("backup %" PRIu64 " in %s, %s: %" PRIu64 " files, %" PRIu64
                      " bytes; sent %" PRIu64 " bytes in %" PRIu64 " objects\n",
                      r->about.number, url, r->about.file_violations > 0 ? "incomplete" : kind,
                      r->about.files, r->about.bytes, r->sent_bytes, r->sent_objects);
    }
    if (r->repaired_objects > 0) {
        output_error(VERB, "replaced %" PRIu64 " missing or damaged objects", r->repaired_objects);
    }
    if (warning[0] != '\0') {
        output_error(VERB, "%s", warning);
    }
    if (r->versioned && r->full) {
        output_error(VERB, "the bucket is versioned: deleted and erased data stays in it unless a "
                           "lifecycle rule expires noncurrent versions");
    }
    if (r->prune_error.code != 0) {
        output_error(VERB, "expired backups remain in the bucket: %s", r->prune_error.text);
    }
}

struct schedule {
    uint64_t gap_ms;   /* between the starts of two runs */
    uint64_t full_ms;  /* the duration of the last full run */
    uint64_t failures; /* in a row */
};

/* Returns the age at which the backup is overdue, or 0 without a schedule. */
static uint64_t plan_after_success(struct schedule *s, uint64_t every_ms, bool full,
                                   uint64_t took_ms)
{
    s->failures = 0;
    s->full_ms = full ? took_ms : s->full_ms;
    s->gap_ms = !full && GAP_FACTOR * took_ms > every_ms ? GAP_FACTOR * took_ms : every_ms;
    uint64_t stale_ms = 2 * (s->gap_ms + s->full_ms);
    return every_ms == 0 ? 0 : stale_ms > STALE_MIN_MS ? stale_ms : STALE_MIN_MS;
}

int backup_offsite(const struct offsite_job *job, const char *data,
                   const struct client_target *server, bool json)
{
    uint64_t every_ms = job->every_s * 1000;
    struct schedule s = {0};

    for (;;) {
        uint64_t began_ms = os_clock_mono_ns() / 1000000;
        struct offsite_result result;
        struct err e = {0}, unrecorded = {0};
        int r = offsite_backup(&job->target, data, server, &job->options, &result, &e);
        uint64_t took_ms = os_clock_mono_ns() / 1000000 - began_ms;

        if (r == 0) {
            uint64_t stale_ms = plan_after_success(&s, every_ms, result.full, took_ms);
            char warning[BACKUP_WARNING_BYTES];
            describe_faults(&result, warning);
            if (backup_record_success(data, BACKUP_OFFSITE, job->target.url, result.started_ms,
                                      stale_ms, warning, &unrecorded) != 0) {
                output_error(VERB, "the status will not show this backup: %s", unrecorded.text);
            }
            offsite_fetch_sweep(data);
            print_result(job->target.url, &result, warning, json);
        } else {
            s.gap_ms = took_ms + backoff_ms(++s.failures, RETRY_MIN_MS, every_ms);
            output_error(VERB, "%s", e.text);
            if (r != ERR_LOCKED && backup_exists(data, "lock", NULL) == 1 &&
                backup_record_failure(data, BACKUP_OFFSITE, job->target.url, e.text, &unrecorded) !=
                    0) {
                output_error(VERB, "the status will not show this failure: %s", unrecorded.text);
            }
        }
        if (every_ms == 0 || !output_flush()) {
            int made = result.about.file_violations > 0 ? EXIT_LEFT_OUT : EXIT_DONE;
            return r == 0 ? made : backup_exit_code(r);
        }
        pause_ms(s.gap_ms > took_ms ? s.gap_ms - took_ms : 0);
    }
}
