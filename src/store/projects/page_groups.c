/* The table page_groups, and the syntax of its patterns. */
#include "store/projects/page_groups.h"

#include "store/sql.h"
#include "json/read.h"

#define NAME_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_-"

/* The pattern is followed by a NUL. Returns NULL if it is valid. */
static const char *find_mistake(struct slice pattern)
{
    if (pattern.ptr[0] != '/' || pattern.ptr[1] == '/') {
        return "must begin with / and have no host, as in /orders/:id";
    }
    if (strstr(pattern.ptr, ", /") != NULL || strstr(pattern.ptr, ",/") != NULL) {
        return "is a list; give one pattern per line, or in JSON one per string";
    }
    for (const char *at = pattern.ptr + 1; at < pattern.ptr + pattern.len; at++) {
        unsigned char c = (unsigned char)*at;

        if (c < ' ' || c == 0x7f || (c == 0xc2 && (unsigned char)at[1] < 0xa0)) {
            return "must be a path without control characters, as in /orders/:id";
        }
        if (c == '\\') {
            return "must be a path without a backslash, as in /orders/:id";
        }
        if (c == '?') {
            return "must be a path without ? or a query, as in /orders/:id";
        }
        if (c == '*' && (at[-1] != '/' || at[1] != '\0')) {
            return "may have * only as its whole last segment, as in /docs/* or /:language/docs";
        }
        bool bad_name = false;
        if (c == ':' && at[-1] == '/') {
            size_t length = strspn(at + 1, NAME_CHARACTERS);

            bad_name = length == 0 || length != strcspn(at + 1, "/?");
        }
        if (bad_name || strchr("{}[]<>", c) != NULL) {
            return "must write a variable as a whole segment :name, as in /orders/:id";
        }
    }
    return NULL;
}

int page_groups_check(struct slice patterns, struct err *e)
{
    struct json_iter it = json_iter_array(patterns);
    struct slice seen[PAGE_GROUPS_MAX], item;

    for (size_t n = 0; json_next_element(&it, &item); n++) {
        char text[PAGE_GROUP_BYTES + 1] = "";
        struct buf pattern = {.ptr = text, .cap = sizeof text, .limit = sizeof text};

        if (n == PAGE_GROUPS_MAX || !json_string_raw(item, &seen[n]) ||
            json_string_len(seen[n]) > PAGE_GROUP_BYTES) {
            return err_set(e, ERR_INVALID_REQUEST,
                           "page_groups may have at most %d patterns of at most %d bytes",
                           PAGE_GROUPS_MAX, PAGE_GROUP_BYTES);
        }
        json_unescape(seen[n], &pattern);
        const char *mistake = find_mistake(slice_of(text, pattern.len));
        for (size_t i = 0; i < n; i++) {
            mistake = slice_eq(seen[i], seen[n]) ? "repeats an earlier one" : mistake;
        }
        if (mistake != NULL) {
            return err_set(e, ERR_INVALID_REQUEST, "pattern %zu of page_groups %s", n + 1, mistake);
        }
    }
    return it.bad ? err_set(e, ERR_INVALID_REQUEST, "page_groups must be an array of strings") : 0;
}

int page_groups_set(struct store *s, int64_t project, struct slice patterns, struct err *e)
{
    if (slice_eq(patterns, SLICE("[]"))) {
        return sql_run(store_db(s), "DELETE FROM page_groups WHERE project = ?1",
                       SQL_ARGS(SQL_INT(project)), e);
    }
    return sql_run(store_db(s), "INSERT OR REPLACE INTO page_groups VALUES(?1, ?2)",
                   SQL_ARGS(SQL_INT(project), SQL_TEXT(patterns)), e);
}
