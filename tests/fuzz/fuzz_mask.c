/* Masking any bytes: it only writes asterisks, and valid JSON stays valid. */
#include <stdlib.h>

#include "base/ensure.h"
#include "events/ingest/mask.h"
#include "json/tolerant.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice text = slice_of(data, size), value;

    if (size == 0) {
        return 0;
    }
    char *copy = malloc(size);
    ensure(copy != NULL);
    memcpy(copy, data, size);
    mask_tokens(copy, size);
    for (size_t i = 0; i < size; i++) {
        ensure(copy[i] == text.ptr[i] || (copy[i] == '*' && text.ptr[i] != '"'));
    }
    if (json_event_check(text, &value, NULL) == 0) {
        ensure(json_event_check(slice_of(copy, size), &value, NULL) == 0);
    }
    free(copy);
    return 0;
}
