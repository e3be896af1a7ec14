/* Statements use libpq's nonblocking calls, because no server-side timeout ends a commit's wait for
 * replicas. Connecting uses the blocking call, the only one that gives up on a silent host and
 * tries the next. pg_run never reconnects, so a commit and its confirmation reach one server. */
#include "cluster/pg.h"

#include <libpq-fe.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/buf.h"
#include "base/ensure.h"
#include "base/log.h"
#include "os/os.h"

#define PAUSE_MS_MAX 50
#define BYTES_PER_MS 2000 /* a large statement gets more time */
#define DEFAULT_PORT 5432
#define DNS_PORT     53

/* The keepalives free the row lock of a node that vanishes in the middle of a statement. The lock
 * timeout keeps retries from piling up behind a commit that waits for replicas. */
static const char configure[] =
    "SELECT set_config(name, value, false) FROM (VALUES ('lock_timeout', '2s'),"
    " ('default_transaction_isolation', 'read committed'), ('tcp_keepalives_idle', '3'),"
    " ('tcp_keepalives_interval', '1'), ('tcp_keepalives_count', '3')) s (name, value)";

static const char find_unsafe_setting[] =
    "SELECT remedy FROM (VALUES"
    " (pg_is_in_recovery(), 'list the primary in store; this server is a replica'),"
    " (current_setting('fsync') <> 'on', 'set fsync = on'),"
    " (current_setting('full_page_writes') <> 'on', 'set full_page_writes = on'),"
    " (current_setting('synchronous_commit') NOT IN ('on', 'remote_apply'),"
    "  'set synchronous_commit = on'),"
    " (current_setting('synchronous_standby_names') = '',"
    "  'set synchronous_standby_names, for example to ANY 1 (db1, db2, db3)'),"
    " (NOT pg_has_role('pg_read_all_stats', 'usage'),"
    "  'run GRANT pg_read_all_stats TO ' || quote_ident(current_user))"
    ") s (unsafe, remedy) WHERE unsafe";

/* Returns the primary's WAL position, the position that enough replicas have flushed (NULL if there
 * are too few), the number required, the number connected, and the names of ignored receivers.
 *
 * synchronous_standby_names also matches receivers that cannot be promoted. A WAL archiver reports
 * no replay position, and a logical subscriber is connected to a database. If one of them holds a
 * synchronous slot of a priority list, a potential replica stands in for it. */
static const char find_confirmed_position[] =
    "WITH required (n) AS (SELECT coalesce(substring(current_setting('synchronous_standby_names')"
    "  FROM '^[[:space:][:alpha:]]*([0-9]+)[[:space:]]*[(]')::bigint, 1)),"
    " receivers AS (SELECT application_name, sync_state, flush_lsn, replay_lsn IS NOT NULL"
    "  AND EXISTS (SELECT FROM pg_stat_get_activity(r.pid) WHERE datid IS NULL) AS promotable"
    "  FROM pg_stat_replication r WHERE sync_state <> 'async' AND flush_lsn IS NOT NULL),"
    " quorum AS (SELECT flush_lsn FROM receivers WHERE promotable"
    "  ORDER BY sync_state = 'potential', flush_lsn DESC LIMIT (SELECT n FROM required))"
    " SELECT pg_current_wal_flush_lsn(), (SELECT min(flush_lsn) FROM quorum HAVING count(*) = n),"
    "  n, (SELECT count(*) FROM receivers WHERE promotable),"
    "  (SELECT string_agg(application_name, ', ') FROM receivers WHERE NOT promotable)"
    " FROM required";

static const char *option_value(const PQconninfoOption *options, const char *keyword)
{
    for (; options != NULL && options->keyword != NULL; options++) {
        if (strcmp(options->keyword, keyword) == 0) {
            return options->val;
        }
    }
    return NULL;
}

int pg_check_url(const char *url, struct err *e)
{
    bool is_url = strncmp(url, "postgres://", 11) == 0 || strncmp(url, "postgresql://", 13) == 0;
    PQconninfoOption *options = is_url ? PQconninfoParse(url, NULL) : NULL;
    if (options == NULL) {
        return err_set(e, ERR_USAGE,
                       "store must be a libpq URL: postgres://USER@HOST:PORT,HOST:PORT/DATABASE");
    }
    bool secret =
        option_value(options, "password") != NULL || option_value(options, "sslpassword") != NULL;
    PQconninfoFree(options);
    return secret
               ? err_set(e, ERR_USAGE, "store must not contain a password; use store_password_file")
               : 0;
}

static void allow_port(struct sandbox *s, unsigned long port)
{
    if (s->connects == SANDBOX_PORTS_MAX) {
        s->connect_any = true;
    } else {
        s->connect[s->connects++] = port == 0 ? DEFAULT_PORT : (uint16_t)port;
    }
}

