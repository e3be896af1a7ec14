/* What could be an ID or a code stays text: 007, +49, 12e4, and integers of over 15 digits. */
#include "client/import/cell.h"

#include "base/text.h"
#include "json/tolerant.h"
#include "json/write.h"

static bool is_number(struct slice digits, bool decimal_comma)
{
    struct slice rest = digits;
    uint64_t n;

    if (!text_take_number(&rest, 15, &n) || (digits.ptr[0] == '0' && digits.len - rest.len > 1)) {
        return false;
    }
    if (slice_starts(rest, SLICE(".")) || (decimal_comma && slice_starts(rest, SLICE(",")))) {
        rest = slice_from(rest, 1);
        if (!text_take_number(&rest, 24, &n)) {
            return false;
        }
    }
    return rest.len == 0 ||
           (rest.len > 2 && ascii_lower(rest.ptr[0]) == 'e' &&
            (rest.ptr[1] == '-' || rest.ptr[1] == '+') && text_number(slice_from(rest, 2), 2, &n));
}

static void replace(struct buf *out, size_t start, char from, char to)
{
    for (size_t i = start; i < out->len; i++) {
        if (out->ptr[i] == from) {
            out->ptr[i] = to;
        }
    }
}

/* 1,234 or 1,234,567. One more group could be an IP address. */
static bool has_thousands(struct slice rest, char separator)
{
    uint64_t n;
    bool fits = rest.len < 12 && text_take_number(&rest, 3, &n) && n > 0 && rest.len > 0;

    for (; fits && rest.len > 0; rest = slice_from(rest, 4)) {
        fits = rest.len > 3 && rest.ptr[0] == separator &&
               text_number(slice_of(rest.ptr + 1, 3), 3, &n);
    }
    return fits;
}

size_t import_cell_span(struct slice cell, const char *characters)
{
    size_t n = 0;

    while (n < cell.len && cell.ptr[n] != '\0' && strchr(characters, cell.ptr[n]) != NULL) {
        n++;
    }
    return n;
}

bool import_cell_put(struct buf *out, struct slice cell, char delimiter)
{
    struct slice digits = slice_from(cell, cell.ptr[0] == '-');
    bool ambiguous = delimiter != ',' && has_thousands(digits, '.');
    size_t start = out->len;

    if (is_number(digits, delimiter != ',') && !has_thousands(digits, ',') &&
        !(ambiguous && delimiter == ';')) {
        buf_put_slice(out, cell);
        replace(out, start, ',', '.');
    } else if (slice_eq_fold(cell, SLICE("true")) || slice_eq_fold(cell, SLICE("false"))) {
        buf_put_cstr(out, ascii_lower(cell.ptr[0]) == 't' ? "true" : "false");
    } else if ((cell.ptr[0] == '{' || cell.ptr[0] == '[') && json_mend(cell, out, NULL) == 0) {
        replace(out, start, '\n', ' ');
    } else {
        json_put_string(out, cell);
        /* The separators include the bytes of both no-break spaces. */
        ambiguous |= import_cell_span(digits, "0123456789,. \xc2\xa0\xe2\x80\xaf") == digits.len &&
                     digits.len > 2 && memchr(digits.ptr, ',', digits.len) != NULL;
    }
    return ambiguous;
}

bool import_cell_is_number(struct slice digits)
{
    return is_number(digits, false);
}

struct slice import_cell_shortest(struct slice value)
{
    if (value.len > 0 && memchr(value.ptr, '.', value.len) != NULL &&
        memchr(value.ptr, 'e', value.len) == NULL && memchr(value.ptr, 'E', value.len) == NULL) {
        while (value.ptr[value.len - 1] == '0') {
            value.len--;
        }
        value.len -= value.ptr[value.len - 1] == '.';
    }
    return value;
}
