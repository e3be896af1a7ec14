/* A query on an external ClickHouse. It runs as the project's reader (readers.h), after the
 * same rewrites and the same gate that the embedded engine applies in its own process. */
#include "api/api_query.h"
#include "events/clickhouse/database_name.h"
#include "events/clickhouse/readers/readers.h"
#include "events/clickhouse/script.h"
#include "events/engine/gate.h"
#include "events/engine/property_plan.h"
#include "events/engine/rewrite.h"
#include "events/query_table/query_table.h"
#include "events/schema/shard_sql.h"
#include "events/schema/sql.h"
#include "events/schema/views.h"
#include "os/os.h"

#define TREE_BYTES_MAX   (16u << 20)
#define ERROR_BYTES_MAX  (1u << 20)
#define ERROR_PART_BYTES ((size_t)900)

struct attempt {
    struct manage_query *q;
    struct clickhouse *reader;
    uint64_t start_ns; /* all attempts share the query's time limit */
    struct retry retry;
    struct net_answer response;
};

static uint64_t spent_ms(const struct attempt *a)
{
    return (os_clock_mono_ns() - a->start_ns) / 1000000;
}

static size_t character_start(const struct buf *text, size_t at)
{
    while (at > 0 && ((unsigned char)text->ptr[at] & 0xc0) == 0x80) {
        at--;
    }
    return at;
}

/* The middle of a long message quotes the query, and advice comes last. */
static void shorten_error(struct buf *text)
{
    struct buf kept = {0};

    if (text->len > 2 * ERROR_PART_BYTES) {
        buf_put(&kept, text->ptr, character_start(text, ERROR_PART_BYTES));
        buf_put_cstr(&kept, " [...] ");
        buf_put_slice(&kept, slice_from(buf_slice(text),
                                        character_start(text, text->len - ERROR_PART_BYTES)));
        buf_free(text);
        *text = kept;
    }
}

/* Removes each text that runs from `first` through `last`. */
static void remove_all(struct buf *text, struct slice first, struct slice last)
{
    char *from, *to;

    while (text->len != 0 && (from = memmem(text->ptr, text->len, first.ptr, first.len)) != NULL &&
           (to = memmem(from, (size_t)(text->ptr + text->len - from), last.ptr, last.len)) !=
               NULL) {
        to += last.len;
        memmove(from, to, (size_t)(text->ptr + text->len - to));
        text->len -= (size_t)(to - from);
    }
}

/* Errors that the query's author cannot fix: overload, a lost session, a removed user, a proxy. */
static bool is_outage(int code)
{
    return code == 0 || code == 202 || code == 372 || code == 373 || code == 439 || code == 516;
}

/* ClickHouse's own message names hosts instead of shards. */
static void blame_shard(struct manage_query *q)
{
    const struct script like = {.target = q->m->clickhouse, .cancel = &q->m->cancel};
    struct sink_result result;
    struct err e = {.text = "the connection to a shard was lost; try again"};

    if (!shards_check(&like, &result)) {
        shards_error(&result, &e);
    }
    q->clickhouse = 0;
    manage_query_fail(q, ERR_ENGINE_UNAVAILABLE, e.text);
}

/* Sends `verb` and the statement. True if a->response is a complete 200 of at most bytes_max.
 * Otherwise the query has failed. */
