/* A query at the engine, on a thread of its own: what is asked, and what the answer means.
 *
 * The engine speaks ClickHouse's HTTP interface on its Unix socket; its project header makes it an
 * isolated query of that project, and nothing else is trusted to (engine/engine_protocol.h). Limits
 * are asked of the engine and held here again: time by the client's deadline, bytes while they
 * come, rows by counting.
 *
 * A result counts only when the status is 200, no exception is announced in the head or at the end
 * of the body, the body is whole, and it has the format that was asked for (clickhouse.md C8). */
#include <stdio.h>
#include <sys/param.h>

#include "api/query/api_query.h"
#include "api/query/hints.h"
#include "base/ensure.h"
#include "base/spreadsheet.h"
#include "events/clickhouse/probe.h"
#include "events/engine/engine_protocol.h"
#include "events/parts/guard.h"
#include "events/persons/link_table.h"
#include "events/schema/code.h"
#include "events/schema/views.h"
#include "events/table/query_table.h"
#include "net/net.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "json/tolerant.h"

#define SAMPLE_TIME     3u /* times the limit, because a sample still scans the whole period */
#define TIME_MS_MAX     3600000u
#define STARTUP_WAIT_MS 15000u
#define STARTUP_POLL_MS 100
#define ERROR_BYTES_MAX (64u << 10)
#define MESSAGE_MAX     2000u
#define SPILL_BYTES_MAX (UINT64_C(1) << 40)
#define MARKER          "__exception__"
#define MARKER_WITHIN   (64u << 10)

static const char *const clickhouse_formats[] = {
#define X(sym, name, clickhouse, type) clickhouse,
    MANAGE_QUERY_FORMATS(X)
#undef X
};

static const char *format_of(const struct manage_query *q)
{
    return q->raw_format != NULL ? q->raw_format : clickhouse_formats[q->format];
}

void manage_query_fail(struct manage_query *q, int code, const char *text)
{
    q->code = code;
    buf_clear(&q->text);
    buf_put_cstr(&q->text, text);
    buf_put_char(&q->text, '\0');
}

/* ---- errors of ClickHouse ---- */

/* Codes of ClickHouse that say a limit was met: rows or time to read, memory, size of a result. */
static bool is_limit(int number)
{
    static const int limits[] = {158, 159, 160, 201, 241, 243, 307, 394, 396};

    for (size_t i = 0; i < sizeof limits / sizeof *limits; i++) {
        if (limits[i] == number) {
            return true;
        }
    }
    return false;
}

/* N of "Code: N. DB::Exception: ..."; 0 without one. */
static int number_in(struct slice text)
{
    int n = 0;
    struct slice s;

    if (!slice_starts(text, SLICE("Code: "))) {
        return 0;
    }
    s = slice_from(text, 6);
    for (size_t i = 0; i < s.len && s.ptr[i] >= '0' && s.ptr[i] <= '9' && n < 100000; i++) {
        n = n * 10 + (s.ptr[i] - '0');
    }
    return n;
}

/* The text without its end of line and without the version behind it, valid UTF-8, no NUL. */
static void put_message(struct buf *out, struct slice text)
{
    const char *version = text.len == 0 ? NULL : memmem(text.ptr, text.len, " (version ", 10);

    if (version != NULL) {
        text.len = (size_t)(version - text.ptr);
    }
    text.len = text.len < MESSAGE_MAX ? text.len : MESSAGE_MAX;
    while (text.len != 0 && (unsigned char)text.ptr[text.len - 1] <= ' ') {
        text.len--;
    }
    bool plain = utf8_valid(text, NULL);
    for (size_t i = 0; i < text.len; i++) {
        unsigned char c = (unsigned char)text.ptr[i];

        buf_put_char(out, c == 0 || (c >= 0x80 && !plain) ? '?' : (char)c);
    }
    buf_put_char(out, '\0');
}

