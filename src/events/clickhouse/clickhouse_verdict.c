/* clickhouse_verdict: what an answer of ClickHouse means for a batch (spec/clickhouse.md C3, C4).
 *
 * Delivered is what is proven: status 200, no exception header, an empty body, whole by its
 * framing, and a summary (clickhouse_execute requires one) without fewer rows. (More rows are
 * fine: rows that materialized views made are counted too.) Everything else is one of:
 *
 *   rejected  these rows are refused: codes 321 and 469 and the parse family, with status 400 or
 *             500 and in no other case
 *   retry     certainly not taken
 *   unknown   may have been taken, wholly or not: the same bytes again
 *
 * Texts are ours and name code and status only: an error message of ClickHouse holds values of
 * rows. Errors about settings and of DDL statements hold none, and are quoted. */
#include <stdarg.h>
#include <stdio.h>

#include "base/ensure.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/schema/sql.h"
#include "json/read.h"

enum {
    PREPARE = 1,    /* look at the table again before the next send */
    SMALLER = 2,    /* fewer rows at a time may pass */
    QUOTE = 8,      /* the message names a setting and holds no event data */
    AMBIGUOUS = 16, /* a damaged request or a changed table gives this code too */
    BLOCKED = 32,   /* the operator must change the table or the server */
    SLOW = 4        /* wait longer than the first steps of the backoff */
};

#define SLOW_MS 5000

static const struct known {
    int code;
    enum sink_verdict verdict;
    unsigned flags;
    const char *text;
} known[] = {
    /* row faults */
    {321, SINK_REJECTED, 0, "rows refused: a value is out of range"},
    {469, SINK_REJECTED, 0, "rows refused: a constraint is violated"},
    {25, SINK_REJECTED, AMBIGUOUS, "rows refused: a quoted text cannot be parsed"},
    {26, SINK_REJECTED, AMBIGUOUS, "rows refused: a quoted text cannot be parsed"},
    {27, SINK_REJECTED, AMBIGUOUS, "rows refused: input cannot be parsed"},
    {33, SINK_REJECTED, AMBIGUOUS, "rows refused: not all data could be read"},
    {117, SINK_REJECTED, AMBIGUOUS, "rows refused: a field is unknown or wrong"},
    {376, SINK_REJECTED, AMBIGUOUS, "rows refused: a UUID cannot be parsed"},
    /* the table or the schema */
    {60, SINK_RETRY, PREPARE | BLOCKED, "blocked: unknown table"},
    {81, SINK_RETRY, PREPARE | BLOCKED, "blocked: unknown database"},
    {16, SINK_RETRY, PREPARE | BLOCKED, "blocked: the table lacks a column"},
    {47, SINK_RETRY, PREPARE | BLOCKED, "blocked: unknown identifier"},
    {62, SINK_RETRY, PREPARE | BLOCKED, "blocked: syntax error in the statement"},
    {115, SINK_RETRY, PREPARE | QUOTE | BLOCKED, "blocked: a setting is unknown"},
    {452, SINK_RETRY, PREPARE | QUOTE | BLOCKED, "blocked: a setting is constrained"},
    {472, SINK_RETRY, PREPARE | QUOTE | BLOCKED, "blocked: a setting is read-only"},
    {CODE_SESSION_NOT_FOUND, SINK_RETRY, PREPARE | BLOCKED,
     "blocked: consecutive requests reached different servers. Several servers need a replicated "
     "table"},
    {CODE_SESSION_IS_LOCKED, SINK_RETRY, PREPARE, "an earlier request is still running"},
    /* rights */
    {192, SINK_RETRY, PREPARE, "refused: unknown user"},
    {193, SINK_RETRY, PREPARE, "refused: wrong password"},
    {194, SINK_RETRY, PREPARE, "refused: a password is required"},
    {497, SINK_RETRY, PREPARE, "refused: the user lacks a privilege"},
    {516, SINK_RETRY, PREPARE, "refused: authentication failed"},
    {164, SINK_RETRY, PREPARE | QUOTE, "refused: the user may only read"},
    /* replication */
    {CODE_TABLE_IS_READ_ONLY, SINK_RETRY, 0, "the table is read-only, as it is without Keeper"},
    {CODE_KEEPER_EXCEPTION, SINK_UNKNOWN, 0, "a request of ClickHouse to Keeper failed"},
    {244, SINK_UNKNOWN, 0, "a request of ClickHouse to Keeper failed"},
    {225, SINK_RETRY, 0, "ClickHouse has no connection to Keeper"},
    {285, SINK_RETRY, 0, "too few replicas are available for a quorum"},
    {286, SINK_RETRY, 0, "an earlier insert has not reached its quorum"},
    /* busy or full */
    {252, SINK_RETRY, SLOW, "too many parts: slowing down"},
    {243, SINK_RETRY, SLOW, "no space"},
    {241, SINK_RETRY, SMALLER, "memory limit reached"},
    {202, SINK_RETRY, 0, "too many queries at once"},
    {439, SINK_RETRY, 0, "no thread available"},
    {159, SINK_UNKNOWN, 0, "timed out"},
    {209, SINK_UNKNOWN, 0, "socket timed out"},
    {210, SINK_UNKNOWN, 0, "network error"},
    {319, SINK_UNKNOWN, 0,
     "outcome of the insert unknown: the other replicas lag, or Keeper is down"},
};

