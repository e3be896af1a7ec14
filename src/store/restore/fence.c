/* Several guards depend on the reason `restored`, so every pipeline gets it. An earlier reason goes
 * into `error`, which every schema has, `pipeline show` prints, and only resuming clears. */
#include "store/restore/fence.h"

#include <errno.h>
#include <stdio.h>

#include "os/os.h"
#include "store/pipelines/pipelines.h"
#include "store/sql_parts.h"

SQL_FILE(fence_sql, "src/store/restore/fence.sql");

static const struct sql_value values[] = {
    {"restored", .sql = "'" PAUSED_RESTORED "'"},
    {"grant revoked", .sql = "'" PAUSED_GRANT_REVOKED "'"},
    {"paused earlier", .sql = "'" PAUSED_EARLIER "'"},
    {"earlier pause", .sql = PIPELINE_EARLIER_PAUSE},
    {"grant holds", .sql = PIPELINE_GRANT_HOLDS},
    {0},
};
static const struct sql_scope scope = {fence_sql, values, NULL};

/* A backup copies delivery.sqlite first, so a cursor on its feed can be ahead of the restored feed,
 * which will give those numbers to other files. For the format, see
 * pipeline/source_artifacts.c. */
static int rewind_to_feed(struct sqlite3 *db, const char *data, struct err *e)
{
    char path[4400];
    struct os_stat st;

    (void)snprintf(path, sizeof path, "%s/delivery.sqlite", data);
    if (os_stat(path, &st) == -ENOENT) {
        return 0;
    }
    int r = sql_run(db, "ATTACH ?1 AS files", SQL_ARGS(SQL_CSTR(path)), e);
    if (r != 0) {
        return r;
    }
    return db_exec(
        db,
        "UPDATE pipelines SET cursor = min(cursor, printf('%s-%012d-99999999', f.id, last))"
        " FROM files.feed f WHERE source = 'artifacts' AND substr(cursor, 1, 16) = f.id;"
        "UPDATE webhooks SET batch_end = ''"
        " WHERE pipeline IN (SELECT id FROM pipelines WHERE source = 'artifacts');"
        "DETACH files",
        e);
}

/* Returns 1, 0 if the schema has no pipelines, or an error. */
static int record_pauses(struct sqlite3 *db, const char *statement, struct err *e)
{
    int64_t found;
    int r =
        db_number(db, "SELECT 1 FROM main.sqlite_master WHERE name = 'pipelines'", 0, &found, e);

    if (r != 0 || found == 0) {
        return r;
    }
    r = sql_parts_run(db, &scope, statement, NULL, e);
    r = r != 0 ? r : sql_parts_run(db, &scope, "{{record revoked keys}}", NULL, e);
    return r != 0 ? r : 1;
}

int pipelines_fence(struct sqlite3 *db, const char *data, struct err *e)
{
    int64_t found;
    int r = record_pauses(db, "{{pause all}}", e);

    if (r != 1) {
        return r;
    }
    r = db_number(db, "SELECT 1 FROM pipelines WHERE source = 'artifacts'", 0, &found, e);
    return r != 0 || found == 0 ? r : rewind_to_feed(db, data, e);
}

int pipelines_carry_pauses(struct sqlite3 *db, struct err *e)
{
    int r = record_pauses(db, "{{record later pauses}}", e);

    return r < 0 ? r : 0;
}
