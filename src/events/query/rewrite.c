/* The rewritten statement passes the gate and runs with the project's rights, like any other. */
#include "events/query/rewrite.h"

#include "events/query/gate.h"
#include "events/schema/code.h"
#include "events/schema/sql.h"
#include "events/schema/views.h"

#define REWRITES_MAX 8u

/* Consumes the next token if it is this word or sign. */
static bool take(struct sql_reader *r, const char *text)
{
    struct sql_reader ahead = *r;
    struct sql_token token = sql_next(&ahead);

    if (!sql_is_word(&token, text) && !slice_eq(token.text, slice_cstr(text))) {
        return false;
    }
    *r = ahead;
    return true;
}

static bool at_end(struct sql_reader *r)
{
    (void)take(r, ";");
    return sql_next(r).kind == SQL_END;
}

/* Consumes a name. Empty if the next token is none. */
static struct slice take_name(struct sql_reader *r)
{
    struct sql_token name = sql_next(r);

    if (name.kind == SQL_QUOTED) {
        return slice_of(name.text.ptr + 1, name.text.len - 2);
    }
    return name.kind == SQL_WORD ? name.text : SLICE("");
}

/* The name in `[TABLE] [q.]name`, if that ends the statement. Otherwise empty. */
static struct slice take_view(struct sql_reader *r)
{
    (void)take(r, "TABLE");
    struct slice name = take_name(r);

    if (slice_eq_fold(name, SLICE("q")) && take(r, ".")) {
        name = take_name(r);
    }
    return at_end(r) ? name : SLICE("");
}

static void put_columns_query(struct buf *out, struct sql_reader *r, const char *more_columns)
{
    struct slice name = take_view(r);

    if (name.len == 0) {
        return;
    }
    buf_printf(out, "SELECT name, type%s FROM system.columns WHERE database = 'q' AND table = ",
               more_columns);
    sql_put_string(out, name);
    buf_put_cstr(out, " AND 0 = (SELECT count() FROM "); /* fails for an unknown name */
    sql_put_name(out, name);
    buf_put_cstr(out, " WHERE 0) ORDER BY position");
}

/* Behind SHOW TABLES: [FROM q] [LIKE 'pattern'] */
static void put_tables_query(struct buf *out, struct sql_reader *r)
{
    struct sql_token pattern = {.kind = SQL_STRING, .text = SLICE("'%'")};

    if ((take(r, "FROM") || take(r, "IN")) && !slice_eq(take_name(r), SLICE("q"))) {
        return;
    }
    if (take(r, "LIKE")) {
        pattern = sql_next(r);
    }
    if (pattern.kind == SQL_STRING && at_end(r)) {
        buf_put_cstr(out, "SELECT name FROM system.tables WHERE database = 'q' AND name LIKE ");
        buf_put_slice(out, pattern.text);
        buf_put_cstr(out, " ORDER BY name");
    }
}

static void put_exists_query(struct buf *out, struct sql_reader *r)
{
    bool database = take(r, "DATABASE");
    struct slice name = take_view(r);

    if (database && name.len != 0) {
        buf_printf(out, "SELECT %d AS result", slice_eq(name, SLICE("q")));
    } else if (name.len != 0) {
        buf_put_cstr(
            out,
            "SELECT count() > 0 AS result FROM system.tables WHERE database = 'q' AND name = ");
        sql_put_string(out, name);
    }
}

/* Consumes *query, and moves it to *sql unless it is empty or incomplete. */
static bool replace(struct buf *sql, struct buf *query)
{
    if (query->len == 0 || query->failed) {
        buf_free(query);
        return false;
    }
    buf_free(sql);
    *sql = *query;
    return true;
}

void rewrite_describe(struct buf *sql)
{
    struct sql_reader r = {buf_slice(sql)};
    struct buf query = {0};
    bool show = take(&r, "SHOW");

    if (show && take(&r, "TABLES")) {
        put_tables_query(&query, &r);
    } else if (show && take(&r, "DATABASES")) {
        buf_put_cstr(&query, at_end(&r) ? "SELECT 'q' AS name" : "");
    } else if (show ? take(&r, "COLUMNS") && take(&r, "FROM")
                    : take(&r, "DESCRIBE") || take(&r, "DESC")) {
        put_columns_query(&query, &r, "");
    } else if (!show && take(&r, "EXISTS")) {
        put_exists_query(&query, &r);
    }
    (void)replace(sql, &query);
}

/* Consumes `system.NAME` and returns NAME. Otherwise empty. */
static struct slice take_system_table(struct sql_reader *r)
{
    return slice_eq(take_name(r), SLICE("system")) && take(r, ".") ? take_name(r) : SLICE("");
}

/* The alias at the start of `r`, which follows a table. Empty if there is none. */
static struct slice alias_at(struct sql_reader r)
{
    static const char *const clauses[] = {"WHERE", "ON",    "USING", "JOIN",  "INNER",
                                          "LEFT",  "RIGHT", "FULL",  "CROSS", "ANY",
                                          "GROUP", "ORDER", "LIMIT", "UNION"};

    (void)take(&r, "AS");
    struct sql_token t = sql_next(&r);
    for (size_t i = 0; i < sizeof clauses / sizeof *clauses; i++) {
        if (sql_is_word(&t, clauses[i])) {
            return SLICE("");
        }
    }
    return t.kind == SQL_WORD || t.kind == SQL_QUOTED ? t.text : SLICE("");
}

struct client_facts {
    const char *settings;
    struct slice databases; /* what the statement calls system.databases */
    bool joins_tables;      /* it also reads system.tables or system.columns */
};

