/* A hint is chosen by the text of ClickHouse's message. */
#include "api/query/hints.h"

#include <stdio.h>

#include "events/schema/sql.h"

/* A column with a similar name would run, and give a wrong result. */
static void drop_suggestion(struct buf *message)
{
    char *start = strstr(message->ptr, "Maybe you meant: [");
    const char *end = start != NULL ? strstr(start, "]. ") : NULL;

    if (end != NULL) {
        memmove(start, end + 3, strlen(end + 3) + 1);
        message->len = strlen(message->ptr) + 1;
    }
}

/* Removes `unwanted` where it follows the first `before`. */
static void drop_after(struct buf *message, const char *before, const char *unwanted)
{
    char *found = strstr(message->ptr, before);
    char *start = found != NULL ? found + strlen(before) : NULL;
    size_t len = strlen(unwanted);

    if (start != NULL && strncmp(start, unwanted, len) == 0) {
        memmove(start, start + len, strlen(start + len) + 1);
        message->len -= len;
    }
}

/* The schema lists the tables without their database. */
static void tidy_table_suggestion(struct buf *message)
{
    if (!message->failed && strstr(message->ptr, "(UNKNOWN_TABLE)") != NULL) {
        drop_after(message, "Maybe you meant ", "q.");
        drop_after(message, "?", ".");
    }
}

void query_put_hint(struct buf *message, const char *hint)
{
    const char *last = strrchr(message->ptr, ' ');
    char name[80] = "";

    if (last != NULL && last[1] == '(' && strlen(last) < sizeof name &&
        strcmp(last + 2 + strspn(last + 2, "ABCDEFGHIJKLMNOPQRSTUVWXYZ_"), ")") == 0) {
        (void)snprintf(name, sizeof name, "%s", last);
    }
    message->len -= strlen(name) + 1;
    if (message->len > 0 && message->ptr[message->len - 1] != '.') {
        buf_put_char(message, '.');
    }
    buf_printf(message, " Hint: %s%s", hint, name);
    buf_put_char(message, '\0');
}

#define PERSON_ID_HINT \
    "person_id is a column of person_events, which is otherwise the same as events"
#define SETTINGS_HINT "leave out SETTINGS; dashboards can send session_timezone in the URL"
#define RAW_HINT      "raw is a column of raw_events, which is otherwise the same as events"

#define QUOTES_HINT \
    "double quotes name a column; put a text in single quotes, as in event = 'signup'"

/* Whether the message calls this name an unknown identifier. Versions differ in the quotes. */
static bool is_unknown(const char *message, struct slice name)
{
    const char *found = strstr(message, " identifier ");
    struct slice rest = slice_cstr(found != NULL ? found + strlen(" identifier ") : "");

    return rest.len > name.len + 1 && slice_starts(slice_from(rest, 1), name) &&
           rest.ptr[name.len + 1] == rest.ptr[0];
}

enum quoting { NOT_QUOTED, QUOTED, QUOTED_VALUE /* after =, LIKE or IN */ };

/* How the statement writes the identifier that the message calls unknown. */
static enum quoting double_quotes(const char *message, struct slice sql)
{
    static const char *const comparisons[] = {"LIKE", "ILIKE", "IN", NULL};
    struct sql_reader r = {sql};
    bool at_value = false;

    for (struct sql_token t = sql_next(&r); t.kind != SQL_END && t.kind != SQL_BROKEN;
         t = sql_next(&r)) {
        if (t.kind == SQL_QUOTED && t.text.ptr[0] == '"' &&
            is_unknown(message, slice_of(t.text.ptr + 1, t.text.len - 2))) {
            return at_value ? QUOTED_VALUE : QUOTED;
        }
        at_value = sql_is_text(&t, "=") || sql_is_any(&t, comparisons) ||
                   (at_value && sql_is_text(&t, "("));
    }
    return NOT_QUOTED;
}

