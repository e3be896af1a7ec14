/* A project's page groups as the SQL function page_group. Each pattern is one replacement, which
 * ClickHouse runs once for each distinct page. A mark keeps later patterns from matching again.
 * For viewers, page_group also hides tokens and email addresses. Exclusions use excluded_as, which
 * does not, so that everyone gets the same totals. `masked` hides email addresses in other
 * texts. */
#include "api/reports/analysis.h"

#include "events/clickhouse/statement.h"

SQL_FILE(analysis_pages_sql, "src/api/reports/analysis_pages.sql");

#define MARK  "\x01"
#define QUERY "(?:[?][^ #]+)?"

/* Browsers send some characters percent-encoded, and other clients do not. */
static void put_literal(struct buf *regex, struct slice segment, bool encoded)
{
    for (size_t i = 0; i < segment.len; i++) {
        unsigned char c = (unsigned char)segment.ptr[i];

        if (c == '#') { /* a page has its query before its route, and no empty route */
            buf_put_cstr(regex, QUERY "(?:#|$)");
        } else if (c == '!' && i > 0 && segment.ptr[i - 1] == '#') {
            buf_put_cstr(regex, "(?:!|$)");
        } else if (encoded && (c >= 0x80 || strchr(" \"<>`", c) != NULL)) {
            buf_printf(regex, "(?i:%%%02X)", c);
        } else {
            buf_printf(regex, "%s%c", strchr("\\.+?*^$|()[]{}", c) != NULL ? "\\" : "", c);
        }
    }
}

/* An extra slash, a query or a fragment does not make another page. `pattern` ends in a NUL. */
static void put_regex(struct buf *regex, const char *pattern)
{
    buf_put_cstr(regex, "(?s)^");
    if (strcmp(pattern, "/") == 0 || strcmp(pattern, "/*") == 0) { /* these must not match "" */
        buf_put_cstr(regex, pattern[1] == '*' ? "/.*" : "/" QUERY "$");
        return;
    }
    while (pattern[0] == '/' && pattern[1] != '\0') {
        struct slice segment = slice_of(pattern, 1 + strcspn(pattern + 1, "/"));

        if (pattern[1] == '*') {
            buf_put_cstr(regex, "(?:/.*)?");
        } else if (pattern[1] == ':') {
            buf_put_cstr(regex, "/+[^/#?][^/#]*");
        } else {
            buf_put_cstr(regex, "/*(?:");
            put_literal(regex, segment, false);
            buf_put_char(regex, '|');
            put_literal(regex, segment, true);
            buf_put_char(regex, ')');
        }
        pattern += segment.len;
    }
    buf_put_cstr(regex, "/*" QUERY "(?:#.*)?$");
}

static void put_replacement(struct buf *sql, struct slice pattern)
{
    struct buf regex = {0}, name = {0};

    put_regex(&regex, pattern.ptr);
    buf_printf(&name, MARK "%s", pattern.ptr); /* it has no backslash, which would be special */
    buf_put_cstr(sql, ",\n  ");
    statement_put_string(sql, buf_slice(&regex));
    buf_put_cstr(sql, ", ");
    statement_put_string(sql, buf_slice(&name));
    buf_put_char(sql, ')');
    sql->failed |= regex.failed || name.failed;
    buf_free(&regex);
    buf_free(&name);
}

static int put_marked_page(struct call *call, struct buf *sql, struct err *e)
{
    struct json_iter patterns = json_iter_array(slice_cstr(call_project(call)->page_groups));
    struct slice pattern;

    buf_put_cstr(sql, "text -> ");
    for (struct json_iter all = patterns; json_next_element(&all, &pattern);) {
        buf_put_cstr(sql, "replaceRegexpOne(");
    }
    buf_put_cstr(sql, "text");
    while (json_next_element(&patterns, &pattern)) {
        if (call_unescape(call, pattern, &pattern, e) != 0) {
            return e->code;
        }
        put_replacement(sql, pattern);
    }
    buf_put_cstr(sql, " AS marked_page,\n");
    return 0;
}

static void put_function(struct buf *sql, const char *name, const char *body, const char *page)
{
    buf_put_cstr(sql, "text -> ");
    sql_expand(
        sql, body,
        &(struct sql_scope){analysis_pages_sql, SQL_VALUES({"marked page", .sql = page}), NULL});
    buf_printf(sql, " AS %s,\n", name);
}

/* The table of visits is made without a caller. */
static bool is_for_viewer(const struct call *call)
{
    return call->caller != nullptr && caller_is_viewer(call->caller);
}

const char *analysis_mask_function(const struct call *call)
{
    return is_for_viewer(call) ? "masked" : "";
}

int analysis_put_page_groups(struct call *call, struct buf *sql, struct err *e)
{
    bool grouped = call_project(call)->page_groups != NULL;
    const char *page = grouped ? "marked_page(text)" : "text";

    if (grouped) {
        if (put_marked_page(call, sql, e) != 0) {
            return e->code;
        }
        put_function(sql, "excluded_as", "{{without the mark}}", page);
    }
    if (is_for_viewer(call)) {
        put_function(sql, "page_group", "{{page for viewers}}", page);
        put_function(sql, "masked", "{{text for viewers}}", page);
    } else {
        put_function(sql, "page_group", grouped ? "{{without the mark}}" : "text", page);
    }
    return 0;
}

bool analysis_matches_original_paths(const struct call *call)
{
    return call_project(call)->page_groups != NULL && !caller_is_viewer(call->caller);
}
