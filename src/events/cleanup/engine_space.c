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

/* The sizes, and one table that has the usual lifetime. */
#define TABLES_SQL                                                                           \
    "SELECT ifNull(max(total_bytes), 0) AS bytes, ifNull(sum(total_bytes), 0) AS all_bytes," \
    " minIf(name, name IN ('" EVENTS_TABLE "', '" NEXT_TABLE "', '" PERSONS_TABLE            \
    "', '" PERSON_IDS_TABLE "') AND match(engine_full, '" USUAL_LIFETIME "(,|$)')) AS found" \
    " FROM system.tables WHERE database = '" EVENTS_DATABASE "'"

int engine_space_step(struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;
    struct disk_reserve reserve;

    (void)e;
    disk_reserve_read(&reserve);
    s->timeout_ms = TIMEOUT_MS;
    while (script_run(s, TABLES_SQL)) {
        char table[32];

        disk_reserve_set_table_bytes((uint64_t)script_column(s, "bytes"));
        metric_set(METRIC_ENGINE_BYTES, (uint64_t)script_column(s, "all_bytes"));
        if (!script_text(s, "found", table, sizeof table) || table[0] == '\0') {
            break;
        }
        script_run(s, "ALTER TABLE " EVENTS_DATABASE ".%s RESET SETTING old_parts_lifetime", table);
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
