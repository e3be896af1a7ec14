/* The rewritten statement passes the gate and runs with the project's rights, like any other. */
#include "events/engine/rewrite.h"

#include "events/engine/gate.h"
#include "events/engine/sql.h"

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

static void put_columns_query(struct buf *out, struct sql_reader *r)
{
    (void)take(r, "TABLE");
    if (take(r, "Q") && !take(r, ".")) {
        return;
    }
    struct sql_token name = sql_next(r);
    if ((name.kind != SQL_WORD && name.kind != SQL_QUOTED) || !at_end(r)) {
        return;
    }
    if (name.kind == SQL_QUOTED) {
        name.text = slice_of(name.text.ptr + 1, name.text.len - 2);
    }
    buf_put_cstr(out, "SELECT name, type FROM system.columns WHERE database = 'q' AND table = ");
    sql_put_string(out, name.text);
    buf_put_cstr(out, " AND 0 = (SELECT count() FROM "); /* fails for an unknown name */
    sql_put_name(out, name.text);
    buf_put_cstr(out, " WHERE 0) ORDER BY position");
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
        buf_put_cstr(
            &query,
            at_end(&r) ? "SELECT name FROM system.tables WHERE database = 'q' ORDER BY name" : "");
    } else if (show ? take(&r, "COLUMNS") && take(&r, "FROM")
                    : take(&r, "DESCRIBE") || take(&r, "DESC")) {
        put_columns_query(&query, &r);
    }
    (void)replace(sql, &query);
}

bool rewrite_time_literal(struct buf *sql, const char *error)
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