#define NO_ZONE "Exception: Cannot load time zone"
#define UUID_ORDER_HINT                                                                      \
    "reports are slow until events_v2 is migrated or rebuilt; set query_table = on and see " \
    "tallyman query-table show, or raise the server's query_time_ms"

static bool lacks_columns(const struct manage_query *q)
{
    return q->plan != NULL && q->plan->parses_json && !q->viewer;
}

void manage_query_refused(struct manage_query *q, unsigned status, int number, struct slice text)
{
    number = number != 0 ? number : number_in(text);
    q->clickhouse = number;
    if (guard_is_damage(number, text)) { /* the message may quote the damaged bytes */
        if (q->plan == NULL || q->plan->source != FROM_VISITS) { /* the guard does not keep those */
            guard_suspect();
        }
        q->damaged = true;
        manage_query_fail(q, ERR_ENGINE_UNAVAILABLE,
                          "the query failed because stored data is damaged or unreadable; see "
                          "tallyman status");
        return;
    }
    if (is_limit(number)) {
        q->code = ERR_QUERY_LIMIT;
    } else if (number != 0 && status != 503 && status != 502) {
        q->code = ERR_INVALID_QUERY;
    } else {
        q->code = status >= 400 && status < 500 ? ERR_INVALID_QUERY : ERR_ENGINE_UNAVAILABLE;
    }
    if (q->report != NULL && text.len != 0 &&
        memmem(text.ptr, text.len, NO_ZONE, strlen(NO_ZONE)) != NULL) {
        buf_clear(&q->text);
        buf_printf(&q->text, "unknown time zone %s; use a name such as Europe/Berlin",
                   q->report->zone);
        buf_put_char(&q->text, '\0');
        return;
    }
    char twice[80]; /* the embedded engine repeats the prefix of an error in SETTINGS */
    int n = snprintf(twice, sizeof twice,
                     "Code: %d. DB::Exception: Code: %d. DB::Exception: ", number, number);
    text = slice_starts(text, slice_cstr(twice)) ? slice_from(text, (size_t)n / 2) : text;
    buf_clear(&q->text);
    put_message(&q->text, text.len != 0
                              ? text
                              : SLICE("the engine rejected the query without an error message"));
    if (number == CODE_TIMEOUT && lacks_columns(q) && !q->text.failed) {
        query_put_hint(&q->text, UUID_ORDER_HINT);
    } else {
        query_add_hint(&q->text, buf_slice(&q->sql), q->m->query.engine_socket != NULL);
    }
}

/* ---- results ---- */

/* Takes white space outside of strings out, in place. */
static void compact(struct buf *b)
{
    size_t n = 0;
    bool in_string = false;

    for (size_t i = 0; i < b->len; i++) {
        char c = b->ptr[i];

        if (in_string && c == '\\' && i + 1 < b->len) {
            b->ptr[n++] = c;
            i++;
            c = b->ptr[i];
        } else if (c == '"') {
            in_string = !in_string;
        } else if (!in_string && (c == ' ' || c == '\t' || c == '\n' || c == '\r')) {
            continue;
        }
        b->ptr[n++] = c;
    }
    b->len = n;
}

/* Lines outside of quotes: CSV doubles a quote inside a quoted value, which toggles twice. */
static uint64_t count_rows(const struct manage_query *q)
{
    uint64_t rows = 0;
    bool csv = q->format != MANAGE_QUERY_NDJSON;
    bool quoted = false;

    for (size_t i = 0; i < q->body.len; i++) {
        char c = q->body.ptr[i];

        quoted = csv && c == '"' ? !quoted : quoted;
        rows += c == '\n' && !quoted ? 1 : 0;
    }
    return rows - (csv && rows != 0 ? 1 : 0); /* the names */
}

