/* Wrapping changes no result, so a CTE that has the name of a view may be wrapped too. */
#include "events/query/shard_sql.h"

#include "events/schema/property_schema.h"
#include "events/schema/sql.h"

#define LIST(...) ((const char *const[]){__VA_ARGS__, NULL})
#define JOIN_WORDS                                                                             \
    "GLOBAL", "LOCAL", "NATURAL", "LEFT", "RIGHT", "FULL", "INNER", "OUTER", "CROSS", "PASTE", \
        "ANY", "ALL", "ASOF", "SEMI", "ANTI", "ONLY"
#define DEPTH_MAX 1024

static bool is_last(const struct sql_token *t)
{
    return t->kind == SQL_END || t->kind == SQL_BROKEN;
}

bool shard_sql_needs_gathering(struct slice sql)
{
    struct sql_reader r = {sql};
    bool right = false, left = false, once = false;

    for (struct sql_token t = sql_next(&r); !is_last(&t); t = sql_next(&r)) {
        if (sql_is_word(&t, "JOIN") && (right || (once && !left))) {
            return true;
        }
        bool continues = sql_is_any(&t, LIST(JOIN_WORDS));
        right = continues && (right || sql_is_any(&t, LIST("RIGHT", "FULL", "PASTE")));
        left = continues && (left || sql_is_word(&t, "LEFT"));
        once = continues && (once || sql_is_word(&t, "ANY"));
    }
    return false;
}

static bool is_alias(const struct sql_token *t)
{
    return t->kind == SQL_QUOTED ||
           (t->kind == SQL_WORD &&
            !sql_is_any(t, LIST(JOIN_WORDS, "JOIN", "ARRAY", "PREWHERE", "WHERE", "GROUP", "WITH",
                                "HAVING", "WINDOW", "QUALIFY", "ORDER", "LIMIT", "OFFSET", "FETCH",
                                "UNION", "EXCEPT", "INTERSECT", "SETTINGS", "FORMAT", "SELECT")));
}

/* `r` is behind FROM. If a view of events follows, this appends it as a subquery and moves on. */
static void gather_view(struct buf *out, struct sql_reader *r, const char **copied,
                        const char *limit)
{
    struct sql_reader ahead = *r;
    struct sql_token first = sql_next(&ahead), name = first;
    struct sql_reader behind = ahead;
    struct sql_token next = sql_next(&ahead);

    if (sql_is_text(&next, ".")) {
        name = sql_next(&ahead);
        behind = ahead;
        next = sql_next(&ahead);
    }
    if (!(sql_is_name(&name, "events") || sql_is_name(&name, "raw_events") ||
          sql_is_name(&name, "person_events")) ||
        sql_is_name(&first, PROPERTY_DATABASE) || sql_is_text(&next, "(")) {
        return;
    }
    buf_put(out, *copied, (size_t)(first.text.ptr - *copied));
    buf_put_cstr(out, "(SELECT * FROM ");
    buf_put(out, first.text.ptr, (size_t)(behind.rest.ptr - first.text.ptr));
    buf_printf(out, "%s)", limit);
    if (sql_is_word(&next, "FINAL")) { /* the views need none */
        behind = ahead;
        next = sql_next(&ahead);
    }
    if (!is_alias(&next)) {
        buf_printf(out, " AS %.*s", (int)name.text.len, name.text.ptr);
    }
    *r = behind;
    *copied = behind.rest.ptr;
}

void shard_sql_gather(struct buf *out, struct slice sql, bool unfiltered)
{
    struct sql_reader r = {sql};
    struct sql_token before = {0};
    const char *copied = sql.ptr;
    bool in_call[DEPTH_MAX] = {0}; /* of a function that takes FROM between its arguments */
    size_t depth = 0;

    for (struct sql_token t = sql_next(&r); !is_last(&t); before = t, t = sql_next(&r)) {
        if (sql_is_text(&t, "(") && depth + 1 < DEPTH_MAX) {
            in_call[++depth] = sql_is_any(&before, LIST("EXTRACT", "TRIM", "SUBSTRING"));
        } else if (sql_is_text(&t, ")") && depth > 0) {
            depth--;
        } else if (sql_is_word(&t, "FROM") && !in_call[depth] &&
                   !sql_is_word(&before, "DISTINCT")) {
            gather_view(out, &r, &copied, unfiltered ? SHARD_SQL_NO_LIMIT : "");
        }
    }
    buf_put(out, copied, (size_t)(sql.ptr + sql.len - copied));
}
