/* A view of events is a Distributed table over the shards' own views, so that they filter and
 * aggregate. Every shard has all persons, and reads its own copy. */
#include "events/clickhouse/shard_views.h"

#include "base/log.h"
#include "base/thread.h"
#include "events/clickhouse/clickhouse_ddl.h"
#include "events/clickhouse/database_name.h"
#include "events/clickhouse/readers/reader_access.h"
#include "events/clickhouse/shard_indexes.h"
#include "events/schema/views.h"

enum form { DISTRIBUTED, OWN_COPY, DERIVED };

static const struct object {
    const char *database, *name;
    enum form form;
    const char *source; /* in the shard's own database; the SELECT if it is derived */
} objects[] = {
    {"q", "events", DISTRIBUTED, "events"},
    {"q", "raw_events", DISTRIBUTED, "raw_events"},
    {"q", "person_events", DISTRIBUTED, "person_events"},
    {"q", "persons", OWN_COPY, "persons"},
    {"q", "person_distinct_ids", OWN_COPY, "person_distinct_ids"},
    {"q", "sessions", DERIVED, "{{sessions}}"},
    {"q", "groups", DERIVED, "{{groups}}"},
    {PROPERTY_DATABASE, "events", DISTRIBUTED, "events"},
    {PROPERTY_DATABASE, "person_events", DISTRIBUTED, "person_events"},
    {PROPERTY_DATABASE, SESSION_PARTS_VIEW, DISTRIBUTED, SESSION_PARTS_VIEW},
    {PROPERTY_DATABASE, EVENT_PARTS_VIEW, DISTRIBUTED, EVENT_PARTS_VIEW},
    {PROPERTY_DATABASE, LINKS_VIEW, OWN_COPY, LINKS_VIEW},
    /* The self-test of a reader needs these, so they come last. */
    {EVENTS_DATABASE, SHARD_DATABASES, DISTRIBUTED, "databases"},
    {EVENTS_DATABASE, SHARD_MARKERS, DISTRIBUTED, MARKER_VIEW},
};
#define OBJECT_COUNT (sizeof objects / sizeof *objects)

/* Every user may read system.databases, but cannot list or describe it without a grant. */
static bool reads_system(const struct object *o)
{
    return strcmp(o->name, SHARD_DATABASES) == 0;
}

static void put_source_database(struct buf *sql, const struct object *o, const char *database)
{
    char views[DATABASE_NAME_BYTES];

    database_of_views(database, views);
    if (reads_system(o)) {
        buf_put_cstr(sql, "system");
    } else if (strcmp(o->database, EVENTS_DATABASE) == 0) {
        buf_put_cstr(sql, database);
    } else {
        buf_printf(sql, "%s" LOCAL_SUFFIX "%s", views, o->database + strlen("q"));
    }
}

/* A Distributed table takes its columns from its source. */
static void put_create(struct buf *sql, const struct object *o, const char *database,
                       const char *cluster, const char *on_cluster)
{
    buf_printf(sql, "CREATE OR REPLACE %s %s.%s%s ", o->form == DISTRIBUTED ? "TABLE" : "VIEW",
               o->database, o->name, on_cluster);
    if (o->form == DISTRIBUTED) {
        buf_put_cstr(sql, reads_system(o) ? "(name String) " : "");
        buf_printf(sql, "ENGINE = Distributed('%s', '", cluster);
        put_source_database(sql, o, database);
        buf_printf(sql, "', '%s')", o->source);
    } else if (o->form == OWN_COPY) {
        buf_put_cstr(sql, "AS SELECT * FROM `");
        put_source_database(sql, o, database);
        buf_printf(sql, "`.%s", o->source);
    } else {
        buf_put_cstr(sql, "AS ");
        derived_put_line(sql, o->source, false);
    }
}

void shard_views_put(struct buf *sql, const char *database, const char *cluster,
                     const char *on_cluster)
{
    buf_printf(sql,
               "CREATE DATABASE IF NOT EXISTS q%s;\n"
               "CREATE DATABASE IF NOT EXISTS " PROPERTY_DATABASE "%s;\n",
               on_cluster, on_cluster);
    for (const struct object *o = objects; o < objects + OBJECT_COUNT; o++) {
        put_create(sql, o, database, cluster, on_cluster);
        buf_put_cstr(sql, ";\n");
    }
}

enum state { EXISTS = 1, CURRENT = 2, HAS_SOURCE = 4, STATE_BITS = 3 };