/* Strings of ClickHouse may be any bytes; answers are UTF-8. */
static void mend_utf8(struct manage_query *q)
{
    struct buf mended = {0};
    struct slice s = buf_slice(&q->body);
    size_t bad = 0;

    if (s.len == 0 || utf8_valid(s, &bad)) {
        return;
    }
    while (!utf8_valid(s, &bad)) {
        buf_put(&mended, s.ptr, bad);
        buf_put_slice(&mended, SLICE("\xef\xbf\xbd"));
        s = slice_from(s, bad + 1);
    }
    buf_put_slice(&mended, s);
    buf_free(&q->body);
    q->body = mended;
}

static void wrong_format(struct manage_query *q)
{
    manage_query_fail(q, ERR_INVALID_QUERY,
                      "the result is not in the requested format: remove FORMAT, SETTINGS and INTO "
                      "OUTFILE from the query");
}

static void too_many_rows(struct manage_query *q)
{
    char text[120];

    (void)snprintf(text, sizeof text, "the result has more than %llu rows: add a LIMIT",
                   (unsigned long long)q->m->query.rows_max);
    manage_query_fail(q, ERR_QUERY_LIMIT, text);
}

static void shape_json(struct manage_query *q)
{
    struct slice value = {0};
    struct slice meta;
    struct slice data;
    struct slice rows;
    uint64_t count = 0;
    struct err e = {0};

    if (json_tolerant_check(buf_slice(&q->body), &value, &e) != 0 ||
        json_type_of(value) != JSON_OBJECT) {
        wrong_format(q);
        return;
    }
    compact(&q->body);
    value = buf_slice(&q->body);
    if (!json_member(value, SLICE("meta"), &meta) || !json_member(value, SLICE("data"), &data) ||
        !json_member(value, SLICE("rows"), &rows) || !json_u64(rows, &count)) {
        wrong_format(q);
        return;
    }
    if (count > q->m->query.rows_max) {
        too_many_rows(q);
        return;
    }
    struct buf result = {0};
    jw_object(&result, NULL);
    jw_raw(&result, "meta", meta);
    jw_raw(&result, "data", data);
    if (json_member(value, SLICE("totals"), &data)) {
        jw_raw(&result, "totals", data);
    }
    jw_raw(&result, "rows", rows);
    json_put_name(&result, "delivery");
    manage_put_delivery(&result, &q->delivery);
    jw_end_object(&result);
    buf_free(&q->body);
    q->body = result;
}

void manage_query_shape(struct manage_query *q)
{
    mend_utf8(q);
    if (q->body.failed) {
        manage_query_fail(q, ERR_NO_MEMORY, "out of memory for the response");
    } else if (q->format == MANAGE_QUERY_JSON) {
        shape_json(q);
    } else if (count_rows(q) > q->m->query.rows_max) {
        too_many_rows(q);
    } else if (q->format == MANAGE_QUERY_SPREADSHEET) {
        struct buf sheet = {0};

        spreadsheet_from_csv(&sheet, buf_slice(&q->body));
        buf_free(&q->body);
        q->body = sheet;
    }
    if (q->code == 0 && q->body.failed) {
        manage_query_fail(q, ERR_NO_MEMORY, "out of memory for the response");
    }
}

/* A reader's own row limit may be higher than the server's, so the summary's count is checked. */
static void encode_raw(struct manage_query *q, const struct net_answer *a)
{
    struct slice summary, member, digits;
    struct err e = {0};
    uint64_t rows = 0;

    if (!net_header(a, "x-clickhouse-summary", &summary) ||
        !json_member(summary, SLICE("result_rows"), &member) || !json_string_raw(member, &digits) ||
        !json_u64(digits, &rows)) {
        manage_query_fail(q, ERR_ENGINE_UNAVAILABLE,
                          "ClickHouse did not report the number of rows");
    } else if (rows > q->m->query.rows_max) {
        too_many_rows(q);
    } else if (q->encode(q->encode_ctx, rows, &q->body, &e) != 0) {
        manage_query_fail(q, e.code, e.text);
    }
}

