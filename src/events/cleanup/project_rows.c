/* ALTER TABLE ... DELETE runs in the background and is polled, because waiting for it would hold up
 * other projects' inserts on the embedded engine. Only a count of zero is taken as proof, and
 * for replicated tables also a mutation that every replica has finished. */
#include "events/cleanup/project_rows.h"

#include <stdio.h>
#include <sys/param.h>

#include "events/clickhouse/clickhouse_internal.h"
#include "events/clickhouse/statement.h"
#include "events/query_table/query_table.h"
#include "events/schema/activity_schema.h"
#include "events/schema/persons_schema.h"
#include "os/os.h"

/* Every ClickHouse table with a `project` column. Add new tables here, after any that feed them.
 * A table that does not exist is skipped. */
static const char *const project_tables[] = {
    EVENTS_TABLE,
    QUERY_TABLE,
    PERSONS_TABLE,
    PERSON_IDS_TABLE,
};

#define SLOW_NS              (UINT64_C(60) * 1000000000)
#define REPEAT_NS            (10 * SLOW_NS)
#define CODE_UNKNOWN_TABLE   60
#define CONFIRM_MS           30000
#define CONFIRM_PAUSE_MAX_NS (30 * SLOW_NS)

struct session {
    const struct clickhouse_options *target;
    const atomic_bool *cancel;
    struct clickhouse *connection;
    struct buf sql, row;
    struct sink_result result;
    unsigned timeout_ms;
    bool replicated;
};

/* Runs s->sql and clears it. Returns 1 if the result's column n is positive, 0, or an error. */
static int run(struct session *s, struct err *e)
{
    const struct statement statement = {.sql = &s->sql,
                                        .output = &s->row,
                                        .timeout_ms = s->timeout_ms,
                                        .cancel = s->cancel,
                                        .connection = &s->connection};

    buf_clear(&s->row);
    bool done = statement_run(s->target, &statement, &s->result);
    buf_clear(&s->sql);
    if (!done) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "%s", s->result.text);
    }
    s->replicated = s->replicated || (s->connection != NULL && s->connection->replicated);
    return statement_number(buf_slice(&s->row), "n") > 0;
}

/* An insert can still be running after a timeout or a crash on our side. */
static int find_earlier_inserts(struct session *s, uint64_t quiet_since_ns, struct err *e)
{
    buf_printf(&s->sql,
               "SELECT count() AS n FROM system.processes WHERE user = currentUser()"
               " AND startsWith(replaceAll(query, '`', ''), 'INSERT INTO %s.')"
               " AND elapsed * 1e9 >= %llu",
               s->target->database, (unsigned long long)(os_clock_mono_ns() - quiet_since_ns));
    int r = run(s, e);
    if (r < 0 && s->result.code == CODE_ACCESS_DENIED) {
        return err_set(e, r, "the ClickHouse user needs SELECT on system.processes");
    }
    return r;
}

static int run_delete(struct session *s, const char *table, const char *project, int sync,
                      struct err *e)
{
    buf_printf(&s->sql, "ALTER TABLE " EVENTS_DATABASE ".%s DELETE WHERE project = ", table);
    statement_put_string(&s->sql, slice_cstr(project));
    buf_printf(&s->sql, DISCARD_SUMMARIES " SETTINGS mutations_sync = %d", sync);
    return run(s, e);
}

static int delete_from(struct session *s, struct project_rows *state, const char *table,
                       const char *project, struct err *e)
{
    bool ours = state->table == table && strcmp(state->project, project) == 0;

    buf_printf(&s->sql, "SELECT count() AS n FROM " EVENTS_DATABASE ".%s WHERE project = ", table);
    statement_put_string(&s->sql, slice_cstr(project));
    buf_put_cstr(&s->sql, " SETTINGS final = 0");
    int r = run(s, e);
    if (r == 0 && ours) {
        state->table = NULL;
    }
    if (r <= 0) {
        return s->result.code == CODE_UNKNOWN_TABLE && strcmp(table, EVENTS_TABLE) != 0 ? 0 : r;
    }
    uint64_t waited_ns = os_clock_mono_ns() - state->started_ns;
    if (state->table != NULL && waited_ns < REPEAT_NS) {
        return waited_ns < SLOW_NS
                   ? 1
                   : err_set(e, ERR_ENGINE_UNAVAILABLE,
                             "ClickHouse has not finished deleting from %s", state->table);
    }
    r = run_delete(s, table, project, 0, e);
    if (r < 0) {
        return r;
    }
    state->table = table;
    state->started_ns = os_clock_mono_ns();
    (void)snprintf(state->project, sizeof state->project, "%s", project);
    return 1;
}

/* A count covers one replica. Each replica runs mutations in order, so one more that waits for all
 * of them proves the rest. A failed attempt stays in every replica's queue, which ClickHouse
 * limits, so the pause between attempts doubles. */
static int confirm_on_replicas(struct session *s, struct project_rows *state, const char *project,
                               struct err *e)
{
    if (os_clock_mono_ns() >= state->next_confirmation_ns) {
        int r = 0;

        s->timeout_ms = CONFIRM_MS;
        for (size_t i = 0; r == 0 && i < sizeof project_tables / sizeof *project_tables; i++) {
            r = run_delete(s, project_tables[i], project, 2, e);
            r = r < 0 && s->result.code == CODE_UNKNOWN_TABLE && i != 0 ? 0 : r;
        }
        if (r == 0) {
            state->unconfirmed_since_ns = 0;
            return 0;
        }
        uint64_t now_ns = os_clock_mono_ns();
        if (state->unconfirmed_since_ns == 0) {
            state->unconfirmed_since_ns = now_ns;
        }
        state->next_confirmation_ns =
            now_ns + MIN(now_ns - state->unconfirmed_since_ns, CONFIRM_PAUSE_MAX_NS);
        (void)snprintf(state->unconfirmed, sizeof state->unconfirmed, "%.99s", s->result.text);
    }
    return err_set(e, ERR_ENGINE_UNAVAILABLE,
                   "not every replica has finished deleting; see system.mutations on each: %s",
                   state->unconfirmed);
}

int project_rows_delete(struct project_rows *state, const struct clickhouse_options *target,
                        const char *project, const atomic_bool *cancel, struct err *e)
{
    struct session s = {.target = target, .cancel = cancel};
    /* The embedded engine has no system.processes, and ends together with the server. */
    int r = target->embedded ? 0 : find_earlier_inserts(&s, state->quiet_since_ns, e);

    for (size_t i = 0; r == 0 && i < sizeof project_tables / sizeof *project_tables; i++) {
        bool cancelled = strcmp(project_tables[i], QUERY_TABLE) == 0 &&
                         !query_table_wait_for_copy(target->query_table, cancel);

        r = cancelled ? 1 : delete_from(&s, state, project_tables[i], project, e);
    }
    if (r == 0 && s.replicated) {
        r = confirm_on_replicas(&s, state, project, e);
    }
    clickhouse_free(s.connection);
    buf_free(&s.sql);
    buf_free(&s.row);
    return r;
}
