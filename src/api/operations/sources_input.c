/* Validates a list of source names, and removes duplicates. */
#include "api/operations/sources_input.h"

#include "history/ingest/parse.h"
#include "history/journal/lifecycle.h"

int sources_input_read(struct call *call, int invalid_code, struct slice *out, struct err *e)
{
    const struct input *sources = call_input(call, "sources");
    struct json_iter it = json_iter_array(sources->text);
    struct buf list = {0};
    int r = 0;

    if (sources->number == 0) {
        return err_set(e, invalid_code, "sources is empty; omit it to allow all sources");
    }
    for (struct slice name; r == 0 && json_next_element(&it, &name);) {
        r = call_unescape(call, name, &name, e);
        if (r == 0 && (!parse_valid_name(name) || slice_eq(name, SLICE(LIFECYCLE_SYSTEM)))) {
            r = err_set(e, invalid_code,
                        "sources takes exact source names of a-z, 0-9, _, . and -, except system");
        }
        if (r == 0 && (list.len == 0 || !sources_include(buf_slice(&list), name))) {
            buf_printf(&list, "%s%.*s", list.len > 0 ? " " : "", (int)name.len, name.ptr);
        }
    }
    if (r == 0) {
        out->ptr = list.failed ? NULL : arena_copy(call->arena, buf_slice(&list));
        out->len = list.len;
        r = out->ptr != NULL ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for the sources");
    }
    buf_free(&list);
    return r;
}
