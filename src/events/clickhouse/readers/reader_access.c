/* Names of projects and databases are validated where they enter, and need no XML escaping. */
#include "events/clickhouse/readers/reader_access.h"

#include <inttypes.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <sys/param.h>

#include "events/clickhouse/database_name.h"
#include "events/clickhouse/fixed_settings.h"
#include "events/clickhouse/shard_views.h"
#include "events/schema/sql.h"
#include "events/schema/views.h"

/* Per project and hour. One query takes three statements. */
#define QUOTA_STATEMENTS "100000"
#define QUOTA_SECONDS    "7200"

/* Result limits also apply to the syntax tree that the gate reads, so they are at least these. The
 * caller enforces lower ones. */
#define TREE_ROWS  50000u
#define TREE_BYTES (8u << 20)

#define HEX_BYTES (2 * SHA256_LEN + 1)

#define WHOLE_TABLE(name, definition) {name, ""},
const struct reader_table reader_tables[] = {
    {MARKER_VIEW, ""},
    /* never `original` */
    {EVENTS_TABLE, "(" RAW_EVENTS_VIEW_COLUMNS PLAIN_PROPERTIES ", is_deleted)"},
    {SESSIONS_TABLE, ""}, /* SESSIONS_BIT */
    {VISITS_TABLE, ""},   /* VISITS_BIT */
    PERSON_TABLES(WHOLE_TABLE){0}};

/* A policy limits these to the views, because the tables' sizes count other projects' rows. */
static const char *const reader_system_tables[] = {"tables", "columns", NULL};

static bool hmac_hex(struct slice secret, const char *text, char out[HEX_BYTES])
{
    uint8_t mac[SHA256_LEN];

    if (HMAC(EVP_sha256(), secret.ptr, (int)secret.len, (const uint8_t *)text, strlen(text), mac,
             NULL) == NULL) {
        return false;
    }
    hex_encode(out, mac, sizeof mac);
    out[HEX_BYTES - 1] = '\0';
    return true;
}

bool reader_account_derive(struct reader_account *out, struct slice secret, const char *database,
                           const char *project)
{
    char subject[DATABASE_NAME_BYTES + PROJECT_NAME_MAX + 1], name[HEX_BYTES];

    *out = (struct reader_account){.database = database};
    (void)snprintf(out->project, sizeof out->project, "%s", project);
    (void)snprintf(subject, sizeof subject, "%s/%s", database, project);
    if (!hmac_hex(secret, subject, name)) {
        return false;
    }
    (void)snprintf(out->user, sizeof out->user, "tallyman_%.24s", name);
    return hmac_hex(secret, out->user, out->password);
}

bool reader_cluster_secret(struct slice secret, char out[HEX_BYTES])
{
    return hmac_hex(secret, "cluster", out);
}

static void put_password_hash(struct buf *out, const struct reader_account *a)
{
    uint8_t hash[SHA256_LEN];
    char hex[2 * SHA256_LEN];

    sha256_once(slice_cstr(a->password), hash);
    hex_encode(hex, hash, sizeof hash);
    buf_put(out, hex, sizeof hex);
}

typedef void setting_fn(struct buf *out, const char *name, const char *value);

/* One unknown name in a users.d file keeps ClickHouse from starting. */
static bool server_has(const struct reader_profile *profile, const char *setting)
{
    struct slice names = profile->server_settings;
    char quoted[128];
    int n = snprintf(quoted, sizeof quoted, "\"%s\"", setting);

    return names.len == 0 || memmem(names.ptr, names.len, quoted, (size_t)n) != NULL;
}

/* No setting may be a Map: ClickHouse stores its value in a form that it cannot load again. */
static void put_settings(struct buf *out, const struct reader_profile *profile, setting_fn *put)
{
    const struct reader_limits *limits = &profile->limits;
    char time[32], rows[24], bytes[24];
    const char *const settings[][2] = {
        {"allow_ddl", "0"},
        {"allow_introspection_functions", "0"},
        {"max_execution_time", time},
        {"max_result_rows", rows},
        {"max_result_bytes", bytes},
        {"max_memory_usage", "4294967296"},
        {"cancel_http_readonly_queries_on_client_close", "1"},
        /* These rewrites slow down the planning of reports. */
        {"optimize_and_compare_chain", "0"},
        {"optimize_syntax_fuse_functions", "0"},
        /* ClickHouse underestimates the rows of a view, and would build the hash table from the
         * events instead of the persons. */
        {"query_plan_join_swap_table", "0"},
        /* Read statistics would count other projects' rows. */
        {"output_format_write_statistics", "0"},
        {"readonly", "1"},
    };

    (void)snprintf(time, sizeof time, "%" PRIu64 ".%03" PRIu64, limits->time_ms / 1000,
                   limits->time_ms % 1000);
    (void)snprintf(rows, sizeof rows, "%" PRIu64, MAX(limits->rows_max, TREE_ROWS));
    (void)snprintf(bytes, sizeof bytes, "%" PRIu64, MAX(limits->bytes_max, TREE_BYTES));
    for (const struct fixed_setting *s = fixed_settings; s->name != NULL; s++) {
        if ((s->uses & FOR_READERS) != 0 && server_has(profile, s->name)) {
            put(out, s->name, s->value);
        }
    }
    if (profile->sharded) {
        put(out, "async_socket_for_remote", "0");       /* or one thread asks the shards in turn */
        put(out, "distributed_product_mode", "global"); /* a subquery sees all shards */
    }
    for (size_t i = 0; i < sizeof settings / sizeof *settings; i++) {
        /* A shard would apply these to what it sends to the first one. */
        bool dropped = profile->sharded && strncmp(settings[i][0], "max_result_", 11) == 0;

        if (!dropped && server_has(profile, settings[i][0])) {
            put(out, settings[i][0], settings[i][1]);
        }
    }
}

