/* No damage in a refused request hides a user's id that follows it. */
#include "base/buf.h"
#include "base/ensure.h"
#include "store/mutations/erase.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct erase_ids ann = {.count = 1, .id = {SLICE("ann")}};
    struct buf body = {0};
    struct err e = {0};

    ensure(erase_body_names_user(slice_of(data, size), &ann, &e) >= 0);
    buf_put(&body, data, size);
    buf_put_cstr(&body, "\"userId\":\"ann\"");
    ensure(erase_body_names_user(buf_slice(&body), &ann, &e) == 1);
    buf_free(&body);
    return 0;
}
