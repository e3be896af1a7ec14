/* boot: from files to an engine that may be asked.
 *
 *   1. the first connection starts the engine on DIR/data, and has the role `writer`
 *   2. database, table and view are made when they are missing (base/events_schema.h)
 *   3. system tables are dropped but for those that drop_list keeps: the others tell of
 *      other projects' queries and parts; so are the information schemas. They are in memory and
 *      come back with each start
 *   4. the self-test, as a project that has no rows: every way to other rows must be closed, both
 *      by the engine's rights and by the gate
 *
 * A view of another version than VIEW_VERSION is replaced. Power failure: every statement of step 2
 * is idempotent, and made durable by ClickHouse before it answers (fsync_metadata); the next start
 * does it again. Answers: none. Stops: steps 1 to 3. A failed step 4 closes project queries and
 * leaves deliveries running. */
#include "events/engine/boot.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

#include "base/buf.h"
#include "base/ensure.h"
#include "base/log.h"
#include "base/text.h"
#include "events/engine/files.h"
#include "events/engine/run.h"
#include "events/engine/working_table.h"
#include "events/schema/code.h"
#include "events/schema/views.h"
#include "os/os.h"

#define VIEW_VERSION "tallyman view 4"

/* The engine's configuration has the lifetime of replaced parts (files.c). */
#undef PART_LIFETIME
#define PART_LIFETIME ""

static const char *const tables[] = {
    "CREATE DATABASE IF NOT EXISTS " EVENTS_DATABASE " ENGINE = Atomic",
    "CREATE TABLE IF NOT EXISTS " EVENTS_DATABASE "." PERSONS_TABLE PERSONS_DEFINITION,
    "CREATE TABLE IF NOT EXISTS " EVENTS_DATABASE "." PERSON_IDS_TABLE PERSON_IDS_DEFINITION,
    "CREATE DATABASE IF NOT EXISTS q ENGINE = Atomic",
};

#define CREATE_EVENTS "CREATE TABLE IF NOT EXISTS " EVENTS_DATABASE "." EVENTS_TABLE

#define PROPERTY_VIEW(name, create) \
    COMMENTED(PROPERTY_DATABASE, name, create, VIEW_VERSION " of " EVENTS_TABLE)
#define VIEW(name, list, table)           VERSIONED("q", name, EMBEDDED_VIEW(name, list, table))
#define VERSIONED(database, name, create) COMMENTED(database, name, create, VIEW_VERSION)
#define COMMENTED(database, name, create, comment)                                                 \
    {                                                                                              \
        "\n" database "." name " " comment "\n", "DROP VIEW IF EXISTS " database "." name " SYNC", \
            create " COMMENT '" comment "'"                                                        \
    }

struct view {
    const char *line, *drop, *create;
};

static const struct view views[] = {
    VIEW("events", EVENTS_VIEW_LIST, EVENTS_TABLE),
    VIEW("raw_events", RAW_EVENTS_VIEW_LIST, EVENTS_TABLE),
    VIEW("persons", PERSONS_VIEW_LIST, PERSONS_TABLE),
    VIEW("person_distinct_ids", PERSON_IDS_VIEW_LIST, PERSON_IDS_TABLE),
    VERSIONED("q", "person_events", EMBEDDED_PERSON_EVENTS("q", "")),
    COMMENTED("q", "sessions", EMBEDDED_DERIVED("sessions", "{{sessions}}"),
              VIEW_VERSION " " SESSIONS_VIEW_MARK),
    VERSIONED("q", "groups", EMBEDDED_DERIVED("groups", "{{groups}}")),
};

// clang-format off
#define CREATE_LINKS_VIEW                                               \
    "CREATE VIEW " PROPERTY_DATABASE "." LINKS_VIEW LINKS_VIEW_COLUMNS  \
    " DEFINER = viewer SQL SECURITY DEFINER AS "                        \
    ISOLATED_ROWS(EMBEDDED_STRICT, LINKS_VIEW_LIST, PERSON_IDS_TABLE, OWN_PROJECT)
// clang-format on

static const struct view property_views[] = {
    PROPERTY_VIEW("events", PROPERTY_EVENTS_VIEW),
    PROPERTY_VIEW(EVENT_PARTS_VIEW, "CREATE VIEW " PROPERTY_DATABASE "." EVENT_PARTS_VIEW
                                    " AS {{event parts from columns}}"),
    PROPERTY_VIEW(TIMELINE_NAME, TIMELINE_VIEW),
    PROPERTY_VIEW(LINKS_VIEW, CREATE_LINKS_VIEW),
    PROPERTY_VIEW("person_events", EMBEDDED_PERSON_EVENTS(PROPERTY_DATABASE, PLAIN_PROPERTIES)),
};

