/* Paths are compared as text, because the file system may be unreachable. */
#include "store/destination/place.h"

#include <string.h>

static struct slice without_final_slashes(const char *path)
{
    struct slice text = slice_cstr(path);

    while (text.len > 0 && text.ptr[text.len - 1] == '/') {
        text.len--;
    }
    return text;
}

static bool same_path(const char *a, const char *b)
{
    return slice_eq(without_final_slashes(a), without_final_slashes(b));
}

bool destination_same_place(struct destination_place a, struct destination_place b)
{
    return strcmp(a.sink, b.sink) == 0 && same_path(a.directory, b.directory) &&
           same_path(a.s3->endpoint, b.s3->endpoint) && strcmp(a.s3->bucket, b.s3->bucket) == 0;
}
