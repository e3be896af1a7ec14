/* Other applications on the host set cookies too, so a malformed one is skipped, not refused. */
#include "auth/cookie.h"

bool cookie_next(struct slice *header, struct slice prefix, struct slice *value)
{
    while (header->len != 0) {
        size_t size = 0;

        while (size < header->len && header->ptr[size] != ';' && header->ptr[size] != ' ') {
            size++;
        }
        struct slice cookie = slice_of(header->ptr, size);
        *header = slice_from(*header, size < header->len ? size + 1 : size);
        if (slice_starts(cookie, prefix)) {
            *value = slice_from(cookie, prefix.len);
            return true;
        }
    }
    return false;
}
