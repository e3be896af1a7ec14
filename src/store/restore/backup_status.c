/* backup_status: what the server reports of the records in DATA/backups. Each problem has its
 * target as its subject. */
#include <stdio.h>

#include "base/metrics.h"
#include "base/problem.h"
#include "base/text.h"
#include "base/timefmt.h"
#include "os/os.h"
#include "store/restore/backup_target.h"
#include "json/writer.h"

#define DISMISS                                                                                  \
    " If you no longer back up there, delete the record that is named here: `rm FILE`, or with " \
    "Compose `docker compose exec tallyman rm FILE`."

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
    .remedy = "Fix the cause given here. A directory's fault is listed until its next backup. A "
              "bucket's is listed until the next full run, which `tallyman backup "
              "--verify-every 0` starts." DISMISS};

struct overview {
    const char *data;
    uint64_t now_ms;
    bool dismissed[BACKUP_PLACES];
    bool raises;     /* the problems of each target */
    struct buf *out; /* gets an object for each target; may be nullptr */
    size_t count;
    bool any_watched;
    /* Of each kind: the target with the newest good backup, and the one that failed last. */
    struct backup_target newest[BACKUP_PLACES], failed[BACKUP_PLACES];
};

/* The end of a long name tells targets apart best. */
static void raise_for(const struct overview *o, const struct problem_kind *kind,
                      const struct backup_target *t, const char *text)
{
    struct problem p;
    char record[200];
    size_t len = strlen(t->name), cut = len < sizeof p.subject ? 0 : len - sizeof p.subject + 4;

    while (utf8_is_continuation(t->name[cut])) {
        cut++;
    }
    (void)snprintf(p.subject, sizeof p.subject, "%s%.*s", cut > 0 ? "..." : "",
                   (int)sizeof p.subject - (cut > 0 ? 4 : 1), t->name + cut);
    (void)snprintf(record, sizeof record, " (record: %.120s/%s)",
                   strlen(o->data) <= 120 ? o->data : "DATA", t->file);
    struct slice shown = text_shorten(slice_cstr(text), sizeof p.detail - 1 - strlen(record));
    problem_raise(kind, p.subject, "%.*s%s", (int)shown.len, shown.ptr, record);
}

static void raise_if_stale(const struct overview *o, const struct backup_target *t,
                           uint64_t stale_ms)
{
    char started[TIMEFMT_MS_LEN + 1], text[64];

    if (t->started_ms != 0 && o->now_ms > t->started_ms + stale_ms) {
        timefmt_ms(started, t->started_ms);
        (void)snprintf(text, sizeof text, "it started at %s", started);
        raise_for(o, &stale, t, text);
    }
}

/* At least 1, because the metrics use 0 for no backup. */
static uint64_t age_seconds(uint64_t started_ms, uint64_t now_ms)
{
    return started_ms == 0 ? 0 : now_ms < started_ms + 1000 ? 1 : (now_ms - started_ms) / 1000;
}

static void put_seconds(struct buf *out, const char *name, uint64_t seconds)
{
    if (seconds == 0) {
        jw_cstr(out, name, NULL);
    } else {
        jw_uint(out, name, seconds);
    }
}

static void put_target(const struct overview *o, const struct backup_target *t)
{
    if (o->count == 0) {
        jw_array(o->out, "targets");
    }
    jw_object(o->out, nullptr);
    jw_cstr(o->out, "target", t->name);
    put_seconds(o->out, "age_seconds", age_seconds(t->started_ms, o->now_ms));
    put_seconds(o->out, "stale_after_seconds", t->stale_ms / 1000);
    jw_cstr(o->out, "error", t->error);
    jw_cstr(o->out, "record", t->file);
    jw_end_object(o->out);
}

static void see_target(void *ctx, const struct backup_target *t)
{
    struct overview *o = ctx;

    if (o->dismissed[t->place]) {
        return;
    }
    if (o->out != nullptr) {
        put_target(o, t);
    }
    o->count++;
    o->any_watched |= t->stale_ms != 0 && t->started_ms != 0;
    if (t->started_ms > o->newest[t->place].started_ms) {
        o->newest[t->place] = *t;
    }
    if (t->error[0] != '\0' && t->failed_ms >= o->failed[t->place].failed_ms) {
        o->failed[t->place] = *t;
    }
    if (o->raises && t->error[0] != '\0') {
        raise_for(o, &failing, t, t->error);
    }
    if (o->raises && t->warning[0] != '\0') {
        raise_for(o, &impaired, t, t->warning);
    }
    if (o->raises && t->stale_ms != 0) {
        raise_if_stale(o, t, t->stale_ms);
    }
}

static void survey(struct overview *o)
{
    for (enum backup_place place = 0; place < BACKUP_PLACES; place++) {
        o->dismissed[place] = backup_place_is_dismissed(o->data, place);
    }
    backup_target_each(o->data, see_target, o);
}

bool backup_record_exists(const char *data)
{
    struct overview o = {.data = data};

    survey(&o);
    return o.count > 0 || o.dismissed[BACKUP_LOCAL] || o.dismissed[BACKUP_OFFSITE];
}

uint64_t backup_record_last(const char *data, enum backup_place place)
{
    struct overview o = {.data = data};

    survey(&o);
    return o.newest[place].started_ms;
}

static void put_totals(const struct overview *o, uint64_t newest_ms)
{
    if (o->count > 0) {
        jw_end_array(o->out);
    }
    put_seconds(o->out, "age_seconds", age_seconds(newest_ms, o->now_ms));
    for (enum backup_place place = 0; place < BACKUP_PLACES; place++) {
        uint64_t started_ms = o->newest[place].started_ms;

        if (started_ms != 0 || o->failed[place].error[0] != '\0') {
            jw_object(o->out, backup_place_name(place));
            put_seconds(o->out, "age_seconds", age_seconds(started_ms, o->now_ms));
            jw_cstr(o->out, "error", o->failed[place].error);
            jw_end_object(o->out);
        }
    }
    jw_end_object(o->out);
}

void backup_record_report(const char *data, struct buf *out)
{
    struct overview o = {.data = data, .now_ms = os_clock_real_ms(), .raises = true, .out = out};
    const struct backup_target *local = &o.newest[BACKUP_LOCAL];
    const struct backup_target *offsite = &o.newest[BACKUP_OFFSITE];
    uint64_t sweep = problem_sweep_begin();

    if (out != NULL) {
        jw_object(out, "backup");
    }
    survey(&o);
    const struct backup_target *newest = offsite->started_ms > local->started_ms ? offsite : local;
    if (!o.any_watched) {
        raise_if_stale(&o, newest, BACKUP_STALE_DEFAULT_MS);
    }
    problem_sweep_end(sweep, &failing);
    problem_sweep_end(sweep, &impaired);
    problem_sweep_end(sweep, &stale);
    metric_set(METRIC_BACKUP_AGE, age_seconds(newest->started_ms, o.now_ms));
    metric_set(METRIC_OFFSITE_AGE, age_seconds(offsite->started_ms, o.now_ms));
    metric_set(METRIC_BACKUP_FAILING, o.failed[BACKUP_LOCAL].error[0] != '\0' ||
                                          o.failed[BACKUP_OFFSITE].error[0] != '\0');
    if (out != NULL) {
        put_totals(&o, newest->started_ms);
    }
}
