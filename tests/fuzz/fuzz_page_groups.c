/* Any text is read within its bounds, and an accepted pattern is a path of a bounded length. */
#include "base/ensure.h"
#include "store/projects/page_groups.h"
#include "json/read.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct json_iter it = json_iter_array(slice_of(data, size));
    bool valid = page_groups_check(slice_of(data, size), &(struct err){0}) == 0;

    for (struct slice item, text; valid && json_next_element(&it, &item);) {
        ensure(json_string_raw(item, &text));
        ensure(json_string_starts(text, SLICE("/")) && json_string_len(text) <= PAGE_GROUP_BYTES);
    }
    return 0;
}
