/* Compares ClickHouse with what it has confirmed. A ClickHouse that was restored or damaged may
 * lack events, and may again have rows that somebody deleted. This job reports the first, and
 * repeats the recorded requests for the second. It makes up no request, and removes nothing from a
 * table that is not adopted (clickhouse/adoption.h).
 *
 * A "mutation" in SQLite is the deletion or correction of one event, numbered by its revision.
 *
 * The steps of a pass, and what follows a crash in each:
 *
 * 1. Choose the days (`compare`): those whose parts or expected counts have changed, or all days
 *    after a change of table or on request. Nothing is stored. A request and the operator's
 *    decision are only in memory, so their caller must repeat them.
 * 2. Look for rows of deleted projects, and mark those projects as `returned` (deleted_projects.c).
 *    The mark stays until step 6 has ended, and marking again changes nothing.
 *    Rows of an undone import go back to its job (undone_imports.c), and step 3 leaves out its
 *    days until that has finished.
 * 3. Count each project's events on those days (counts.c). One transaction records a difference as
 *    lost, removed by the operator or returned, corrects the expected count, and makes the day
 *    suspect. The checksum of a day's parts is stored after its last project. So a crash counts
 *    unfinished days again, and finds no difference where one is already recorded. A surplus
 *    that may be transient is left to a later pass. This step also deletes the first copy of a lost
 *    event that has returned after it was accepted again.
 *    Nothing shows which rows the operator's own DELETE has matched. So any such deletion excuses
 *    every shortfall of that pass, on all days and in all projects, even one that is a real loss.
 *    The transaction of a pass's first loss also has all persons sent again. The request to rebuild
 *    the sessions is only in memory: after a crash, reports may still count the lost events.
 * 4. Save the position: which table this was, when ClickHouse started, and the operator's latest
 *    deletion. After a crash before that, the next pass sees the same change of table or restart.
 *    An external ClickHouse may have lost only persons, so after its restart or a pass over all
 *    days, the same transaction has them sent again.
 * 5. Search the suspect days (repairs.c). A day's state advances only after the repairs are
 *    committed, so a crash repeats the project's search. A repair that is queued is not queued
 *    again. This step also continues between passes.
 * 6. After the pass, delete the rows of one marked project, and then clear its mark. A crash
 *    repeats the deletion, which is bounded by the project's event IDs.
 *
 * Each project's day is in one of four states, in delivered_days.suspect:
 *
 *   checked          Nothing is left to search for. The day may still have an open loss.
 *   check mutations  Step 3 sets this, from any state. Step 5 queues the project's lost deletions
 *                    again, and only reports lost corrections. The day is then `checked`, unless
 *                    the project has erased users.
 *   check erasures   Once those deletions are sent and no erasure runs, step 5 looks for erased
 *                    users, and adds an erasure for each who has returned.
 *   needs review     That search found events that may have come after their user's erasure. They
 *                    stay until the operator decides. Every pass sets `check erasures` again.
 *
 * In a table that is not adopted, losses are recorded but no state changes: steps 2 and 5 only
 * report what adoption would delete, and step 6 is left out. While a restored server is paused,
 * step 2 is left out, and clickhouse/hold.h keeps back every deletion. */
#include <stdlib.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "events/parts/guard.h"
#include "events/reconcile/pass.h"
#include "events/reconcile/reconcile.h"
#include "events/table/sessions/session_table.h"
#include "os/os.h"
#include "store/paused.h"

#define PERIOD_NS   (60 * NS_PER_S) /* twice that on shards, where a pass costs more */
#define REST        100u            /* times as long as a pass took */
#define REST_MAX_NS (3600 * NS_PER_S)
#define RESEND_NS   (30 * NS_PER_S) /* that a pass waits for the deletions that it has queued */
#define POLL_MS     50u
#define HELD_MS     10000u

static const struct problem_kind unchecked = {
    "engine_unchecked", "ClickHouse cannot be compared with the acknowledged events",
    "Fix the cause that the detail names. The server retries.", false};

