/* backup_retention: which backups of a directory stay, and which go first when room is short.
 *
 * A directory that remembers the default number keeps the latest seven, and the last of each of
 * seven UTC days. Only days with a backup count, so neither a pause nor a wrong clock empties it.
 * A complete backup is displaced only by later complete ones, and an incomplete one by any.
 * With another number, the directory keeps that many of the latest. */
#include <stdlib.h>

#include "backup/backup.h"
#include "base/array.h"
#include "os/os.h"

static constexpr uint64_t DAY_MS = 86'400'000;
static constexpr uint64_t DAYS_KEPT = 7;

bool backup_is_complete(const struct backup_about *about)
{
    return about->file_violations == 0 && strcmp(about->engine, "left_out") != 0;
}

bool backup_precedes_loss(const struct backup_about *older, const struct backup_about *next)
{
    return next->file_violations > older->file_violations ||
           (next->file_violations > 0 && next->losses != older->losses);
}

bool backup_is_pinned(const struct backup_about *latest, uint64_t number)
{
    return number >= latest->number || number == latest->last_intact ||
           (number >= latest->replaced_first && number <= latest->replaced_last);
}

void backup_retain_replaced(struct backup *b, uint64_t number)
{
    struct backup_about *a = &b->about;

    a->replaced_ms = os_clock_real_ms();
    if (number != 0 && (a->replaced_first == 0 || number < a->replaced_first)) {
        a->replaced_first = number;
    }
    a->replaced_last = number > a->replaced_last ? number : a->replaced_last;
}

/* ---- who stays ---- */

/* Of the backups that are later than the one being judged. */
struct tally {
    uint64_t backups, days, earliest_day;
};

struct judging {
    const struct backup_about *latest;
    struct tally all, complete;
    struct backup_about next; /* number 0 if its list cannot be read */
};

static bool is_new_day(const struct tally *t, uint64_t day)
{
    return t->backups == 0 || day != t->earliest_day;
}

static void count_backup(struct tally *t, uint64_t day)
{
    t->days += is_new_day(t, day);
    t->backups++;
    t->earliest_day = day;
}

static uint64_t day_of(const struct backup_about *about)
{
    uint64_t ms = about->started_ms;

    if (ms == 0) {
        (void)timefmt_parse_ms(slice_cstr(about->made_at), &ms);
    }
    return ms / DAY_MS;
}

static bool may_hold_lost_file(const struct judging *j, uint64_t number,
                               const struct backup_about *about)
{
    return j->latest->file_violations > 0 && number >= j->latest->last_intact &&
           (about->number == 0 || j->next.number == 0 || backup_precedes_loss(about, &j->next));
}

/* Call it for the latest backup first. One whose list cannot be read has no number in *about. It
 * displaces none, and stays as long as a day's last would, because the failure may pass. */
static void judge(struct judging *j, const struct backup_about *about, struct backup_member *m)
{
    bool keeps_week = j->latest->keep == BACKUP_KEEP, readable = about->number != 0;
    uint64_t day = day_of(about);

    m->complete = readable && backup_is_complete(about);
    const struct tally *later = keeps_week && m->complete ? &j->complete : &j->all;

    m->last_of_day = readable && is_new_day(later, day);
    m->pinned = backup_is_pinned(j->latest, m->number) || may_hold_lost_file(j, m->number, about);
    m->expired = !m->pinned && later->backups >= j->latest->keep &&
                 !(keeps_week && (m->last_of_day || !readable) && later->days < DAYS_KEPT);
    if (readable || !keeps_week) {
        count_backup(&j->all, day);
    }
    if (m->complete) {
        count_backup(&j->complete, day);
    }
    j->next = *about;
}

struct listing {
    struct backup_set *set;
    uint64_t below;
};

static bool add_member(struct backup_set *set, uint64_t number)
{
    if (!ARRAY_RESERVE(set->members, set->count, set->capacity, 16)) {
        return false;
    }
    set->members[set->count++] = (struct backup_member){.number = number};
    return true;
}

static int see_name(void *ctx, const char *name)
{
    const struct listing *l = ctx;
    uint64_t number = backup_number_in(name, "backup-", ".json");

    return number != 0 && number < l->below && !add_member(l->set, number);
}

static int latest_first(const void *a, const void *b)
{
    const struct backup_member *x = a, *y = b;

    return (x->number < y->number) - (x->number > y->number);
}

int backup_set_read(const char *dir, const struct backup_about *latest, struct backup_set *out,
                    struct err *e)
{
    struct judging j = {.latest = latest};
    /* A plain count needs no list, and --keep allows thousands. */
    bool needs_lists = latest->keep == BACKUP_KEEP || latest->file_violations > 0;

    *out = (struct backup_set){};
    int r = add_member(out, latest->number)
                ? os_list(dir, see_name, &(struct listing){out, latest->number})
                : 1;
    if (r != 0) {
        out->count = 0;
        return r < 0 ? err_os(e, r, "list", dir)
                     : err_set(e, ERR_NO_MEMORY, "out of memory for the list of backups");
    }
    qsort(out->members, out->count, sizeof *out->members, latest_first);
    judge(&j, latest, &out->members[0]);
    for (struct backup_member *m = out->members + 1; m < out->members + out->count; m++) {
        struct backup_about about;

        if (!needs_lists ||
            backup_each_entry(dir, m->number, &about, nullptr, nullptr, &(struct err){}) != 0) {
            about = (struct backup_about){};
        }
        judge(&j, &about, m);
    }
    return 0;
}

/* ---- who goes first ---- */

/* While backups are incomplete, the next one will probably be so too, and takes the place of its
 * own kind first. Otherwise a day's extra backups go before any day's last. */
static unsigned worth(const struct backup_set *set, const struct backup_member *m)
{
    if (m->expired) {
        return 0;
    }
    return set->members[0].complete ? 1u + 2u * m->last_of_day + m->complete
                                    : 1u + 2u * m->complete + m->last_of_day;
}

struct backup_member *backup_set_least_needed(const struct backup_set *set)
{
    struct backup_member *least = nullptr;

    for (struct backup_member *m = set->members; m < set->members + set->count; m++) {
        if (!m->pinned && !m->chosen && (least == nullptr || worth(set, m) <= worth(set, least))) {
            least = m;
        }
    }
    return least;
}
