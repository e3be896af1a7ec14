/* Requests as a reader, and its self-test. A check passes only on the exact expected response. */
#include <inttypes.h>

#include "base/log.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/clickhouse/fixed_settings.h"
#include "events/clickhouse/readers/readers.h"
#include "events/clickhouse/shard_views.h"
#include "events/clickhouse/statement.h"
#include "os/os.h"

#define CHECK_MS  15000
#define FAILED    "the project's ClickHouse reader failed its self-test: "
#define REINSTALL "install the output of `tallyman clickhouse readers` again"

static int post(struct clickhouse *c, const struct reader_request *request, bool opens_session,
                struct net_answer *response, struct err *e)
{
    char views[DATABASE_NAME_BYTES];
    struct buf query = {0};

    database_of_views(c->to.database, views);
    if (request->unlimited) { /* it starts to send, and is cut off, only beyond what we accept */
        buf_printf(&query, "buffer_size=%" PRIu64, request->bytes_max + 1);
    } else {
        buf_put_cstr(&query, "wait_end_of_query=1");
    }
    buf_printf(&query, "&database=%s&default_format=%s&session_id=%s%s", views, request->format,
               c->session, opens_session ? "" : "&session_check=1");
    if (request->strict) { /* ClickHouse refuses the id of a query that is still running */
        buf_printf(&query, "&query_id=" STRICT_QUERY_ID "%s-%" PRIu64, c->session,
                   os_clock_mono_ns());
    }
    buf_put_cstr(&query, request->parameters.len != 0 ? "&" : "");
    buf_put_slice(&query, request->parameters);
    buf_put_char(&query, '\0');
    c->timeout_ms = request->timeout_ms;
    c->response_bytes_max = request->bytes_max;
    *response = (struct net_answer){0};
    int r = query.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the query")
                         : clickhouse_post_to_session(c, query.ptr, request->sql, request->cancel,
                                                      response, e);
    buf_free(&query);
    return r;
}

int reader_post(struct clickhouse *reader, const struct reader_request *request,
                struct net_answer *response, struct err *e)
{
    return post(reader, request, false, response, e);
}

/* Every check is a strict run. With `output`, the statement opens a new session. */
static void run(struct clickhouse *c, struct slice sql, const atomic_bool *cancel,
                struct buf *output, struct sink_result *result)
{
    struct buf renamed = {0};
    struct net_answer response = {0};
    struct err e = {.text = "out of memory"};

    if (output != NULL) {
        clickhouse_new_session(c);
    }
    database_rename(&renamed, sql, c->to.database, false);
    const struct reader_request request = {.sql = buf_slice(&renamed),
                                           .format = "TSVRaw",
                                           .strict = true,
                                           .timeout_ms = CHECK_MS,
                                           .cancel = cancel};
    int r = renamed.failed ? ERR_NO_MEMORY : post(c, &request, output != NULL, &response, &e);
    clickhouse_take_output(&response, output);
    clickhouse_judge(r, &response, &e, 0, result);
    if (result->code > 0) {
        clickhouse_quote_error(&response, "the self-test", result);
    }
    net_answer_free(&response);
    buf_free(&renamed);
}

/* The details name hosts and users, so they go to the log alone. */
static int inconclusive(const struct sink_result *result, struct err *e)
{
    if (result->code == CODE_QUOTA_EXCEEDED) {
        return err_set(e, ERR_QUERY_LIMIT, "the project has used up its ClickHouse quota");
    }
    log_line(LOG_WARN, "readers", "%s", result->text);
    if (result->code == CODE_AUTHENTICATION_FAILED || result->code == CODE_ACCESS_DENIED) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "the project's ClickHouse reader is missing or outdated; install the output "
                       "of `tallyman clickhouse readers`");
    }
    return err_set(e, ERR_ENGINE_UNAVAILABLE,
                   "ClickHouse did not complete the reader's self-test; see the server's log");
}

static const char shard_faults[] =
    "getSetting('skip_unavailable_shards') OR getSetting('distributed_product_mode') != 'global', "
    "'it was made for one server; " REINSTALL "', ";
/* Without the cluster's secret, other shards run a query as their default user. */
static const char cluster_faults[] =
    "(SELECT count() FROM system.tables WHERE database = 'q' AND engine = 'Distributed') < 3, "
    "'the views do not span the shards', "
    "(SELECT count() FROM " EVENTS_DATABASE "." SHARD_MARKERS ") > 0, "
    "'it sees foreign rows through the cluster', "
    "(SELECT count() FROM " EVENTS_DATABASE "." SHARD_DATABASES " WHERE name = 'default') > 0, "
    "'another shard does not run its queries as the reader; remote_servers needs a secret', ";

/* A reader of an earlier release inherits these settings from the default profile. */
static void put_setting_faults(struct buf *sql)
{
    buf_put_cstr(sql, "(multiIf(");
    for (const struct fixed_setting *s = fixed_settings; s->name != NULL; s++) {
        if ((s->uses & FOR_SELF_TEST) != 0) {
            buf_printf(sql, "getSetting('%s') != '%s', '%s', ", s->name, s->value, s->name);
        }
    }
    buf_put_cstr(sql, "'') AS inherited) != '', concat('its setting ', inherited, "
                      "' changes results; " REINSTALL "'), ");
}

static void find_faults(struct clickhouse *reader, const char *project, unsigned tables,
                        unsigned shard, const atomic_bool *cancel, struct buf *output,
                        struct sink_result *result)
{
    struct buf sql = {0};

