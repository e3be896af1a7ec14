/* A record is one JSON object. One that is missing or unreadable counts as no backup. */
#include "store/restore/backup_record.h"

#include <stdio.h>

#include "base/metrics.h"
#include "base/problem.h"
#include "base/timefmt.h"
#include "os/file.h"
#include "os/os.h"
#include "store/restore/backup_targets.h"
#include "json/field.h"
#include "json/read.h"
#include "json/writer.h"

#define RECORD_MAX       16384
#define DEFAULT_STALE_MS (UINT64_C(48) * 3600 * 1000)

static const char *const names[BACKUP_PLACES] = {"local", "offsite"};
static const char *const files[BACKUP_PLACES] = {"last-local-backup", "last-offsite-backup"};

#define DISMISS                                                                                    \
    " If you no longer make such backups, delete `last-local-backup` or `last-offsite-backup` in " \
    "the data directory."

static const struct problem_kind failing = {
    .code = "backup_failing",
    .title = "The last backup failed",
    .remedy = "Fix the cause and run `tallyman backup` again." DISMISS};

static const struct problem_kind stale = {
    .code = "backup_stale",
    .title = "The last good backup is too old",
    .remedy = "Check the job that runs `tallyman backup`, for example with `systemctl status "
              "tallyman-backup` or `docker compose logs backup`." DISMISS,
    .critical = true};

static const struct problem_kind impaired = {
    .code = "backup_impaired",
    .title = "The last backup was made, but found a fault",
    .remedy = "Fix the cause given here. A fault of a bucket is listed until the next full run, "
              "which `tallyman backup --verify-every 0` starts."};

struct record {
    uint64_t started_ms; /* of the last good backup; 0: none */
    uint64_t stale_ms;
    char error[1024]; /* of a later run */
    char warning[BACKUP_WARNING_BYTES];
    struct backup_targets targets;
};

static uint64_t time_in(struct slice object, const char *name)
{
    uint64_t ms = json_u64_or_zero(object, name);

    return ms < TIMEFMT_MS_END ? ms : 0;
}

static void load(const char *data, enum backup_place place, struct record *out)
{
    char text[RECORD_MAX];
    int64_t n = os_read_in(data, files[place], text, sizeof text);

    *out = (struct record){0};
    if (n < 0) {
        return;
    }
    struct slice object = slice_of(text, (size_t)n);
    out->started_ms = time_in(object, "started_ms");
    out->stale_ms = time_in(object, "stale_ms");
    if (!json_member_text(object, SLICE("error"), out->error, sizeof out->error)) {
        out->error[0] = '\0';
    }
    if (!json_member_text(object, SLICE("warning"), out->warning, sizeof out->warning)) {
        out->warning[0] = '\0';
    }
    backup_targets_read(object, &out->targets);
}

static int save(const char *data, enum backup_place place, const struct record *record,
                const char *error, struct err *e)
{
    struct buf b = {0};

    jw_object(&b, NULL);
    jw_uint(&b, "started_ms", record->started_ms);
    jw_uint(&b, "stale_ms", record->stale_ms);
    jw_cstr(&b, "error", error);
    jw_cstr(&b, "warning", record->warning);
    backup_targets_put(&b, &record->targets);
    jw_end_object(&b);
    int r = b.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                     : os_replace_in(data, files[place], buf_slice(&b), e);
    buf_free(&b);
    return r;
}

int backup_record_success(const char *data, enum backup_place place, const char *target,
                          uint64_t started_ms, uint64_t stale_ms, const char *warning,
                          struct err *e)
{
    struct record record;

    load(data, place, &record);
    backup_targets_note_success(&record.targets, target, started_ms);
    record.started_ms = started_ms;
    (void)snprintf(record.warning, sizeof record.warning, "%s", warning);
    record.stale_ms = stale_ms != 0 ? stale_ms : record.stale_ms;
    return save(data, place, &record, backup_targets_error(&record.targets), e);
}

int backup_record_failure(const char *data, enum backup_place place, const char *target,
                          const char *cause, struct err *e)
{
    struct record record;

    load(data, place, &record);
    backup_targets_note_failure(&record.targets, target, cause, os_clock_real_ms());
    return save(data, place, &record, cause, e);
}

bool backup_record_exists(const char *data)
{
    char path[OS_PATH_BYTES];
    bool exists = false;

    for (enum backup_place place = 0; place < BACKUP_PLACES; place++) {
        exists = exists || (path_join(path, data, files[place], NULL) == 0 &&
                            os_stat(path, &(struct os_stat){0}) == 0);
    }
    return exists;
}

/* At least 1, because the metrics use 0 for no backup. */
static uint64_t age_seconds(uint64_t started_ms, uint64_t now_ms)
{
    return started_ms == 0 ? 0 : now_ms < started_ms + 1000 ? 1 : (now_ms - started_ms) / 1000;
}

/* Without a schedule of its own, a backup is not stale while one of the other kind is recent. */
static void update_problems(const struct record *record, const char *name, uint64_t newest_ms,
                            uint64_t now_ms)
{
    uint64_t due_ms = record->stale_ms != 0 ? record->started_ms + record->stale_ms
                                            : newest_ms + DEFAULT_STALE_MS;
    char started[TIMEFMT_MS_LEN + 1];

    if (record->error[0] != '\0') {
        problem_raise(&failing, name, "%s", record->error);
    } else {
        problem_clear(&failing, name);
    }
    if (record->warning[0] != '\0') {
        problem_raise(&impaired, name, "%s", record->warning);
    } else {
        problem_clear(&impaired, name);
    }
    if (record->started_ms != 0 && now_ms > due_ms) {
        timefmt_ms(started, record->started_ms);
        problem_raise(&stale, name, "it started at %s", started);
    } else {
        problem_clear(&stale, name);
    }
}

uint64_t backup_record_last(const char *data, enum backup_place place)
{
    struct record record;

    load(data, place, &record);
    return record.started_ms;
}

static void put_age(struct buf *out, uint64_t started_ms, uint64_t now_ms)
{
    if (started_ms == 0) {
        jw_cstr(out, "age_seconds", NULL);
    } else {
        jw_uint(out, "age_seconds", age_seconds(started_ms, now_ms));
    }
}

void backup_record_report(const char *data, struct buf *out)
{
    struct record records[BACKUP_PLACES];
    uint64_t now_ms = os_clock_real_ms(), newest_ms = 0, failures = 0;

    for (enum backup_place place = 0; place < BACKUP_PLACES; place++) {
        load(data, place, &records[place]);
        newest_ms = records[place].started_ms > newest_ms ? records[place].started_ms : newest_ms;
        failures += records[place].error[0] != '\0';
    }
    metric_set(METRIC_BACKUP_AGE, age_seconds(newest_ms, now_ms));
    metric_set(METRIC_OFFSITE_AGE, age_seconds(records[BACKUP_OFFSITE].started_ms, now_ms));
    metric_set(METRIC_BACKUP_FAILING, failures > 0);
    for (enum backup_place place = 0; place < BACKUP_PLACES; place++) {
        update_problems(&records[place], names[place], newest_ms, now_ms);
    }
    if (out == NULL) {
        return;
    }
    jw_object(out, "backup");
    put_age(out, newest_ms, now_ms);
    for (enum backup_place place = 0; place < BACKUP_PLACES; place++) {
        if (records[place].started_ms != 0 || records[place].error[0] != '\0') {
            jw_object(out, names[place]);
            put_age(out, records[place].started_ms, now_ms);
            jw_cstr(out, "error", records[place].error);
            jw_end_object(out);
        }
    }
    jw_end_object(out);
}
