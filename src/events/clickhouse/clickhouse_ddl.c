/* One list of objects, in the order of their dependencies, serves both forms of the DDL. */
#include "events/clickhouse/clickhouse_ddl.h"

#include <stdio.h>

#include "events/clickhouse/database_name.h"
#include "events/clickhouse/readers/reader_access.h"
#include "events/clickhouse/shard_indexes.h"
#include "events/clickhouse/shard_views.h"
#include "events/clickhouse/statement.h"
#include "events/schema/views.h"

SQL_FILE(clickhouse_ddl_sql, "src/events/clickhouse/clickhouse_ddl.sql");

#define TABLE(name, definition) {"TABLE", EVENTS_DATABASE, name, definition, ALWAYS},
#define VIEW(name, select)      {"VIEW", "q", name, " AS " select, ALWAYS},

// clang-format off
#define PROPERTY_EVENTS                                                                      \
    " AS " ISOLATED_ROWS_WITH(EXTERNAL_STRICT, EVENTS_VIEW_LIST, ISOLATED_PROPERTIES,        \
                              PLAIN_PROPERTIES, EVENTS_TABLE, "")
#define PROPERTY_PERSON_EVENTS                                                               \
    " AS SELECT " EVENTS_VIEW_COLUMNS PLAIN_PROPERTIES ", " PERSON_ID_COLUMN " FROM "        \
    PERSON_JOIN(PROPERTY_DATABASE ".events", "q.person_distinct_ids")
// clang-format on

/* When clickhouse_create_missing creates an object. The table check creates the events table, which
 * must not replace a lost one unnoticed, and the job of the sessions creates their table.
 * An OPTIONAL one is created with the columns, but only saves time. */
enum occasion { ALWAYS, WITH_COLUMNS, OPTIONAL, NEVER };

static const struct object {
    const char *kind, *database, *name, *definition; /* a database has the name "" */
    enum occasion occasion;
} objects[] = {
    // clang-format off
    {"DATABASE", EVENTS_DATABASE, "", "", NEVER},
    {"DATABASE", "q", "", "", ALWAYS},
    {"DATABASE", PROPERTY_DATABASE, "", "", WITH_COLUMNS},
    {"TABLE", EVENTS_DATABASE, EVENTS_TABLE, TIME_ORDER_DEFINITION, NEVER},
    PERSON_TABLES(TABLE)
    {"VIEW", EVENTS_DATABASE, MARKER_VIEW, " AS SELECT materialize('') AS project", ALWAYS},
    VIEW("events", EXTERNAL_EVENTS)
    VIEW("raw_events", EXTERNAL_RAW_EVENTS)
    PERSON_VIEWS(VIEW)
    {"VIEW", PROPERTY_DATABASE, "events", PROPERTY_EVENTS, WITH_COLUMNS},
    {"VIEW", PROPERTY_DATABASE, "person_events", PROPERTY_PERSON_EVENTS, WITH_COLUMNS},
    {"VIEW", PROPERTY_DATABASE, EVENT_PARTS_VIEW, " AS {{event parts from columns}}", OPTIONAL},
    {"VIEW", PROPERTY_DATABASE, LINKS_VIEW,
     LINKS_VIEW_COLUMNS " AS " EXTERNAL_ROWS(LINKS_VIEW_LIST, PERSON_IDS_TABLE), OPTIONAL},
    {"TABLE", EVENTS_DATABASE, SESSIONS_TABLE, " {{session table}}", NEVER},
    {"VIEW", PROPERTY_DATABASE, SESSION_PARTS_VIEW, " AS {{stored parts}}", NEVER},
    // clang-format on
};
#define OBJECTS_END (objects + sizeof objects / sizeof *objects)

static bool is_table(const struct object *o)
{
    return strcmp(o->kind, "TABLE") == 0;
}

static void put_create(struct buf *sql, const struct object *o)
{
    buf_printf(sql, "CREATE %s IF NOT EXISTS %s%s%s", o->kind, o->database,
               o->name[0] != '\0' ? "." : "", o->name);
}