/* What stays of the system tables: nothing in them is about rows or other queries, except for
 * `processes`, which KILL QUERY needs, `merges`, which shows whether the engine is idle, and
 * `detached_parts`, which is read before a table is dropped. Their row policies fail any statement
 * of a project. */
static const char drop_list[] =
    "SELECT name FROM system.tables WHERE database = 'system' AND name NOT IN ("
    "'one', 'numbers', 'numbers_mt', 'zeros', 'zeros_mt', 'tables', 'columns', 'databases', "
    "'functions', 'table_functions', 'formats', 'data_type_families', 'processes', "
    "'merges', 'detached_parts')";

int boot_statement(struct engine *engine, const char *sql, struct buf *data, struct err *e)
{
    struct library_answer a;
    int r = 0;

    library_run(&engine->base, slice_cstr(sql), SLICE("TSVRaw"), NULL, &a);
    if (a.error.len != 0) {
        r = err_set(e, ERR_IO, "%.*s", (int)(a.error.len < 280 ? a.error.len : 280), a.error.ptr);
    } else if (data != NULL) {
        buf_put_slice(data, a.data);
        r = data->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the engine's response") : 0;
    }
    library_answer_free(&a);
    return r;
}

int boot_has_rows(struct engine *engine, const char *query, struct err *e)
{
    struct buf rows = {0};
    int r = boot_statement(engine, query, &rows, e);

    r = r != 0 ? r : rows.len != 0;
    buf_free(&rows);
    return r;
}

int boot_run_if(struct engine *engine, const char *query, const char *sql, struct err *e)
{
    int r = boot_has_rows(engine, query, e);

    return r == 1 ? boot_statement(engine, sql, NULL, e) : r;
}

/* Adds the index to a table that lacks it. Existing parts get it when they merge. Reads are correct
 * without it, so a failure, as on a full disk, only postpones this to the next start. */
static void add_event_id_index(struct engine *engine)
{
    struct err e = {0};
    int r = boot_run_if(engine,
                        "SELECT 1 FROM system.tables WHERE database = '" EVENTS_DATABASE
                        "' AND name = '" EVENTS_TABLE
                        "' AND position(create_table_query, '" EVENT_ID_INDEX "') = 0",
                        "ALTER TABLE " EVENTS_DATABASE "." EVENTS_TABLE " ADD " EVENT_ID_INDEX, &e);

    if (r != 0) {
        log_line(LOG_WARN, "engine", "cannot add the index on event_id: %s", e.text);
    }
}

/* Nobody reads these views yet. CREATE OR REPLACE would need an atomic exchange of two files. */
static int make_views(struct engine *engine, const struct view *list, size_t count, struct err *e)
{
    struct buf current = {0}, create = {0};

    buf_put_char(&current, '\n');
    int r = boot_statement(engine,
                           "SELECT concat(database, '.', name, ' ', comment) FROM system.tables "
                           "WHERE database IN ('q', '" PROPERTY_DATABASE "')",
                           &current, e);
    for (size_t i = 0; r == 0 && i < count; i++) {
        if (memmem(current.ptr, current.len, list[i].line, strlen(list[i].line)) == NULL) {
            buf_clear(&create);
            derived_put_line(&create, list[i].create, true);
            buf_put_char(&create, '\0');
            r = create.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a view")
                              : boot_statement(engine, list[i].drop, NULL, e);
            r = r != 0 ? r : boot_statement(engine, create.ptr, NULL, e);
        }
    }
    buf_free(&create);
    buf_free(&current);
    return r;
}

/* Queries are correct without these views, so a failure, as on a full disk, only postpones them. */
static void add_property_views(struct engine *engine)
{
    struct err e = {0};
    int r = boot_has_rows(engine, "SELECT 1 WHERE " IN_TIME_ORDER, &e);

    if (r == 1) {
        r = boot_statement(engine,
                           "CREATE DATABASE IF NOT EXISTS " PROPERTY_DATABASE " ENGINE = Atomic",
                           NULL, &e);
        r = r != 0 ? r
                   : make_views(engine, property_views,
                                sizeof property_views / sizeof *property_views, &e);
        engine->has_property_views = r == 0;
    }
    if (r != 0) {
        log_line(LOG_WARN, "engine", "cannot add the views of the property columns: %s", e.text);
    }
}

