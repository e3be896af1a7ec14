/* The condition must be a whole operand of AND at the top of WHERE, and `distinct_id` must be the
 * column. So the statement may have no operator that binds more loosely or has an AND of its own,
 * and no alias of that name. */
#include "events/query/timeline.h"

#include "events/schema/sql.h"
#include "events/schema/views.h"

static bool ends_where(const struct sql_token *t)
{
    static const char *const clauses[] = {"GROUP",   "ORDER",  "LIMIT", "HAVING",
                                          "QUALIFY", "WINDOW", NULL};

    return t->kind == SQL_END || sql_is_any(t, clauses);
}

/* `r` is behind WHERE or AND. */
static bool take_condition(struct sql_reader r, struct slice *literal)
{
    struct sql_token column = sql_next(&r), equals = sql_next(&r), id = sql_next(&r);
    struct sql_token next = sql_next(&r);
    bool found = sql_is_text(&column, "distinct_id") && sql_is_text(&equals, "=") &&
                 id.kind == SQL_STRING && id.text.ptr[0] == '\'' &&
                 memchr(id.text.ptr + 1, '\'', id.text.len - 2) == NULL &&
                 memchr(id.text.ptr, '\\', id.text.len) == NULL &&
                 (sql_is_word(&next, "AND") || ends_where(&next));

    if (found) {
        *literal = slice_of(id.text.ptr + 1, id.text.len - 2);
    }
    return found;
}

/* Only these can stand before the column; behind anything else the name may be an alias. */
static bool precedes_column(const struct sql_token *t)
{
    static const char *const words[] = {"SELECT", "WHERE", "AND", "BY", NULL};

    return sql_is_text(t, ",") || sql_is_text(t, "(") || sql_is_any(t, words);
}

static bool find_user(struct slice sql, struct slice *id, const char **view)
{
    static const char *const nowhere[] = {"SELECT", "JOIN", "IN", "REPLACE", NULL};
    static const char *const not_at_top[] = {"OR", "XOR", "BETWEEN", "CASE", NULL};
    enum { BEFORE, IN_WHERE, AFTER } place = BEFORE;
    struct sql_reader r = {sql};
    struct sql_token before[2] = {sql_next(&r)};
    bool found = false;
    int depth = 0;

    if (!sql_is_word(&before[0], "SELECT") || !sql_is_plainly_lexed(sql)) {
        return false;
    }
    for (struct sql_token t = sql_next(&r); t.kind != SQL_END; t = sql_next(&r)) {
        struct sql_reader ahead = r;
        struct sql_token next = sql_next(&ahead);
        bool list = sql_is_word(&t, "IN") && (sql_is_text(&next, "(") || sql_is_text(&next, "[")) &&
                    sql_next(&ahead).kind == SQL_STRING;

        depth += sql_is_text(&t, "(") + sql_is_text(&t, "[") - sql_is_text(&t, ")") -
                 sql_is_text(&t, "]");
        if ((sql_is_any(&t, nowhere) && !list) || t.kind == SQL_QUOTED || sql_is_text(&t, "?") ||
            (sql_is_text(&t, "distinct_id") && !precedes_column(&before[0])) ||
            (depth == 0 && sql_is_any(&t, not_at_top))) {
            return false;
        }
        if (depth == 0 && place == BEFORE && sql_is_word(&t, "WHERE")) {
            place = sql_is_word(&before[1], "FROM") && sql_is_text(&before[0], "events") ? IN_WHERE
                                                                                         : AFTER;
            *view = before[0].text.ptr;
        } else if (depth == 0 && place == IN_WHERE && ends_where(&t)) {
            place = AFTER;
        }
        if (depth == 0 && place == IN_WHERE &&
            (sql_is_word(&t, "WHERE") || sql_is_word(&t, "AND"))) {
            found |= take_condition(r, id);
        }
        before[1] = before[0];
        before[0] = t;
    }
    return found;
}

bool timeline_rewrite(struct slice sql, struct slice *id, struct buf *out)
{
    const char *view = NULL;

    if (!find_user(sql, id, &view)) {
        return false;
    }
    buf_put(out, sql.ptr, (size_t)(view - sql.ptr));
    buf_put_cstr(out, " " PROPERTY_DATABASE "." TIMELINE_NAME " AS ");
    buf_put_slice(out, slice_from(sql, (size_t)(view - sql.ptr)));
    return !out->failed;
}