static bool post(struct attempt *a, const char *verb, struct slice sql, const char *format,
                 uint64_t bytes_max)
{
    struct manage_query *q = a->q;
    struct buf text = {0};

    buf_put_cstr(&text, verb);
    database_rename_query(&text, sql, q->m->query.readers->writer.database);
    uint64_t limit_ms = q->m->query.time_ms, spent = spent_ms(a);
    const struct reader_request request = {
        .sql = buf_slice(&text),
        .format = format,
        .parameters = buf_slice(&q->parameters),
        .strict = a->retry.strict,
        .unlimited = spans_shards(q->m->clickhouse),
        .timeout_ms = (unsigned)(spent < limit_ms ? limit_ms - spent : 0) + QUERY_GRACE_MS,
        .bytes_max = bytes_max > ERROR_BYTES_MAX ? bytes_max : ERROR_BYTES_MAX,
        .cancel = &q->cancel};
    struct err e = {0};

    net_answer_free(&a->response);
    int r = text.failed ? ERR_NO_MEMORY : reader_post(a->reader, &request, &a->response, &e);
    buf_free(&text);
    if (r == 0 && a->response.status != 200) {
        shorten_error(&a->response.body);
        if (spans_shards(q->m->clickhouse)) { /* the author wrote neither hosts nor this limit */
            remove_all(&a->response.body, SLICE("Received from "), SLICE("DB::Exception: "));
            remove_all(&a->response.body, SLICE(SHARD_SQL_NO_LIMIT), SLICE(SHARD_SQL_NO_LIMIT));
        }
        manage_query_judge(q, &a->response);
        q->code = is_outage(q->clickhouse) ? ERR_ENGINE_UNAVAILABLE : q->code;
        if (spans_shards(q->m->clickhouse) && shards_may_have_failed(q->clickhouse)) {
            blame_shard(q);
        }
    } else if (r != 0 || a->response.body.len > bytes_max) {
        q->too_long = r == 0 || (r == ERR_REFUSED && !atomic_load(&q->cancel));
        manage_query_judge_loss(q, r, spent_ms(a), &e);
    }
    return q->code == 0;
}

static bool passes_gate(struct attempt *a, struct slice sql)
{
    char reason[GATE_REASON_BYTES], views[DATABASE_NAME_BYTES];
    struct buf message = {0};

    database_of_views(a->q->m->query.readers->writer.database, views);
    if (gate_text(sql, reason)) {
        if (!post(a, "EXPLAIN AST ", sql, "TSVRaw", TREE_BYTES_MAX)) {
            return false;
        }
        struct slice tree = buf_slice(&a->response.body);
        if (gate_tree(tree, reason) && gate_tables(tree, views, reason)) {
            return true;
        }
    }
    buf_printf(&message, "Code: 497. DB::Exception: %s. (ACCESS_DENIED)", reason);
    manage_query_refused(a->q, 403, 0, buf_slice(&message));
    buf_free(&message);
    return false;
}

/* Removes the lines that `other` lacks. */
static void keep_common(struct buf *rows, struct slice other)
{
    struct slice rest = buf_slice(rows), row, same;

    rows->len = 0;
    while (statement_next_row(&rest, &row)) {
        bool found = false;

        for (struct slice left = other; !found && statement_next_row(&left, &same);) {
            found = slice_eq(row, same);
        }
        if (found) {
            memmove(rows->ptr + rows->len, row.ptr, row.len);
            rows->len += row.len;
            rows->ptr[rows->len++] = '\n';
        }
    }
}

/* The columns' comments are read as the writer. A column counts once every shard has filled it. */
static bool ask_writer(void *ctx, struct slice sql, struct buf *rows)
{
    const struct manage *m = ((struct attempt *)ctx)->q->m;
    struct script s = {.target = m->clickhouse,
                       .cancel = &m->cancel,
                       .timeout_ms = (unsigned)m->query.time_ms,
                       .verbatim = true,
                       .unchecked = true};

    FOR_EACH_SHARD (&s, !s.failed) {
        buf_printf(&s.sql, "%.*s FORMAT TSVRaw", (int)sql.len, sql.ptr);
        (void)script_send(&s);
        if (shard_index(s.target) == 0) {
            buf_put_slice(rows, buf_slice(&s.output));
        } else {
            keep_common(rows, buf_slice(&s.output));
        }
    }
    script_end(&s);
    return !s.failed;
}

static bool ask_reader(void *ctx, struct slice sql, struct buf *rows)
{
    struct attempt *a = ctx;
    bool ok = post(a, "", sql, "TSVRaw", TREE_BYTES_MAX);

    buf_put_slice(rows, buf_slice(&a->response.body));
    return ok;
}