void pg_enter_sandbox(const char *url, struct sandbox *s, struct sandbox_state *state)
{
    static const char *const files[] = {"sslrootcert", "sslcert",   "sslkey",
                                        "sslcrl",      "sslcrldir", "passfile"};
    PQconninfoOption *options = PQconninfoParse(url, NULL);
    const char *ports = option_value(options, "port");
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        sandbox_allow(s, option_value(options, files[i]), SANDBOX_READ);
    }
    allow_port(s, DNS_PORT);
    for (const char *at = ports != NULL ? ports : ""; at != NULL;) {
        const char *comma = strchr(at, ',');
        allow_port(s, strtoul(at, NULL, 10));
        at = comma != NULL ? comma + 1 : NULL;
    }
    sandbox_enter(s, state);
    PQconninfoFree(options);
}

void pg_close(struct pg *pg)
{
    PQclear(pg->result);
    PQfinish(pg->connection);
    *pg = (struct pg){.url = pg->url,
                      .password = pg->password,
                      .timeout_ms = pg->timeout_ms,
                      .lock_timed_out = pg->lock_timed_out};
}

/* libpq reports one line for each host, in order. The primary's FATAL says more than a replica's
 * refusal before it. */
static int fail(struct pg *pg, const char *message, struct err *e)
{
    const char *fatal = strstr(message, "FATAL:");
    message = fatal != NULL ? fatal : message;
    (void)err_set(e, ERR_CONNECT, "PostgreSQL: %.*s", (int)strcspn(message, "\n"), message);
    pg_close(pg);
    return ERR_CONNECT;
}

/* Lists every host's reason, because the first host is often just the one that died. */
static int fail_to_connect(struct pg *pg, struct err *e)
{
    static const char prefix[] = "connection to server at ", failed[] = " failed: ";
    const char *message = PQerrorMessage(pg->connection);
    const char *fatal = strstr(message, "FATAL:");
    char list[sizeof e->text] = "";
    struct buf reasons = {list, .cap = sizeof list - 1, .limit = sizeof list - 1};
    unsigned hosts = 0;

    for (const char *at = message; (at = strstr(at, prefix)) != NULL; hosts++) {
        at += strlen(prefix);
        const char *end = at + strcspn(at, "\n"), *reason = strstr(at, failed);
        if (reason != NULL && reason < end) {
            buf_put_cstr(&reasons, hosts > 0 ? "; " : "");
            buf_put(&reasons, at, (size_t)(reason - at));
            reason += strlen(" failed");
            buf_put(&reasons, reason, (size_t)(end - reason));
        }
    }
    /* A server that is starting or stopping is no primary. Any other FATAL is the cause. */
    if (hosts < 2 || (fatal != NULL && strstr(fatal, "the database system") == NULL)) {
        return fail(pg, message, e);
    }
    pg_close(pg);
    return err_set(e, ERR_CONNECT, "PostgreSQL: no host is available as primary: %s", list);
}

static bool is_lock_timeout(const struct pg *pg)
{
    const char *state = PQresultErrorField(pg->result, PG_DIAG_SQLSTATE);
    return state != NULL && strcmp(state, "55P03") == 0;
}

/* Sends what is queued, and keeps the last result. */
static int finish(struct pg *pg, int queued, int silence_ms, struct err *e)
{
    while (queued == 1) {
        int unsent = PQflush(pg->connection);
        if (unsent < 0) {
            break;
        }
        if (PQisBusy(pg->connection)) {
            struct pollfd fd = {PQsocket(pg->connection), unsent ? POLLIN | POLLOUT : POLLIN, 0};
            if (os_poll(&fd, 1, silence_ms) <= 0) {
                return fail(pg,
                            "no response in time; a synchronous replica may be down, or the "
                            "network may be dropping packets",
                            e);
            }
            queued = PQconsumeInput(pg->connection);
            continue;
        }
        PGresult *result = PQgetResult(pg->connection);
        if (result == NULL) {
            return PQntuples(pg->result);
        }
        PQclear(pg->result);
        pg->result = result;
        ExecStatusType status = PQresultStatus(result);
        queued = status == PGRES_TUPLES_OK || status == PGRES_COMMAND_OK;
    }
    pg->lock_timed_out = is_lock_timeout(pg);
    return fail(pg,
                pg->lock_timed_out ? "an earlier write has not finished and holds a lock"
                                   : PQerrorMessage(pg->connection),
                e);
}

