/* Any response is read within its bounds, and decoded text is terminated and never longer. */
#include "base/ensure.h"
#include "net/s3_internal.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice rest = slice_of(data, size), entry;
    char key[32];

    while (s3_xml_next(&rest, "Contents", &entry)) {
        ensure(entry.len < size);
        bool found = s3_xml_text(entry, "Key", key, sizeof key);
        ensure(strlen(key) <= (found ? entry.len : 0));
    }
    return 0;
}
