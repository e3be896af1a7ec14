/* A target is watched once it has a schedule, or backups of two different days. Without a schedule,
 * its interval is the longest of its recent gaps, so that neither a weekend nor a run by hand makes
 * a healthy job look late. */
#include "store/restore/backup_record.h"

#include <stdio.h>
#include <sys/param.h>

#include "os/file.h"
#include "os/os.h"
#include "store/restore/backup_target.h"

static constexpr uint64_t HOUR_MS = 3'600'000;
static constexpr uint64_t DAY_MS = 24 * HOUR_MS;
/* A job that uses a new name each time leaves a record for every failure. */
static constexpr size_t NEVER_WORKED_MAX = 16;

/* One that stays costs only a problem that the operator can dismiss. */
static void remove_record(const char *data, const char *file)
{
    (void)!os_remove_in(data, file, &(struct err){});
}

struct tidying {
    const char *data;
    struct backup_target *own;
    uint64_t previous_ms;
    size_t never_worked;
    struct backup_target oldest; /* of those */
};

static void remove_same_kind(void *ctx, const struct backup_target *t)
{
    const struct tidying *x = ctx;

    if (t->place == x->own->place) {
        remove_record(x->data, t->file);
    }
}

/* The records that the operator has dismissed must not return with this one. */
static void load(const char *data, const char *target, struct backup_target *out)
{
    backup_target_load(data, target, out);
    if (backup_place_is_dismissed(data, out->place)) {
        backup_target_each(data, remove_same_kind, &(struct tidying){.data = data, .own = out});
        remove_record(data, backup_place_file(out->place));
        backup_target_load(data, target, out);
    }
}

static bool is_other_of_kind(const struct tidying *x, const struct backup_target *t)
{
    return t->place == x->own->place && strcmp(t->file, x->own->file) != 0;
}

/* ---- success ---- */

/* A record of the target's previous backup is its own, under a link's name or an earlier one. */
static bool is_alias(const struct tidying *x, const struct backup_target *t)
{
    return is_other_of_kind(x, t) && x->previous_ms != 0 && t->started_ms == x->previous_ms;
}

static void inherit_gaps(void *ctx, const struct backup_target *t)
{
    const struct tidying *x = ctx;

    if (is_alias(x, t) && t->gaps_ms[0] != 0) {
        memcpy(x->own->gaps_ms, t->gaps_ms, sizeof t->gaps_ms);
    }
}

static void remove_superseded(void *ctx, const struct backup_target *t)
{
    const struct tidying *x = ctx;
    bool was_single = t->stale_ms == 0 && t->error[0] == '\0' &&
                      t->started_ms + BACKUP_STALE_DEFAULT_MS < x->own->started_ms;

    if (is_alias(x, t) || (is_other_of_kind(x, t) && was_single) ||
        strcmp(t->file, backup_place_file(x->own->place)) == 0) {
        remove_record(x->data, t->file);
    }
}

static void set_schedule(struct backup_target *t, uint64_t every_ms)
{
    memset(t->gaps_ms, 0, sizeof t->gaps_ms);
    t->gaps_ms[0] = every_ms;
    t->stale_ms = MAX(2 * every_ms, HOUR_MS);
}

static void learn_interval(struct backup_target *t, const struct backup_success *run)
{
    /* With rotated disks, the record knows a later backup than the disk does. */
    uint64_t before_ms = MAX(t->started_ms, run->previous_ms);

    if (run->previous_ms != 0 && before_ms / DAY_MS < run->started_ms / DAY_MS) {
        memmove(t->gaps_ms + 1, t->gaps_ms, sizeof t->gaps_ms - sizeof *t->gaps_ms);
        t->gaps_ms[0] = run->started_ms - before_ms;
    }
    t->stale_ms = t->gaps_ms[0] != 0 ? BACKUP_STALE_DEFAULT_MS : 0;
    for (size_t i = 0; i < BACKUP_GAPS_MAX; i++) {
        t->stale_ms = MAX(t->stale_ms, 2 * t->gaps_ms[i]);
    }
}

int backup_record_success(const char *data, const struct backup_success *run, struct err *e)
{
    struct backup_target t;
    struct tidying x = {.data = data, .own = &t, .previous_ms = run->previous_ms};

    load(data, run->target, &t);
    if (run->every_ms != 0) {
        set_schedule(&t, run->every_ms);
    } else {
        backup_target_each(data, inherit_gaps, &x);
        learn_interval(&t, run);
    }
    t.started_ms = run->started_ms;
    t.failed_ms = 0;
    t.error[0] = '\0';
    (void)snprintf(t.warning, sizeof t.warning, "%s", run->warning);
    int r = backup_target_save(data, &t, e);
    if (r == 0) {
        backup_target_each(data, remove_superseded, &x);
    }
    return r;
}

int backup_record_schedule(const char *data, const char *target, uint64_t started_ms,
                           uint64_t every_ms, struct err *e)
{
    struct backup_target t;

    load(data, target, &t);
    set_schedule(&t, every_ms);
    t.started_ms = MAX(t.started_ms, started_ms);
    return backup_target_save(data, &t, e);
}

/* ---- failure ---- */

static void count_never_worked(void *ctx, const struct backup_target *t)
{
    struct tidying *x = ctx;

    if (t->started_ms == 0 && (x->never_worked++ == 0 || t->failed_ms < x->oldest.failed_ms)) {
        x->oldest = *t;
    }
}

int backup_record_failure(const char *data, const char *target, const char *cause, struct err *e)
{
    struct backup_target t;
    struct tidying x = {.data = data, .own = &t};

    load(data, target, &t);
    t.failed_ms = os_clock_real_ms();
    (void)snprintf(t.error, sizeof t.error, "%s", cause);
    int r = backup_target_save(data, &t, e);
    backup_target_each(data, count_never_worked, &x);
    if (x.never_worked > NEVER_WORKED_MAX) {
        remove_record(data, x.oldest.file);
    }
    return r;
}