/* An exception behind the first rows: CR LF marker CR LF tag CR LF text ... (clickhouse.md C8). */
static bool late_exception(const struct manage_query *q, struct slice *text)
{
    size_t from = q->body.len > MARKER_WITHIN ? q->body.len - MARKER_WITHIN : 0;
    struct slice end = slice_from(buf_slice(&q->body), from);
    const char *at =
        end.len == 0 ? NULL : memmem(end.ptr, end.len, "\r\n" MARKER "\r\n", sizeof MARKER + 3);

    if (at == NULL) {
        return false;
    }
    *text = slice_from(end, (size_t)(at - end.ptr) + sizeof MARKER + 3);
    at = memmem(text->ptr, text->len, "Code: ", 6);
    *text = at == NULL ? *text : slice_from(*text, (size_t)(at - text->ptr));
    at = text->len == 0 ? NULL : memchr(text->ptr, '\n', text->len);
    text->len = at == NULL ? text->len : (size_t)(at - text->ptr);
    return true;
}

/* A whole answer of any status. */
void manage_query_judge(struct manage_query *q, const struct net_answer *a)
{
    struct slice number = {0};
    struct slice format = {0};
    struct slice text = {0};
    uint64_t n = 0;

    (void)(net_header(a, "x-clickhouse-exception-code", &number) && json_u64(number, &n));
    if (a->status != 200 || n != 0) {
        text = a->status == 200 ? buf_slice(&q->body) : buf_slice(&a->body);
        manage_query_refused(q, a->status, n < 100000 ? (int)n : 0, text);
    } else if (net_header(a, "x-clickhouse-exception-tag", &number) && late_exception(q, &text)) {
        manage_query_refused(q, 500, 0, text);
    } else if (net_header(a, "x-clickhouse-format", &format) &&
               !slice_eq(format, slice_cstr(format_of(q)))) {
        wrong_format(q);
    } else if (q->raw_format != NULL) {
        encode_raw(q, a);
    } else {
        manage_query_shape(q);
    }
}

/* ---- asking ---- */

static bool take_bytes(void *ctx, struct slice bytes)
{
    struct manage_query *q = ctx;

    if (bytes.len > q->m->query.bytes_max - q->body.len) {
        q->too_long = true;
        return false;
    }
    buf_put_slice(&q->body, bytes);
    return !q->body.failed;
}

/* Decimal text of a limit, for a header. */
struct limit_text {
    char text[24];
};

static struct slice limit_text(struct limit_text *t, uint64_t v)
{
    int n = snprintf(t->text, sizeof t->text, "%llu", (unsigned long long)v);

    ensure(n > 0 && (size_t)n < sizeof t->text);
    return slice_of(t->text, (size_t)n);
}

uint64_t manage_query_time_ms(const struct manage_query *q)
{
    const struct manage_query_options *limits = &q->m->query;

    /* On an external server, the reader's profile has the limit. */
    if (q->plan == NULL || q->plan->share <= 1 || limits->engine_socket == NULL) {
        return limits->time_ms;
    }
    return MIN(limits->time_ms * SAMPLE_TIME, TIME_MS_MAX);
}