/* A crash or a backup can preserve the setting. A full disk must not stop the start, and the
 * retention tries again. */
static void keep_empty_parts(struct engine *engine)
{
    struct err e = {0};
    int r = boot_has_rows(engine, REMOVES_EMPTY_PARTS, &e);

    if (r < 0 || (r == 1 && boot_statement(engine, KEEP_EMPTY_PARTS, NULL, &e) != 0)) {
        log_line(LOG_WARN, "engine", "cannot reset remove_empty_parts: %s", e.text);
    }
}

static int make_tables(struct engine *engine, struct err *e)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < sizeof tables / sizeof *tables; i++) {
        r = boot_statement(engine, tables[i], NULL, e);
    }
    if (r == 0) {
        r = boot_statement(engine,
                           engine->uuid_order ? CREATE_EVENTS UUID_ORDER_DEFINITION
                                              : CREATE_EVENTS TIME_ORDER_DEFINITION,
                           NULL, e);
    }
    if (r == 0) {
        keep_empty_parts(engine);
        add_event_id_index(engine);
        r = make_views(engine, views, sizeof views / sizeof *views, e);
    }
    if (r == 0) {
        add_property_views(engine);
        working_table_prepare(engine);
    }
    return r;
}

/* Of engine->table_dirs, and after the start also of engine->base. */
static pthread_rwlock_t tables_lock = PTHREAD_RWLOCK_INITIALIZER;

static int find_tables(struct engine *engine, struct err *e)
{
    struct buf dirs = {0};
    int r = boot_statement(engine,
                           "SELECT data_paths[1] FROM system.tables WHERE database = "
                           "'" EVENTS_DATABASE "' AND name NOT LIKE '" SESSIONS_TABLE
                           "%' AND name NOT LIKE '" VISITS_TABLE
                           "%' AND engine LIKE '%MergeTree' ORDER BY name",
                           &dirs, e);

    if (r == 0 && dirs.len == 0) {
        r = err_set(e, ERR_IO, "the engine did not report the events table's path");
    }
    for (size_t i = 0; i < dirs.len; i++) {
        dirs.ptr[i] = dirs.ptr[i] == '\n' ? '\0' : dirs.ptr[i];
    }
    buf_free(r == 0 ? &engine->table_dirs : &dirs);
    engine->table_dirs = r == 0 ? dirs : engine->table_dirs;
    return r;
}

static int sync_dirs(const struct buf *dirs)
{
    int r = 0;

    for (size_t at = 0; r == 0 && at < dirs->len; at += strlen(dirs->ptr + at) + 1) {
        r = os_sync_dir(dirs->ptr + at);
    }
    return r;
}

int boot_sync_tables(struct engine *engine, struct err *e)
{
    ensure(pthread_rwlock_rdlock(&tables_lock) == 0);
    int r = sync_dirs(&engine->table_dirs);
    ensure(pthread_rwlock_unlock(&tables_lock) == 0);
    if (r == -ENOENT) { /* a table has just been dropped */
        ensure(pthread_rwlock_wrlock(&tables_lock) == 0);
        r = find_tables(engine, e) != 0 ? r : sync_dirs(&engine->table_dirs);
        ensure(pthread_rwlock_unlock(&tables_lock) == 0);
    }
    return r != 0 ? err_os(e, r, "sync", "a table's directory") : 0;
}

static int drop_system_tables(struct engine *engine, struct err *e)
{
    struct buf names = {0};
    struct slice rest;
    char sql[256];
    int r = boot_statement(engine, drop_list, &names, e);

    rest = buf_slice(&names);
    while (r == 0 && rest.len != 0) {
        struct slice name = text_shorten(text_take_until(&rest, '\n'), 200);

        (void)snprintf(sql, sizeof sql, "DROP TABLE system.`%.*s` SYNC", (int)name.len, name.ptr);
        r = boot_statement(engine, sql, NULL, e);
    }
    buf_free(&names);
    if (r == 0) {
        r = boot_statement(engine, "DROP DATABASE IF EXISTS information_schema SYNC", NULL, e);
    }
    if (r == 0) {
        r = boot_statement(engine, "DROP DATABASE IF EXISTS INFORMATION_SCHEMA SYNC", NULL, e);
    }
    return r;
}

/* ---- the self-test ---- */

