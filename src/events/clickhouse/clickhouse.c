/* clickhouse: the adapter for ClickHouse's HTTP interface (spec/clickhouse.md C1 to C5).
 *
 * An insert is one POST: the statement with an explicit list of columns and all settings in the
 * URL, the rows in the body, credentials in headers.
 *
 * A repeated insert stores its rows again, and the key of the ReplacingMergeTree collapses the
 * copies. Nothing relies on ClickHouse's deduplication of inserts (see clickhouse_replicas.c).
 *
 * Power failure: nothing is kept here. Every failure is a verdict; nothing aborts but bugs. */
#include "events/clickhouse/clickhouse.h"

#include <stdlib.h>

#include "base/ensure.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/clickhouse/fixed_settings.h"
#include "events/clickhouse/probe.h"
#include "events/schema/property_schema.h"
#include "os/os.h"
#include "store/replication/takeover.h"

#define CONNECT_MS 5000
#define ASK_MS     15000

/* The columns that clickhouse_encode writes, in its order: all but original and corrected_at, which
 * belong to corrections and keep their empty defaults at revision 0. */
#define INSERT_COLUMNS                                                                 \
    "project,uuid,revision,is_deleted,event_id,received_at,timestamp,timestamp_sent,"  \
    "sent_at,time_note,type,event,distinct_id,anonymous_id,session_id,source,message_" \
    "id,library,library_version,properties,context,raw"
#define USUAL_NAME(number, key) "," PROPERTY_PREFIX #number

void clickhouse_put_query(const struct clickhouse *c, struct buf *out, struct slice sql)
{
    struct buf renamed = {0};
    database_rename(&renamed, sql, c->to.database, c->to.shard != 0);
    net_put_query(out, "query", buf_slice(&renamed));
    out->failed = out->failed || renamed.failed;
    buf_free(&renamed);
}

int clickhouse_new(const struct clickhouse_options *options, struct clickhouse **out, struct err *e)
{
    struct clickhouse *c = calloc(1, sizeof *c);
    struct net_target target = {.url = options->url, .unix_socket = options->unix_socket};
    if (c == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a sink");
    }
    c->to = *options;
    c->to.database = options->database != NULL ? options->database : EVENTS_DATABASE;
    c->user = strdup(options->user);
    buf_put_slice(&c->password, options->password);
    int r = net_open(&c->net, &target, e);
    if (r == 0 && (c->user == NULL || c->password.failed)) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for a sink");
    }
    if (r != 0) {
        clickhouse_free(c);
        return r;
    }
    *out = c;
    return 0;
}

void clickhouse_free(struct clickhouse *c)
{
    if (c == NULL) {
        return;
    }
    net_close(c->net);
    free(c->user);
    if (c->password.ptr != NULL) {
        explicit_bzero(c->password.ptr, c->password.cap);
    }
    buf_free(&c->password);
    free(c);
}

void clickhouse_reconnect(struct clickhouse *c)
{
    struct net_target target = {.url = c->to.url, .unix_socket = c->to.unix_socket};
    struct net *fresh;

    if (net_open(&fresh, &target, &(struct err){0}) == 0) {
        net_close(c->net);
        c->net = fresh;
    }
}

int clickhouse_post(struct clickhouse *c, const char *query, struct slice body,
                    const atomic_bool *cancel, struct net_answer *a, struct err *e)
{
    struct net_header headers[2];
    struct net_request req = {.query = query,
                              .post = true,
                              .body = body,
                              .headers = headers,
                              .connect_ms = CONNECT_MS,
                              .total_ms = body.len == 0 ? ASK_MS : SEND_MS,
                              .answer_bytes_max = c->response_bytes_max,
                              .cancel = cancel};
    if (c->timeout_ms != 0) {
        req.total_ms = c->timeout_ms;
    }
    if (c->user[0] != '\0') {
        headers[req.header_count].name = "X-ClickHouse-User";
        headers[req.header_count].value = slice_cstr(c->user);
        req.header_count++;
    }
    if (c->password.len != 0) {
        headers[req.header_count].name = "X-ClickHouse-Key";
        headers[req.header_count].value = buf_slice(&c->password);
        req.header_count++;
    }
    uint64_t written;
    *a = (struct net_answer){0};
    int r = takeover_allows_request(ERR_CONNECT, e) ? net_do(c->net, &req, a, e) : ERR_CONNECT;
    probe_note_response(&c->to, a->status);
    c->saw_summary = r == 0 && clickhouse_written_rows(a, &written);
    return r;
}