static const struct known *find_code(int code)
{
    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++) {
        if (known[i].code == code) {
            return &known[i];
        }
    }
    return NULL;
}

static bool read_int(struct slice s, int *out)
{
    int v = 0;
    size_t n = 0;
    while (n < s.len && n < 6 && s.ptr[n] >= '0' && s.ptr[n] <= '9') {
        v = v * 10 + (s.ptr[n] - '0');
        n++;
    }
    *out = v;
    return n != 0;
}

int clickhouse_code(const struct net_answer *a)
{
    struct slice v;
    int code;
    struct slice body = buf_slice(&a->body);
    if (net_header(a, "x-clickhouse-exception-code", &v)) {
        return read_int(v, &code) && code != 0 ? code : -1;
    }
    const char *at = body.len == 0 ? NULL : memmem(body.ptr, body.len, "Code: ", 6);
    if (at != NULL && read_int(slice_from(body, (size_t)(at - body.ptr) + 6), &code)) {
        return code;
    }
    return 0;
}

/* A number of X-ClickHouse-Summary, which writes them as strings. False: not there. */
static bool summary_number(struct slice summary, const char *name, uint64_t *out)
{
    struct slice v;
    struct slice inner;
    if (json_type_of(summary) != JSON_OBJECT || !json_member(summary, slice_cstr(name), &v)) {
        return false;
    }
    return json_u64(json_string_raw(v, &inner) ? inner : v, out);
}

bool clickhouse_written_rows(const struct net_answer *a, uint64_t *out)
{
    struct slice summary;
    return net_header(a, "x-clickhouse-summary", &summary) &&
           summary_number(summary, "written_rows", out);
}

void clickhouse_take_output(struct net_answer *a, struct buf *output)
{
    struct slice code;
    if (output != NULL && a->status == 200 && a->complete &&
        !net_header(a, "x-clickhouse-exception-code", &code)) {
        buf_free(output);
        *output = a->body;
        a->body = (struct buf){0};
    }
}

void clickhouse_drop_ddl_output(struct net_answer *a, struct slice sql)
{
    static const char *const verbs[] = {"CREATE", "ALTER", "DROP", "TRUNCATE", "OPTIMIZE"};
    struct sql_reader reader = {sql};
    struct sql_token first = sql_next(&reader);
    for (size_t i = 0; i < sizeof verbs / sizeof *verbs; i++) {
        if (sql_is_word(&first, verbs[i]) && a->status == 200 && clickhouse_code(a) == 0) {
            buf_clear(&a->body);
        }
    }
}

/* What follows `prefix` in the response's body; empty if it is not there. */
static struct slice message_after(const struct net_answer *a, struct slice prefix)
{
    struct slice body = buf_slice(&a->body);
    const char *at = body.len == 0 ? NULL : memmem(body.ptr, body.len, prefix.ptr, prefix.len);
    return slice_from(body, at == NULL ? body.len : (size_t)(at - body.ptr) + prefix.len);
}

