/* A flag is a boolean, a number, or a usual word for true or false in any case. */
#include "events/persons/flag.h"

#include "json/read.h"

static enum flag read_number(struct slice number)
{
    for (size_t i = 0; i < number.len && number.ptr[i] != 'e' && number.ptr[i] != 'E'; i++) {
        if (strchr("-0.", number.ptr[i]) == NULL) {
            return FLAG_TRUE;
        }
    }
    return FLAG_FALSE;
}

enum flag flag_read(struct slice value)
{
    static const struct {
        const char *yes, *no;
    } words[] = {{"true", "false"}, {"1", "0"}, {"yes", "no"},
                 {"on", "off"},     {"t", "f"}, {"y", "n"}};
    enum json_type type = value.len == 0 ? JSON_NULL : json_type_of(value);

    if (type == JSON_NUMBER) {
        return read_number(value);
    }
    if (type == JSON_STRING) {
        value = slice_trim(slice_of(value.ptr + 1, value.len - 2));
    }
    if (type == JSON_NULL || value.len == 0) {
        return FLAG_UNSET;
    }
    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        if (slice_eq_fold(value, slice_cstr(words[i].yes))) {
            return FLAG_TRUE;
        }
        if (slice_eq_fold(value, slice_cstr(words[i].no))) {
            return FLAG_FALSE;
        }
    }
    return FLAG_INVALID;
}