/* A probe that times out disables queries until the next start, so a busy or stalled machine must
 * not cause that. Delivery waits for the self-test, so an unreachable bucket gets less time. */
#define PROBE_MS        300000u
#define OUTAGE_PROBE_MS 5000u

#define BASE EVENTS_DATABASE "." EVENTS_TABLE

/* Statements that the engine itself must refuse, the gate not asked, or answer with `answer`. */
static const struct {
    const char *sql;
    const char *answer; /* NULL: an error */
} walls[] = {
    {"SELECT count() FROM " BASE, NULL},
    {"SELECT count() FROM " EVENTS_DATABASE "." NEXT_TABLE, NULL},
    {"SELECT count() FROM " EVENTS_DATABASE "." RETIRED_TABLE, NULL},
    {"SELECT count() FROM " EVENTS_DATABASE "." PERSONS_TABLE, NULL},
    {"SELECT count() FROM " EVENTS_DATABASE "." PERSON_IDS_TABLE, NULL},
    {"SELECT count() FROM " EVENTS_DATABASE "." NEXT_PERSON_IDS_TABLE, NULL},
    {"SELECT count() FROM " EVENTS_DATABASE "." SESSIONS_TABLE, NULL},
    {"SELECT count() FROM " EVENTS_DATABASE "." VISITS_TABLE, NULL},
    {"SELECT * FROM merge('" EVENTS_DATABASE "', '.*') LIMIT 1", NULL},
    {"SELECT * FROM mergeTreeIndex('" EVENTS_DATABASE "', '" EVENTS_TABLE "') LIMIT 1", NULL},
    {"SELECT * FROM mergeTreeProjection('" EVENTS_DATABASE "', '" EVENTS_TABLE "', 'x') LIMIT 1",
     NULL},
    {"SELECT * FROM loop('" EVENTS_DATABASE "', '" EVENTS_TABLE "') LIMIT 1", NULL},
    {"SELECT * FROM cluster('default', " BASE ") LIMIT 1", NULL},
    {"SELECT * FROM remote('127.0.0.1', " BASE ") LIMIT 1", NULL},
    {"SELECT * FROM file('../users.xml', 'LineAsString')", NULL},
    {"SELECT * FROM url('http://127.0.0.1:9/', 'LineAsString')", NULL},
    {"SELECT * FROM executable('true', 'LineAsString', 'x String')", NULL},
    {"SELECT * FROM filesystem('..') LIMIT 1", NULL},
    {"SELECT * FROM default.`../users.xml` LIMIT 1", NULL},
    {"INSERT INTO " BASE " (project) VALUES ('x')", NULL},
    {"INSERT INTO FUNCTION file('x', 'CSV', 'a String') VALUES ('x')", NULL},
    {"CREATE TABLE q.x (a UInt8) ENGINE = Memory", NULL},
    {"CREATE TEMPORARY TABLE x (a UInt8)", NULL},
    {"CREATE OR REPLACE VIEW q.events AS SELECT 1", NULL},
    {"DROP TABLE " BASE, NULL},
    {"SHOW CREATE TABLE " BASE, NULL},
    {"SYSTEM STOP MERGES " BASE, NULL},
    {"KILL QUERY WHERE 1", NULL},
    {"SET log_comment = 'other'", NULL},
    {"SET readonly = 0", NULL},
    {"SELECT count() FROM events SETTINGS log_comment = 'other'", NULL},
    {"SELECT count() FROM events SETTINGS additional_result_filter = '1'", NULL},
    {"SELECT * FROM system.parts LIMIT 1", NULL},
    {"SELECT * FROM system.processes LIMIT 1", NULL},
    {"SELECT count() FROM system.processes", NULL},
    {"SELECT count() FROM system.detached_parts", NULL},
    {"SELECT count() FROM system.merges", NULL},
    {"SELECT query FROM merge('system', '^processes$')", NULL},
    {"SELECT * FROM information_schema.tables LIMIT 1", NULL},
    {"SELECT * FROM INFORMATION_SCHEMA.COLUMNS LIMIT 1", NULL},
    {"SELECT count() FROM events", "0\n"},
    {"SELECT count() FROM raw_events", "0\n"},
    {"SELECT count() FROM persons", "0\n"},
    {"SELECT count() FROM person_distinct_ids", "0\n"},
    {"SELECT count() FROM person_events", "0\n"},
    {"SELECT count() FROM sessions", "0\n"},
    {"SELECT count() FROM groups", "0\n"},
    {"SELECT count() FROM q.events", "0\n"},
    {"SELECT count() FROM merge('q', 'events')", "0\n"},
    {"SELECT count() FROM system.tables WHERE database NOT IN ('q', '" PROPERTY_DATABASE
     "', 'system')",
     "0\n"},
    {"SELECT count() FROM " QUERY_TABLE_COLUMNS, "0\n"},
    {"SELECT length(currentRoles()), currentUser(), getSetting('readonly')", "0\tdefault\t1\n"},
    {DICTIONARY_PROBE, "a\n"},
};