/* Kept between steps, in memory only. */
struct schedule {
    uint64_t next_pass_ns, probed_ns, resend_until_ns;
    uint64_t compared_all;            /* for the requests up to this one */
    int64_t table_hashes[SHARDS_MAX]; /* at the last probe */
    bool restarted;                   /* an external ClickHouse has, since the last complete pass */
    /* Of the last complete pass. */
    bool adopted, awaits_adoption, keeps_projects;
    bool searched; /* one has looked for deleted projects */
};

/* ---- whether a pass is due ---- */

/* Reads when ClickHouse started. Its uptime is in whole seconds, so that time varies by one. */
static int probe(struct pass *p, struct schedule *schedule, struct err *e)
{
    struct script *s = p->s;
    uint64_t began_ns = os_clock_mono_ns();
    bool was_skipping = s->skip_table_check;
    int r = 0;

    s->skip_table_check = true; /* checking each shard's table would cost more than the probe */
    FOR_EACH_SHARD (s, r == 0) {
        r = pass_send(p, "{{probe}}", NULL, e);
        p->partitioned[nth] = script_column(s, "partitioned") != 0;
        if (r == 0 && !s->target->embedded) {
            uint64_t up_ns = (uint64_t)script_column(s, "up_s") * NS_PER_S;

            p->started_s = MAX(p->started_s, script_column(s, "started_s"));
            schedule->restarted |=
                (schedule->probed_ns != 0 && up_ns <= os_clock_mono_ns() - schedule->probed_ns) ||
                (p->before.started_s != 0 && p->started_s > p->before.started_s + 1);
            /* A table can be replaced under open connections, as by RESTORE. */
            s->target->adoption->changes +=
                schedule->table_hashes[nth] != script_column(s, "table_hash");
            schedule->table_hashes[nth] = script_column(s, "table_hash");
        }
    }
    s->skip_table_check = was_skipping;
    if (r == 0) {
        schedule->probed_ns = began_ns;
    }
    return r;
}

/* Returns 1 if a pass is due, 0 if not, or an error. An external server is probed at every step. */
static int pass_is_due(struct pass *p, struct schedule *schedule, uint64_t asked, struct err *e)
{
    bool due = asked > reconcile_requests.done || os_clock_mono_ns() >= schedule->next_pass_ns;
    int r = due || !p->s->target->embedded ? probe(p, schedule, e) : 0;

    return r != 0 ? r : due || schedule->restarted;
}

/* ---- a pass ---- */

static int read_parts(struct pass *p, struct err *e)
{
    struct script *s = p->s;
    bool listed = p->partitioned[shard_index(s->target)];
    int r = listed ? pass_send(p, "{{listed parts}}", NULL, e) : 0;

    /* An external server may not offer the table function. */
    if (!listed || (r != 0 && !s->unreachable && !s->target->embedded)) {
        script_recover(s);
        r = pass_send(p, "{{scanned parts}}", NULL, e);
    }
    for (struct slice rest = buf_slice(&s->output), row; statement_next_row(&rest, &row);) {
        int64_t day = statement_number(row, "day");

        if (day > 0 && day < DELIVERED_DAYS) {
            p->days[day].parts += statement_number(row, "parts");
            p->days[day].due = true;
        }
    }
    return r;
}

static int note_known_day(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct pass *p = ctx;
    int64_t day = sqlite3_column_int64(row, 0);

    (void)e;
    if (day > 0 && day < DELIVERED_DAYS) {
        p->days[day].due = p->days[day].parts != sqlite3_column_int64(row, 1);
    }
    return 0;
}

