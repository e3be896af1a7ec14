/* Segment's mobile SDKs append events to a file and upload it as it is, so an interrupted write
 * leaves a surplus comma or half an event. Every function here takes linear time. */
#include "events/ingest/salvage.h"

/* The offset of the closing quote, or len. */
static size_t string_end(const char *text, size_t len, size_t opening)
{
    size_t i = opening + 1;
    while (i < len && text[i] != '"') {
        i += text[i] == '\\' ? 2 : 1;
    }
    return i < len ? i : len;
}

/* The offset of the '[' of a top-level array or of the top-level member "batch", or len. */
static size_t find_batch(const char *text, size_t len)
{
    struct slice name = {0};
    ptrdiff_t depth = 0;
    for (size_t i = 0; i < len; i++) {
        char c = text[i];
        if (c == '"') {
            size_t end = string_end(text, len, i);
            name = slice_of(text + i + 1, end - i - 1);
            i = end;
        } else if (c == '[' && (depth == 0 || (depth == 1 && slice_eq(name, SLICE("batch"))))) {
            return i;
        }
        depth += (c == '[' || c == '{') - (c == ']' || c == '}');
    }
    return len;
}

bool salvage_commas(char *text, size_t len)
{
    size_t previous = find_batch(text, len); /* the last byte that is not white space */
    ptrdiff_t depth = 1;
    bool changed = false;
    for (size_t i = previous + 1; i < len && depth > 0; i++) {
        char c = text[i];
        if (ascii_space(c)) {
            continue;
        }
        if (depth == 1 && c == ',' && (text[previous] == '[' || text[previous] == ',')) {
            text[i] = ' ';
            changed = true;
            continue;
        }
        if (depth == 1 && c == ']' && text[previous] == ',') {
            text[previous] = ' ';
            changed = true;
        }
        previous = i;
        if (c == '"') {
            i = string_end(text, len, i);
        }
        depth += (c == '[' || c == '{') - (c == ']' || c == '}');
    }
    return changed;
}

/* Advances over the expected characters, and over white space and NUL before each of them. */
static bool skip(struct slice *text, const char *expected)
{
    while (*expected != '\0' && text->len > 0) {
        if (*text->ptr == *expected) {
            expected++;
        } else if (*text->ptr != '\0' && !ascii_space(*text->ptr)) {
            return false;
        }
        *text = slice_from(*text, 1);
    }
    return *expected == '\0';
}

struct slice salvage_string(struct slice text, const char *name, char *out, size_t size)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] != '"') {
            continue;
        }
        struct slice rest = slice_from(text, i + 1);
        size_t n = 0;
        if (!skip(&rest, name) || !skip(&rest, "\":\"")) {
            continue;
        }
        while (!skip(&rest, "\"")) {
            if (rest.len == 0 || n == size) {
                return (struct slice){0};
            }
            out[n++] = *rest.ptr;
            rest = slice_from(rest, 1);
        }
        return slice_of(out, n);
    }
    return (struct slice){0};
}

const char *salvage_wide_encoding(struct slice text)
{
    static const struct {
        struct slice start;
        const char *name;
    } encodings[] = {
        {{"\xFF\xFE\0\0", 4}, "UTF-32"}, {{"\0\0\xFE\xFF", 4}, "UTF-32"},
        {{"{\0\0\0", 4}, "UTF-32"},      {{"\0\0\0{", 4}, "UTF-32"},
        {{"[\0\0\0", 4}, "UTF-32"},      {{"\0\0\0[", 4}, "UTF-32"},
        {{"\xFF\xFE", 2}, "UTF-16"},     {{"\xFE\xFF", 2}, "UTF-16"},
        {{"{\0", 2}, "UTF-16"},          {{"\0{", 2}, "UTF-16"},
        {{"[\0", 2}, "UTF-16"},          {{"\0[", 2}, "UTF-16"},
    };
    for (size_t i = 0; i < sizeof encodings / sizeof *encodings; i++) {
        if (slice_starts(text, encodings[i].start)) {
            return encodings[i].name;
        }
    }
    return NULL;
}
