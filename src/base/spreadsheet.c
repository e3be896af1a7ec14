/* Quotes do not stop spreadsheets from interpreting a cell, but a leading apostrophe does. */
#include "base/spreadsheet.h"

static bool is_one_of(char c, const char *set)
{
    return c != '\0' && strchr(set, c) != NULL;
}

void spreadsheet_scan(struct spreadsheet_scan *s, struct slice csv)
{
    for (size_t i = 0; i < csv.len; i++) {
        char c = csv.ptr[i];

        if (c == '"') {
            s->quoted = !s->quoted;
            s->at_start = s->quoted && !s->after_quote;
        } else if (s->at_start && (unsigned char)c > ' ') { /* importers may trim the cell */
            s->formulas += is_one_of(c, "=+-@");
            s->at_start = false;
        }
        s->after_quote = c == '"';
    }
}

/* "00123", "1.10" and "3/4" would be altered. Dates and times from the engine are quoted too, and
 * are left for the spreadsheet to convert. */
static bool looks_numeric(struct slice cell)
{
    bool date = cell.len >= sizeof "\"YYYY-MM-DD\"" - 1 && cell.ptr[5] == '-' && cell.ptr[8] == '-';
    bool digits = false;

    for (size_t i = 0; i < cell.len; i++) {
        if (is_one_of(cell.ptr[i], "0123456789")) {
            digits = true;
        } else if (!is_one_of(cell.ptr[i], digits ? "\" .,:/%+-eE" : "\" .$")) {
            return false;
        }
    }
    return digits && !date;
}

static void put_text(struct buf *out, struct slice cell)
{
    struct spreadsheet_scan scan = {0};

    spreadsheet_scan(&scan, cell);
    buf_put_cstr(out, scan.formulas > 0 || looks_numeric(cell) ? "\"'" : "\"");
    for (size_t i = 1; i < cell.len; i++) {
        char c = cell.ptr[i];

        if (((unsigned char)c < ' ' && !is_one_of(c, "\t\r\n")) || c == 0x7f) {
            buf_put_cstr(out, "\xef\xbf\xbd");
        } else {
            buf_put_char(out, c);
        }
    }
}

void spreadsheet_from_csv(struct buf *out, struct slice csv)
{
    buf_put_cstr(out, "\xef\xbb\xbf");
    while (csv.len > 0) {
        struct slice cell = {.ptr = csv.ptr};
        bool quoted = false;

        while (cell.len < csv.len && (quoted || !is_one_of(csv.ptr[cell.len], ",\n"))) {
            quoted ^= csv.ptr[cell.len++] == '"';
        }
        if (csv.ptr[0] == '"') {
            put_text(out, cell);
        } else if (!slice_eq(cell, SLICE("\\N"))) {
            buf_put_slice(out, cell);
        }
        buf_put(out, csv.ptr + cell.len, cell.len < csv.len ? 1 : 0);
        csv = slice_from(csv, cell.len + 1);
    }
}
