/* The parser finds exactly the cookies that a search at every position finds, and no value opens a
 * session, even beside the right CSRF token. */
#include "auth/cookie.h"
#include "auth/session.h"
#include "base/ensure.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static bool is_separator(uint8_t byte)
{
    return byte == ';' || byte == ' ';
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct session_secrets secrets;
    const struct slice prefix = SLICE("tallyman_8080=");
    struct slice header = slice_of(data, size), value;
    struct caller caller = {.kind = CALLER_SOCKET};
    struct err e;

    ensure(secrets.cookie[0] != '\0' || session_create(&caller, 1, &secrets, &e) == 0);
    for (size_t at = 0; at < size; at++) {
        size_t start = at + prefix.len, end = start;

        if ((at > 0 && !is_separator(data[at - 1])) ||
            !slice_starts(slice_of(data + at, size - at), prefix)) {
            continue;
        }
        while (end < size && !is_separator(data[end])) {
            end++;
        }
        ensure(cookie_next(&header, prefix, &value));
        ensure(slice_eq(value, slice_of(data + start, end - start)));
        ensure(session_find(value, slice_cstr(secrets.csrf), 1, &caller) ==
               slice_eq(value, slice_cstr(secrets.cookie)));
    }
    ensure(!cookie_next(&header, prefix, &value) && header.len == 0);
    ensure(session_find(slice_cstr(secrets.cookie), slice_cstr(secrets.csrf), 1, &caller));
    return 0;
}