void query_add_hint(struct buf *message, struct slice sql, bool embedded)
{
    static const struct {
        const char *error, *subject, *hint;
        bool embedded_only;
    } hints[] = {
        {"UNKNOWN_IDENTIFIER", "`person_id` in scope", PERSON_ID_HINT, false},
        {"UNKNOWN_IDENTIFIER", "'person_id' in scope", PERSON_ID_HINT, false},
        {"UNKNOWN_IDENTIFIER", "person_id' cannot be resolved", PERSON_ID_HINT, false},
        {"UNKNOWN_IDENTIFIER", "`raw` in scope", RAW_HINT, false},
        {"UNKNOWN_IDENTIFIER", "'raw' in scope", RAW_HINT, false},
        {"UNKNOWN_IDENTIFIER", ".raw' cannot be resolved", RAW_HINT, false},
        {"UNKNOWN_IDENTIFIER", "`person.",
         "join person_events with persons USING (person_id), and use "
         "JSONExtractString(persons.properties, 'name')",
         false},
        {"UNKNOWN_IDENTIFIER", "`$session_id`", "the column is named session_id", false},
        {"UNKNOWN_IDENTIFIER", "identifier `$",
         "read a property with JSONExtractString(properties, '$name')", false},
        {"'arrayElement' must be array", "properties",
         "properties is JSON text; use JSONExtractString(properties, 'name')", false},
        {"'arrayElement' must be array", "context",
         "context is JSON text; use JSONExtractString(context, 'name')", false},
        {"SYNTAX_ERROR", "(>): >'", "read JSON with JSONExtractString(properties, 'name')", false},
        {"UNKNOWN_IDENTIFIER", "properties.",
         "properties is JSON text; use JSONExtractString(properties, 'name')", false},
        {"UNKNOWN_IDENTIFIER", "context.",
         "context is JSON text; use JSONExtractString(context, 'name')", false},
        {"Illegal type DateTime64", "aggregate function", "use toDateTime(timestamp)", false},
        {"Cannot convert string", "to type DateTime", "use toDateTime64('2026-01-31T12:00:00Z', 6)",
         false},
        {"ACCESS_DENIED", "not allowed: Set.", SETTINGS_HINT, false},
        {"READONLY", "Cannot modify", SETTINGS_HINT, true},
        {"READONLY", "'session_timezone'",
         "session_timezone must be a URL parameter, and this reader must allow it; see "
         "docs/operations/clickhouse-readers.md",
         false},
        {"TIMEOUT_EXCEEDED", "", "read less, or raise the server's query_time_ms", false},
        {"TOO_MANY_ROWS_OR_BYTES", "Limit for result",
         "the server's query_rows_max and query_bytes_max limit a result", false},
        {"TOO_MANY_ROWS_OR_BYTES", "temporary files",
         "free disk space, or raise the server's query_memory_bytes so that less spills to disk",
         true},
        {"NOT_ENOUGH_SPACE", "",
         "free disk space, or raise the server's query_memory_bytes so that less spills to disk",
         true},
        {"MEMORY_LIMIT_EXCEEDED", "Query memory limit",
         "read less, or raise the server's query_memory_bytes", true},
        {"MEMORY_LIMIT_EXCEEDED", "", "raise the server's engine_memory_bytes", true},
    };

    tidy_table_suggestion(message);
    enum quoting quoting = message->failed ? NOT_QUOTED : double_quotes(message->ptr, sql);
    if (quoting == QUOTED_VALUE) {
        drop_suggestion(message);
        query_put_hint(message, QUOTES_HINT);
        return;
    }
    for (size_t i = 0; i < sizeof hints / sizeof *hints && !message->failed; i++) {
        if ((embedded || !hints[i].embedded_only) && strstr(message->ptr, hints[i].error) != NULL &&
            strstr(message->ptr, hints[i].subject) != NULL) {
            drop_suggestion(message);
            query_put_hint(message, hints[i].hint);
            return;
        }
    }
    if (quoting == QUOTED) { /* it may also be a misspelt column, so the suggestion stays */
        query_put_hint(message, QUOTES_HINT);
    }
}
