/* Expands the named parts of a .sql file. */
#include "base/sql_file.h"

#include <stdio.h>

#include "base/ensure.h"
#include "base/text.h"

#define HEADING       "-- name: "
#define HEADING_BYTES 128
#define DEPTH_MAX     16u

static bool find_part(const char *file, struct slice name, struct slice *part)
{
    char heading[HEADING_BYTES];
    int len = snprintf(heading, sizeof heading, HEADING "%.*s\n", (int)name.len, name.ptr);

    ensure((size_t)len < sizeof heading);
    const char *at = strstr(file, heading);
    if (at == NULL) {
        return false;
    }
    const char *start = at + len, *end = strstr(start, HEADING);
    *part = slice_of(start, end != NULL ? (size_t)(end - start) : strlen(start));
    return true;
}

static void expand(struct buf *out, struct slice sql, const struct sql_scope *scope,
                   unsigned depth);

static void put_named(struct buf *out, struct slice name, const struct sql_scope *scope,
                      unsigned depth)
{
    struct slice part;

    for (const struct sql_scope *s = scope;; s = s->outer) {
        ensure(s != NULL);
        const struct sql_value *v = s->values;
        while (v != NULL && v->name != NULL && !slice_eq(name, slice_cstr(v->name))) {
            v++;
        }
        if (v != NULL && v->text != NULL) {
            buf_put_slice(out, buf_slice(v->text));
            out->failed |= v->text->failed;
            return;
        }
        if (v != NULL && v->name != NULL) {
            part = slice_cstr(v->sql);
            break;
        }
        if (s->file != NULL && find_part(s->file, name, &part)) {
            break;
        }
    }
    expand(out, part, scope, depth + 1);
}

static void expand_line(struct buf *out, struct slice line, const struct sql_scope *scope,
                        unsigned depth)
{
    for (const char *open; line.len != 0 && (open = memmem(line.ptr, line.len, "{{", 2)) != NULL;) {
        buf_put(out, line.ptr, (size_t)(open - line.ptr));
        line = slice_from(line, (size_t)(open - line.ptr) + 2);
        const char *close = memmem(line.ptr, line.len, "}}", 2);
        ensure(close != NULL);
        put_named(out, slice_of(line.ptr, (size_t)(close - line.ptr)), scope, depth);
        line = slice_from(line, (size_t)(close - line.ptr) + 2);
    }
    buf_put_slice(out, line);
}

static void expand(struct buf *out, struct slice sql, const struct sql_scope *scope, unsigned depth)
{
    ensure(depth < DEPTH_MAX);
    for (bool first = true; sql.len != 0;) {
        struct slice line = text_take_until(&sql, '\n');
        size_t indent = strspn(line.ptr, " ");

        if (indent < line.len && !slice_starts(slice_from(line, indent), SLICE("--"))) {
            buf_put_cstr(out, first ? "" : "\n");
            expand_line(out, line, scope, depth);
            first = false;
        }
    }
}

void sql_expand(struct buf *out, const char *sql, const struct sql_scope *scope)
{
    expand(out, slice_cstr(sql), scope, 0);
}
