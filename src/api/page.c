/* Ends a list at the caller's limit or at the size that the transport can carry. A row's size is
 * known only after it is written, so a row that does not fit is taken back. */
#include <stdio.h>

#include "api/call.h"
#include "base/ensure.h"

static int64_t row_limit(const struct call *call)
{
    for (size_t i = 0; operation_input(call->op, i) != NULL; i++) {
        if (strcmp(operation_input(call->op, i)->name, "limit") == 0) {
            return call->inputs[i].number;
        }
    }
    return 0;
}

static void drop_row_over_size(struct call *call)
{
    struct call_page *page = &call->page;
    size_t bytes_max = call->request.page_bytes_max;

    if (!page->full && page->rows > 1 && bytes_max != 0 && call->out->len > bytes_max) {
        call->out->len = page->last_offset;
        page->rows--;
        page->full = true;
    }
}

bool call_page_add_key(struct call *call, struct slice key)
{
    struct call_page *page = &call->page;

    ensure(key.len < sizeof page->keys[0]);
    drop_row_over_size(call);
    page->full = page->full || (page->rows != 0 && page->rows == row_limit(call)) ||
                 (call->op->cursor != NULL && call->out->len >= CALL_PAGE_BYTES);
    if (!page->full) {
        page->rows++;
        page->last_offset = call->out->len;
        (void)snprintf(page->keys[page->rows % 2], sizeof page->keys[0], "%.*s", (int)key.len,
                       key.ptr);
    }
    return !page->full;
}

bool call_page_add(struct call *call, int64_t id)
{
    char key[24];

    (void)snprintf(key, sizeof key, "%lld", (long long)id);
    return call_page_add_key(call, slice_cstr(key));
}

void call_page_end(struct call *call)
{
    const struct call_page *page = &call->page;
    const char *cursor = call->op->cursor;
    char name[64];

    drop_row_over_size(call);
    jw_end_array(call->out);
    (void)snprintf(name, sizeof name, "next_%s", cursor != NULL ? cursor : "after");
    if (page->full || cursor != NULL) {
        jw_cstr(call->out, name, page->full ? page->keys[page->rows % 2] : NULL);
    }
}
