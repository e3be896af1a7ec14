/* Every reader sees the erasures, or its copy would keep erased data. They hold only event IDs. The
 * other system events name sources, and stay hidden. */
#include "history/journal/sources.h"

#include "base/text.h"
#include "history/journal/erasure.h"
#include "history/journal/lifecycle.h"

#define NAME_SHOWN_BYTES 128

bool sources_include(struct slice limit, struct slice source)
{
    bool found = limit.ptr == NULL;

    while (!found && limit.len > 0) {
        found = slice_eq(text_take_until(&limit, ' '), source);
    }
    return found;
}

int sources_check(struct slice limit, struct slice source, struct err *e)
{
    if (sources_include(limit, source)) {
        return 0;
    }
    source = text_shorten(source, NAME_SHOWN_BYTES);
    return err_set(e, ERR_FORBIDDEN, "access is limited to other sources than \"%.*s\"",
                   (int)source.len, source.ptr);
}

int sources_check_read(struct slice limit, struct slice source, struct err *e)
{
    return slice_eq(source, SLICE(LIFECYCLE_SYSTEM)) ? 0 : sources_check(limit, source, e);
}

bool sources_show(struct slice limit, struct slice source, struct slice stream)
{
    return sources_include(limit, source) ||
           (slice_eq(source, SLICE(LIFECYCLE_SYSTEM)) && slice_eq(stream, SLICE(ERASURE_STREAM)));
}
