/* A size or duration that parses gives the same value when it is written as a plain number. */
#include <stdio.h>

#include "base/ensure.h"
#include "base/units.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    uint64_t value, again;
    char plain[24];

    if (units_parse_size(slice_of(data, size), &value)) {
        (void)snprintf(plain, sizeof plain, "%llu", (unsigned long long)value);
        ensure(units_parse_size(slice_cstr(plain), &again) && again == value);
    }
    if (units_parse_duration(slice_of(data, size), 1000, &value)) {
        (void)snprintf(plain, sizeof plain, "%llu", (unsigned long long)value);
        ensure(units_parse_duration(slice_cstr(plain), 1, &again) && again == value);
    }
    return 0;
}
