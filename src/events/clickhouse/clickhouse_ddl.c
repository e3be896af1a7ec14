/* One list of objects, in the order of their dependencies, serves both forms of the DDL. */
#include "events/clickhouse/clickhouse_ddl.h"

#include "events/clickhouse/database_name.h"
#include "events/clickhouse/readers/reader_access.h"
#include "events/clickhouse/statement.h"
#include "events/schema/views.h"

#define ENGINE "ReplacingMergeTree("

#define TABLE(name, definition) {"TABLE", EVENTS_DATABASE "." name, definition, name},
#define VIEW(name, select)      {"VIEW", "q." name, " AS " select, NULL},

static const struct object {
    const char *kind, *name, *definition, *table;
} objects[] = {
    // clang-format off
    {"DATABASE", EVENTS_DATABASE, "", NULL},
    {"DATABASE", "q", "", NULL},
    TABLE(EVENTS_TABLE, " (" EVENTS_COLUMNS(COLUMN_DEFINITION) EVENTS_TABLE_TAIL)
    PERSON_TABLES(TABLE)
    {"VIEW", EVENTS_DATABASE "." MARKER_VIEW, " AS SELECT materialize('') AS project", NULL},
    VIEW("events", EXTERNAL_EVENTS)
    VIEW("raw_events", EXTERNAL_RAW_EVENTS)
    PERSON_VIEWS(VIEW)
    // clang-format on
};

/* The path has no {shard}, so every server of the cluster holds all rows. */
static void put_replicated(struct buf *sql, const struct object *o, const char *database)
{
    const char *engine = strstr(o->definition, ENGINE);

    buf_printf(sql,
               "%.*sReplicated" ENGINE "'/clickhouse/tables/%s/%s', '{replica}', %s, "
               "min_compressed_bytes_to_fsync_after_fetch = 1",
               (int)(engine - o->definition), o->definition, database, o->table,
               engine + strlen(ENGINE));
}

void clickhouse_put_ddl(struct buf *out, const char *database, const char *cluster)
{
    struct buf sql = {0};

    for (const struct object *o = objects; o < objects + sizeof objects / sizeof *o; o++) {
        if (cluster == NULL && o->table != NULL && strcmp(o->table, EVENTS_TABLE) == 0) {
            continue;
        }
        buf_printf(&sql, "CREATE %s IF NOT EXISTS %s", o->kind, o->name);
        if (cluster != NULL) {
            buf_put_cstr(&sql, " ON CLUSTER ");
            statement_put_string(&sql, slice_cstr(cluster));
        }
        if (cluster != NULL && o->table != NULL) {
            put_replicated(&sql, o, database);
        } else {
            buf_put_cstr(&sql, o->definition);
        }
        buf_put_cstr(&sql, ";\n");
    }
    database_rename(out, buf_slice(&sql), database);
    out->failed = out->failed || sql.failed;
    buf_free(&sql);
}
