/* The job decides when to make a pass, and which days it compares. A pass saves its position last,
 * so one that is interrupted is repeated. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/problem.h"
#include "events/guard/guard.h"
#include "events/query_table/session_table.h"
#include "events/reconcile/pass.h"
#include "events/reconcile/reconcile.h"
#include "os/os.h"
#include "store/paused.h"
#include "store/projects/review.h"

SQL_FILE(reconcile_sql, "src/events/reconcile/reconcile.sql");

#define PERIOD_NS   (60 * NS_PER_S) /* twice that on shards, where a pass costs more */
#define REST        100u            /* times as long as a pass took */
#define REST_MAX_NS (3600 * NS_PER_S)
#define RESEND_NS   (30 * NS_PER_S) /* that a pass waits for the deletions that it has queued */
#define POLL_MS     50u

static const struct problem_kind unchecked = {
    "engine_unchecked", "ClickHouse cannot be compared with the acknowledged events",
    "Fix the cause, such as a missing right of `clickhouse_user`. The server retries.", false};

struct schedule {
    uint64_t next_pass_ns, probed_ns, resend_until_ns;
    uint64_t compared_all; /* for the requests up to this one */
    bool restarted, searched;
};

/* ---- statements ---- */

static void expand(struct buf *out, const char *sql, const struct sql_value *values,
                   const char *database)
{
    const struct sql_scope common = {
        reconcile_sql,
        SQL_VALUES({"database", .sql = database != NULL ? database : EVENTS_DATABASE},
                   {"reading", .sql = READ_SETTINGS}, {"own mutation", .sql = OWN_MUTATION_TEXT},
                   {"has expired", .sql = DAY_HAS_EXPIRED}, {"restored", .sql = RESTORED_US},
                   {"is newest", .sql = MUTATION_IS_NEWEST},
                   {"is live", .sql = PROJECT_IS_LIVE("project")}),
        NULL};

    sql_expand(out, sql, &(struct sql_scope){NULL, values, &common});
}

int pass_send(struct pass *p, const char *sql, const struct sql_value *values, struct err *e)
{
    expand(&p->s->sql, sql, values, p->s->target->database);
    (void)script_send(p->s);
    return script_error(p->s, "", e);
}

int pass_each(struct sqlite3 *db, const char *sql, const struct sql_arg *args, sql_row_fn *fn,
              void *ctx, struct err *e)
{
    struct buf text = {0};

    expand(&text, sql, NULL, NULL);
    buf_put_char(&text, '\0');
    int r = text.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                        : sql_each(db, text.ptr, args, fn, ctx, e);
    buf_free(&text);
    return r;
}

struct change {
    const char *sql;
    const struct sql_arg *args;
};

static int run_change(void *ctx, struct store *s, struct err *e)
{
    const struct change *change = ctx;

    return pass_each(store_db(s), change->sql, change->args, NULL, NULL, e);
}

int pass_commit(struct pass *p, const char *sql, const struct sql_arg *args, struct err *e)
{
    return worker_commit(p->job->worker, run_change, &(struct change){sql, args}, e);
}

static int add_to_list(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct sql_list *list = ctx;

    (void)e;
    list->last = sqlite3_column_int64(row, 0);
    buf_put_cstr(&list->text, list->count++ == 0 ? "" : ",");
    buf_put_slice(&list->text, db_column(row, 1));
    return 0;
}

int pass_list(struct pass *p, const char *sql, const struct sql_arg *args, struct sql_list *list,
              struct err *e)
{
    buf_clear(&list->text);
    list->count = 0;
    return pass_each(p->job->db, sql, args, add_to_list, list, e);
}

/* ---- a pass ---- */

/* Reads when ClickHouse started. Its uptime is in whole seconds, so that time varies by one. */
static int probe(struct pass *p, struct schedule *schedule, int64_t known_start_s, struct err *e)
{
    struct script *s = p->s;
    uint64_t began_ns = os_clock_mono_ns();
    bool was_unchecked = s->unchecked;
    int r = 0;

    s->unchecked = true; /* checking each shard's table would cost more than the probe */
    FOR_EACH_SHARD (s, r == 0) {
        r = pass_send(p, "{{probe}}", NULL, e);
        p->partitioned[nth] = script_column(s, "partitioned") != 0;
        if (r == 0 && !s->target->embedded) {
            uint64_t up_ns = (uint64_t)script_column(s, "up_s") * NS_PER_S;

            p->started_s = MAX(p->started_s, script_column(s, "started_s"));
            schedule->restarted |=
                (schedule->probed_ns != 0 && up_ns <= os_clock_mono_ns() - schedule->probed_ns) ||
                (known_start_s != 0 && p->started_s > known_start_s + 1);
        }
    }
    s->unchecked = was_unchecked;
    if (r == 0) {
        schedule->probed_ns = began_ns;
    }
    return r;
}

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