/* Where the tables are in Keeper. The path has no {shard}, so every server of the cluster holds all
 * rows. */
static void put_keeper_path(struct buf *sql, const struct ddl_options *options)
{
    buf_printf(sql, "/clickhouse/tables/%s", options->database);
    if (options->shard > 1) {
        buf_printf(sql, "-%u", options->shard);
    }
}

/* The definition has "MergeTree(" and ends with settings. The events' path is the same for a new
 * table and a migrated one, and differs from that of a table in UUID order. */
static void put_replicated(struct buf *sql, const char *table, const char *definition,
                           const struct ddl_options *options)
{
    const char *engine = strstr(definition, "ENGINE = ") + strlen("ENGINE = ");
    const char *arguments = strchr(engine, '(') + 1;

    buf_printf(sql, "%.*sReplicated%.*s'", (int)(engine - definition), definition,
               (int)(arguments - engine), engine);
    put_keeper_path(sql, options);
    buf_printf(sql, "/%s%s', '{replica}'%s%s, min_compressed_bytes_to_fsync_after_fetch = 1", table,
               strcmp(table, EVENTS_TABLE) == 0 ? "_sorted" : "", arguments[0] == ')' ? "" : ", ",
               arguments);
    if (strcmp(table, SESSIONS_TABLE) == 0) { /* its job may insert the same rows again */
        buf_put_cstr(sql, ", replicated_deduplication_window = 0");
    }
}

/* Puts each statement on one line. */
static void put_lines(struct buf *sql, const char *statements, const struct sql_value *values)
{
    struct buf text = {0};

    sql_expand(&text, statements, &(struct sql_scope){clickhouse_ddl_sql, values, NULL});
    buf_put_char(&text, '\n');
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] != '\n' || text.ptr[i - 1] == ';') {
            buf_put_char(sql, text.ptr[i]);
        } else if (text.ptr[i - 1] != '\n') {
            buf_put_char(sql, ' ');
        }
    }
    sql->failed |= text.failed;
    buf_free(&text);
}

static void put_keeper_check(struct buf *sql, const struct ddl_options *options)
{
    struct buf path = {0};

    put_keeper_path(&path, options);
    put_lines(sql, "{{refuse another cluster}}", SQL_VALUES({"path", .text = &path}));
    buf_free(&path);
}

static void put_migration(struct buf *sql, const struct ddl_options *options,
                          const struct buf *on_cluster)
{
    struct buf definition = {0};
    const struct sql_value *values = SQL_VALUES(
        {"on cluster", .text = on_cluster}, {"definition", .text = &definition},
        {"comment", .sql = PRINTED_COMMENT},
        {"drop", .sql = on_cluster->len != 0 ? "{{drop on a cluster}}" : "{{drop on one server}}"},
        {"sync", .sql = on_cluster->len != 0 ? "{{sync replicas}}" : ""});

    if (on_cluster->len != 0) {
        put_replicated(&definition, EVENTS_TABLE, TIME_ORDER_DEFINITION, options);
    } else {
        buf_put_cstr(&definition, TIME_ORDER_DEFINITION);
    }
    put_lines(sql, "{{migration}}", values);
    buf_free(&definition);
}

