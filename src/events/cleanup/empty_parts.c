/* Has the embedded engine remove the empty parts that a retention leaves. DROP PART would only
 * replace them with other empty parts, so `remove_empty_parts` is turned on for a few seconds.
 * docs/internals/engine-guard.md explains why that is safe. */
#include "events/cleanup/cleanup.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/parts/guard.h"
#include "events/schema/property_schema.h"
#include "events/table/query_table.h"
#include "events/table/removal.h"
#include "os/os.h"

#define POLL_MS 500
#define WAIT_NS (60 * NS_PER_S) /* parts that are still in use are left for the next check */

/* Returns 1 if the engine has parts that the guard does not expect, 0 if not, or an error. */
static int has_empty_parts(struct script *s, enum engine_table table, struct err *e)
{
    int64_t needed = 0;
    int64_t active = script_count(s,
                                  "SELECT active_parts AS n FROM system.tables"
                                  " WHERE database = '" EVENTS_DATABASE "' AND name = '%s'",
                                  engine_table_names[table]);
    int r = s->failed ? script_error(s, "", e) : guard_count_needed_parts(table, &needed, e);

    return r != 0 ? r : active > needed;
}

static void start_removal(struct script *s, const char *table)
{
    (void)removal_run(
        s, &(struct removal){{.reason = REMOVAL_RETENTION}, REMOVE_EMPTY_PARTS, .table = table});
}

static int remove_parts(struct script *s, struct err *e)
{
    /* The guard does not need the session table's empty parts, so its setting stays on. */
    if (has_empty_parts(s, ENGINE_SESSIONS, e) == 1) {
        start_removal(s, SESSIONS_TABLE);
    }
    int r = has_empty_parts(s, ENGINE_EVENTS, e);
    /* An empty part also shows the check that the operator has dropped a partition. */
    if (r != 1 || (r = reconcile_now(RECONCILE_CHANGES, s->cancel, e)) != 0 ||
        (r = has_empty_parts(s, ENGINE_EVENTS, e)) != 1) {
        return r;
    }
    start_removal(s, EVENTS_TABLE);
    for (uint64_t end_ns = os_clock_mono_ns() + WAIT_NS; r == 1 && os_clock_mono_ns() < end_ns;) {
        (void)os_poll(NULL, 0, POLL_MS);
        r = has_empty_parts(s, ENGINE_EVENTS, e);
    }
    return r;
}

int empty_parts_remove(struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;
    struct script reset = {.target = s->target, .cancel = s->cancel}; /* no pause holds it */

    /* The guard cannot tell whether a part in the cold tier is empty. */
    if (!s->target->embedded || job->env->tiered || !scans_by_time(s->target)) {
        return 0;
    }
    int r = hold_of(s->target, USE_LAST_SPACE) == HOLD_NONE ? remove_parts(s, e) : 0;
    if (script_count(&reset, REMOVES_EMPTY_PARTS) != 0) {
        script_run(&reset, KEEP_EMPTY_PARTS);
    }
    script_end(&reset);
    return r < 0 ? r : script_error(&reset, "", e);
}