/* For a statement that has passed the gate. */
static void run(struct attempt *a, struct slice sql, const char *format)
{
    struct manage_query *q = a->q;
    struct slice header;

    if (!post(a, "", sql, format, q->m->query.bytes_max)) {
        return;
    }
    buf_free(&q->body);
    q->body = a->response.body;
    a->response.body = (struct buf){0};
    if (net_header(&a->response, "x-clickhouse-summary", &header)) {
        manage_query_judge(q, &a->response);
    } else { /* a proxy's empty 200 would pass for a result without rows */
        manage_query_fail(q, ERR_ENGINE_UNAVAILABLE, "the response is not from ClickHouse");
    }
}

bool manage_query_lacks_grant(const struct manage_query *q)
{
    return q->m->query.readers != NULL && q->clickhouse == CODE_ACCESS_DENIED && !q->text.failed &&
           strstr(q->text.ptr, "Not enough privileges") != NULL;
}

/* True if the outcome is the one to report. */
static bool run_plan(struct attempt *a, const struct property_plan *plan, struct slice sql,
                     const char *format)
{
    struct manage_query *q = a->q;
    const struct query_table *table = q->m->clickhouse->query_table;
    bool admitted =
        passes_gate(a, buf_slice(&plan->sql)) &&
        (!plan->use.names_may_change ||
         (passes_gate(a, sql) &&
          property_plan_keeps_columns(plan, (struct property_source){ask_reader, a}, sql)));

    if (admitted) {
        run(a, buf_slice(&plan->sql), format);
    }
    if (q->code == 0 || manage_query_lacks_grant(q)) {
        query_table_note_reader(table, q->code != 0 && (strstr(q->text.ptr, PROPERTY_SUFFIX ".") ||
                                                        strstr(q->text.ptr, PROPERTY_PREFIX)));
    }
    return admitted && property_plan_stands(plan, (unsigned)q->clickhouse);
}

/* True if another attempt must follow. */
static bool run_attempt(struct attempt *a, const char *format)
{
    struct manage_query *q = a->q;
    struct slice sql = sql_trim(buf_slice(&q->sql));
    struct property_plan plan = {0};
    struct buf gathered = {0};
    bool needs_properties = false, admitted = true;

    /* The strict run also repeats whatever ClickHouse cannot distribute. */
    if (spans_shards(q->m->clickhouse) && (a->retry.strict || shard_sql_needs_gathering(sql))) {
        shard_sql_gather(&gathered, sql, a->retry.strict);
        if (gathered.failed) {
            manage_query_fail(q, ERR_NO_MEMORY, "out of memory for the query");
            buf_free(&gathered);
            return false;
        }
        sql = buf_slice(&gathered);
    }
    q->code = q->clickhouse = 0;
    if (!a->retry.as_written && query_table_has_columns(q->m->clickhouse->query_table) &&
        property_plan_build(&plan, (struct property_source){ask_writer, a}, slice_cstr(q->project),
                            sql)) {
        needs_properties = !run_plan(a, &plan, sql, format);
    } else if (passes_gate(a, sql)) {
        run(a, sql, format);
    } else {
        admitted = false;
    }
    buf_free(&plan.sql);
    buf_free(&gathered);
    unsigned code = is_outage(q->clickhouse) ? 0 : (unsigned)q->clickhouse;
    return admitted && rewrite_for_retry(&a->retry, &q->sql, needs_properties, code,
                                         code != 0 && !q->text.failed ? q->text.ptr : "");
}

void manage_query_run_external(struct manage_query *q, const char *format)
{
    struct attempt a = {.q = q};
    struct err e = {0};
    int r = reader_open(q->m->query.readers, q->project, buf_slice(&q->sql), &q->m->cancel,
                        &a.reader, &e);

    if (r != 0) {
        manage_query_fail(q, r, e.text);
        return;
    }
    a.start_ns = os_clock_mono_ns();
    rewrite_describe(&q->sql);
    while (run_attempt(&a, format)) {
    }
    q->engine_ms = spent_ms(&a);
    net_answer_free(&a.response);
    clickhouse_free(a.reader);
}