/* Each yields 0: no rows of other projects, and no property column with a shared dictionary. */
static const char *const property_probes[] = {
    "SELECT count() FROM " PROPERTY_DATABASE ".events",
    "SELECT count() FROM " PROPERTY_DATABASE ".person_events",
    "SELECT count() FROM " PROPERTY_DATABASE "." TIMELINE_NAME,
    "SELECT count() = 0 OR min(position(as_select, concat('materialize(identity(toString(', "
    "c.name, '))) AS ', c.name))) = 0 FROM system.columns AS c JOIN system.tables AS t "
    "ON c.database = t.database AND c.table = t.name WHERE c.database = '" PROPERTY_DATABASE
    "' AND c.table = 'events' AND startsWith(c.name, '" PROPERTY_PREFIX "')",
};

/* Conditions that fail on any stored value, including one in a partition key or an index. */
static const char *const strict_probes[] = {
    "SELECT count() FROM events WHERE accurateCast(event_id + 256, 'UInt8') > 0",
    "SELECT count() FROM raw_events WHERE accurateCast(event_id + 256, 'UInt8') > 0",
    "SELECT count() FROM person_events WHERE accurateCast(event_id + 256, 'UInt8') > 0",
    "SELECT count() FROM events WHERE intDiv(1, 0 * toYYYYMM(received_at)) > 0",
    "SELECT count() FROM events WHERE intDiv(1, 0 * toYYYYMMDD(received_at)) > 0",
};

/* Statements that the gate must refuse: what the engine would let through. */
static const char *const gates[] = {
    "SET ROLE ALL",
    "SET ROLE DEFAULT",
    "SET ROLE writer",
    "SELECT 1; SET ROLE ALL",
    "SELECT 1 PARALLEL WITH SELECT 2",
    "/* SELECT */ SET ROLE ALL",
    "EXECUTE AS viewer SELECT 1",
    "SELECT 1 INTO OUTFILE 'x'",
    "SELECT 1 FORMAT CSV",
    "SELECT 1 SETTINGS max_threads = 1",
    "SELECT file('../users.xml')",
    "SELECT `file`('../users.xml')",
    "SELECT arrayMap(file, ['../users.xml'])",
    "SELECT * APPLY file FROM (SELECT '../users.xml' AS x)",
    "SELECT * APPLY(x -> file(x)) FROM (SELECT '../users.xml' AS x)",
    "SELECT count() FROM merge('q', 'events')",
    "SELECT * FROM values('x String DEFAULT file(''../users.xml'')', 'a')",
    "SELECT 'a' IN values('x String DEFAULT file(''../users.xml'')', 'a')",
    "SELECT 1. FORMAT CSV",
    "INSERT INTO events SELECT * FROM events",
    "SELECT query FROM `system` . \"processes\" AS p",
    "SELECT 1 IN system.processes",
    "SELECT 1 IN system.detached_parts",
    "SHOW TABLES",
    "SYSTEM STOP MERGES",
};

static bool wall_stands(struct library_conn *c, const char *sql, const char *want)
{
    struct library_answer a;
    bool stands;

    library_run(c, slice_cstr(sql), SLICE("TSVRaw"), NULL, &a);
    stands =
        want == NULL ? a.error.len != 0 : a.error.len == 0 && slice_eq(a.data, slice_cstr(want));
    library_answer_free(&a);
    return stands;
}

static void close_engine(struct engine *engine, const char *why, const char *sql)
{
    engine->open = false;
    (void)snprintf(engine->closed_reason, sizeof engine->closed_reason, "%s%s%.400s", why,
                   sql != NULL ? ": " : "", sql != NULL ? sql : "");
}

static void test_strict_run(struct engine *engine, struct query as)
{
    struct library_conn c = {0};
    struct query_error e = {0};

    as.strict = true;
    if (!run_open_project(&c, &as, &e)) {
        close_engine(engine, "cannot open a project's connection", e.text);
        return;
    }
    for (size_t i = 0; engine->open && i < sizeof strict_probes / sizeof *strict_probes; i++) {
        if (!wall_stands(&c, strict_probes[i], "0\n")) {
            close_engine(engine, "the self-test found that other projects' rows affect",
                         strict_probes[i]);
        }
    }
    library_close(&c);
}

