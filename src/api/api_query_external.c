/* A query on an external ClickHouse. It runs as the project's reader (sink/readers.h), after the
 * same rewrites and the same gate that the embedded engine applies in its own process. */
#include "api/api_query.h"
#include "events/clickhouse/database_name.h"
#include "events/clickhouse/readers/readers.h"
#include "events/engine/gate.h"
#include "events/engine/rewrite.h"
#include "events/schema/sql.h"
#include "events/schema/views.h"
#include "os/os.h"

#define REWRITES_MAX     8u
#define TREE_BYTES_MAX   (16u << 20)
#define ERROR_BYTES_MAX  (1u << 20)
#define ERROR_PART_BYTES ((size_t)900)
#define EXPLAIN          "EXPLAIN AST "

struct attempt {
    struct manage_query *q;
    struct clickhouse *reader;
    uint64_t start_ns; /* all attempts share the query's time limit */
    bool strict;       /* the query's conditions must not reach an index (views.h) */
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

/* Errors that the query's author cannot fix: overload, a lost session, a removed user, a proxy. */
static bool is_outage(int code)
{
    return code == 0 || code == 202 || code == 372 || code == 373 || code == 439 || code == 516;
}

/* True if a->response is a complete 200 of at most bytes_max. Otherwise the query has failed. */
static bool post(struct attempt *a, struct slice sql, const char *format, uint64_t bytes_max)
{
    struct manage_query *q = a->q;
    uint64_t limit_ms = q->m->query.time_ms, spent = spent_ms(a);
    const struct reader_request request = {
        .sql = sql,
        .format = format,
        .parameters = buf_slice(&q->parameters),
        .strict = a->strict,
        .timeout_ms = (unsigned)(spent < limit_ms ? limit_ms - spent : 0) + QUERY_GRACE_MS,
        .bytes_max = bytes_max > ERROR_BYTES_MAX ? bytes_max : ERROR_BYTES_MAX,
        .cancel = &q->m->cancel};
    struct err e = {0};

    net_answer_free(&a->response);
    int r = reader_post(a->reader, &request, &a->response, &e);
    if (r == 0 && a->response.status != 200) {
        shorten_error(&a->response.body);
        manage_query_judge(q, &a->response);
        q->code = is_outage(q->clickhouse) ? ERR_ENGINE_UNAVAILABLE : q->code;
    } else if (r != 0 || a->response.body.len > bytes_max) {
        q->too_long = r == 0 || (r == ERR_REFUSED && !atomic_load(&q->m->cancel));
        manage_query_judge_loss(q, r, spent_ms(a), &e);
    }
    return q->code == 0;
}

static bool passes_gate(struct attempt *a, struct slice explain, struct slice sql)
{
    char reason[GATE_REASON_BYTES], views[DATABASE_NAME_BYTES];
    struct buf message = {0};

    database_of_views(a->q->m->query.readers->writer.database, views);
    if (gate_text(sql, reason)) {
        if (!post(a, explain, "TSVRaw", TREE_BYTES_MAX)) {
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

/* True if the statement passed the gate. */
static bool run_once(struct attempt *a, const char *format)
{
    struct manage_query *q = a->q;
    struct buf explain = {0};
    struct slice header;

    q->code = q->clickhouse = 0;
    buf_put_cstr(&explain, EXPLAIN);
    database_rename_query(&explain, sql_trim(buf_slice(&q->sql)),
                          q->m->query.readers->writer.database);
    if (explain.failed) {
        manage_query_fail(q, ERR_NO_MEMORY, "out of memory for the query");
        buf_free(&explain);
        return false;
    }
    struct slice sql = slice_from(buf_slice(&explain), strlen(EXPLAIN));
    bool admitted = passes_gate(a, buf_slice(&explain), sql);
    if (admitted && post(a, sql, format, q->m->query.bytes_max)) {
        buf_free(&q->body);
        q->body = a->response.body;
        a->response.body = (struct buf){0};
        if (net_header(&a->response, "x-clickhouse-summary", &header)) {
            manage_query_judge(q, &a->response);
        } else { /* a proxy's empty 200 would pass for a result without rows */
            manage_query_fail(q, ERR_ENGINE_UNAVAILABLE, "the response is not from ClickHouse");
        }
    }
    buf_free(&explain);
    return admitted;
}

void manage_query_run_external(struct manage_query *q, const char *format)
{
    struct attempt a = {.q = q};
    struct err e = {0};
    int r = reader_open(q->m->query.readers, q->project, &q->m->cancel, &a.reader, &e);

    if (r != 0) {
        manage_query_fail(q, r, e.text);
        return;
    }
    a.start_ns = os_clock_mono_ns();
    rewrite_describe(&q->sql);
    for (unsigned rewrites = 0; run_once(&a, format);) {
        if (q->clickhouse == REWRITE_TIME_CODE && rewrites < REWRITES_MAX && !q->text.failed &&
            rewrite_time_literal(&q->sql, q->text.ptr)) {
            rewrites++;
        } else if (!a.strict && !is_outage(q->clickhouse) &&
                   needs_strict_run((unsigned)q->clickhouse)) {
            a.strict = true;
        } else {
            break;
        }
    }
    net_answer_free(&a.response);
    clickhouse_free(a.reader);
}
