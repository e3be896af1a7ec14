/* Any bytes as the text of an export: every record is one line, and the records do not depend on
 * where the chunks end. */
#include "base/ensure.h"
#include "client/import/split.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static bool collect(void *ctx, uint64_t line, const struct buf *record)
{
    ensure(record->len > 0 && memchr(record->ptr, '\n', record->len) == NULL);
    buf_put_u64(ctx, line);
    buf_put_slice(ctx, buf_slice(record));
    buf_put_char(ctx, '\n');
    return true;
}

static struct buf split(enum import_format format, struct slice text, size_t step)
{
    struct buf out = {0};
    struct import_split s = {.format = format, .emit = collect, .ctx = &out};

    for (size_t at = 0; at < text.len; at += step) {
        import_split_add(&s, slice_of(text.ptr + at, step < text.len - at ? step : text.len - at));
    }
    bool whole = import_split_end(&s);
    buf_put_char(&out, whole ? '1' : '0');
    import_split_free(&s);
    return out;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice text = size > 0 ? slice_of(data, size) : SLICE("");
    enum import_format format;

    ensure(!import_format_has_cr_lines(text) || memchr(text.ptr, '\r', text.len) != NULL);
    (void)import_format_detect("export", text, &format);
    for (format = IMPORT_LINES; format <= IMPORT_PAGES; format++) {
        struct buf at_once = split(format, text, size), bytewise = split(format, text, 1);

        ensure(slice_eq(buf_slice(&at_once), buf_slice(&bytewise)));
        buf_free(&at_once);
        buf_free(&bytewise);
    }
    return 0;
}