static void survey(struct sql_reader r, struct client_facts *facts)
{
    for (enum sql_kind kind = SQL_WORD; kind != SQL_END && kind != SQL_BROKEN;
         kind = sql_next(&r).kind) {
        struct sql_reader ahead = r;
        struct slice table = take_system_table(&ahead);

        if (slice_eq(table, SLICE("databases")) && alias_at(ahead).len != 0) {
            facts->databases = alias_at(ahead);
        }
        facts->joins_tables |=
            slice_eq(table, SLICE("tables")) || slice_eq(table, SLICE("columns"));
    }
}

/* Consumes what a client may ask about the server, and appends the text that stands for it. */
static bool take_server_fact(struct sql_reader *r, bool at_table, const struct client_facts *facts,
                             struct buf *out)
{
    struct sql_reader start = *r;
    struct slice table = take_system_table(r);

    if (slice_eq(table, SLICE("databases")) && take(r, ".")) {
        buf_printf(out, "%.*s.", (int)facts->databases.len, facts->databases.ptr);
    } else if (slice_eq(table, SLICE("databases")) && at_table) {
        /* On an external server, system.tables may have another name for q. */
        buf_printf(out, "(SELECT %s AS name, 'Atomic' AS engine, '' AS comment)%s",
                   facts->joins_tables ? "currentDatabase()" : "'q'",
                   alias_at(*r).len == 0 ? " AS databases" : "");
    } else if (slice_eq(table, SLICE("settings")) && at_table) {
        buf_put_cstr(out, facts->settings);
    } else {
        *r = start;
        struct slice first = take_name(r);

        if (slice_eq(first, SLICE("displayName")) && take(r, "(") && take(r, ")")) {
            buf_put_cstr(out, "'tallyman'");
        } else if (facts->joins_tables && slice_eq(first, SLICE("database")) && take(r, "LIKE") &&
                   take(r, "'q'")) {
            buf_put_cstr(out, "database = 'q'"); /* the form that database_name.h renames */
        }
    }
    return out->len != 0;
}

void rewrite_for_client(struct buf *sql, const char *settings)
{
    struct sql_reader r = {buf_slice(sql)};
    struct buf query = {.limit = 2 * GATE_SQL_BYTES_MAX}; /* a long alias may be repeated */
    const char *copied = sql->ptr;
    struct client_facts facts = {.settings = settings, .databases = SLICE("databases")};
    bool at_table = false;

    if (take(&r, "DESCRIBE") || take(&r, "DESC")) {
        put_columns_query(&query, &r,
                          ", '' AS default_type, '' AS default_expression, '' AS comment, "
                          "'' AS codec_expression, '' AS ttl_expression");
        (void)replace(sql, &query);
        return;
    }
    survey(r, &facts);
    while (!query.failed) {
        struct sql_reader ahead = r;
        struct buf text = {0};
        struct sql_token t = sql_next(&r);
        if (t.kind == SQL_END || t.kind == SQL_BROKEN) {
            break;
        }
        if (take_server_fact(&ahead, at_table, &facts, &text)) {
            buf_put(&query, copied, (size_t)(t.text.ptr - copied));
            buf_printf(&query, " %.*s ", (int)text.len, text.ptr);
            r = ahead;
            copied = r.rest.ptr;
        }
        buf_free(&text);
        at_table =
            sql_is_word(&t, "FROM") || sql_is_word(&t, "JOIN") || slice_eq(t.text, SLICE(","));
    }
    if (query.len > 0) {
        buf_put_slice(&query, slice_from(buf_slice(sql), (size_t)(copied - sql->ptr)));
    }
    (void)replace(sql, &query);
}

/* ClickHouse ignores date_time_input_format in index conditions and IN lists. If `error` says that
 * it could not convert an ISO 8601 literal, this converts it explicitly and returns true. */
static bool rewrite_time_literal(struct buf *sql, const char *error)
{
    static const char before[] = "Cannot convert string ";
    const char *found = strstr(error, before), *copied = sql->ptr;
    struct sql_reader r = {slice_cstr(found != NULL ? found + sizeof before - 1 : "")};
    struct sql_token literal = sql_next(&r);
    struct buf query = {.limit = GATE_SQL_BYTES_MAX};

    if (literal.kind != SQL_STRING || !slice_starts(r.rest, SLICE(" to type DateTime")) ||
        literal.text.len < sizeof "'YYYY-MM-DDThh:mm'" - 1 || literal.text.ptr[5] != '-') {
        return false;
    }
    r.rest = buf_slice(sql);
    for (struct sql_token t = sql_next(&r); t.kind != SQL_END && t.kind != SQL_BROKEN;
         t = sql_next(&r)) {
        if (slice_eq(t.text, literal.text)) {
            buf_put(&query, copied, (size_t)(t.text.ptr - copied));
            buf_printf(&query, " toDateTime64(%.*s, 6, 'UTC')", (int)t.text.len, t.text.ptr);
            copied = t.text.ptr + t.text.len;
        }
    }
    if (query.len > 0) {
        buf_put_slice(&query, slice_from(buf_slice(sql), (size_t)(copied - sql->ptr)));
    }
    return replace(sql, &query);
}

bool rewrite_for_retry(struct retry *retry, struct buf *sql, bool needs_properties, unsigned code,
                       const char *error)
{
    if (code == CODE_TYPE_MISMATCH && retry->rewrites < REWRITES_MAX &&
        rewrite_time_literal(sql, error)) {
        retry->rewrites++;
    } else if (needs_properties) {
        retry->as_written = true;
    } else if (!retry->strict && needs_strict_run(code)) {
        retry->as_written = retry->strict = true;
    } else {
        return false;
    }
    return true;
}