static void execute_once(struct clickhouse *c, const char *query, struct slice body, size_t count,
                         const atomic_bool *cancel, struct buf *output, struct sink_result *r)
{
    struct buf full = {0};
    struct net_answer a = {0};
    struct err e = {.text = "out of memory"};
    uint64_t written;
    buf_put_cstr(&full, query);
    if (c->replicated && (count != 0 || clickhouse_is_insert(body))) {
        clickhouse_put_replicated_insert(c, &full);
    }
    if (c->session[0] != '\0') {
        net_put_query(&full, "session_id", slice_cstr(c->session));
        net_put_query(&full, "session_check", SLICE("1"));
    }
    buf_put_char(&full, '\0');
    int outcome = full.failed     ? ERR_NO_MEMORY
                  : c->replicated ? clickhouse_post_to_session(c, full.ptr, body, cancel, &a, &e)
                                  : clickhouse_post(c, full.ptr, body, cancel, &a, &e);
    if (count == 0) { /* the body is a statement, not rows */
        clickhouse_drop_ddl_output(&a, body);
    }
    clickhouse_take_output(&a, output);
    clickhouse_judge(outcome, &a, &e, count, r);
    clickhouse_explain_refusal(&a, count != 0 ? "INSERT" : "a statement", r);
    if (count == 0 && r->unclassified) {
        clickhouse_name_error(&a, body, r);
    }
    if (r->verdict == SINK_DELIVERED && !c->saw_summary) {
        *r = (struct sink_result){.verdict = SINK_UNKNOWN, .prepare = true, .text = NO_SUMMARY};
    } else if (outcome == 0 && count != 0 && a.status == 200 && r->code == 0 &&
               clickhouse_written_rows(&a, &written) && written == 0) {
        /* Before 26.4, ClickHouse reports this for a table that sets async_insert. */
        c->wrote_nothing = true;
        r->prepare = true;
    }
    if (c->replicated && count != 0 && r->verdict != SINK_DELIVERED) {
        clickhouse_reconnect(c);
    }
    net_answer_free(&a);
    buf_free(&full);
}

/* Picks the replica for an insert that has none. */
static void execute_on_replica(struct clickhouse *c, const char *query, struct slice body,
                               size_t count, const atomic_bool *cancel, struct buf *output,
                               struct sink_result *r)
{
    bool any_replica = c->replicated && count != 0 && c->session[0] == '\0';
    if (!any_replica || clickhouse_pick_for_insert(c, cancel, r)) {
        execute_once(c, query, body, count, cancel, output, r);
    }
    if (any_replica) {
        c->session[0] = '\0';
    }
    if (any_replica && (r->code == CODE_UNKNOWN_TABLE || r->code == CODE_UNKNOWN_DATABASE)) {
        replica_survey_suspect(c);
    }
}

void clickhouse_execute(struct clickhouse *c, const char *query, struct slice body, size_t count,
                        const atomic_bool *cancel, struct buf *output, struct sink_result *r)
{
    bool was_adopted = c->adopted;
    execute_on_replica(c, query, body, count, cancel, output, r);
    /* Sessions also end after an idle minute and at a restart, which are not failures. */
    if ((r->code == CODE_SESSION_NOT_FOUND || r->code == CODE_SESSION_IS_LOCKED) &&
        clickhouse_recheck_table(c, cancel, r)) {
        if (was_adopted && !c->adopted) {
            *r = (struct sink_result){.verdict = SINK_RETRY, .text = "the table has changed"};
        } else if (c->replicated && count == 0) { /* a read needs a replica that has caught up */
            *r = (struct sink_result){.verdict = SINK_RETRY, .text = "the replica was not reached"};
        } else {
            execute_on_replica(c, query, body, count, cancel, output, r);
        }
    }
}

void clickhouse_insert_events(struct clickhouse *c, const char *query, struct slice rows,
                              size_t count, bool changes, const atomic_bool *cancel,
                              struct sink_result *r)
{
    struct events_table *table = c->to.table;
    ensure(table == NULL || pthread_rwlock_rdlock(&table->inserts) == 0);
    clickhouse_execute(c, query, rows, count, cancel, NULL, r);
    if (table != NULL) {
        table->inserted += count;
        if (c->replicated) {
            table->replicated_insert_ns = os_clock_mono_ns();
        }
        if (changes) {
            table->changed = true;
        }
        ensure(pthread_rwlock_unlock(&table->inserts) == 0);
    }
}

