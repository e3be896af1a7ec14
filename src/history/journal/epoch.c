/* The epoch file holds 16 hex digits and a line feed. */
#include "history/journal/epoch.h"

#include <errno.h>

#include "base/hash.h"
#include "os/file.h"
#include "os/os.h"

int epoch_renew(const char *data, struct err *e)
{
    uint8_t bytes[EPOCH_LEN / 2];
    char text[EPOCH_LEN + 1];
    int r = os_random(bytes, sizeof bytes);

    if (r < 0) {
        return err_os(e, r, "get random bytes for", EPOCH_FILE);
    }
    hex_encode(text, bytes, sizeof bytes);
    text[EPOCH_LEN] = '\n';
    return os_replace_in(data, EPOCH_FILE, slice_of(text, sizeof text), e);
}

int epoch_read(const char *data, char out[EPOCH_LEN + 1], struct err *e)
{
    char text[2 * EPOCH_LEN];
    int64_t size = os_read_in(data, EPOCH_FILE, text, sizeof text);

    out[0] = '\0';
    if (size < 0) {
        return size == -ENOENT ? 0 : err_os(e, (int)size, "read", EPOCH_FILE);
    }
    struct slice epoch = slice_trim(slice_of(text, (size_t)size));
    if (epoch.len != EPOCH_LEN || !hex_is(epoch)) {
        return err_set(e, ERR_REFUSED,
                       "the file " EPOCH_FILE " is damaged; write 16 random hex digits to it");
    }
    memcpy(out, epoch.ptr, EPOCH_LEN);
    out[EPOCH_LEN] = '\0';
    return 0;
}