/* No whole answer came. */
void manage_query_judge_loss(struct manage_query *q, int r, uint64_t ms, const struct err *e)
{
    char text[160];
    struct err silence = {0};

    if (q->too_long) {
        (void)snprintf(text, sizeof text,
                       "the result is larger than %llu bytes: select fewer columns or rows",
                       (unsigned long long)q->m->query.bytes_max);
        manage_query_fail(q, ERR_QUERY_LIMIT, text);
    } else if (atomic_load(&q->m->cancel)) {
        manage_query_fail(q, ERR_ENGINE_UNAVAILABLE, "the server is stopping");
    } else if (atomic_load(&q->cancel)) {
        manage_query_fail(q, ERR_OVERLOADED,
                          "the client closed the connection while the query was running");
    } else if (r == ERR_NO_MEMORY || q->body.failed) {
        manage_query_fail(q, ERR_NO_MEMORY, "out of memory for the result");
    } else if (probe_check(q->m->clickhouse, PROBE_OVERDUE_S, &q->cancel, &silence) != 0) {
        manage_query_fail(q, silence.code, silence.text);
    } else if (r == ERR_IO && ms >= manage_query_time_ms(q)) {
        guard_suspect(); /* ClickHouse can search a damaged block for minutes before it fails */
        q->timed_out = true;
        (void)snprintf(text, sizeof text, "the query took longer than %llu ms",
                       (unsigned long long)manage_query_time_ms(q));
        manage_query_fail(q, ERR_QUERY_LIMIT, text);
        if (lacks_columns(q) && !q->text.failed) {
            query_put_hint(&q->text, UUID_ORDER_HINT);
        }
    } else if (r == ERR_CONNECT && q->engine_expected) {
        manage_query_fail(q, ERR_ENGINE_UNAVAILABLE, "the analytics engine is still starting");
    } else {
        (void)e; /* names the socket's path: not for the client */
        manage_query_fail(q, ERR_ENGINE_UNAVAILABLE,
                          r == ERR_CONNECT
                              ? NOT_RESPONDING
                              : "the analytics engine closed the connection during the query");
    }
}

/* A query's share of the disk for temporary files. Together, the running queries use at most half
 * of the space that capture could still use. The engine would take 0 for no limit. */
static uint64_t spill_bytes_max(void)
{
    struct disk_reserve r;

    disk_reserve_read(&r);
    if (r.free_bytes == UINT64_MAX) {
        return ENGINE_SPILL_BYTES_DEFAULT;
    }
    uint64_t kept = r.bytes + r.margin_bytes;
    uint64_t share = r.free_bytes > kept ? (r.free_bytes - kept) / 2 / MANAGE_QUERIES_MAX : 0;
    return 1 + (share < SPILL_BYTES_MAX ? share : SPILL_BYTES_MAX);
}

static struct slice kind_of_report(const struct report_plan *plan)
{
    if (plan == NULL) {
        return SLICE("0");
    }
    return plan->is_small ? SLICE("small") : SLICE("1");
}

static void ask(struct manage_query *q, struct net *net)
{
    const struct manage_query_options *limits = &q->m->query;
    struct limit_text text[5];
    uint64_t set = q->plan != nullptr ? q->plan->working_set : 0;
    const struct net_header headers[] = {
        {ENGINE_PROJECT_HEADER, slice_cstr(q->project)},
        {ENGINE_TIME_HEADER, limit_text(&text[0], manage_query_time_ms(q))},
        {ENGINE_ROWS_HEADER, limit_text(&text[1], limits->rows_max)},
        {ENGINE_BYTES_HEADER, limit_text(&text[2], limits->bytes_max)},
        {ENGINE_SPILL_HEADER, limit_text(&text[3], spill_bytes_max())},
        {ENGINE_REPORT_HEADER, kind_of_report(q->plan)},
        {"Content-Type", SLICE("text/plain; charset=utf-8")},
        {ENGINE_SET_HEADER, limit_text(&text[4], set)}}; /* the last, to be left out for 0 */
    struct net_answer answer = {0};
    struct buf settings = {0};
    struct err e = {0};
    uint64_t start_ns = os_clock_mono_ns();

    buf_put_slice(&settings, buf_slice(&q->parameters));
    net_put_query(&settings, "default_format", slice_cstr(format_of(q)));
    buf_put_char(&settings, '\0');
    struct net_request req = {.query = settings.ptr,
                              .post = true,
                              .body = buf_slice(&q->sql),
                              .headers = headers,
                              .header_count = sizeof headers / sizeof *headers - (set == 0),
                              .total_ms = (unsigned)manage_query_time_ms(q) + QUERY_GRACE_MS,
                              .answer_bytes_max = ERROR_BYTES_MAX,
                              .sink = take_bytes,
                              .sink_ctx = q,
                              .cancel = &q->cancel};
    int r = settings.failed ? ERR_NO_MEMORY : net_do(net, &req, &answer, &e);
    for (unsigned waited = 0; r == ERR_CONNECT && q->engine_expected && waited < STARTUP_WAIT_MS &&
                              !atomic_load(&q->cancel);
         waited += STARTUP_POLL_MS) {
        net_answer_free(&answer);
        (void)os_poll(NULL, 0, STARTUP_POLL_MS);
        start_ns = os_clock_mono_ns();
        r = net_do(net, &req, &answer, &e);
    }
    q->engine_ms = (os_clock_mono_ns() - start_ns) / 1000000;
    if (r == 0) {
        manage_query_judge(q, &answer);
    } else {
        manage_query_judge_loss(q, r, q->engine_ms, &e);
    }
    net_answer_free(&answer);
    buf_free(&settings);
}

