/* The query table's lifetime, and what other parts of the server ask of it. */
#include <stdio.h>
#include <time.h>

#include "events/table/query_table_internal.h"
#include "events/table/sessions/session_table.h"

/* A waiting writer goes first, so that a stream of inserts cannot starve it. */
#define LOCK_INITIALIZER PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP

void query_table_await_inserts(struct script *s)
{
    if (script_lock(s, &table_of(s)->events.inserts)) {
        script_unlock(&table_of(s)->events.inserts);
    }
}

static void open_table(struct query_table *t, struct clickhouse_options *target, const char *mode)
{
    bool automatic = !target->embedded && strcmp(mode, "auto") == 0;

    *t = (struct query_table){.target = target,
                              .enabled = !automatic && strcmp(mode, "off") != 0,
                              .automatic = automatic,
                              .state = automatic ? TABLE_OFF : TABLE_STARTING,
                              .columns.mutex = PTHREAD_MUTEX_INITIALIZER,
                              .maintenance = LOCK_INITIALIZER,
                              .events.inserts = LOCK_INITIALIZER,
                              .copying = LOCK_INITIALIZER};
    if (target->shard != 0) {
        (void)snprintf(t->subject, sizeof t->subject, "shard %u", target->shard % 100);
    }
    target->query_table = t;
    target->table = &t->events;
    if (!automatic) {
        target->layout = t->enabled ? LAYOUT_TIME_ORDER : LAYOUT_UUID_ORDER;
    }
    target->table_checked = query_table_note_check;
}

void query_table_open(struct clickhouse_options *target, const char *mode)
{
    /* Static, because a request's thread may outlive delivery. */
    static struct query_table tables[SHARDS_MAX];
    unsigned count = shard_count(target);

    for (unsigned i = 0; i < count; i++) {
        open_table(&tables[i], count > 1 ? &target->shards->each[i] : target, mode);
        tables[i].next = i + 1 < count ? &tables[i + 1] : NULL;
    }
    target->query_table = tables;
}

void query_table_stop(struct query_table *t)
{
    for (; t != NULL; t = t->next) {
        t->stopping = true;
    }
}

const char *query_table_state(const struct query_table *t)
{
    static const char *const names[] = {"off", "starting", "building", "ready"};
    enum table_state least = t != NULL ? TABLE_READY : TABLE_OFF;

    for (; t != NULL; t = t->next) {
        enum table_state state = t->state;

        least = state < least ? state : least;
    }
    return names[least];
}

/* ---- requests ---- */

struct request {
    struct sqlite3 *db;
    uint64_t events;
};
/* Returns what is wrong with the shard, or NULL. */
typedef const char *request_fn(struct script *s, struct request *request);

/* Keeps the job waiting while `work` runs on each shard. */
static int run_request(struct query_table *t, request_fn *work, struct request *request,
                       struct err *e)
{
    if (t == NULL || !t->enabled || t->state == TABLE_OFF) {
        return err_set(e, ERR_CONFLICT,
                       "the query table is off; set query_table to on, or see tallyman status");
    }
    struct script s = {.target = t->target, .cancel = &t->stopping, .timeout_ms = SCRIPT_SLOW_MS};
    t->requests++;
    bool locked = script_lock(&s, &t->maintenance);
    t->requests--;
    if (!locked) {
        return err_set(e, ERR_NOT_READY, "%s", s.result.text);
    }
    const char *fault = work(&s, request);
    script_unlock(&t->maintenance);
    script_end(&s);
    if (s.failed) {
        return script_error(&s, "", e);
    }
    if (fault != NULL) {
        return err_set(e, ERR_CONFLICT, "%s%s%s", t->subject, t->subject[0] ? ": " : "", fault);
    }
    return t->next != NULL ? run_request(t->next, work, request, e) : 0;
}

static const char *rebuild(struct script *s, struct request *request)
{
    (void)request;
    query_table_reset_columns(s);
    session_table_clear(s);
    table_of(s)->state = TABLE_BUILDING;
    return NULL;
}

int query_table_rebuild(struct query_table *t, struct err *e)
{
    return run_request(t, rebuild, NULL, e);
}

static const char *verify(struct script *s, struct request *request)
{
    if (table_of(s)->state != TABLE_READY) {
        return "the query table is not ready; see tallyman query-table show";
    }
    buf_put_cstr(&s->sql, "SELECT count() AS n FROM " TABLE_NAME " FINAL WHERE ");
    session_check_put_kept(s, request->db, &s->sql);
    request->events += (uint64_t)script_count(s, " SETTINGS " NO_JIT);
    if (query_table_columns_differ(s)) {
        return "a property column differs from the events' properties; run tallyman query-table "
               "rebuild";
    }
    if (session_check_differs(s, request->db, SESSION_CHECKSUM, (char[PROJECT_NAME_MAX + 1]){0})) {
        return "the session table differs from the events; run tallyman query-table rebuild";
    }
    return NULL;
}

int query_table_verify(struct query_table *t, struct sqlite3 *db, uint64_t *events, struct err *e)
{
    struct request request = {.db = db};
    int r = run_request(t, verify, &request, e);

    *events = request.events;
    return r;
}
