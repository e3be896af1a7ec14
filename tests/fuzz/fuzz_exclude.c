/* A pattern of `put --exclude` is compiled or refused, and one without wildcards matches the name
 * that it spells. */
#include <string.h>

#include "base/ensure.h"
#include "client/put/exclude.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct put_exclude exclude;
    char glob[100] = {};
    const struct arg_texts globs = {.count = 1, .item = {glob}};

    if (size == 0 || size >= sizeof glob) {
        return 0;
    }
    memcpy(glob, data, size);
    int r = put_exclude_compile(&globs, &exclude, &(struct err){});
    bool matches = r == 0 && put_exclude_matches(&exclude, glob, false);
    ensure(r == 0 || r == ERR_USAGE);
    ensure(matches || glob[0] == '\0' || strpbrk(glob, "*?[\\/") != nullptr);
    put_exclude_free(&exclude);
    return 0;
}
