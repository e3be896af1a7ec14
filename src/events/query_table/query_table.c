/* The query table's lifetime, and what other parts of the server ask of it. */
#include <inttypes.h>
#include <stdio.h>
#include <time.h>

#include "base/ensure.h"
#include "events/query_table/query_table_internal.h"
#include "store/restored.h"

/* A waiting writer goes first, so that a stream of inserts cannot starve it. */
#define LOCK_INITIALIZER PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP

static int add_gap(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct query_table *t = ctx;
    int64_t first = sqlite3_column_int64(row, 0);

    t->last_restore = sqlite3_column_int64(row, 1);
    buf_printf(&t->gaps, " OR event_id >= %" PRId64 " AND event_id < %" PRId64, first,
               t->last_restore);
    return t->gaps.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the query table") : 0;
}

bool script_lock(struct script *s, pthread_rwlock_t *lock)
{
    while (!s->failed) {
        struct timespec until;

        (void)timespec_get(&until, TIME_UTC);
        until.tv_sec++;
        if (s->cancel != NULL && atomic_load(s->cancel)) {
            script_fail(s, "the server is stopping");
        } else if (pthread_rwlock_timedwrlock(lock, &until) == 0) {
            return true;
        }
    }
    return false;
}

void script_unlock(pthread_rwlock_t *lock)
{
    int r = pthread_rwlock_unlock(lock);
    ensure(r == 0);
}

static int open_table(struct query_table *t, struct clickhouse_options *target, const char *mode,
                      struct store *store, struct err *e)
{
    bool automatic = !target->embedded && strcmp(mode, "auto") == 0;

    *t = (struct query_table){.target = target,
                              .enabled = !automatic && strcmp(mode, "off") != 0,
                              .automatic = automatic,
                              .state = automatic ? TABLE_OFF : TABLE_STARTING,
                              .columns.mutex = PTHREAD_MUTEX_INITIALIZER,
                              .maintenance = LOCK_INITIALIZER,
                              .inserts = LOCK_INITIALIZER,
                              .copying = LOCK_INITIALIZER};
    if (target->shard != 0) {
        (void)snprintf(t->subject, sizeof t->subject, "shard %u", target->shard % 100);
    }
    target->query_table = t;
    target->insert_events = query_table_insert;
    target->table_checked = query_table_note_check;
    return store_each_gap(store_db(store), add_gap, t, e);
}

int query_table_open(struct clickhouse_options *target, const char *mode, struct store *store,
                     struct err *e)
{
    /* Static, because a request's thread may outlive delivery. */
    static struct query_table tables[SHARDS_MAX];
    unsigned count = shard_count(target);
    int r = 0;

    for (unsigned i = 0; r == 0 && i < count; i++) {
        r = open_table(&tables[i], count > 1 ? &target->shards->each[i] : target, mode, store, e);
        tables[i].next = i + 1 < count ? &tables[i + 1] : NULL;
    }
    target->query_table = tables;
    return r;
}

void query_table_stop(struct query_table *t)
{
    for (; t != NULL; t = t->next) {
        t->stopping = true;
    }
}

void query_table_free(struct query_table *t)
{
    for (; t != NULL; t = t->next) {
        buf_free(&t->gaps);
    }
}

void query_table_set_damaged(struct query_table *t, bool damaged)
{
    t->damaged = damaged;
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

bool query_table_is_building(const struct query_table *t)
{
    for (; t != NULL; t = t->next) {
        enum table_state state = t->state;

        if (state == TABLE_STARTING || state == TABLE_BUILDING) {
            return true;
        }
    }
    return false;
}

/* Keeps the worker waiting until end_request. */
static int begin_request(struct query_table *t, struct script *s, struct err *e)
{
    if (t == NULL || !t->enabled) {
        return err_set(e, ERR_CONFLICT, "the query table is off; set query_table to on");
    }
    *s = (struct script){.target = t->target, .cancel = &t->stopping};
    t->requests++;
    bool locked = script_lock(s, &t->maintenance);
    t->requests--;
    return locked ? 0 : err_set(e, ERR_NOT_READY, "%s", s->result.text);
}

static int end_request(struct query_table *t, struct script *s, struct err *e)
{
    script_unlock(&t->maintenance);
    script_end(s);
    return script_error(s, "", e);
}

int query_table_rebuild_one(struct query_table *t, struct err *e)
{
    struct script s = {0};
    int r = begin_request(t, &s, e);

    if (r != 0) {
        return r;
    }
    t->state = TABLE_BUILDING;
    query_table_clear(&s);
    return end_request(t, &s, e);
}

int query_table_rebuild(struct query_table *t, struct err *e)
{
    int r = query_table_rebuild_one(t, e);

    return r != 0 || t->next == NULL ? r : query_table_rebuild(t->next, e);
}

static int verify_one(struct query_table *t, struct sqlite3 *db, uint64_t *events, struct err *e)
{
    struct script s = {0};
    uint64_t copied = 0;
    bool same = false, sessions_differ = false;
    int r = begin_request(t, &s, e);

    if (r != 0) {
        return r;
    }
    s.timeout_ms = SCRIPT_SLOW_MS;
    bool ready = t->state == TABLE_READY;
    if (ready && script_lock(&s, &t->inserts)) {
        /* The second comparison leaves out a deletion that began during the first. */
        for (int attempt = 0; attempt < 2 && (!same || sessions_differ); attempt++) {
            same = query_table_equal(&s, db, events, &copied);
            sessions_differ = same && query_table_sessions_differ(&s, db);
        }
        script_unlock(&t->inserts);
    }
    bool columns_differ = ready && same && query_table_columns_differ(&s);
    r = end_request(t, &s, e);
    if (r == 0 && !ready) {
        r = err_set(e, ERR_CONFLICT, "the query table is not ready; see tallyman query-table show");
    } else if (r == 0 && columns_differ) {
        r = err_set(e, ERR_CONFLICT,
                    "a property column differs from the events' properties; run tallyman "
                    "query-table rebuild");
    } else if (r == 0 && sessions_differ) {
        r = err_set(e, ERR_CONFLICT,
                    "the session table differs from the events; run tallyman query-table rebuild");
    } else if (r == 0 && !same) {
        r = err_set(e, ERR_CONFLICT,
                    "the query table (%" PRIu64 " events) differs from " EVENTS_TABLE " (%" PRIu64
                    " events); run tallyman query-table rebuild",
                    copied, *events);
    }
    return r;
}

int query_table_verify(struct query_table *t, struct sqlite3 *db, uint64_t *events, struct err *e)
{
    uint64_t later = 0;
    int r = verify_one(t, db, events, e);

    if (r == ERR_CONFLICT && t != NULL && t->target->shard != 0) {
        const struct err cause = *e;

        return err_set(e, r, "shard %u: %.240s", t->target->shard, cause.text);
    }
    r = r != 0 || t->next == NULL ? r : query_table_verify(t->next, db, &later, e);
    *events += later;
    return r;
}

bool query_table_wait_for_copy(struct query_table *t, const atomic_bool *cancel)
{
    struct script s = {.cancel = cancel};

    if (t != NULL && script_lock(&s, &t->copying)) {
        script_unlock(&t->copying);
    }
    return !s.failed;
}