static bool is_sessions(const struct object *o)
{
    return strcmp(o->name, "sessions") == 0;
}

/* Returns the state of each object, the first in the lowest bits. */
static uint64_t read_states(struct script *s)
{
    buf_put_cstr(&s->sql, "SELECT groupBitOr(0");
    for (size_t i = 0; i < OBJECT_COUNT; i++) {
        const struct object *o = &objects[i];

        buf_printf(&s->sql,
                   " + bitShiftLeft(toUInt64((database = '%s' AND name = '%s') * (1 + 2 * ",
                   o->database, o->name);
        if (o->form == DISTRIBUTED) {
            buf_printf(&s->sql, "startsWith(engine_full, 'Distributed(\\'%s\\'')",
                       s->target->shards->cluster);
        } else if (is_sessions(o)) {
            buf_put_cstr(&s->sql, "(position(as_select, '" SESSIONS_VIEW_MARK "') > 0)");
        } else {
            buf_printf(&s->sql, "(position(as_select, '%s') > 0)",
                       o->form == OWN_COPY ? LOCAL_SUFFIX : "FROM");
        }
        buf_printf(&s->sql, ") + 4 * (name = '%s' AND '",
                   o->form == DERIVED ? "events" : o->source);
        put_source_database(&s->sql, o, s->target->database);
        buf_printf(&s->sql, "' = database)), %zu)", i * STATE_BITS);
    }
    return (uint64_t)script_count(s, ") AS n FROM system.tables WHERE database != 'system'");
}

/* A view from the time of one server would show only this shard, so none may stay. */
static void update_object(struct script *s, const struct object *o, uint64_t state)
{
    if ((state & CURRENT) != 0) {
        return;
    }
    if ((state & HAS_SOURCE) != 0 || reads_system(o)) {
        if (strcmp(o->database, EVENTS_DATABASE) != 0) {
            script_run(s, "CREATE DATABASE IF NOT EXISTS %s", o->database);
        }
        put_create(&s->sql, o, s->target->database, s->target->shards->cluster, "");
        if (!script_send(s) && is_sessions(o) && (state & EXISTS) != 0) {
            (void)script_allow(s, CODE_ACCESS_DENIED); /* an earlier release's view still works */
            (void)script_allow(s, CODE_UNSUPPORTED_METHOD);
        }
    } else if ((state & EXISTS) != 0) {
        script_run(s, "DROP TABLE IF EXISTS %s.%s", o->database, o->name);
    }
}

/* Reports are only slower without the event parts or the links, so a refusal stops nothing. */
static void allow_refusal(struct script *s, const struct object *o)
{
    static atomic_bool warned[SHARDS_MAX];

    if (!s->failed || s->result.code <= 0) {
        return;
    }
    if (!atomic_exchange(&warned[shard_index(s->target)], true)) {
        log_line(LOG_WARN, "shards", "cannot create the %s %s, so reports may be slower: %s",
                 o->form == DISTRIBUTED ? "table" : "view", o->name, s->result.text);
    }
    script_recover(s);
}

void shard_views_update(struct script *s)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

    /* Until then, the operator can still go back to one server. */
    if (s->target->shards == NULL || !s->target->shards->verified) {
        return;
    }
    shard_indexes_enable(s);
    s->outer = true;
    enum replica_choice replica = script_stay_on_replica(s);
    uint64_t states = read_states(s);
    mutex_lock(&lock);
    for (size_t i = 0; i < OBJECT_COUNT && !s->failed; i++) {
        update_object(s, &objects[i], states >> (i * STATE_BITS));
        if (strcmp(objects[i].name, EVENT_PARTS_VIEW) == 0 ||
            strcmp(objects[i].name, LINKS_VIEW) == 0) {
            allow_refusal(s, &objects[i]);
        }
    }
    mutex_unlock(&lock);
    s->replica = replica;
    s->outer = false;
}

bool shard_views_create(struct script *s)
{
    script_run(s, "SELECT 1 AS n");
    FOR_EACH_SHARD (s, !s->failed) {
        if (!clickhouse_create_missing(s, false)) {
            const struct sink_result denial = s->result;

            script_fail(s, "tables or views are missing, and clickhouse_user cannot create them");
            if (denial.code == CODE_ACCESS_DENIED) {
                memcpy(s->result.text, denial.text, sizeof denial.text);
            }
        }
        shard_views_update(s);
    }
    return !s->failed;
}
