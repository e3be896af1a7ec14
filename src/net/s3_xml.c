/* Reads S3 responses, whose XML has no comments, CDATA or elements nested in their own kind. */
#include <stdio.h>
#include <stdlib.h>

#include "net/s3_internal.h"

static bool skip_past(struct slice *rest, const char *text)
{
    size_t length = strlen(text);
    const char *found = rest->len == 0 ? NULL : memmem(rest->ptr, rest->len, text, length);

    if (found != NULL) {
        *rest = slice_from(*rest, (size_t)(found - rest->ptr) + length);
    }
    return found != NULL;
}

bool s3_xml_next(struct slice *rest, const char *name, struct slice *content)
{
    char start[64], end[64];

    (void)snprintf(start, sizeof start, "<%s", name);
    (void)snprintf(end, sizeof end, "</%s>", name);
    while (skip_past(rest, start) && rest->len > 0) {
        if (strchr("> \t\r\n", rest->ptr[0]) != NULL) {
            const char *begin = skip_past(rest, ">") ? rest->ptr : NULL;
            if (begin == NULL || !skip_past(rest, end)) {
                return false;
            }
            *content = slice_of(begin, (size_t)(rest->ptr - begin) - strlen(end));
            return true;
        }
    }
    return false;
}

/* Consumes an entity after its '&'. Returns its ASCII character, or NUL for anything else. */
static char take_entity(struct slice *rest)
{
    static const char *const names[] = {"amp;", "lt;", "gt;", "quot;", "apos;"};
    struct slice entity = *rest;
    char *end;

    if (!skip_past(rest, ";")) {
        return '\0';
    }
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (slice_starts(entity, slice_cstr(names[i]))) {
            return "&<>\"'"[i];
        }
    }
    if (entity.ptr[0] != '#') {
        return '\0';
    }
    bool hex = entity.ptr[1] == 'x';
    unsigned long code = strtoul(entity.ptr + (hex ? 2 : 1), &end, hex ? 16 : 10);
    return (char)(*end == ';' && code < 0x80 ? code : 0);
}

bool s3_xml_text(struct slice xml, const char *name, char *out, size_t size)
{
    struct slice rest;
    size_t length = 0;
    bool ok = s3_xml_next(&xml, name, &rest);

    while (ok && rest.len > 0) {
        char c = rest.ptr[0];
        rest = slice_from(rest, 1);
        if (c == '&') {
            c = take_entity(&rest);
        }
        out[length++] = c;
        ok = c != '\0' && length < size;
    }
    out[ok ? length : 0] = '\0';
    return ok;
}
