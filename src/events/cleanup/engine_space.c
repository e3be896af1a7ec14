/* The job that sizes the disk reserve for the embedded engine, and lets the engine remove replaced
 * parts early. It changes no rows, so it also runs while deliveries are paused.
 *
 * An older table has the old_parts_lifetime that any ClickHouse needs. The embedded engine can do
 * with its own, much shorter default (engine/part_sync.h), so the table's setting is removed.
 * Any other value is the operator's, and is left alone. */
#include "base/metrics.h"
#include "events/cleanup/cleanup.h"
#include "events/clickhouse/script.h"
#include "events/schema/persons_schema.h"
#include "store/disk_reserve.h"

#define USUAL_LIFETIME "old_parts_lifetime = 480" /* as in PART_LIFETIME */
#define RETRY_MS       1000u
#define NEAR_FULL_MS   2000u
#define TIMEOUT_MS     5000u

static const char *const tables[] = {EVENTS_TABLE, NEXT_TABLE, PERSONS_TABLE, PERSON_IDS_TABLE};

/* Reports the tables' sizes, and returns those with the usual lifetime: bit i is tables[i]. */
static uint64_t read_tables(struct script *s)
{
    buf_put_cstr(&s->sql, "SELECT ifNull(max(total_bytes), 0) AS bytes, sumIf(0");
    for (size_t i = 0; i < sizeof tables / sizeof *tables; i++) {
        buf_printf(&s->sql, " + (name = '%s') * %u", tables[i], 1u << i);
    }
    buf_put_cstr(&s->sql, ", match(engine_full, '" USUAL_LIFETIME "(,|$)')) AS found,"
                          " ifNull(sum(total_bytes), 0) AS all_bytes"
                          " FROM system.tables WHERE database = '" EVENTS_DATABASE "'");
    if (script_send(s)) {
        disk_reserve_set_table_bytes((uint64_t)script_column(s, "bytes"));
        metric_set(METRIC_ENGINE_BYTES, (uint64_t)script_column(s, "all_bytes"));
    }
    return (uint64_t)script_column(s, "found");
}

int engine_space_step(struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;
    struct disk_reserve reserve;

    (void)e;
    disk_reserve_read(&reserve);
    s->timeout_ms = TIMEOUT_MS;
    uint64_t found = read_tables(s);
    for (size_t i = 0; i < sizeof tables / sizeof *tables; i++) {
        if ((found >> i & 1u) != 0) {
            script_run(s, "ALTER TABLE " EVENTS_DATABASE ".%s RESET SETTING old_parts_lifetime",
                       tables[i]);
        }
    }
    /* A failure means that the engine is down or the disk is full. Both are reported elsewhere. */
    if (s->failed && reserve.reached) {
        disk_reserve_release(); /* the engine needs a little space to give any back */
    }
    if (s->failed || reserve.near) {
        job->next_ms = s->failed ? RETRY_MS : NEAR_FULL_MS;
    }
    return 0;
}
