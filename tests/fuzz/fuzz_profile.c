/* Any change leaves a valid profile without repeated names, and repeating it changes nothing. A
 * damaged profile causes no crash. */
#include "base/ensure.h"
#include "store/persons/profile.h"
#include "json/tolerant.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct slice stored = SLICE("{\"a\":[1,1],\"b\":[1],\"c\":[1,null]}");
    struct profile_change change = {.time_us = 2};
    struct buf json = {0}, once = {0}, twice = {0};
    unsigned flaws;

    (void)profile_merge(stored, slice_of(data, size), &change, &once);
    buf_clear(&once);
    if (json_mend(slice_of(data, size), &json, NULL) == 0) {
        struct slice *const lists[] = {&change.set, &change.set_once, &change.unset};

        *lists[size % 3] = buf_slice(&json);
        (void)profile_update(stored, &change, &once);
        (void)profile_update(buf_slice(&once), &change, &twice);
        ensure(slice_eq(buf_slice(&once), buf_slice(&twice)));
        buf_clear(&twice);
        profile_put_properties(&twice, buf_slice(&once));
        ensure(json_flaws(buf_slice(&twice), &flaws, NULL) == 0 && !(flaws & JSON_FLAW_DUPLICATE));
    }
    buf_free(&json);
    buf_free(&once);
    buf_free(&twice);
    return 0;
}
