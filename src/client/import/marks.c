/* The cell that shows the mark may come last, so this reads the whole file. */
#include "client/import/marks.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "client/import/cell.h"

struct reader {
    struct import_marks *marks;
    struct import_csv csv;
};

static void add_currency(struct import_numbers *n, struct slice sign)
{
    sign.len -= sign.len > 0 && sign.ptr[sign.len - 1] == '.'; /* kr. is kr */
    bool is_other = n->currency[0] != '\0' && !slice_eq(sign, slice_cstr(n->currency));

    if (sign.len > 0 && (n->currency[0] == '\0' || is_other)) {
        (void)snprintf(is_other ? n->other_currency : n->currency, IMPORT_CURRENCY_BYTES, "%.*s",
                       (int)sign.len, sign.ptr);
    }
}

/* Between commas, "9,5" may as well be a list, so it shows only that the mark is uncertain. */
static void add_cell(struct import_marks_column *c, struct slice cell, char delimiter)
{
    struct import_amount amount;

    if (import_amount_read(cell, &amount)) {
        c->amounts++;
        c->codes += amount.may_be_a_code;
        c->has_point |= amount.mark == '.';
        c->has_comma |= amount.mark == ',';
        c->has_sure_comma |= amount.mark == ',' && (delimiter != ',' || !amount.may_be_list);
        add_currency(&c->numbers, amount.currency);
    } else if (!import_amount_is_placeholder(cell)) {
        c->others++;
        c->has_list |= import_cell_span(cell, "0123456789, ") == cell.len &&
                       memchr(cell.ptr, ',', cell.len) != nullptr;
    }
}

static bool add_row(void *ctx, const struct import_row *row)
{
    struct reader *r = ctx;

    for (size_t i = 0; r->csv.has_header && row->invalid == nullptr && i < row->count; i++) {
        if (row->cell[i].len > 0) {
            add_cell(&r->marks->column[i], row->cell[i], row->delimiter);
        }
    }
    r->csv.has_header = row->line >= r->marks->header_line;
    return true;
}

int import_marks_read(struct import_marks *marks, struct text_file *text, struct err *e)
{
    struct reader *r = calloc(1, sizeof *r);
    struct slice chunk;
    int result;

    if (r == nullptr) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    r->marks = marks;
    r->csv.emit = add_row;
    r->csv.ctx = r;
    while ((result = text_file_next(text, &chunk, e)) > 0) {
        import_csv_add(&r->csv, chunk);
    }
    if (result == 0) {
        import_csv_end(&r->csv);
    }
    import_csv_free(&r->csv);
    free(r);
    return result == ERR_INVALID_ENCODING ? 0 : result;
}

/* `currencies` has a name and a sign for each column, each with its NUL. */
static void compare_currency(struct import_numbers *n, struct slice name, struct buf *currencies)
{
    for (struct slice rest = buf_slice(currencies); rest.len > 0;) {
        struct slice known = text_take_until(&rest, '\0'), sign = text_take_until(&rest, '\0');

        if (slice_eq_fold(known, name)) {
            add_currency(n, sign);
            return;
        }
    }
    buf_printf(currencies, "%.*s%c%s%c", (int)name.len, name.ptr, '\0', n->currency, '\0');
}

const struct import_numbers *import_marks_of(struct import_marks *marks, size_t column,
                                             struct slice name, struct buf *currencies)
{
    struct import_marks_column *c = &marks->column[column];
    struct import_numbers *n = &c->numbers;

    n->are_amounts = c->amounts >= c->others && !c->has_list;
    n->are_codes = c->codes == c->amounts;
    n->has_both_marks = c->has_point && c->has_comma;
    n->mark = n->has_both_marks ? '\0' : c->has_point ? '.' : c->has_sure_comma ? ',' : '\0';
    if (!c->is_compared && n->are_amounts && n->currency[0] != '\0') {
        compare_currency(n, name, currencies);
    }
    c->is_compared = true;
    return n;
}
