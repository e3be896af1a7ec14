/* Each pattern becomes a regular expression, because fnmatch has no `**`. It is matched against the
 * name with a slash before it, and with one after it for a folder. */
#include "client/put/exclude.h"

#include <stdio.h>

#include "base/buf.h"
#include "os/file.h"

/* Copies a class such as [!a-z]. Returns its last character, or nullptr if it is not closed. */
static const char *put_class(struct buf *regex, const char *start, const char *end)
{
    bool negated = start[1] == '!' || start[1] == '^';
    const char *first = start + 1 + negated, *at = first;

    for (; at < end && (at == first || *at != ']'); at++) {
        const char *close = at[0] == '[' && at[1] == ':' ? strstr(at, ":]") : nullptr;

        at = close != nullptr ? close + 1 : at;
    }
    if (at >= end) {
        return nullptr;
    }
    const int dash = at[-1] == '-'; /* which must stay last */
    buf_printf(regex, "[%s%.*s%s%s]", negated ? "^" : "", (int)(at - first) - dash, first,
               negated ? "/" : "", dash ? "-" : "");
    return at;
}

static bool translate(const char *glob, struct buf *regex)
{
    const char *end = glob + strlen(glob), *tail = "/?$";

    if (end - glob > 4 && strcmp(end - 4, "/***") == 0) {
        end -= 3;
    }
    if (end[-1] == '/') {
        end--;
        tail = "/$";
    }
    buf_put_cstr(regex, glob[0] == '/' ? "^" : strncmp(glob, "**/", 3) == 0 ? "" : "/");
    for (const char *at = glob; at < end; at++) {
        if (at[0] == '*') {
            size_t stars = strspn(at, "*");
            bool is_whole_name = at + stars == end && (at == glob || at[-1] == '/');

            buf_put_cstr(regex, stars > 1 ? "." : "[^/]");
            buf_put_char(regex, is_whole_name ? '+' : '*');
            at += stars - 1;
        } else if (at[0] == '?') {
            buf_put_cstr(regex, "[^/]");
        } else if (at[0] == '[') {
            at = put_class(regex, at, end);
            if (at == nullptr) {
                return false;
            }
        } else {
            at += at[0] == '\\' && at + 1 < end;
            buf_printf(regex, strchr(".[\\()*+?{|^$", *at) != nullptr ? "\\%c" : "%c", *at);
        }
    }
    buf_put(regex, tail, strlen(tail) + 1);
    return !regex->failed;
}

int put_exclude_compile(const struct arg_texts *globs, struct put_exclude *out, struct err *e)
{
    for (out->count = 0; out->count < globs->count; out->count++) {
        const char *glob = globs->item[out->count];
        struct buf regex = {};

        out->globs[out->count] = glob;
        if (glob[strspn(glob, "/")] == '\0') {
            return err_set(e, ERR_USAGE, "the pattern is empty");
        }
        if (strncmp(glob, "./", 2) == 0) {
            return err_set(e, ERR_USAGE,
                           "%.100s: would match nothing; begin with / for the top of the folder",
                           glob);
        }
        bool valid = translate(glob, &regex) &&
                     regcomp(&out->patterns[out->count], regex.ptr, REG_EXTENDED | REG_NOSUB) == 0;
        buf_free(&regex);
        if (!valid) {
            return err_set(e, ERR_USAGE, "%.100s: has an invalid [...]; write \\[ for a bracket",
                           glob);
        }
    }
    return 0;
}

void put_exclude_free(struct put_exclude *exclude)
{
    while (exclude->count > 0) {
        regfree(&exclude->patterns[--exclude->count]);
    }
}

bool put_exclude_matches(const struct put_exclude *exclude, const char *name, bool is_folder)
{
    char text[OS_PATH_BYTES + 2];

    if (exclude->count > 0) {
        (void)snprintf(text, sizeof text, "/%s%s", name, is_folder ? "/" : "");
    }
    for (unsigned i = 0; i < exclude->count; i++) {
        if (regexec(&exclude->patterns[i], text, 0, nullptr, 0) == 0) {
            return true;
        }
    }
    return false;
}

bool put_exclude_matches_below(const struct put_exclude *exclude, const char *root,
                               const char *name, bool is_folder)
{
    char text[2 * OS_PATH_BYTES + 2];

    root += root[0] == '/';
    size_t length = strlen(root);
    while (length > 0 && root[length - 1] == '/') {
        length--;
    }
    for (unsigned i = 0; length > 0 && i < exclude->count; i++) {
        const char *glob = exclude->globs[i] + (exclude->globs[i][0] == '/');

        if (strncmp(glob, root, length) == 0 && glob[length] == '/') {
            (void)snprintf(text, sizeof text, "/%.*s/%s%s", (int)length, root, name,
                           is_folder ? "/" : "");
            if (regexec(&exclude->patterns[i], text, 0, nullptr, 0) == 0) {
                return true;
            }
        }
    }
    return false;
}