/* Only the grant, because the rest of the message may quote the statement. */
static struct slice missing_grant(const struct net_answer *a, int code)
{
    struct slice rest = message_after(a, SLICE("necessary to have the "));
    size_t n = 0;
    while (code == CODE_ACCESS_DENIED && n < rest.len && rest.ptr[n] != ':' &&
           !slice_starts(slice_from(rest, n), SLICE(". "))) {
        n++;
    }
    return slice_of(rest.ptr, n);
}

void clickhouse_quote_error(const struct net_answer *a, const char *label, struct sink_result *r)
{
    struct slice grant = missing_grant(a, r->code);
    struct slice rest = grant.len != 0 ? grant : message_after(a, SLICE("DB::Exception: "));
    size_t used = strlen(r->text);
    (void)snprintf(r->text + used, sizeof r->text - used, " in %s%s", label,
                   rest.len == 0 ? "" : ": ");
    used = strlen(r->text);
    while (rest.len != 0 && used + 1 < sizeof r->text && rest.ptr[0] != '\n' &&
           !slice_starts(rest, SLICE(" (version "))) {
        r->text[used++] = rest.ptr[0] >= ' ' && rest.ptr[0] <= '~' ? rest.ptr[0] : '?';
        rest = slice_from(rest, 1);
    }
    r->text[used] = '\0';
}

void clickhouse_explain_refusal(const struct net_answer *a, const char *label,
                                struct sink_result *r)
{
    const struct known *k = find_code(r->code);
    if (k != NULL && ((k->flags & QUOTE) != 0 || missing_grant(a, r->code).len != 0)) {
        clickhouse_quote_error(a, label, r);
    }
}

static struct slice leading_capitals(struct slice text)
{
    size_t n = 0;
    while (n < text.len && ((text.ptr[n] >= 'A' && text.ptr[n] <= 'Z') || text.ptr[n] == '_' ||
                            text.ptr[n] == ' ')) {
        n++;
    }
    return sql_trim(slice_of(text.ptr, n));
}

void clickhouse_name_error(const struct net_answer *a, struct slice sql, struct sink_result *r)
{
    struct slice keywords = leading_capitals(sql), name = SLICE("no error name");
    char label[48];
    (void)snprintf(label, sizeof label, "%.*s", (int)keywords.len, keywords.ptr);
    if (strstr(label, "EXCHANGE") != NULL || strstr(label, "DROP") != NULL ||
        strstr(label, "VIEW") != NULL) {
        clickhouse_quote_error(a, label, r);
        return;
    }
    /* The name comes last, after any values of rows. */
    for (struct slice rest = buf_slice(&a->body); rest.len != 0; rest = slice_from(rest, 1)) {
        if (slice_starts(rest, SLICE(". ("))) {
            name = leading_capitals(slice_from(rest, 3));
        }
    }
    size_t used = strlen(r->text);
    (void)snprintf(r->text + used, sizeof r->text - used, " in %s: %.*s", label, (int)name.len,
                   name.ptr);
}

void clickhouse_block(struct sink_result *r, const char *format, ...)
{
    va_list args;
    *r = (struct sink_result){.verdict = SINK_RETRY,
                              .prepare = true,
                              .blocked = true,
                              .text = "blocked: " TABLE_NAME " "};
    size_t used = strlen(r->text);
    va_start(args, format);
    (void)vsnprintf(r->text + used, sizeof r->text - used, format, args);
    va_end(args);
}

static void set(struct sink_result *r, enum sink_verdict verdict, int code, unsigned flags)
{
    r->verdict = verdict;
    r->code = code;
    r->prepare = (flags & PREPARE) != 0;
    r->blocked = (flags & BLOCKED) != 0;
    r->ambiguous = (flags & AMBIGUOUS) != 0;
    r->smaller = (flags & SMALLER) != 0;
    r->retry_ms = (flags & SLOW) != 0 ? SLOW_MS : 0;
}