static int encode(void *ctx, const struct queue_rows *rows, size_t first, size_t count,
                  struct buf *out, struct err *e)
{
    const struct clickhouse *c = ctx;
    ensure(first <= rows->count);
    ensure(count <= rows->count - first);
    bool sorted = c->to.table != NULL && c->to.table->sorted;
    return clickhouse_encode_rows(rows->row + first, count,
                                  sorted || c->to.embedded ? ROWS_NATIVE : ROWS_JSON, sorted, out,
                                  e);
}

/* The engine makes its tables itself: that it answers is all there is to see. */
static void ping(struct clickhouse *c, const atomic_bool *cancel, struct sink_result *r)
{
    struct net_answer a;
    struct err e = {0};
    int outcome = clickhouse_post(c, "query=SELECT%201", (struct slice){0}, cancel, &a, &e);
    clickhouse_judge(outcome, &a, &e, 0, r);
    if (outcome == 0 && a.status == 200 && a.complete && clickhouse_code(&a) == 0) {
        *r = (struct sink_result){.verdict = SINK_DELIVERED};
    }
    net_answer_free(&a);
}

static void prepare(void *ctx, const atomic_bool *cancel, struct sink_result *result)
{
    struct clickhouse *c = ctx;
    if (c->to.embedded) {
        ping(c, cancel, result);
    } else {
        clickhouse_check_table(c, cancel, result);
    }
    clickhouse_name_shard(c->to.shard, result);
}

/* What an insert does with the usual property columns of its rows. */
enum usual_columns { USUAL_ABSENT, USUAL_STORED, USUAL_SKIPPED };

static void insert_rows(struct clickhouse *c, struct slice rows, size_t count,
                        enum usual_columns usual, const atomic_bool *cancel,
                        struct sink_result *result)
{
    struct buf sql = {0}, query = {0};
    buf_printf(&sql, "INSERT INTO " TABLE_NAME " (" INSERT_COLUMNS "%s) FORMAT %s",
               usual == USUAL_STORED ? USUAL_PROPERTIES(USUAL_NAME) : "",
               rows.ptr[0] == '{' ? "JSONEachRow" : "Native");
    clickhouse_put_query(c, &query, buf_slice(&sql));
    fixed_settings_put(&query, FOR_ROWS, c->to.embedded);
    buf_put_cstr(&query, "&input_format_null_as_default=0");
    buf_printf(&query, "&input_format_skip_unknown_fields=%d", usual == USUAL_SKIPPED);
    buf_put_cstr(&query, usual == USUAL_STORED ? "&insert_allow_materialized_columns=1" : "");
    if (c->to.query_table !=
        NULL) { /* it has a partition for each day, and a backlog may span many */
        net_put_query(&query, "max_partitions_per_insert_block", SLICE("0"));
    }
    buf_put_char(&query, '\0');
    *result = (struct sink_result){.verdict = SINK_RETRY, .text = "out of memory"};
    if (!sql.failed && !query.failed) {
        clickhouse_insert_events(c, query.ptr, rows, count, false, cancel, result);
    }
    buf_free(&sql);
    buf_free(&query);
}

static void send_rows(void *ctx, struct slice body, size_t count, const atomic_bool *cancel,
                      struct sink_result *result)
{
    struct clickhouse *c = ctx;
    ensure(count != 0);
    ensure(body.len != 0);
    bool usual = clickhouse_rows_have_usual(body);
    if (!clickhouse_check_is_outdated(c) || clickhouse_recheck_table(c, cancel, result)) {
        insert_rows(c, body, count, usual ? USUAL_STORED : USUAL_ABSENT, cancel, result);
    }
    if (usual && result->code == CODE_NO_SUCH_COLUMN) { /* the operator has changed the table */
        insert_rows(c, body, count, USUAL_SKIPPED, cancel, result);
    }
    clickhouse_name_shard(c->to.shard, result);
}

const struct sink_adapter clickhouse_adapter = {
    .name = "clickhouse", .encode = encode, .prepare = prepare, .send = send_rows};
