/* Tables are created with the old_parts_lifetime that any ClickHouse needs. The embedded engine can
 * do with its own, much shorter default (engine/part_sync.h), so the table's setting is removed.
 * Any other value is the operator's, and is left alone. */
#include "events/cleanup/engine_space.h"

#include "base/metrics.h"
#include "events/clickhouse/statement.h"
#include "events/schema/persons_schema.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define USUAL_LIFETIME "old_parts_lifetime = 480" /* as in DURABLE_SETTINGS */
#define STEP_MS        1000u
#define TIMEOUT_MS     5000u

static const char *const tables[] = {EVENTS_TABLE, QUERY_TABLE, PERSONS_TABLE, PERSON_IDS_TABLE};

struct session {
    const struct clickhouse_options *target;
    const atomic_bool *cancel;
    struct clickhouse *connection;
    struct buf sql, rows;
};

/* Runs s->sql and clears it. */
static bool run(struct session *s)
{
    struct sink_result result = {0};
    const struct statement statement = {.sql = &s->sql,
                                        .output = &s->rows,
                                        .timeout_ms = TIMEOUT_MS,
                                        .cancel = s->cancel,
                                        .connection = &s->connection};

    buf_clear(&s->rows);
    bool done = statement_run(s->target, &statement, &result);
    buf_clear(&s->sql);
    return done;
}

/* Reports the tables' sizes, and finds those with the setting `from`: bit i is tables[i]. */
static bool read_tables(struct session *s, const char *from, int64_t *found)
{
    buf_put_cstr(&s->sql, "SELECT ifNull(max(total_bytes), 0) AS bytes, sumIf(0");
    for (size_t i = 0; i < sizeof tables / sizeof *tables; i++) {
        buf_printf(&s->sql, " + (name = '%s') * %u", tables[i], 1u << i);
    }
    buf_printf(&s->sql,
               ", match(engine_full, '%s(,|$)')) AS found, ifNull(sum(total_bytes), 0) AS all_bytes"
               " FROM system.tables"
               " WHERE database = '" EVENTS_DATABASE "'",
               from);
    if (!run(s)) {
        return false;
    }
    disk_reserve_set_table_bytes((uint64_t)statement_number(buf_slice(&s->rows), "bytes"));
    metric_set(METRIC_ENGINE_BYTES, (uint64_t)statement_number(buf_slice(&s->rows), "all_bytes"));
    *found = statement_number(buf_slice(&s->rows), "found");
    return true;
}

static bool reset_lifetimes(struct session *s)
{
    int64_t found = 0;
    bool done = read_tables(s, USUAL_LIFETIME, &found);

    for (size_t i = 0; i < sizeof tables / sizeof *tables; i++) {
        if (((uint64_t)found >> i & 1u) != 0) {
            buf_printf(&s->sql,
                       "ALTER TABLE " EVENTS_DATABASE ".%s RESET SETTING old_parts_lifetime",
                       tables[i]);
            done = run(s) && done;
        }
    }
    return done;
}

uint64_t engine_space_step(struct worker *worker, void *ctx)
{
    struct engine_space *space = ctx;
    struct session s = {.target = space->target, .cancel = worker_cancel(worker)};
    struct disk_reserve reserve;
    uint64_t now_ns = os_clock_mono_ns();

    if (now_ns < space->due_ns) {
        return STEP_MS;
    }
    disk_reserve_read(&reserve);
    /* A failure means that the engine is down or the disk is full. Both are reported elsewhere. */
    if (reset_lifetimes(&s)) {
        space->due_ns = now_ns + (reserve.near ? 2 : 30) * NS_PER_S;
    } else if (reserve.reached) {
        disk_reserve_release(); /* the engine needs a little space to give any back */
    }
    clickhouse_free(s.connection);
    buf_free(&s.sql);
    buf_free(&s.rows);
    return STEP_MS;
}
