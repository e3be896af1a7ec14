/* This is no minifier. It relies on the rules at the top of site_script.js. */
#include "events/ingest/site_script.h"

#include "base/ensure.h"

__asm__(".pushsection .rodata\n.globl site_script_source\nsite_script_source:\n"
        ".incbin \"src/events/ingest/site_script.js\"\n.byte 0\n.popsection");
extern const char site_script_source[];

static void put_without_types(struct buf *out, struct slice line)
{
    for (const char *open; (open = memmem(line.ptr, line.len, "/**", 3)) != nullptr;) {
        buf_put(out, line.ptr, (size_t)(open - line.ptr));
        line = slice_from(line, (size_t)(open - line.ptr));
        const char *close = memmem(line.ptr, line.len, "*/", 2);

        ensure(close != nullptr);
        line = slice_trim(slice_from(line, (size_t)(close - line.ptr) + 2));
    }
    buf_put_slice(out, line);
}

int site_script_put(struct buf *out, struct err *e)
{
    for (const char *rest = site_script_source; *rest != '\0';) {
        size_t length = strcspn(rest, "\n"), before = out->len;
        struct slice line = slice_trim(slice_of(rest, length));

        if (!slice_starts(line, SLICE("//"))) {
            put_without_types(out, line);
        }
        if (out->len > before) {
            buf_put_char(out, '\n');
        }
        rest += length + (rest[length] == '\n');
    }
    return out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a script") : 0;
}
