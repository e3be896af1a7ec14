/* Finds a replica that a statement can read. A quorum insert reaches a majority, so any one replica
 * may lack confirmed rows. It first catches up, in a session that the statement then requires.
 *
 * Each attempt has a time limit, which grows, because all replicas may be behind after a large
 * insert. ClickHouse enforces it too, so abandoned syncs do not pile up there. The replica that
 * failed last is avoided for a while: a load balancer may well pick it again and again. It also
 * keeps picking a frozen replica, until its health checks have failed. */
#include <stdio.h>
#include <sys/param.h>

#include "base/problem.h"
#include "base/thread.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/clickhouse/fixed_settings.h"
#include "events/schema/sql.h"
#include "os/os.h"

#define FIRST_MS_MIN 1000u
#define FIRST_MS_MAX 16000u
#define LIMIT_MS_MAX 50000u /* an insert gives a majority no longer */
#define SAME_MS      10000u /* a replica that has just synced may fall this far behind */
#define AT_ONCE_MS   1500u
#define RESPONSE_MS  500u   /* more for our own limit, so that ClickHouse's comes first */
#define REPORT_MS    20000u /* until the status lists the wait */
#define AVOID_MS     30000u
#define PICKS_MAX    8 /* sessions that are opened in search of another replica */
#define FAILURES_MAX 8 /* of replicas that are down or without Keeper */

/* Copies of one machine can share serverUUID(), but no two replicas share their name. */
#define SERVER_SQL                                                                                \
    "SELECT bitOr(bitShiftRight(cityHash64(replica_name), 2), 1) AS server FROM system.replicas " \
    "WHERE database = '%s' AND table = '" EVENTS_TABLE "' FORMAT JSONEachRow"

static const struct problem_kind lagging = {
    .code = "clickhouse_degraded",
    .title = "No ClickHouse replica has caught up",
    .remedy = "See `system.replication_queue` on each replica, and check their disks, their "
              "interserver ports and Keeper. Corrections, erasures and exports resume by "
              "themselves."};

/* Of each shard's replicas, for all threads. */
static struct lag {
    _Atomic uint64_t avoided, until_ms; /* the former as ask_server gives it */
    atomic_bool refuses_inserts;        /* the avoided one: it does not merely lag */
    unsigned waiting;                   /* threads for which the problem is listed */
} lags[SHARDS_MAX];

struct sync {
    struct clickhouse *c;
    struct slice sql;
    const atomic_bool *cancel;
    struct sink_result *r;
    struct slice table; /* of the latest request */
    bool reported;
};

static uint64_t now_ms(void)
{
    return os_clock_mono_ns() / NS_PER_MS;
}

/* Advances to the next table that the statement names. Empty at the end. */
static struct slice next_table(struct sql_reader *reader)
{
    for (struct sql_token t = sql_next(reader); t.kind != SQL_END && t.kind != SQL_BROKEN;
         t = sql_next(reader)) {
        if (slice_eq(t.text, SLICE(EVENTS_DATABASE)) &&
            slice_eq(sql_next(reader).text, SLICE("."))) {
            return sql_next(reader).text;
        }
    }
    return (struct slice){0};
}

/* An ALTER is included because it can wait for its own replica. */
bool clickhouse_needs_sync(struct slice sql)
{
    struct sql_reader reader = {sql};
    struct sql_token first = sql_next(&reader);

    return (sql_is_word(&first, "SELECT") || sql_is_word(&first, "WITH") ||
            sql_is_word(&first, "INSERT") || sql_is_word(&first, "ALTER")) &&
           next_table(&reader).len != 0;
}

/* Sends a statement in c->session, which it opens if there is none. */
static int post(struct sync *sync, const char *sql, unsigned limit_ms, struct net_answer *a,
                struct err *e)
{
    struct clickhouse *c = sync->c;
    struct buf query = {0};
    bool first = c->session[0] == '\0';
    unsigned timeout_ms = c->timeout_ms;

    if (first) {
        clickhouse_new_session(c);
    }
    fixed_settings_put(&query, FOR_TABLE_CHECK, false);
    buf_printf(&query, "&receive_timeout=%u.%03u&session_id=%s%s", limit_ms / 1000, limit_ms % 1000,
               c->session, first ? "" : "&session_check=1");
    buf_put_char(&query, '\0');
    c->timeout_ms = limit_ms + RESPONSE_MS;
    int outcome = query.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                               : clickhouse_post_to_session(c, query.ptr, slice_cstr(sql),
                                                            sync->cancel, a, e);
    buf_free(&query);
    c->timeout_ms = timeout_ms;
    return outcome;
}

/* ---- avoiding a replica ---- */

