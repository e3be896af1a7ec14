/* project_recovery: puts one project's events back from the table in which `engine recover` has
 * staged a backup. The destination is the embedded engine or an external ClickHouse. */
#ifndef GUARD_PROJECT_RECOVERY_H
#define GUARD_PROJECT_RECOVERY_H

#include "events/clickhouse/clickhouse.h"
#include "events/parts/guard.h"

/* The project's events that were queued or quarantined in the backup, without their content. */
#define RECOVERY_QUEUED RECOVERY_DATABASE ".queued"
/* The corrections that a restore had undone before the backup was made. */
#define RECOVERY_UNDONE RECOVERY_DATABASE ".undone"
#define RECOVERY_CREATE_UNDONE                    \
    "CREATE TABLE IF NOT EXISTS " RECOVERY_UNDONE \
    " (uuid UUID, revision UInt64) ENGINE = Join(ANY, LEFT, uuid)"

/* Each of the first three includes those before it. The last counts RECOVERY_QUEUED instead. */
enum recovery_step { RECOVERY_CHECK, RECOVERY_COUNT, RECOVERY_INSERT, RECOVERY_COUNT_QUEUED };

struct project_recovery {
    enum recovery_step step;
    struct slice project; /* in the backup */
    struct slice into;    /* empty: the same project */
    int64_t from_ms, until_ms;
    /* The results. */
    int64_t into_id;
    uint64_t missing, present, suppressed;
};

/* Blocks. ERR_NOT_FOUND: there is no project to insert into. ERR_CONFLICT: the operator must do
 * something first. After any failure it can be repeated. */
int project_recovery_run(struct project_recovery *request, const struct clickhouse_options *target,
                         struct sqlite3 *db, const atomic_bool *cancel, struct err *e) MUST_CHECK;

#endif
