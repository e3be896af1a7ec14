/* Finds the conditions on `started_at` in a user's query, so that the view `sessions` need only be
 * computed for that period. The query keeps its own WHERE. So leaving a condition only costs time,
 * while taking a wrong one would drop rows from the result.
 *
 *   WHERE started_at > today() - 7 AND x = 1   takes (started_at > today() - 7)
 *   WHERE started_at > today() - 7 OR x = 1    takes nothing: older sessions may match
 *
 * A condition must be a whole operand of AND in the WHERE right after the only `FROM sessions`, and
 * `started_at` must be the column, not an alias. */
#include "events/query/session_sql.h"

#include "events/schema/sql.h"

#define LIST(...) ((const char *const[]){__VA_ARGS__, NULL})

static bool is_number(const struct sql_token *t)
{
    size_t digits = 0;

    while (digits < t->text.len && t->text.ptr[digits] >= '0' && t->text.ptr[digits] <= '9') {
        digits++;
    }
    return digits == t->text.len;
}

/* These give the same result for the same arguments, and define no name. */
static bool is_time_function(const struct sql_token *t)
{
    for (const char *const *start =
             LIST("toD", "toY", "toS", "toM", "toI", "toU", "today", "now", "yesterday", "add",
                  "subtract", "parseDateTime", "fromUnix", "date");
         *start != NULL; start++) {
        if (slice_starts(t->text, slice_cstr(*start))) {
            return true;
        }
    }
    return false;
}

static bool is_constant_or_time(const struct sql_token *t, struct sql_reader after)
{
    struct sql_token next = sql_next(&after);

    if (t->kind == SQL_SIGN) {
        return strchr("()<>=!+-*/,", t->text.ptr[0]) != NULL;
    }
    return t->kind == SQL_STRING || sql_is_name(t, "started_at") || is_number(t) ||
           sql_is_any(t, LIST("AND", "OR", "BETWEEN")) ||
           (sql_is_word(t, "INTERVAL") && next.kind != SQL_SIGN) ||
           sql_is_any(t, LIST("SECOND", "MINUTE", "HOUR", "DAY", "WEEK", "MONTH", "YEAR")) ||
           (sql_is_text(&next, "(") && is_time_function(t));
}

/* `r` is behind WHERE. */
static void take_conditions(struct sql_reader r, struct buf *out)
{
    const char *start = r.rest.ptr, *end = start;
    bool usable = true, named = false, in_between = false, in_parameter = false;

    for (int depth = 0;;) {
        struct sql_token t = sql_next(&r);
        bool top = depth == 0;
        bool last = t.kind == SQL_END || t.kind == SQL_BROKEN ||
                    (top && (sql_is_text(&t, ")") || sql_is_text(&t, ";") ||
                             sql_is_any(&t, LIST("GROUP", "ORDER", "LIMIT", "HAVING", "QUALIFY",
                                                 "WINDOW", "UNION", "EXCEPT", "INTERSECT"))));

        if (top && (sql_is_any(&t, LIST("OR", "XOR", "CASE", "AS")) || sql_is_text(&t, "?"))) {
            buf_clear(out);
            return;
        }
        if (last || (top && sql_is_word(&t, "AND") && !in_between)) {
            if (usable && named) {
                buf_put_cstr(out, out->len != 0 ? " AND (" : "(");
                buf_put(out, start, (size_t)(end - start));
                buf_put_cstr(out, ")");
            }
            if (last) {
                return;
            }
            start = end = r.rest.ptr;
            usable = true;
            named = false;
            continue;
        }
        if (top && sql_is_any(&t, LIST("BETWEEN", "AND"))) {
            in_between = !in_between;
        }
        depth += sql_is_text(&t, "(") + sql_is_text(&t, "[") - sql_is_text(&t, ")") -
                 sql_is_text(&t, "]");
        in_parameter |= sql_is_text(&t, "{");
        usable &= in_parameter ? !sql_is_any(&t, LIST("IDENTIFIER", "SELECT"))
                               : is_constant_or_time(&t, r);
        in_parameter &= !sql_is_text(&t, "}");
        named |= sql_is_name(&t, "started_at");
        end = r.rest.ptr;
    }
}

/* Behind anything else, these words may be an alias. */
static bool may_precede(const struct sql_token *t)
{
    return (t->kind == SQL_SIGN && !sql_is_text(t, ")") && !sql_is_text(t, "]")) ||
           sql_is_any(t, LIST("SELECT", "WHERE", "AND", "OR", "BY"));
}

bool session_sql_split(struct slice sql, struct buf *rest, struct buf *condition)
{
    struct sql_reader r = {sql}, where = {0};
    struct sql_token before = sql_next(&r), first = before;
    const char *copied = sql.ptr;
    unsigned sources = 0, mentions = 0;
    bool aliased = false;

    if (!sql_is_any(&first, LIST("SELECT", "WITH")) ||
        memmem(sql.ptr, sql.len, "sessions", 8) == NULL || !sql_is_plainly_lexed(sql)) {
        return false;
    }
    buf_put_cstr(rest, sql_is_word(&first, "WITH") ? ",\n" : "\n");
    copied = sql_is_word(&first, "WITH") ? r.rest.ptr : copied;
    for (struct sql_token t = sql_next(&r); t.kind != SQL_END; before = t, t = sql_next(&r)) {
        struct sql_reader ahead = r;
        struct sql_token next = sql_next(&ahead), name = sql_next(&ahead);
        bool source = sql_is_any(&before, LIST("FROM", "JOIN"));

        if (t.kind == SQL_BROKEN || sql_is_word(&t, "RECURSIVE") ||
            (sql_is_name(&t, "sessions") && sql_is_word(&next, "AS") && sql_is_text(&name, "("))) {
            return false;
        }
        if (source && sql_is_name(&t, "q") && sql_is_text(&next, ".") &&
            sql_is_name(&name, "sessions")) {
            buf_put(rest, copied, (size_t)(t.text.ptr - copied));
            buf_put_cstr(rest, " ");
            copied = name.text.ptr;
            t = name;
            r = ahead;
        }
        if (sql_is_name(&t, "sessions") && !sql_is_word(&before, "AS")) {
            ahead = r;
            next = sql_next(&ahead);
            sources += source;
            mentions += source || sql_is_text(&before, ",") || sql_is_word(&before, "IN") ||
                        sql_is_text(&before, "(");
            where = sql_is_word(&before, "FROM") && sql_is_word(&next, "WHERE") ? ahead : where;
        }
        aliased |= sql_is_name(&t, "started_at") && !may_precede(&before);
        aliased |= sql_is_word(&t, "REPLACE");
    }
    buf_put(rest, copied, (size_t)(sql.ptr + sql.len - copied));
    if (mentions == 1 && !aliased && where.rest.ptr != NULL) {
        take_conditions(where, condition);
    }
    return sources != 0 && !rest->failed && !condition->failed;
}