/* A number for the server that has the session, or 0 if it does not respond. */
static uint64_t ask_server(struct sync *sync)
{
    struct net_answer a = {0};
    char sql[400];

    (void)snprintf(sql, sizeof sql, SERVER_SQL, sync->c->to.database);
    int outcome = post(sync, sql, FIRST_MS_MIN, &a, &(struct err){0});
    int64_t server =
        outcome == 0 && a.status == 200 ? statement_number(buf_slice(&a.body), "server") : 0;

    net_answer_free(&a);
    return (uint64_t)server;
}

/* A silent server has no known name. It is avoided because each pick then asks for one first. */
static void avoid_server(struct sync *sync, bool timed_out)
{
    struct lag *lag = &lags[shard_index(&sync->c->to)];
    /* Without ClickHouse's own error, the server would not respond now either. */
    uint64_t server = sync->r->code > 0 ? ask_server(sync) : 0;

    if (server != 0 || timed_out) {
        lag->avoided = server;
        lag->refuses_inserts = !timed_out;
        lag->until_ms = now_ms() + AVOID_MS;
    }
    clickhouse_reconnect(sync->c);
}

/* Leaves no session, unless some replica may be incomplete. False as replica_survey_pick. */
static bool pick_any(struct sync *sync)
{
    sync->c->session[0] = '\0';
    return !replica_survey_suspects(sync->c) || replica_survey_pick(sync->c, sync->cancel, sync->r);
}

/* The same, but tries to leave a session on a replica that is not avoided. */
static bool pick_server(struct sync *sync)
{
    const struct lag *lag = &lags[shard_index(&sync->c->to)];

    for (int picks = 0; picks < PICKS_MAX && now_ms() < lag->until_ms; picks++) {
        if (!pick_any(sync)) {
            return false;
        }
        uint64_t asked_ms = now_ms(), server = ask_server(sync);

        if (server != 0 && server != lag->avoided) {
            return true;
        }
        clickhouse_reconnect(sync->c);
        bool is_silent = now_ms() - asked_ms >= FIRST_MS_MIN;
        if (server == 0 && !is_silent) {
            break;
        }
    }
    return pick_any(sync);
}

bool clickhouse_pick_for_insert(struct clickhouse *c, const atomic_bool *cancel,
                                struct sink_result *r)
{
    struct sync sync = {.c = c, .cancel = cancel, .r = r};

    return lags[shard_index(&c->to)].refuses_inserts ? pick_server(&sync) : pick_any(&sync);
}

/* ---- syncing ---- */

/* A repair of the session table waits for its mutation on one replica only. Any other replica
 * applies that before it is read, which a LIGHTWEIGHT sync would not ensure. */
static bool sync_table(struct sync *sync, unsigned limit_ms)
{
    struct sink_result *r = sync->r;
    char sql[200];
    struct net_answer a = {0};
    struct err e = {0};

    (void)snprintf(sql, sizeof sql, "SYSTEM SYNC REPLICA `%s`.%.*s%s", sync->c->to.database,
                   (int)sync->table.len, sync->table.ptr,
                   slice_eq(sync->table, SLICE(SESSIONS_TABLE)) ? "" : " LIGHTWEIGHT");
    clickhouse_judge(post(sync, sql, limit_ms, &a, &e), &a, &e, 0, r);
    if (r->code > 0) {
        clickhouse_quote_error(&a, "SYSTEM SYNC REPLICA", r);
    }
    net_answer_free(&a);
    /* That code means that the table is not replicated. */
    if (r->code == CODE_BAD_ARGUMENTS && !slice_eq(sync->table, SLICE(EVENTS_TABLE)) &&
        !replica_survey_expects(sync->c, sync->table)) {
        return true;
    }
    r->prepare = true;
    return r->verdict == SINK_DELIVERED;
}

enum attempt { SYNCED, TIMED_OUT, UNAVAILABLE, REFUSED };

static bool is_unavailable(int code)
{
    return code == 0 || code == CODE_SESSION_NOT_FOUND || code == CODE_SESSION_IS_LOCKED ||
           code == CODE_TABLE_IS_READ_ONLY || code == CODE_KEEPER_EXCEPTION || code == CODE_ABORTED;
}

/* Whether the latest sync has failed on a table that the other replicas have. */
static bool is_incomplete(const struct sync *sync)
{
    int code = sync->r->code;

    return (code == CODE_UNKNOWN_TABLE || code == CODE_UNKNOWN_DATABASE ||
            code == CODE_BAD_ARGUMENTS) &&
           replica_survey_expects(sync->c, sync->table);
}