static int compare(struct pass *p, bool all, struct err *e)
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
        r = pass_each(p->job->db, "{{known days}}", SQL_ARGS(SQL_INT(all)), note_known_day, p, e);
    }
    while (!p->restarted && !p->is_first && first < DELIVERED_DAYS && !p->days[first].due) {
        first++;
    }
    r = r != 0 || p->is_drill ? r : repairs_find_projects(p, first, e);
    r = r != 0 ? r : counts_compare(p, e);
    free(p->days);
    return r;
}

static int make_pass(struct pass *p, bool all, int64_t known_start_s, struct err *e)
{
    struct direct_deletions before;
    int r = causes_read_deletions(p, &before, e);

    r = r != 0 ? r : compare(p, all, e);
    if (p->went_back) {
        session_table_suspect(p->s->target->query_table); /* it may still have the lost events */
    }
    bool rollback = p->went_back || (p->restarted && !p->s->target->embedded);
    int64_t seen = before.running ? p->seen_deletion : before.latest;
    reconcile_rollbacks += rollback;
    if (r == 0 && (rollback || seen != p->seen_deletion || p->started_s > known_start_s + 1)) {
        r = pass_commit(p, "{{end the pass}}",
                        SQL_ARGS(SQL_INT(p->started_s), SQL_INT(seen), SQL_INT(rollback)), e);
        job_wake(JOB_PERSONS);
    }
    return r;
}

/* Returns 0 once the requests up to `asked` are served. */
static int advance(struct pass *p, struct schedule *schedule, uint64_t asked, struct err *e)
{
    enum { STARTED, DELETION, RESENDING, COLUMNS };
    int64_t known[COLUMNS] = {0};
    uint64_t began_ns = os_clock_mono_ns(), for_all = reconcile_requests.asked_for_all;
    bool due = asked > reconcile_requests.done || began_ns >= schedule->next_pass_ns;
    int r = sql_numbers(p->job->db,
                        "SELECT (SELECT value FROM meta WHERE name = 'clickhouse_started'),"
                        " (SELECT value FROM meta WHERE name = 'direct_deletion'),"
                        " EXISTS(SELECT 1 FROM mutation_outbox CROSS JOIN mutation_audit"
                        " USING (revision) WHERE state = 'pending' AND applied_ms IS NOT NULL)",
                        NULL, known, e);

    if (known[RESENDING] != 0 && began_ns < schedule->resend_until_ns) {
        return job_waits(p->job, POLL_MS, "deletions that ClickHouse has lost are sent again");
    }
    if (r == 0 && (due || !p->s->target->embedded)) {
        r = probe(p, schedule, known[STARTED], e);
    }
    p->s->timeout_ms = SCRIPT_SLOW_MS;
    p->s->output_bytes_max = 8u << 20;
    if (r == 0 && (due || schedule->restarted)) {
        p->restarted = schedule->restarted || for_all > schedule->compared_all;
        p->is_first = !schedule->searched && !p->job->env->tiered;
        p->seen_deletion = known[DELETION];
        r = make_pass(p, for_all > schedule->compared_all, known[STARTED], e);
        if (r != 0) {
            return r;
        }
        uint64_t rest_ns = MIN((os_clock_mono_ns() - began_ns) * REST, REST_MAX_NS);
        schedule->next_pass_ns =
            began_ns + MAX(rest_ns, PERIOD_NS * (spans_shards(p->s->target) ? 2 : 1));
        schedule->restarted = false;
        schedule->searched = !p->is_drill;
        schedule->compared_all = for_all;
    }
    r = r != 0 ? r : repairs_repeat_deletions(p, e);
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
    struct pass p = {.job = job, .s = s};
    uint64_t asked = reconcile_requests.asked;
    struct paused paused;
    int64_t in_use = 0;
    int r = db_number(job->db,
                      "SELECT 1 FROM delivered_days UNION ALL SELECT 1 FROM meta"
                      " WHERE name = 'persons_target' UNION ALL SELECT 1 FROM project_deletions",
                      0, &in_use, e);

    paused_read(job->env->data, &paused);
    s->unchecked = paused.on;
    p.is_drill = paused.on && slice_starts(slice_cstr(paused.reason), SLICE(PAUSED_BY_RESTORE));
    if (in_use != 0) {
        r = advance(&p, JOB_STATE(job, struct schedule), asked, e);
    }
    /* The guard reports damaged parts, which cannot be counted. */
    if (s->failed && s->target->embedded && guard_is_damage(s->result.code, SLICE("store/"))) {
        guard_suspect();
        r = guard_has_lost_events() ? 0 : r;
    }
    if (r == 0) {
        reconcile_requests.done = asked;
        r = s->failed ? 0 : repairs_purge_project(&p, e);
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