static void put_grant(struct buf *out, const struct reader_account *a)
{
    char views[DATABASE_NAME_BYTES];

    database_of_views(a->database, views);
    buf_put_cstr(out, "GRANT ");
    for (const struct reader_table *t = reader_tables; t->name != NULL; t++) {
        buf_printf(out, "SELECT%s ON `%s`.%s, ", t->columns, a->database, t->name);
    }
    if (a->sharded) {
        buf_printf(out, "SELECT ON `%s`." SHARD_MARKERS ", SELECT ON `%s`." SHARD_DATABASES ", ",
                   a->database, a->database);
    }
    for (const char *const *view = view_names; *view != NULL; view++) {
        if (a->sharded) {
            buf_printf(out, "SELECT ON `%s" LOCAL_SUFFIX "`.%s, ", views, *view);
        }
        buf_printf(out, "SELECT ON `%s`.%s%s", views, *view, view[1] != NULL ? ", " : "");
    }
}

static void put_columns_grant(struct buf *out, const struct reader_account *a)
{
    char views[DATABASE_NAME_BYTES];

    database_of_views(a->database, views);
    for (const char *const *view = property_view_names; *view != NULL; view++) {
        buf_printf(out, "%s SELECT ON `%s" PROPERTY_SUFFIX "`.%s",
                   view == property_view_names ? "GRANT" : ",", views, *view);
        if (a->sharded) {
            buf_printf(out, ", SELECT ON `%s" LOCAL_SUFFIX PROPERTY_SUFFIX "`.%s", views, *view);
        }
    }
}

/* ---- SQL ---- */

static void put_sql_setting(struct buf *out, const char *name, const char *value)
{
    buf_printf(out, "%s = ", name);
    sql_put_string(out, slice_cstr(value));
    buf_put_cstr(out, strcmp(name, "readonly") == 0 ? " CONST" : " CONST, "); /* the last one */
}

static void put_sql_setting_with_free_zone(struct buf *out, const char *name, const char *value)
{
    if (strcmp(name, "session_timezone") == 0) {
        buf_printf(out, "%s = '%s' CHANGEABLE_IN_READONLY, ", name, value);
    } else {
        put_sql_setting(out, name, value);
    }
}

/* The permissive policy shows the project's rows. The restrictive one keeps any other permissive
 * policy, such as one for all users, from adding to them. */
static const char *const policy_kinds[] = {"restrictive", "permissive"};

static void put_policies(struct buf *out, const struct reader_account *a, const char *table,
                         bool system, const char *writer)
{
    const char *database = system ? "system" : a->database;
    char views[DATABASE_NAME_BYTES];

    database_of_views(a->database, views);
    /* A server may be set to show a table that has policies only to the users they name. Instances
     * share the system tables, so there the policy is named after the instance's database. */
    buf_printf(out, "CREATE ROW POLICY OR REPLACE tallyman_writer%s%s ON `%s`.%s USING 1 TO ",
               system ? "_" : "", system ? a->database : "", database, table);
    sql_put_name(out, slice_cstr(writer[0] != '\0' ? writer : "default"));
    buf_put_cstr(out, ";\n");
    for (size_t i = 0; i < sizeof policy_kinds / sizeof *policy_kinds; i++) {
        buf_printf(out, "CREATE ROW POLICY OR REPLACE %s_%s ON `%s`.%s AS %s USING %s = ", a->user,
                   policy_kinds[i], database, table, policy_kinds[i],
                   system ? "database" : "project");
        sql_put_string(out, slice_cstr(system ? views : a->project));
        buf_printf(out, " TO %s;\n", a->user);
    }
}