void clickhouse_put_ddl(struct buf *out, const struct ddl_options *options)
{
    struct buf sql = {0}, on_cluster = {0}, definition = {0};

    if (options->cluster[0] != '\0') {
        buf_put_cstr(&on_cluster, " ON CLUSTER ");
        statement_put_string(&on_cluster, slice_cstr(options->cluster));
        put_keeper_check(&sql, options);
    }
    if (options->migrate) {
        put_migration(&sql, options, &on_cluster);
    }
    for (const struct object *o = objects; on_cluster.len != 0 && o < OBJECTS_END; o++) {
        put_create(&sql, o);
        buf_put_slice(&sql, buf_slice(&on_cluster));
        derived_put_line(is_table(o) ? &definition : &sql, o->definition, false);
        buf_put_char(&definition, '\0');
        sql.failed |= definition.failed;
        if (is_table(o) && !sql.failed) {
            put_replicated(&sql, o->name, definition.ptr, options);
        }
        buf_free(&definition);
        buf_put_cstr(&sql, ";\n");
    }
    database_rename(out, buf_slice(&sql), options->database, options->shard != 0);
    buf_put_char(&on_cluster, '\0');
    if (options->shard != 0 && !on_cluster.failed && !sql.failed) {
        buf_clear(&sql);
        shard_views_put(&sql, options->database, options->shards_cluster, on_cluster.ptr);
        database_rename(out, buf_slice(&sql), options->database, false);
        out->failed |= sql.failed;
        buf_clear(&sql);
        shard_indexes_put(&sql, on_cluster.ptr); /* last, because a server may refuse these */
        database_rename(out, buf_slice(&sql), options->database, true);
    }
    out->failed = out->failed || sql.failed || on_cluster.failed;
    buf_free(&on_cluster);
    buf_free(&sql);
}

static bool all_exist(struct script *s, enum occasion occasion)
{
    int64_t wanted = 0;

    buf_put_cstr(&s->sql, "SELECT count() AS n FROM system.tables WHERE database IN ('q', "
                          "'" PROPERTY_DATABASE "', '" EVENTS_DATABASE "') AND (0");
    for (const struct object *o = objects; o < OBJECTS_END; o++) {
        if (o->occasion <= occasion && o->name[0] != '\0') {
            buf_printf(&s->sql, " OR database = '%s' AND name = '%s'", o->database, o->name);
            wanted++;
        }
    }
    return script_count(s, ")") == wanted;
}

void clickhouse_renew_sessions(struct script *s)
{
    if (script_count(s, "SELECT count() AS n FROM system.tables WHERE database = 'q' AND "
                        "name = 'sessions' AND position(as_select, '" SESSIONS_VIEW_MARK
                        "') = 0") != 0) {
        derived_put_line(&s->sql, "CREATE OR REPLACE VIEW q.sessions AS {{sessions}}", false);
        (void)(script_send(s) || script_allow(s, CODE_ACCESS_DENIED) ||
               script_allow(s, CODE_UNSUPPORTED_METHOD));
    }
}

enum detached_parts clickhouse_detached_parts(struct script *s, const char *table)
{
    if (s->failed) {
        return DETACHED_UNKNOWN;
    }
    if (!script_run(s,
                    "SELECT count() AS n FROM system.detached_parts "
                    "WHERE database = '" EVENTS_DATABASE "' AND table = '%s'",
                    table)) {
        (void)script_allow(s, CODE_ACCESS_DENIED);
        return DETACHED_UNKNOWN;
    }
    return script_column(s, "n") != 0 ? DETACHED_SOME : DETACHED_NONE;
}

static bool create_missing(struct script *s, bool columns)
{
    enum occasion occasion = columns ? OPTIONAL : ALWAYS;
    struct sink_result refusal = {0};

    if (all_exist(s, occasion)) {
        return true;
    }
    for (const struct object *o = objects; o < OBJECTS_END && !s->failed; o++) {
        if (o->occasion <= occasion && !(s->replicated && is_table(o))) {
            put_create(&s->sql, o);
            derived_put_line(&s->sql, o->definition, false);
            if (!script_send(s) && s->result.code == CODE_ACCESS_DENIED && refusal.code == 0) {
                refusal = s->result;
            }
            (void)(script_allow(s, CODE_ACCESS_DENIED) || script_allow(s, CODE_UNKNOWN_TABLE) ||
                   script_allow(s, CODE_UNKNOWN_DATABASE));
        }
    }
    bool complete = all_exist(s, columns ? WITH_COLUMNS : ALWAYS);
    if (!complete && !s->failed && refusal.code != 0) {
        s->result = refusal;
    }
    return complete;
}

bool clickhouse_create_missing(struct script *s, bool columns)
{
    enum replica_choice replica = script_stay_on_replica(s);
    bool complete = create_missing(s, columns);

    s->replica = replica;
    return complete;
}