/* No whole answer came. */
static void judge_failure(int outcome, const struct net_answer *a, const struct err *e,
                          struct sink_result *r)
{
    set(r, a->sent ? SINK_UNKNOWN : SINK_RETRY, 0, a->sent ? 0 : PREPARE);
    if (!a->sent) {
        /* Without libcurl's "after 3 ms": the same trouble has the same text. */
        const char *after = strstr(e->text, " after ");
        int n = after == NULL ? 170 : (int)(after - e->text);
        (void)snprintf(r->text, sizeof r->text, "cannot connect: %.*s", n < 170 ? n : 170, e->text);
    } else if (outcome == ERR_REFUSED || outcome == ERR_NO_MEMORY) {
        (void)snprintf(r->text, sizeof r->text, "aborted without a response: %.160s", e->text);
    } else {
        (void)snprintf(r->text, sizeof r->text, "incomplete response (status %u): %.150s",
                       a->status, e->text);
    }
}

static void judge_code(const struct net_answer *a, int code, struct sink_result *r)
{
    const struct known *k = find_code(code);
    bool clear = a->status == 400 || a->status == 500;
    if (a->status == 200) {
        set(r, SINK_UNKNOWN, code, 0);
        (void)snprintf(r->text, sizeof r->text, "status 200 with exception %d", code);
    } else if (k != NULL && (k->verdict != SINK_REJECTED || clear)) {
        set(r, k->verdict, code, k->flags);
        (void)snprintf(r->text, sizeof r->text, "%s (code %d, status %u)", k->text, code,
                       a->status);
    } else {
        set(r, a->status < 500 ? SINK_RETRY : SINK_UNKNOWN, code, 0);
        r->unclassified = k == NULL && code > 0;
        (void)snprintf(r->text, sizeof r->text, "refused (code %d, status %u)", code, a->status);
    }
}

/* An error that is not ClickHouse's own: a proxy's, or a server of another kind. */
static void judge_status(const struct net_answer *a, struct sink_result *r)
{
    const char *what = "unexpected response";
    unsigned flags = 0;
    enum sink_verdict verdict = a->status >= 500 ? SINK_UNKNOWN : SINK_RETRY;
    switch (a->status) {
    case 401:
    case 403:
        what = "refused: authentication failed";
        flags = PREPARE;
        break;
    case 404:
        what = "blocked: not found";
        flags = PREPARE | BLOCKED;
        break;
    case 413:
        what = "the request is too large for the destination";
        flags = SMALLER;
        break;
    case 429:
        what = "rate limited";
        flags = SLOW;
        break;
    case 503:
        what = "unavailable";
        break;
    default:
        if (a->status >= 300 && a->status < 400) {
            what = "redirects are not followed";
        }
        break;
    }
    set(r, verdict, 0, flags);
    (void)snprintf(r->text, sizeof r->text, "%s (status %u)", what, a->status);
}

void clickhouse_judge(int outcome, const struct net_answer *a, const struct err *e, size_t count,
                      struct sink_result *r)
{
    uint64_t written = 0;
    *r = (struct sink_result){.verdict = SINK_UNKNOWN};
    if (outcome != 0) {
        judge_failure(outcome, a, e, r);
        return;
    }
    int code = clickhouse_code(a);
    if (code != 0) {
        judge_code(a, code, r);
    } else if (a->status != 200) {
        judge_status(a, r);
    } else if (a->body.len != 0) {
        set(r, SINK_UNKNOWN, 0, 0);
        (void)snprintf(r->text, sizeof r->text, "status 200 with an unexpected body");
    } else if (!a->complete) {
        set(r, SINK_UNKNOWN, 0, 0);
        (void)snprintf(r->text, sizeof r->text, "the response is truncated");
    } else if (clickhouse_written_rows(a, &written) && written < count) {
        set(r, SINK_UNKNOWN, 0, 0);
        (void)snprintf(r->text, sizeof r->text, "%llu of %zu rows written",
                       (unsigned long long)written, count);
    } else {
        ensure(a->status == 200);
        ensure(a->complete);
        set(r, SINK_DELIVERED, 0, 0);
    }
}

void clickhouse_name_shard(unsigned shard, struct sink_result *r)
{
    const struct sink_result before = *r;

    if (shard != 0 && before.text[0] != '\0') {
        (void)snprintf(r->text, sizeof r->text, "shard %u: %.189s", shard % 100, before.text);
    }
}

void clickhouse_subject(const struct clickhouse *c, char out[SHARD_SUBJECT_BYTES])
{
    out[0] = '\0';
    if (c->to.shard != 0) {
        (void)snprintf(out, SHARD_SUBJECT_BYTES, "shard %u", c->to.shard);
    }
}
