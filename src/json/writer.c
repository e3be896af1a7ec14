/* The writer keeps no state: the buffer's last byte shows whether a comma is needed. */
#include "json/writer.h"

#include "base/timefmt.h"

static void begin_value(struct buf *b, const char *name)
{
    if (name != NULL) {
        json_put_name(b, name);
    } else if (b->len != 0 && b->ptr[b->len - 1] != '[' && b->ptr[b->len - 1] != ':') {
        buf_put_char(b, ',');
    }
}

void jw_raw(struct buf *b, const char *name, struct slice json)
{
    begin_value(b, name);
    buf_put_slice(b, json);
}

void jw_object(struct buf *b, const char *name)
{
    jw_raw(b, name, SLICE("{"));
}

void jw_end_object(struct buf *b)
{
    buf_put_char(b, '}');
}

void jw_array(struct buf *b, const char *name)
{
    jw_raw(b, name, SLICE("["));
}

void jw_end_array(struct buf *b)
{
    buf_put_char(b, ']');
}

void jw_text(struct buf *b, const char *name, struct slice text)
{
    begin_value(b, name);
    json_put_string(b, text);
}

void jw_cstr(struct buf *b, const char *name, const char *text)
{
    if (text == NULL) {
        jw_raw(b, name, SLICE("null"));
    } else {
        jw_text(b, name, slice_cstr(text));
    }
}

void jw_uint(struct buf *b, const char *name, uint64_t value)
{
    begin_value(b, name);
    buf_put_u64(b, value);
}

void jw_bool(struct buf *b, const char *name, bool value)
{
    jw_raw(b, name, value ? SLICE("true") : SLICE("false"));
}

void jw_id(struct buf *b, const char *name, int64_t id)
{
    begin_value(b, name);
    buf_printf(b, "\"%lld\"", (long long)id);
}

void jw_time(struct buf *b, const char *name, int64_t ms)
{
    char text[TIMEFMT_MS_LEN + 1];
    bool valid = ms > 0 && (uint64_t)ms < TIMEFMT_MS_END;

    timefmt_ms(text, valid ? (uint64_t)ms : 0);
    jw_cstr(b, name, valid ? text : NULL);
}

void jw_words(struct buf *b, const char *name, const char *text)
{
    jw_array(b, name);
    for (text += strspn(text, ", "); *text != '\0'; text += strspn(text, ", ")) {
        size_t length = strcspn(text, ", ");

        jw_text(b, NULL, slice_of(text, length));
        text += length;
    }
    jw_end_array(b);
}