void reader_put_create(struct buf *out, const struct reader_account *a,
                       const struct reader_profile *profile, const char *writer)
{
    /* Replacing the user would give it a new id, which its policies and quota do not name. */
    buf_printf(out, "CREATE USER IF NOT EXISTS %s IDENTIFIED WITH sha256_hash BY '", a->user);
    put_password_hash(out, a);
    buf_printf(out, "';\nALTER USER %s SETTINGS ", a->user);
    put_settings(out, profile,
                 profile->free_zone ? put_sql_setting_with_free_zone : put_sql_setting);
    buf_put_cstr(out, ";\n");
    for (const struct reader_table *t = reader_tables; t->name != NULL; t++) {
        put_policies(out, a, t->name, false, writer);
    }
    for (const char *const *table = reader_system_tables; *table != NULL; table++) {
        put_policies(out, a, *table, true, writer);
    }
    buf_printf(out,
               "CREATE QUOTA IF NOT EXISTS %s FOR INTERVAL 1 hour MAX queries = " QUOTA_STATEMENTS
               ", execution_time = " QUOTA_SECONDS ";\nALTER QUOTA %s TO %s;\n",
               a->user, a->user, a->user);
    put_grant(out, a);
    buf_printf(out, " TO %s;\n", a->user);
    put_columns_grant(out, a);
    buf_printf(out, " TO %s;\n", a->user);
}

static void put_drop_policies(struct buf *out, const struct reader_account *a, const char *database,
                              const char *table)
{
    buf_printf(out, "DROP ROW POLICY IF EXISTS %s_%s, %s_%s ON `%s`.%s;\n", a->user,
               policy_kinds[0], a->user, policy_kinds[1], database, table);
}

void reader_put_drop(struct buf *out, const struct reader_account *a)
{
    buf_printf(out, "DROP USER IF EXISTS %s;\nDROP QUOTA IF EXISTS %s;\n", a->user, a->user);
    for (const struct reader_table *t = reader_tables; t->name != NULL; t++) {
        put_drop_policies(out, a, a->database, t->name);
    }
    for (const char *const *table = reader_system_tables; *table != NULL; table++) {
        put_drop_policies(out, a, "system", *table);
    }
}

/* ---- users.d ---- */

static void put_xml_setting(struct buf *out, const char *name, const char *value)
{
    buf_printf(out, "      <%s>%s</%s>\n", name, value, name);
}

static void put_xml_constraint(struct buf *out, const char *name, const char *value)
{
    (void)value;
    buf_printf(out, "        <%s><const/></%s>\n", name, name);
}

static void put_xml_user(struct buf *out, const struct reader_account *a, const char *profile)
{
    char views[DATABASE_NAME_BYTES];

    database_of_views(a->database, views);
    buf_printf(out, "    <%s>\n      <password_sha256_hex>", a->user);
    put_password_hash(out, a);
    buf_printf(out,
               "</password_sha256_hex>\n      <networks><ip>::/0</ip></networks>\n"
               "      <profile>%s</profile>\n      <quota>%s</quota>\n      <grants><query>",
               profile, profile);
    put_grant(out, a);
    buf_put_cstr(out, "</query><query>");
    put_columns_grant(out, a);
    buf_printf(out, "</query></grants>\n      <databases><database name=\"%s\">\n", a->database);
    for (const struct reader_table *t = reader_tables; t->name != NULL; t++) {
        buf_printf(out, "        <%s><filter>project = ", t->name);
        sql_put_string(out, slice_cstr(a->project));
        buf_printf(out, "</filter></%s>\n", t->name);
    }
    buf_put_cstr(out, "      </database><system>\n");
    for (const char *const *table = reader_system_tables; *table != NULL; table++) {
        buf_printf(out, "        <%s><filter>database = '%s'</filter></%s>\n", *table, views,
                   *table);
    }
    buf_printf(out, "      </system></databases>\n    </%s>\n", a->user);
}

void reader_put_file(struct buf *out, const struct reader_account *accounts, size_t count,
                     const struct reader_profile *profile)
{
    char name[DATABASE_NAME_BYTES + 16];

    if (count == 0) {
        return;
    }
    (void)snprintf(name, sizeof name, "readers_of_%s", accounts->database);
    buf_printf(out, "  <profiles>\n    <%s>\n", name);
    put_settings(out, profile, put_xml_setting);
    buf_put_cstr(out, "      <constraints>\n");
    put_settings(out, profile, put_xml_constraint);
    buf_printf(out, "      </constraints>\n    </%s>\n  </profiles>\n", name);
    /* ClickHouse counts a quota from a file for each user separately. */
    buf_printf(out,
               "  <quotas>\n    <%s><interval>\n      <duration>3600</duration>\n"
               "      <queries>" QUOTA_STATEMENTS "</queries>\n"
               "      <execution_time>" QUOTA_SECONDS "</execution_time>\n"
               "    </interval></%s>\n  </quotas>\n  <users>\n",
               name, name);
    for (size_t i = 0; i < count; i++) {
        put_xml_user(out, &accounts[i], name);
    }
    buf_put_cstr(out, "  </users>\n");
}