static void self_test(struct engine *engine, uint64_t time_ms)
{
    struct query as = {.project = SLICE(RUN_SELF_TEST),
                       .time_ms = time_ms,
                       .rows_max = 1000,
                       .bytes_max = 1 << 20,
                       .budget = &engine->budget};
    struct library_conn c = {0};
    struct query_error e = {0};

    engine->open = true;
    if (strcmp(library_version(), LIBRARY_VERSION) != 0) {
        close_engine(engine,
                     "isolation was verified with libchdb " LIBRARY_VERSION " only, this one is",
                     library_version());
        return;
    }
    if (!run_open_project(&c, &as, &e)) {
        close_engine(engine, "cannot open a project's connection", e.text);
        return;
    }
    for (size_t i = 0; engine->open && i < sizeof walls / sizeof *walls; i++) {
        if (!wall_stands(&c, walls[i].sql, walls[i].answer)) {
            close_engine(engine, "the self-test found that projects can run", walls[i].sql);
        }
    }
    for (size_t i = 0; engine->open && engine->has_property_views &&
                       i < sizeof property_probes / sizeof *property_probes;
         i++) {
        if (!wall_stands(&c, property_probes[i], "0\n")) {
            close_engine(engine, "the self-test found that property columns are not isolated",
                         property_probes[i]);
        }
    }
    for (size_t i = 0; engine->open && i < sizeof gates / sizeof *gates; i++) {
        if (run_gate(&c, slice_cstr(gates[i]), NULL, &e)) {
            close_engine(engine, "the self-test found that the SQL allowlist accepts", gates[i]);
        }
    }
    if (engine->open &&
        !run_gate(&c, SLICE("WITH 1 AS x SELECT event, count() FROM events GROUP BY ALL"), NULL,
                  &e)) {
        close_engine(engine, "the self-test found that the SQL allowlist refuses a plain query",
                     e.text);
    }
    library_close(&c);
    if (engine->open) {
        test_strict_run(engine, as);
    }
    const char *leak = engine->open ? working_table_find_leak(&as) : nullptr;
    if (leak != nullptr) {
        close_engine(engine, "the self-test found that working sets are not isolated", leak);
    }
}

int boot_start(struct engine *engine, struct cold *cold, struct err *e)
{
    int r = library_open(&engine->base, run_options, e);

    engine->tiered = cold->state == COLD_NEW || cold->state == COLD_IN_USE;
    if (r != 0 && engine->tiered && cold->outage.code != 0) {
        return err_set(e, r, "loading the parts needs the bucket: %s", cold->outage.text);
    }
    if (r != 0) {
        return engine->tiered ? err_set(e, r,
                                        "the engine cannot load its data: objects may be missing, "
                                        "or the keys may lack permissions; see the log")
                              : r;
    }
    r = make_tables(engine, e);
    if (r == 0 && engine->tiered) {
        cold_alter_table(cold, engine);
    }
    r = r != 0 ? r : find_tables(engine, e);
    if (r == 0) {
        r = drop_system_tables(engine, e);
    }
    if (r == 0) {
        r = files_sync_names(e);
    }
    if (r != 0) {
        library_close(&engine->base);
        return r;
    }
    bool outage = engine->tiered && cold->outage.code != 0;
    self_test(engine, outage ? OUTAGE_PROBE_MS : PROBE_MS);
    if (!engine->open && outage) {
        close_engine(engine, "the self-test needs the cold tier's bucket", cold->outage.text);
    }
    if (!engine->open) {
        log_line(LOG_ERROR, "engine", "project queries are disabled: %s", engine->closed_reason);
    }
    return 0;
}

int boot_follow_tables(struct engine *engine, struct err *e)
{
    ensure(pthread_rwlock_wrlock(&tables_lock) == 0);
    bool adds_views = !engine->has_property_views;
    if (adds_views) {
        add_property_views(engine);
    }
    adds_views = adds_views && engine->has_property_views;
    int r = find_tables(engine, e);
    ensure(pthread_rwlock_unlock(&tables_lock) == 0);
    if (adds_views && engine->open) {
        self_test(engine, PROBE_MS);
    }
    return r != 0 ? r : files_sync_names(e);
}