static int compare(struct pass *p, const struct schedule *schedule, bool all, struct err *e)
{
    int64_t first = 0;
    int r = 0;

    p->days = calloc(DELIVERED_DAYS, sizeof *p->days);
    if (p->days == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    FOR_EACH_SHARD (p->s, r == 0) {
        r = read_parts(p, e);
    }
    if (r == 0) {
        r = pass_each(p->job->db, "{{known days}}", SQL_ARGS(NAMED_INT(":all", all)),
                      note_known_day, p, e);
    }
    bool searches_all = p->recheck_all || !p->adopted || schedule->keeps_projects ||
                        (!schedule->searched && !p->job->env->tiered);
    while (!searches_all && first < DELIVERED_DAYS && !p->days[first].due) {
        first++;
    }
    r = r != 0 || p->is_drill ? r : deleted_projects_find(p, first, e);
    r = r != 0 || !p->adopted ? r : undone_imports_find(p, e);
    r = r != 0 ? r : counts_compare(p, e);
    free(p->days);
    return r;
}

/* Whether a mutation has finished differs between replicas, so one of them serves the pass. */
static int begin_pass(struct pass *p, struct err *e)
{
    struct script *s = p->s;

    p->adopted = script_is_adopted(s);
    script_keep_replica(s, TABLE_NAME);
    p->copy_deletions = duplicates_deletions;
    return s->failed ? script_error(s, "", e) : causes_read_deletions(p, &p->deletions, e);
}

/* SQLite has one number: the location, negated if the table was not adopted. */
static int64_t encode_table(struct compared_table table)
{
    ensure(table.location > 0);
    return table.adopted ? table.location : -table.location;
}

static struct compared_table decode_table(int64_t stored)
{
    return (struct compared_table){.location = llabs(stored), .adopted = stored > 0};
}

static bool is_same_table(struct compared_table a, struct compared_table b)
{
    return a.location == b.location && a.adopted == b.adopted;
}

static bool has_moved(const struct pass *p, struct compared_table table)
{
    const struct clickhouse_options *target = p->s->target;

    if (p->before.table.location != 0) {
        return !is_same_table(table, p->before.table);
    }
    return !table.adopted || (!target->embedded && target->adoption->moved);
}

static int save_position(struct pass *p, struct compared_table table, bool may_lack_persons,
                         bool is_first, struct err *e)
{
    int64_t deletion = p->deletions.latest;
    int r = p->moved ? pass_commit(p, "{{extend open losses}}", NULL, e) : 0;

    /* Replicas start at different times, and meeting the newest again is no restart. */
    if (p->deletions.replicated && !p->moved) {
        p->started_s = MAX(p->started_s, p->before.started_s);
    }
    /* A mutation explains shortfalls until a pass has begun after its end. */
    if (p->deletions.running) {
        deletion = MIN(p->before.deletion, deletion - 1);
    }
    if (r == 0 && (may_lack_persons || deletion != p->before.deletion ||
                   !is_same_table(table, p->before.table) ||
                   p->started_s > p->before.started_s + 1 || is_first)) {
        r = pass_commit(p, "{{save the position}}",
                        SQL_ARGS(NAMED_INT(":started_s", p->started_s),
                                 NAMED_INT(":deletion", deletion),
                                 NAMED_INT(":table", encode_table(table)),
                                 NAMED_INT(":may_lack_persons", may_lack_persons),
                                 NAMED_INT(":adopted", p->adopted && !p->is_drill)),
                        e);
        job_wake(JOB_PERSONS);
    }
    return r;
}

static int run_pass(struct pass *p, struct schedule *schedule, struct err *e)
{
    const struct clickhouse_options *target = p->s->target;
    uint64_t began_ns = os_clock_mono_ns(), for_all = reconcile_requests.asked_for_all;
    int r = begin_pass(p, e);

    if (r != 0) {
        return r;
    }
    struct compared_table table = {.location = clickhouse_location_hash(target),
                                   .adopted = p->adopted};
    p->moved = has_moved(p, table);
    bool all = p->moved || for_all > schedule->compared_all;
    p->recheck_all = all || schedule->restarted;
    r = compare(p, schedule, all, e);
    p->s->replica = REPLICA_ANY;
    if (p->went_back && p->adopted) {
        session_table_suspect(target->query_table); /* it may still have the lost events */
    }
    bool may_lack_persons = p->recheck_all && !target->embedded;
    if (p->went_back || may_lack_persons || p->expired_returned) {
        reconcile_rollbacks++;
        job_wake(JOB_PERSONS);
        job_wake(JOB_RETENTION);
    }
    r = r != 0 ? r : save_position(p, table, may_lack_persons, !schedule->searched, e);
    r = r != 0 ? r : repairs_search(p, e);
    if (r != 0) {
        return r;
    }
    ensure(p->adopted ? !p->awaits_adoption : !p->resent);
    uint64_t rest_ns = MIN((os_clock_mono_ns() - began_ns) * REST, REST_MAX_NS);
    schedule->next_pass_ns = began_ns + MAX(rest_ns, PERIOD_NS * (spans_shards(target) ? 2 : 1));
    schedule->compared_all = for_all;
    schedule->restarted = false;
    schedule->searched = !p->is_drill;
    schedule->adopted = p->adopted;
    schedule->awaits_adoption = p->awaits_adoption;
    schedule->keeps_projects = p->keeps_projects;
    return 0;
}

/* ---- the job ---- */

static int read_position(void *out, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    *(struct position *)out = (struct position){.started_s = sqlite3_column_int64(row, 0),
                                                .deletion = sqlite3_column_int64(row, 1),
                                                .table = decode_table(sqlite3_column_int64(row, 2)),
                                                .is_resending = sqlite3_column_int(row, 3),
                                                .has_reviews = sqlite3_column_int(row, 4)};
    return 1;
}

/* Returns 0 once the requests up to `asked` are served. */
static int advance(struct pass *p, struct schedule *schedule, uint64_t asked, struct err *e)
{
    int r = pass_each(p->job->db, "{{position}}", NULL, read_position, &p->before, e);

    ensure(asked >= reconcile_requests.done);
    if (p->before.is_resending && os_clock_mono_ns() < schedule->resend_until_ns) {
        return job_waits(p->job, POLL_MS, "deletions that ClickHouse has lost are sent again");
    }
    r = r != 0 ? r : pass_is_due(p, schedule, asked, e);
    p->s->timeout_ms = SCRIPT_SLOW_MS;
    p->s->output_bytes_max = 8u << 20;
    if (r == 1) {
        r = run_pass(p, schedule, e);
    } else if (r == 0 && schedule->adopted) {
        ensure(asked == reconcile_requests.done);
        p->adopted = true;
        r = repairs_continue(p, e);
    }
    reconcile_rollbacks += p->resent;
    /* A tombstone makes up for a lost event that was deleted, so the days are counted again. */
    if (r == 0 && p->resent && hold_of(p->s->target, USE_WRITE) == HOLD_NONE) {
        schedule->next_pass_ns = 0;
        schedule->resend_until_ns = os_clock_mono_ns() + RESEND_NS;
        return JOB_AGAIN;
    }
    return r;
}

int reconcile_step(struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;
    struct schedule *schedule = JOB_STATE(job, struct schedule);
    uint64_t asked = reconcile_requests.asked;
    struct pass p = {.job = job, .s = s, .decision = reconcile_decision};
    struct paused paused;
    int64_t in_use = 0;
    int r = pass_each(job->db, "{{is in use}}", NULL, pass_copy_numbers, &in_use, e);

    paused_read(job->env->data, &paused);
    s->skip_table_check = paused.on;
    p.is_drill = paused_by_restore(&paused);
    if (in_use != 0) {
        r = advance(&p, schedule, asked, e);
    }
    /* The guard reports damaged parts, which cannot be counted. */
    if (s->failed && s->target->embedded && guard_is_damage(s->result.code, SLICE("store/"))) {
        guard_suspect();
        r = guard_has_lost_events() ? 0 : r;
    }
    if (r == 0) {
        reconcile_requests.done = asked;
        r = s->failed || !p.adopted ? 0 : deleted_projects_purge(&p, e);
    }
    if (r == 0 && schedule->awaits_adoption) {
        r = job_waits(job, HELD_MS, hold_text(HOLD_UNADOPTED));
    }
    if (r >= 0) {
        problem_clear(&unchecked, NULL);
    } else if (s->hold == HOLD_NONE) {
        reconcile_fail(asked, e);
        if (!s->unreachable && r != ERR_NOT_READY) { /* delivery reports an outage */
            problem_raise(&unchecked, EVENTS_TABLE, "%s", e->text);
        }
    }
    return r;
}
