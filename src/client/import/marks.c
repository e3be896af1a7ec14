/* The cell that shows the mark may come last, so this reads the whole file. */
#include "client/import/marks.h"

#include <stdlib.h>

#include "client/import/cell.h"

struct reader {
    struct import_marks *marks;
    struct import_csv csv;
};

static bool add_row(void *ctx, const struct import_row *row)
{
    struct reader *r = ctx;

    for (size_t i = 0; r->csv.has_header && row->invalid == nullptr && i < row->count; i++) {
        char mark = row->cell[i].len > 0 ? import_cell_decimal_mark(row->cell[i]) : '\0';

        r->marks->has_point[i] |= mark == '.';
        r->marks->has_comma[i] |= mark == ',';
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

/* Between commas, "9,5" may as well be a list, so it shows only that the mark is uncertain. */
char import_marks_of(const struct import_marks *marks, size_t column, char delimiter)
{
    if (marks->has_point[column] == marks->has_comma[column]) {
        return '\0';
    }
    return marks->has_point[column] ? '.' : delimiter != ',' ? ',' : '\0';
}
