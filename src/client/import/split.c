/* Lines are split with memchr; other formats go through a scanner that counts brackets. */
#include "client/import/split.h"

#include <ctype.h>

static void end_record(struct import_split *s)
{
    struct slice text = buf_slice(&s->record);

    while (text.len > 0 && (unsigned char)text.ptr[text.len - 1] <= ' ') {
        text.len--;
    }
    if (text.len > 0 || s->record.failed) {
        s->stopped = !s->emit(s->ctx, s->record_line, &s->record);
    }
    buf_clear(&s->record);
}

static void split_lines(struct import_split *s, struct slice chunk)
{
    while (chunk.len > 0 && !s->stopped) {
        const char *end = memchr(chunk.ptr, '\n', chunk.len);

        s->record_line = s->newlines + 1;
        if (end == NULL) {
            buf_put_slice(&s->record, chunk);
            return;
        }
        buf_put(&s->record, chunk.ptr, (size_t)(end - chunk.ptr));
        chunk = slice_from(chunk, (size_t)(end - chunk.ptr) + 1);
        s->newlines++;
        end_record(s);
    }
}

/* White space is dropped, unless it keeps two words or numbers apart. */
static void put(struct import_split *s, char c)
{
    if (s->record.len == 0) {
        s->record_line = s->newlines + 1;
    } else if (s->after_space && isalnum((unsigned char)c) &&
               isalnum((unsigned char)s->record.ptr[s->record.len - 1])) {
        buf_put_char(&s->record, ' ');
    }
    s->after_space = false;
    buf_put_char(&s->record, c);
}

static bool opens_list(const struct import_split *s)
{
    const struct slice key = SLICE("\"results\":"), text = buf_slice(&s->record);

    return s->depth == 0 ||
           (s->format == IMPORT_PAGES && s->depth == 1 && s->list_depth == 0 &&
            text.len > key.len && slice_eq(slice_from(text, text.len - key.len), key));
}

static void scan_structure(struct import_split *s, char c)
{
    bool between_records = s->depth == s->list_depth;

    if (c == '[' && opens_list(s)) {
        s->in_page = s->depth == 1;
        if (s->in_page) {
            buf_clear(&s->record);
        }
        end_record(s);
        s->list_depth = ++s->depth;
    } else if (between_records && (c == ',' || (c == ']' && s->depth > 0))) {
        end_record(s);
        s->depth -= c == ']';
        s->list_depth = c == ']' ? 0 : s->list_depth;
    } else {
        put(s, c);
        s->in_string = c == '"';
        s->depth += c == '{' || c == '[';
        if (between_records || (c != '}' && c != ']') || --s->depth != s->list_depth) {
            return;
        }
        if (s->in_page && s->depth == 0) { /* the page's other fields */
            s->in_page = false;
            buf_clear(&s->record);
        }
        end_record(s);
    }
}

static void split_values(struct import_split *s, struct slice chunk)
{
    for (size_t i = 0; i < chunk.len && !s->stopped; i++) {
        char c = chunk.ptr[i];

        if (s->in_string && c == '\n') {
            buf_put_cstr(&s->record, s->escaped ? "n" : "\\n");
            s->escaped = false;
        } else if (s->in_string) {
            buf_put_char(&s->record, c);
            s->in_string = s->escaped || c != '"';
            s->escaped = !s->escaped && c == '\\';
        } else if (ascii_space(c)) {
            s->after_space = true;
        } else {
            scan_structure(s, c);
        }
        s->newlines += c == '\n';
    }
}

void import_split_add(struct import_split *s, struct slice chunk)
{
    s->record.limit = IMPORT_RECORD_MIB_MAX << 20;
    if (s->format == IMPORT_LINES) {
        split_lines(s, chunk);
    } else {
        split_values(s, chunk);
    }
}

bool import_split_end(struct import_split *s)
{
    if (s->depth == 0 && !s->stopped) {
        end_record(s);
    }
    return s->depth == 0 || s->stopped;
}

void import_split_free(struct import_split *s)
{
    buf_free(&s->record);
}
