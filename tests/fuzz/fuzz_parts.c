/* The files that describe the engine's parts: no checksum entry leads out of its part, and an
 * inventory survives being written and read again. */
#include "base/ensure.h"
#include "events/parts/inventory.h"
#include "events/parts/part_check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static int check_name(void *ctx, const struct part_file *file, struct err *e)
{
    (void)ctx;
    (void)e;
    ensure(strchr(file->name, '/') == NULL);
    return 0;
}

static void rewrite(struct slice text, struct buf *out)
{
    struct part_inventory v = {0};

    inventory_parse(&v, text);
    inventory_put(&v, out);
    inventory_close(&v);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf first = {0}, second = {0};
    struct err e;
    int r = part_each_checksum(slice_of(data, size), check_name, NULL, &e);

    ensure(r == 0 || r == ERR_CORRUPT);
    rewrite(slice_of(data, size), &first);
    rewrite(buf_slice(&first), &second);
    ensure(slice_eq(buf_slice(&first), buf_slice(&second)));
    buf_free(&first);
    buf_free(&second);
    return 0;
}
