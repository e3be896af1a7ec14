/* What an external ClickHouse adds to the query table: consent, rights, and advice where either is
 * missing. The consent is kept in ClickHouse, and every table check reports it. */
#include <stdio.h>

#include "base/problem.h"
#include "events/clickhouse/clickhouse_ddl.h"
#include "events/clickhouse/shard_views.h"
#include "events/table/query_table_internal.h"
#include "os/os.h"

#define SUBJECT_BYTES   48
#define LARGE_ROWS      500000 /* reports take seconds from here on */
#define RIGHTS_RETRY_NS (60 * NS_PER_S)
#define RIGHTS          "the rights listed in docs/operations/clickhouse.md"
/* CREATE OR REPLACE VIEW needs all of these. */
#define VIEW_RIGHTS "SELECT, INSERT, CREATE TABLE, CREATE VIEW, DROP TABLE, DROP VIEW"

static const struct problem_kind unused = {
    .code = "query_table_unused",
    .title = "Queries are slow without time order or the property columns",
    .remedy = "As the detail says, set `query_table` to `on`, grant rights, free disk space, "
              "migrate the table, or "
              "install the output of `tallyman clickhouse readers`. To do without, set "
              "`query_table` to `off`."};

static const struct problem_kind kept = {
    .code = "query_table_unused",
    .title = "An unused table is kept, because dropping it could lose events",
    .remedy = "Do what the detail says, or drop the table if you need nothing in it. See \"Kept "
              "tables\" in docs/operations/table-migration.md."};

/* Each shard has problems of its own. */
static const char *subject(const struct query_table *t, const char *what, char out[SUBJECT_BYTES])
{
    (void)snprintf(out, SUBJECT_BYTES, "%s%s%s", what, t->subject[0] != '\0' ? " on " : "",
                   t->subject);
    return out;
}
#define SUBJECT(t, what) subject(t, what, (char[SUBJECT_BYTES]){0})

static void enable(struct query_table *t)
{
    if (!atomic_exchange(&t->enabled, true)) {
        t->state = TABLE_STARTING;
        job_wake(JOB_QUERY_TABLE);
    }
    problem_clear(&unused, SUBJECT(t, "query_table"));
}

void query_table_note_check(struct query_table *t, struct slice description)
{
    if (clickhouse_is_replicated(description)) { /* reports can precede the job's first step */
        uint64_t none = 0; /* the previous run may have inserted a moment ago */

        (void)atomic_compare_exchange_strong(&t->events.replicated_insert_ns, &none,
                                             os_clock_mono_ns());
        t->replicated = true;
    }
    t->events.sorted = statement_number(description, "sorted") != 0;
    if (!t->automatic) {
        return;
    }
    t->large = statement_number(description, "rows") >= LARGE_ROWS;
    if (statement_number(description, "in_use") != 0) {
        enable(t);
    } else if (statement_number(description, "consent") != 0) {
        if (!atomic_exchange(&t->consent, true)) {
            job_wake(JOB_QUERY_TABLE);
        }
    } else if (t->large && !t->enabled) {
        problem_raise(&unused, SUBJECT(t, "query_table"),
                      "Tallyman did not create this database, so it sorts " EVENTS_TABLE
                      " by time only if query_table is on");
    }
}

void query_table_note_unsorted(const struct query_table *t, const char *reason)
{
    if (reason != NULL) {
        problem_raise(&unused, SUBJECT(t, EVENTS_TABLE), "%s", reason);
    } else {
        problem_clear(&unused, SUBJECT(t, EVENTS_TABLE));
    }
}

void query_table_note_kept(struct query_table *t, const char *table, const char *reason)
{
    leftover_of(t, table)->kept = reason != NULL;
    if (reason != NULL) {
        problem_raise(&kept, SUBJECT(t, table), "%s", reason);
    } else {
        problem_clear(&kept, SUBJECT(t, table));
    }
}

void query_table_check_rights(struct script *s)
{
    struct query_table *t = table_of(s);

    script_run(s, "CHECK GRANT " VIEW_RIGHTS " ON q.*, " VIEW_RIGHTS ", ALTER TABLE, "
                  "TRUNCATE, OPTIMIZE ON " EVENTS_DATABASE ".*");
    if (s->failed && (s->hold != HOLD_NONE || !script_allow(s, CODE_SYNTAX_ERROR))) {
        return;
    }
    if (script_column(s, "result") != 0) {
        enable(t);
    } else if (t->large) {
        problem_raise(&unused, SUBJECT(t, "query_table"),
                      "grant clickhouse_user " RIGHTS "; before ClickHouse 24.11, also set "
                      "query_table to on");
    }
}

/* Each row is then merged fewer times, as on the embedded engine. Older servers lack the
 * setting, so it is not in the table's definition. A refusal only costs CPU time. */
static void widen_merges(struct script *s)
{
    if (s->failed || table_of(s)->replicated) {
        return;
    }
    if (query_table_send(s, "{{has default merges}}", NULL) && script_column(s, "n") != 0) {
        script_run(s, "ALTER TABLE " TABLE_NAME " MODIFY SETTING merge_selector_base = 10");
    }
    if (s->failed && s->result.code != 0) {
        script_recover(s);
    }
}

bool query_table_prepare_columns(struct script *s)
{
    struct column_work *w = &table_of(s)->columns;

    if (w->denied && os_clock_mono_ns() < w->retry_ns) {
        return false;
    }
    if (!w->has_views) {
        w->has_views = clickhouse_create_missing(s, true);
        w->creation = s->result;
        shard_views_update(s);
        widen_merges(s);
    }
    return true;
}

void query_table_conclude_columns(struct script *s)
{
    struct column_work *w = &table_of(s)->columns;
    bool failed = s->failed;

    if (!script_allow(s, CODE_ACCESS_DENIED)) {
        return;
    }
    w->denied = failed || !w->has_views;
    w->retry_ns = os_clock_mono_ns() + RIGHTS_RETRY_NS;
    if (w->denied) {
        const char *cause = w->has_views ? s->result.text : w->creation.text;

        problem_raise(&unused, SUBJECT(table_of(s), "columns"),
                      "for property columns, grant clickhouse_user " RIGHTS "%s%s",
                      cause[0] != '\0' ? "; " : "", cause);
    } else {
        problem_clear(&unused, SUBJECT(table_of(s), "columns"));
    }
}

void query_table_note_reader(const struct query_table *t, const char *who, bool denied)
{
    if (denied && query_table_has_columns(t)) {
        problem_raise(&unused, who,
                      "a reader may not read the property columns; install the output of "
                      "`tallyman clickhouse readers` again");
    } else {
        problem_clear(&unused, who);
    }
}
