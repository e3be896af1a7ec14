/* guard: watches the embedded engine's data inside the server. It reports lost events as a problem,
 * and refills the tables that are copies. docs/internals/engine-guard.md explains the design. */
#ifndef GUARD_GUARD_H
#define GUARD_GUARD_H

#include "events/clickhouse/clickhouse.h"
#include "events/parts/parts.h"
#include "worker/job.h"

#define RECOVERY_DATABASE "recovery" /* `engine recover` attaches a backup's parts here */
#define RECOVERY_TABLE    "events"
#define STAGED            RECOVERY_DATABASE "." RECOVERY_TABLE
#define RECOVERY_DIR      "recovery" /* in DATA: its own engine, if the server has none */

/* ---- event loop ---- */

/* Call it before the engine starts: a merge could hide a missing part. Failures are retried. */
void guard_open(const char *data, struct store *store);
/* Call it instead when events go to an external server, so that engine/ may be removed. */
void guard_retire(const char *data);
/* Call it after query_table_open, and before any job starts. */
void guard_attach(struct clickhouse_options *target);
job_step_fn guard_step;
/* Cancels its work. Close it after the engine has ended. */
void guard_stop(void);
void guard_close(void);

/* ---- any thread ---- */

/* True while rows from a backup are inserted, into the engine or an external server. Deletions and
 * erasures wait for it (hold.h), so a recovery either sees them or precedes them. */
extern atomic_bool guard_recovering;
/* Sets it, and the caller clears it. ERR_CONFLICT if it is set. */
int guard_begin_recovery(struct err *e) MUST_CHECK;
/* True if ClickHouse's error means that stored data is unreadable. */
bool guard_is_damage(int code, struct slice message);
/* Has all parts checked soon. */
void guard_suspect(void);
bool guard_has_lost_events(void);
/* True, once, when the person tables must be filled again. */
bool guard_take_persons_stale(void);

/* ---- other threads; these block, and return ERR_CONFLICT without an embedded engine ---- */

/* Saves the inventory, and counts the table's parts in it. During a loss, all parts are needed. */
int guard_count_needed_parts(enum engine_table table, int64_t *count, struct err *e) MUST_CHECK;

struct guard_report {
    uint64_t parts, lost_parts; /* of events_v2 */
};
int guard_check(struct guard_report *out, struct err *e) MUST_CHECK;
/* Inserts the rows of the recovery table, apart from deleted ones, and drops it. `complete` names
 * the lost parts whose rows are all there, each as " TABLE_UUID/PART ". If it is NULL, there is no
 * such table and all losses are accepted. Either way, readable rows are kept. */
int guard_settle(struct sqlite3 *db, const char *complete, struct guard_report *out,
                 struct err *e) MUST_CHECK;

#endif