int pg_run(struct pg *pg, const char *sql, const struct slice *parameters, int count, struct err *e)
{
    const char *values[PG_PARAMETERS_MAX];
    int lengths[PG_PARAMETERS_MAX];
    int formats[PG_PARAMETERS_MAX];
    int silence_ms = pg->timeout_ms;
    char name[16];
    unsigned slot = 0;
    ensure(count <= PG_PARAMETERS_MAX);
    if (pg->connection == NULL) {
        return fail(pg, "not connected", e);
    }
    while (pg->prepared[slot] != NULL && pg->prepared[slot] != sql) {
        slot++;
        ensure(slot < PG_STATEMENTS_MAX);
    }
    (void)snprintf(name, sizeof name, "s%u", slot);
    if (pg->prepared[slot] == NULL &&
        finish(pg, PQsendPrepare(pg->connection, name, sql, 0, NULL), silence_ms, e) < 0) {
        return ERR_CONNECT;
    }
    pg->prepared[slot] = sql;
    for (int i = 0; i < count; i++) {
        values[i] = parameters[i].ptr;
        lengths[i] = (int)parameters[i].len;
        formats[i] = 1;
        silence_ms += lengths[i] / BYTES_PER_MS;
    }
    return finish(pg, PQsendQueryPrepared(pg->connection, name, count, values, lengths, formats, 1),
                  silence_ms, e);
}

struct slice pg_bytes(const struct pg *pg, int row, int column)
{
    return slice_of(PQgetvalue(pg->result, row, column),
                    (size_t)PQgetlength(pg->result, row, column));
}

uint64_t pg_number(const struct pg *pg, int row, int column)
{
    struct slice bytes = pg_bytes(pg, row, column);
    uint64_t number = 0;
    for (size_t i = 0; i < bytes.len; i++) {
        number = number << 8 | (uint8_t)bytes.ptr[i];
    }
    return number;
}

static void log_notice(void *ctx, const char *message)
{
    (void)ctx;
    log_line(LOG_DEBUG, "cluster", "PostgreSQL: %.*s", (int)strcspn(message, "\n"), message);
}

int pg_connect(struct pg *pg, struct err *e)
{
    /* The URL overrides the keywords before it. */
    static const char *const keywords[] = {
        "connect_timeout", "application_name",     "port", "password",
        "dbname",          "target_session_attrs", NULL};
    char password[4097] = "";
    if (pg->connection != NULL) {
        return 0;
    }
    if (pg->password.len > 0) {
        ensure(pg->password.len < sizeof password);
        memcpy(password, pg->password.ptr, pg->password.len);
    }
    const char *values[] = {"2", "tallyman", "5432", password, pg->url, "read-write", NULL};
    pg->connection = PQconnectdbParams(keywords, values, 1);
    explicit_bzero(password, sizeof password);
    if (PQstatus(pg->connection) != CONNECTION_OK || PQsetnonblocking(pg->connection, 1) != 0) {
        return fail_to_connect(pg, e);
    }
    (void)PQsetNoticeProcessor(pg->connection, log_notice, NULL);
    int r = pg_run(pg, configure, NULL, 0, e);
    r = r < 0 ? r : pg_run(pg, find_unsafe_setting, NULL, 0, e);
    if (r > 0) {
        r = err_set(e, ERR_REFUSED, "PostgreSQL cannot guarantee replicated commits: %s",
                    pg_bytes(pg, 0, 0).ptr);
        pg_close(pg);
    }
    return r;
}

/* Describes the result of find_confirmed_position. */
static int too_few_replicas(const struct pg *pg, struct err *e)
{
    struct slice ignored = pg_bytes(pg, 0, 4);
    return err_set(e, ERR_CONNECT,
                   "PostgreSQL: too few synchronous replicas have confirmed the last write (%llu "
                   "required, %llu connected)%s%.80s",
                   (unsigned long long)pg_number(pg, 0, 2), (unsigned long long)pg_number(pg, 0, 3),
                   ignored.len > 0 ? "; ignoring receivers that cannot be promoted: " : "",
                   ignored.ptr);
}

int pg_check_replicas(struct pg *pg, struct err *e)
{
    int r = pg_connect(pg, e);
    r = r < 0 ? r : pg_run(pg, find_confirmed_position, NULL, 0, e);
    if (r < 0) {
        return r;
    }
    return pg_number(pg, 0, 3) < pg_number(pg, 0, 2) ? too_few_replicas(pg, e) : 0;
}

int pg_confirm(struct pg *pg, struct err *e)
{
    uint64_t wanted = 0;
    uint64_t deadline_ns = os_clock_mono_ns() + (uint64_t)pg->timeout_ms * 1000000;
    for (int pause_ms = 0;; pause_ms += pause_ms < PAUSE_MS_MAX) {
        if (pg_run(pg, find_confirmed_position, NULL, 0, e) < 0) {
            return ERR_CONNECT;
        }
        wanted = wanted == 0 ? pg_number(pg, 0, 0) : wanted;
        if (pg_number(pg, 0, 1) >= wanted) {
            return 0;
        }
        if (os_clock_mono_ns() >= deadline_ns) {
            int r = too_few_replicas(pg, e);
            pg_close(pg);
            return r;
        }
        (void)os_poll(NULL, 0, pause_ms);
    }
}
