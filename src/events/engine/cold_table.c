/* Brings events_v2 in line with the cold tier's settings. Each step checks whether it is needed, so
 * the next start completes what a crash interrupted. */
#include <inttypes.h>
#include <stdio.h>

#include "events/engine/boot.h"
#include "events/engine/cold.h"
#include "events/engine/files.h"
#include "events/schema/events_schema.h"
#include "os/os.h"

#define ALTER "ALTER TABLE " EVENTS_DATABASE "." EVENTS_TABLE " "
#define FIND(table)                                                     \
    "SELECT 1 FROM system." table " WHERE database = '" EVENTS_DATABASE \
    "' AND table = '" EVENTS_TABLE "' AND "
#define SQL_BYTES 1024

static int check_table(struct engine *engine, struct err *e)
{
    int r =
        boot_has_rows(engine,
                      FIND("tables") "replaceRegexpOne(engine_full, $$\\Q" COLD_TTL_START
                                     "\\E\\d+\\Q" COLD_TTL_END " SETTINGS\\E$$, '') LIKE '% TTL %'",
                      e);

    if (r == 1) {
        return err_set(e, ERR_CONFLICT, EVENTS_TABLE " has a TTL that the tier would replace");
    }
    return r;
}

static int remove_empty_directories(void *parent, const char *name)
{
    char path[512];

    if ((size_t)snprintf(path, sizeof path, "%s/%s", (const char *)parent, name) < sizeof path &&
        os_list(path, remove_empty_directories, path) == 0) {
        (void)os_rmdir(path);
    }
    return 0;
}

static int set_policy(struct engine *engine, struct err *e)
{
    char engine_dir[] = "..";
    int r = boot_has_rows(engine, FIND("tables") "storage_policy != 'tiered'", e);

    if (r != 1) {
        return r;
    }
    /* ClickHouse refuses the policy if an interrupted attempt left the table's directory behind. */
    (void)remove_empty_directories(engine_dir, COLD_TABLES_DIR);
    return boot_statement(engine, ALTER "MODIFY SETTING " COLD_SETTINGS, NULL, e);
}

static int set_ttl(struct engine *engine, uint64_t days, struct err *e)
{
    char query[SQL_BYTES], sql[SQL_BYTES];

    (void)snprintf(query, sizeof query,
                   FIND("tables") "position(engine_full, '" COLD_TTL_START "%" PRIu64 ")') = 0",
                   days);
    (void)snprintf(sql, sizeof sql,
                   ALTER "MODIFY " COLD_TTL_START "%" PRIu64 COLD_TTL_END
                         " SETTINGS materialize_ttl_after_modify = 0",
                   days);
    return boot_run_if(engine, query, sql, e);
}

/* A part moves only if it stores its expiry time under the current TTL. */
static int update_parts(struct engine *engine, uint64_t days, struct err *e)
{
    char query[SQL_BYTES];
    int r = boot_has_rows(engine,
                          FIND("mutations") "NOT is_done AND command LIKE '%MATERIALIZE TTL%'", e);

    if (r != 0) {
        return r == 1 ? 0 : r;
    }
    (void)snprintf(query, sizeof query,
                   FIND("parts") "active AND rows > 0 AND disk_name = 'default' AND NOT match("
                                 "toString(move_ttl_info.expression), 'Day[(]%" PRIu64 "[)_]')",
                   days);
    return boot_run_if(engine, query, ALTER "MATERIALIZE TTL SETTINGS mutations_sync = 0", e);
}

static int alter_table(struct cold *c, struct engine *engine, struct err *e)
{
    int r = check_table(engine, e);

    /* A table that is tiered already keeps a TTL that its owner has set since. */
    if (r == ERR_CONFLICT && c->state == COLD_IN_USE) {
        return 0;
    }
    r = r != 0 ? r : cold_claim(c, e);
    r = r != 0 ? r : set_policy(engine, e);
    /* The policy must be durable before a part moves. */
    r = r != 0 ? r : files_sync_names(e);
    r = r != 0 ? r : set_ttl(engine, c->after_days, e);
    return r != 0 ? r : update_parts(engine, c->after_days, e);
}

void cold_alter_table(struct cold *c, struct engine *engine)
{
    struct err why = {0}, outage = {0};

    if (c->outage.code != 0 || alter_table(c, engine, &why) == 0) {
        return;
    }
    if (cold_check(c, COLD_CHECK_WRITE, &outage) != 0) {
        c->outage = outage;
    } else {
        c->setup_error = why;
    }
}