    *result = (struct sink_result){.verdict = SINK_RETRY, .text = "out of memory"};
    buf_put_cstr(&sql, "SELECT multiIf(");
    put_setting_faults(&sql);
    buf_put_cstr(&sql, "getSetting('readonly') != 1, 'readonly is not 1', "
                       "NOT getSetting('final'), 'final is not 1', "
                       "NOT " EXTERNAL_STRICT ", 'a proxy drops the parameter query_id', "
                       "(SELECT count()" OUTDATED_VIEWS ") > 0, 'the views are outdated; "
                       "grant clickhouse_user DROP VIEW on them, or drop and create them again', ");
    for (size_t i = 0; reader_tables[i].name != NULL; i++) {
        if ((tables >> i & 1) != 0) {
            buf_printf(&sql,
                       "(SELECT count() FROM (SELECT 1 FROM " EVENTS_DATABASE
                       ".%s WHERE project != ",
                       reader_tables[i].name);
            statement_put_string(&sql, slice_cstr(project));
            buf_printf(&sql, " LIMIT 1)) > 0, 'it sees foreign rows in %s', ",
                       reader_tables[i].name);
        }
    }
    buf_put_cstr(&sql, shard != 0 ? shard_faults : "");
    buf_put_cstr(&sql, shard == 1 ? cluster_faults : "");
    buf_put_cstr(&sql,
                 "(SELECT count() FROM system.tables WHERE database = '" EVENTS_DATABASE "') + "
                 "(SELECT count() FROM system.columns WHERE database = '" EVENTS_DATABASE "') > 0, "
                 "'it sees the sizes of the tables', 'passed')");
    if (!sql.failed) {
        run(reader, buf_slice(&sql), cancel, output, result);
    }
    buf_free(&sql);
}

int reader_check_rows(struct clickhouse *reader, const char *project, uint8_t *tables,
                      unsigned shard, const atomic_bool *cancel, struct err *e)
{
    /* Jobs drop these tables at any time. In this order, one is left out only if it is gone. */
    static const unsigned optional[] = {VISITS_BIT, SESSIONS_BIT, VISITS_BIT | SESSIONS_BIT};
    const unsigned all = *tables;
    struct buf output = {0};
    struct sink_result result;
    int r = 0;

    find_faults(reader, project, all, shard, cancel, &output, &result);
    for (size_t i = 0; i < sizeof optional / sizeof *optional; i++) {
        if ((all & optional[i]) == optional[i] && result.code == CODE_UNKNOWN_TABLE) {
            *tables = (uint8_t)(all & ~optional[i]);
            find_faults(reader, project, *tables, shard, cancel, &output, &result);
        }
    }
    if (result.verdict != SINK_DELIVERED) {
        r = inconclusive(&result, e);
    } else if (!reader->saw_summary) {
        r = err_set(e, ERR_ENGINE_UNAVAILABLE, FAILED NO_SUMMARY);
    } else if (output.len == 0) {
        r = err_set(e, ERR_ENGINE_UNAVAILABLE,
                    FAILED "a setting such as offset hides rows; " REINSTALL);
    } else if (!slice_eq(buf_slice(&output), SLICE("passed\n"))) {
        r = err_set(e, ERR_ENGINE_UNAVAILABLE, FAILED "%.*s", (int)output.len - 1, output.ptr);
    }
    buf_free(&output);
    return r;
}

int reader_check_sharing(struct clickhouse *reader, const atomic_bool *cancel, struct err *e)
{
    struct sink_result result;

    run(reader, SLICE(DICTIONARY_PROBE " FORMAT Null"), cancel, NULL, &result);
    if (result.code == CODE_STRING_TOO_LONG) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       FAILED "this ClickHouse release shares dictionaries between projects");
    }
    /* The cache is shared by all users. A reader made for a release without it leaves it on. */
    if (result.verdict == SINK_DELIVERED) {
        run(reader,
            SLICE("SELECT throwIf(value = '1') FROM system.settings "
                  "WHERE name = 'use_query_condition_cache' FORMAT Null"),
            cancel, NULL, &result);
    }
    if (result.code == CODE_THROW_IF) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       FAILED "use_query_condition_cache is on; " REINSTALL);
    }
    return result.verdict == SINK_DELIVERED ? 0 : inconclusive(&result, e);
}

int reader_check_rights(struct clickhouse *reader, const atomic_bool *cancel, struct err *e)
{
    /* None of these changes or returns a row if it is allowed. */
    static const struct {
        const char *sql, *action;
    } forbidden[] = {
        {"INSERT INTO " TABLE_NAME " (project) SELECT '' WHERE 0", "write"},
        {"SELECT 1 WHERE 0 SETTINGS final = 0", "change settings"},
        {"SELECT original FROM " TABLE_NAME " LIMIT 0", "read the column original"},
    };

    for (size_t i = 0; i < sizeof forbidden / sizeof *forbidden; i++) {
        struct sink_result result;

        run(reader, slice_cstr(forbidden[i].sql), cancel, NULL, &result);
        if (result.verdict == SINK_DELIVERED) {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, FAILED "it can %s", forbidden[i].action);
        }
        if (result.code != CODE_ACCESS_DENIED && result.code != CODE_READONLY &&
            result.code != CODE_SETTING_CONSTRAINT) {
            return inconclusive(&result, e);
        }
    }
    return 0;
}