/* Syncs all the statement's tables on one replica. */
static enum attempt attempt(struct sync *sync, uint64_t limit_ms)
{
    struct sql_reader reader = {sync->sql};
    uint64_t began_ms = now_ms(), until_ms = began_ms + limit_ms;

    sync->table = (struct slice){0};
    for (struct slice table; (table = next_table(&reader)).len != 0;) {
        uint64_t at_ms = now_ms();

        if (slice_eq(table, sync->table)) {
            continue;
        }
        sync->table = table;
        if (at_ms >= until_ms) {
            return TIMED_OUT;
        }
        if (sync_table(sync, (unsigned)(until_ms - at_ms))) {
            continue;
        }
        if (is_incomplete(sync)) {
            replica_survey_suspect(sync->c);
            return UNAVAILABLE;
        }
        int code = sync->r->code;
        bool timed_out = code == CODE_TIMEOUT || (code == 0 && now_ms() >= until_ms);
        if (!timed_out && !is_unavailable(code)) {
            return REFUSED;
        }
        return timed_out ? TIMED_OUT : UNAVAILABLE;
    }
    sync->c->sync_ms = now_ms() - began_ms;
    return SYNCED;
}

static void note_lag(struct sync *sync, const char *who, uint64_t waited_ms)
{
    *sync->r = (struct sink_result){.verdict = SINK_RETRY, .code = CODE_TIMEOUT};
    (void)snprintf(sync->r->text, sizeof sync->r->text,
                   "%s caught up with %.64s.%.*s within %llu s", who, sync->c->to.database,
                   (int)sync->table.len, sync->table.ptr,
                   (unsigned long long)(waited_ms + 500) / 1000);
}

/* The problem is listed for as long as any thread has been waiting for a while. */
static void report(struct sync *sync, bool waits)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    unsigned *count = &lags[shard_index(&sync->c->to)].waiting;
    char subject[SHARD_SUBJECT_BYTES];

    if (!waits && !sync->reported) {
        return;
    }
    clickhouse_subject(sync->c, subject);
    mutex_lock(&lock);
    *count = *count + waits - sync->reported;
    sync->reported = waits;
    if (waits) {
        problem_raise(&lagging, subject, "%s", sync->r->text);
    } else if (*count == 0) {
        problem_clear(&lagging, subject);
    }
    mutex_unlock(&lock);
}

static bool sync_any(struct sync *sync)
{
    struct clickhouse *c = sync->c;
    uint64_t began_ms = now_ms(), waited_ms = 0;
    uint64_t patience_ms = c->timeout_ms != 0 ? c->timeout_ms : SEND_MS;
    uint64_t limit_ms = MIN(MAX(2 * c->sync_ms, FIRST_MS_MIN), FIRST_MS_MAX);
    unsigned failures = 0;
    enum attempt outcome;

    do {
        outcome =
            pick_server(sync) ? attempt(sync, MIN(limit_ms, patience_ms - waited_ms)) : UNAVAILABLE;
        waited_ms = now_ms() - began_ms;
        if (outcome == SYNCED || outcome == REFUSED) {
            break;
        }
        avoid_server(sync, outcome == TIMED_OUT);
        if (outcome == UNAVAILABLE) {
            failures++;
            continue;
        }
        failures = 0;
        limit_ms = MIN(limit_ms + limit_ms / 2, LIMIT_MS_MAX);
        note_lag(sync, "no replica has", waited_ms);
        report(sync, waited_ms >= REPORT_MS);
    } while (waited_ms < patience_ms && failures < FAILURES_MAX &&
             (sync->cancel == NULL || !atomic_load(sync->cancel)));
    report(sync, false);
    return outcome == SYNCED;
}

static bool sync_same(struct sync *sync, uint64_t limit_ms)
{
    enum attempt outcome = attempt(sync, limit_ms);

    if (outcome == TIMED_OUT) {
        note_lag(sync, "the replica in use has not", limit_ms);
    }
    return outcome == SYNCED;
}

bool clickhouse_sync_replica(struct clickhouse *c, struct slice sql, enum replica_choice choice,
                             const atomic_bool *cancel, struct sink_result *r)
{
    struct sync sync = {.c = c, .sql = sql, .cancel = cancel, .r = r};

    if (!clickhouse_needs_sync(sql)) {
        return c->session[0] != '\0' || replica_survey_pick(c, cancel, r);
    }
    if (choice == REPLICA_SAME_AT_ONCE) {
        return sync_same(&sync, AT_ONCE_MS);
    }
    if (choice == REPLICA_SAME && c->session[0] != '\0') {
        return sync_same(&sync, SAME_MS + 2 * c->sync_ms);
    }
    return sync_any(&sync);
}
