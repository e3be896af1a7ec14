/* A query on an external ClickHouse. It runs as the project's reader (readers.h), after the
 * same rewrites and the same gate that the embedded engine applies in its own process. */
#include "api/query/api_query.h"
#include "events/clickhouse/database_name.h"
#include "events/clickhouse/readers/readers.h"
#include "events/clickhouse/script.h"
#include "events/query/gate.h"
#include "events/query/loop.h"
#include "events/query/shard_sql.h"
#include "events/schema/sql.h"
#include "events/schema/views.h"
#include "events/table/query_table.h"
#include "os/os.h"

#define TREE_BYTES_MAX  (16u << 20)
#define ERROR_BYTES_MAX (1u << 20)

struct attempt {
    struct manage_query *q;
    struct clickhouse *reader;
    uint64_t start_ns; /* all attempts share the query's time limit */
    const char *format;
    bool strict;
    struct buf gathered; /* the statement, if it had to be rewritten for shards */
    struct net_answer response;
};

static uint64_t spent_ms(const struct attempt *a)
{
    return (os_clock_mono_ns() - a->start_ns) / 1000000;
}

static void shorten_error(struct buf *text)
{
    struct buf kept = {0};
    struct slice head, tail;

    if (query_split_error(buf_slice(text), &head, &tail)) {
        buf_put_slice(&kept, head);
        buf_put_cstr(&kept, ERROR_GAP);
        buf_put_slice(&kept, tail);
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
    return code == 0 || code == CODE_TOO_MANY_QUERIES || code == CODE_SESSION_NOT_FOUND ||
           code == CODE_SESSION_IS_LOCKED || code == CODE_CANNOT_SCHEDULE_TASK ||
           code == CODE_AUTHENTICATION_FAILED;
}

/* ClickHouse's own message names hosts instead of shards. */
static void blame_shard(struct manage_query *q)
{
    const struct script like = {.target = q->m->clickhouse, .cancel = &q->m->cancel};
    struct sink_result result;
    struct err e = {.text = "the connection to a shard was lost; try again"};
    bool ended_early =
        q->clickhouse == CODE_READ_AFTER_EOF || q->clickhouse == CODE_CANNOT_READ_ALL_DATA;

    if (!shards_check(&like, &result)) {
        shards_error(&result, &e);
    } else if (ended_early && !q->text.failed && !strstr(q->text.ptr, "while receiving")) {
        return; /* a text in the query can end early too, as in toUInt8('') */
    } else if (q->clickhouse == CODE_ALL_CONNECTIONS_FAILED && !q->text.failed &&
               strstr(q->text.ptr, "There is no table")) {
        q->clickhouse = CODE_UNKNOWN_TABLE;
        manage_query_fail(q, ERR_ENGINE_UNAVAILABLE, "a shard lacks a view that the query reads");
        return;
    }
    q->clickhouse = 0;
    manage_query_fail(q, ERR_ENGINE_UNAVAILABLE, e.text);
}

/* Sends `verb` and the statement, for this database's views. True if a->response is a complete 200
 * of at most bytes_max. Otherwise the query has failed. */
static bool post_for(struct attempt *a, const char *database, const char *verb, struct slice sql,
                     const char *format, uint64_t bytes_max)
{
    struct manage_query *q = a->q;
    struct buf text = {0};

    buf_put_cstr(&text, verb);
    database_rename_query(&text, sql, database);
    uint64_t limit_ms = q->m->query.time_ms, spent = spent_ms(a);
    const struct reader_request request = {
        .sql = buf_slice(&text),
        .format = format,
        .parameters = buf_slice(&q->parameters),
        .strict = a->strict,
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

static bool post(struct attempt *a, const char *verb, struct slice sql, const char *format,
                 uint64_t bytes_max)
{
    return post_for(a, a->q->m->query.readers->writer.database, verb, sql, format, bytes_max);
}

/* Another database's name and the rewrite for shards both move the error, so ClickHouse parses the
 * statement again as it was written. */
static void locate_syntax_error(struct attempt *a)
{
    struct manage_query *q = a->q;
    struct slice written = sql_trim(buf_slice(&q->sql));
    char reason[GATE_REASON_BYTES];
    unsigned code;

    if (gate_text(written, reason, &code)) {
        (void)post_for(a, EVENTS_DATABASE, GATE_EXPLAIN, written, "TSVRaw", TREE_BYTES_MAX);
    }
    if (!q->text.failed) {
        gate_correct_position(q->text.ptr);
        q->text.len = strlen(q->text.ptr) + 1;
    }
}

static bool passes_gate(void *ctx, struct slice sql)
{
    struct attempt *a = ctx;
    char reason[GATE_REASON_BYTES], views[DATABASE_NAME_BYTES];
    struct buf message = {0};
    unsigned code;

    database_of_views(a->q->m->query.readers->writer.database, views);
    if (gate_text(sql, reason, &code)) {
        if (!post(a, GATE_EXPLAIN, sql, "TSVRaw", TREE_BYTES_MAX)) {
            if (a->q->clickhouse == CODE_SYNTAX_ERROR) {
                locate_syntax_error(a);
            }
            return false;
        }
        struct slice tree = buf_slice(&a->response.body);
        if (gate_tree(tree, reason) && gate_tables(tree, views, reason)) {
            return true;
        }
    }
    buf_printf(&message, "Code: %u. DB::Exception: %s. (%s)", code, reason, code_name(code));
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
bool manage_ask_writer(void *manage, struct slice sql, struct buf *rows)
{
    const struct manage *m = manage;
    struct script s = {.target = m->clickhouse,
                       .cancel = &m->cancel,
                       .timeout_ms = (unsigned)m->query.time_ms,
                       .verbatim = true,
                       .skip_table_check = true};

    FOR_EACH_SHARD (&s, !s.failed) {
        script_run(&s, "%.*s FORMAT TSVRaw", (int)sql.len, sql.ptr);
        if (shard_index(s.target) == 0) {
            buf_put_slice(rows, buf_slice(&s.output));
        } else {
            keep_common(rows, buf_slice(&s.output));
        }
    }
    script_end(&s);
    return !s.failed;
}

static bool ask_writer(void *attempt, struct slice sql, struct buf *rows)
{
    return manage_ask_writer(((struct attempt *)attempt)->q->m, sql, rows);
}

static bool ask_reader(void *ctx, struct slice sql, struct buf *rows)
{
    struct attempt *a = ctx;
    bool ok = post(a, "", sql, "TSVRaw", TREE_BYTES_MAX);

    buf_put_slice(rows, buf_slice(&a->response.body));
    return ok;
}

static void run(void *ctx, struct slice sql)
{
    struct attempt *a = ctx;
    struct manage_query *q = a->q;
    struct slice header;

    if (!post(a, "", sql, a->format, q->m->query.bytes_max)) {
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

static bool begin(void *ctx, bool strict, struct slice *sql, bool *columns)
{
    struct attempt *a = ctx;
    struct manage_query *q = a->q;

    a->strict = strict;
    /* The strict run also repeats whatever ClickHouse cannot distribute. */
    if (spans_shards(q->m->clickhouse) && (strict || shard_sql_needs_gathering(*sql))) {
        buf_free(&a->gathered);
        shard_sql_gather(&a->gathered, *sql, strict);
        if (a->gathered.failed) {
            manage_query_fail(q, ERR_NO_MEMORY, "out of memory for the query");
            return false;
        }
        *sql = buf_slice(&a->gathered);
    }
    q->code = q->clickhouse = 0;
    *columns = *columns && query_table_has_columns(q->m->clickhouse->query_table);
    return true;
}

static struct query_outcome end(void *ctx, bool planned)
{
    struct manage_query *q = ((struct attempt *)ctx)->q;

    if (planned && (q->code == 0 || manage_query_lacks_grant(q))) {
        query_table_note_reader(q->m->clickhouse->query_table, "readers",
                                q->code != 0 && (strstr(q->text.ptr, PROPERTY_SUFFIX ".") ||
                                                 strstr(q->text.ptr, "." EVENTS_TABLE)));
    }
    bool outage = is_outage(q->clickhouse);
    return (struct query_outcome){(unsigned)q->clickhouse,
                                  !outage && !q->text.failed ? q->text.ptr : "", outage};
}

void manage_query_run_external(struct manage_query *q, const char *format)
{
    static const struct query_backend external = {.begin = begin,
                                                  .admit = passes_gate,
                                                  .run = run,
                                                  .end = end,
                                                  .ask_reader = ask_reader,
                                                  .ask_owner = ask_writer};
    struct attempt a = {.q = q, .format = format};
    struct err e = {0};
    int r = reader_open(q->m->query.readers, q->project, buf_slice(&q->sql), &q->m->cancel,
                        &a.reader, &e);

    if (r != 0) {
        manage_query_fail(q, r, e.text);
        return;
    }
    a.start_ns = os_clock_mono_ns();
    query_loop(&external, &a, slice_cstr(q->project), &q->sql, false);
    q->engine_ms = spent_ms(&a);
    net_answer_free(&a.response);
    buf_free(&a.gathered);
    clickhouse_free(a.reader);
}