static void execute(struct manage_query *q)
{
    const struct net_target target = {.url = "http://engine",
                                      .unix_socket = q->m->query.engine_socket};
    struct net *net = NULL;
    struct err e = {0};

    /* A report that has just met a silence must not wait it out again on its next source. */
    unsigned silence_s = q->code == ERR_ENGINE_UNAVAILABLE ? PROBE_OVERDUE_S : PROBE_SILENCE_S;
    q->code = q->clickhouse = 0;
    q->too_long = q->timed_out = q->damaged = false;
    buf_free(&q->body);
    buf_free(&q->text);
    if (q->sql.failed) {
        manage_query_fail(q, ERR_NO_MEMORY, "out of memory for the query");
    } else if (atomic_load(&q->cancel)) {
        manage_query_judge_loss(q, ERR_REFUSED, 0, &e);
    } else if (probe_check(q->m->clickhouse, silence_s, &q->cancel, &e) != 0) {
        manage_query_fail(q, e.code, e.text);
    } else if (q->m->query.readers != NULL) {
        manage_query_run_external(q, format_of(q));
    } else if (net_open(&net, &target, &e) != 0) {
        manage_query_fail(q, e.code, e.text);
    } else {
        ask(q, net);
        net_close(net);
    }
}

/* The operator may have yet to create the view of links, or to grant it. */
static bool may_lack_view(const struct manage_query *q)
{
    return manage_query_lacks_grant(q) || q->clickhouse == CODE_UNKNOWN_TABLE ||
           q->clickhouse == CODE_UNKNOWN_DATABASE || q->clickhouse == CODE_UNKNOWN_IDENTIFIER;
}

/* Without their view, all links count as lasting, which gives the same result more slowly. */
void manage_query_execute(struct manage_query *q)
{
    bool wants_view = !q->sql.failed && slice_starts(buf_slice(&q->sql), SLICE(WITH_DATED_LINKS));

    if (!wants_view ||
        (link_table_is_settled() && query_table_has_columns(manage_query_table(q)))) {
        execute(q);
        if (!wants_view || !may_lack_view(q)) {
            return;
        }
    }
    struct buf dated = q->sql;

    q->sql = (struct buf){};
    buf_put_cstr(&q->sql, WITH_LASTING_LINKS);
    buf_put_slice(&q->sql, slice_from(buf_slice(&dated), strlen(WITH_DATED_LINKS)));
    buf_free(&dated);
    execute(q);
}

void manage_query_run(struct manage_query *q)
{
    struct err e = {0};

    manage_query_await(q);
    if (manage_delivery_read(q->m->data, &q->delivery, &e) != 0 ||
        probe_check(q->m->clickhouse, PROBE_SILENCE_S, &q->cancel, &e) != 0) {
        manage_query_fail(q, e.code, e.text);
    } else {
        manage_query_choose(q);
    }
}
