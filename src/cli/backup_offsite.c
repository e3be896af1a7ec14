/* Each run starts afresh and reads the credentials again. */
#include "cli/backup_offsite.h"

#include <inttypes.h>
#include <sys/param.h>

#include "cli/backup_location.h"
#include "cli/backup_schedule.h"
#include "os/os.h"
#include "store/restore/backup_record.h"
#include "term/output.h"
#include "json/writer.h"

#define VERB       "backup"
#define GAP_FACTOR 4 /* incremental runs take at most a quarter of the time */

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
    const struct backup_fault faults[] = {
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

    backup_join_faults(faults, sizeof faults / sizeof *faults, out);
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

struct runs {
    const struct offsite_job *job;
    const char *data;
    const struct client_target *server;
    bool json;
    char target[OFFSITE_NAME_BYTES];
    uint64_t started_ms; /* of the last good run */
    uint64_t gap_ms;     /* between its start and the next */
    uint64_t full_ms;    /* the duration of the last full run */
    int code;            /* of the last run */
};

static void succeed(struct runs *s, const struct offsite_result *result, uint64_t took_ms)
{
    uint64_t every_ms = s->job->every_s * 1000;
    char warning[BACKUP_WARNING_BYTES];
    struct err unrecorded = {};

    s->started_ms = result->started_ms;
    s->full_ms = result->full ? took_ms : s->full_ms;
    s->gap_ms = result->full ? every_ms : MAX(every_ms, GAP_FACTOR * took_ms);
    describe_faults(result, warning);
    const struct backup_success success = {.target = s->target,
                                           .started_ms = result->started_ms,
                                           .previous_ms = result->previous_ms,
                                           .every_ms = every_ms != 0 ? s->gap_ms + s->full_ms : 0,
                                           .warning = warning};
    if (backup_record_success(s->data, &success, &unrecorded) != 0) {
        output_error(VERB, "the status will not show this backup: %s", unrecorded.text);
    }
    offsite_fetch_sweep(s->data);
    print_result(s->job->target.url, result, warning, s->json);
    s->code = result->about.file_violations > 0 ? EXIT_LEFT_OUT : EXIT_DONE;
}

static bool run(void *ctx)
{
    struct runs *s = ctx;
    uint64_t began_ns = os_clock_mono_ns();
    struct offsite_result result;
    struct err e = {0}, unrecorded = {0};
    int r = offsite_backup(&s->job->target, s->data, s->server, &s->job->options, &result, &e);

    if (r == 0) {
        succeed(s, &result, (os_clock_mono_ns() - began_ns) / 1000000);
        return true;
    }
    output_error(VERB, "%s", e.text);
    if (r != ERR_LOCKED && backup_exists(s->data, "lock", NULL) == 1 &&
        backup_record_failure(s->data, s->target, e.text, &unrecorded) != 0) {
        output_error(VERB, "the status will not show this failure: %s", unrecorded.text);
    }
    s->code = backup_exit_code(r);
    return false;
}

static uint64_t ms_until_due(void *ctx)
{
    const struct runs *s = ctx;

    return backup_schedule_ms_left(s->started_ms, s->gap_ms);
}

int backup_offsite(const struct offsite_job *job, const char *data,
                   const struct client_target *server, bool json)
{
    struct runs s = {.job = job, .data = data, .server = server, .json = json};

    offsite_name(&job->target, s.target);
    if (job->every_s == 0) {
        (void)run(&s);
    } else {
        backup_schedule_run(&(struct backup_schedule){.data = data,
                                                      .server = server,
                                                      .every_ms = job->every_s * 1000,
                                                      .run = run,
                                                      .ms_until_due = ms_until_due,
                                                      .ctx = &s});
    }
    return s.code;
}
