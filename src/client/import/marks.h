/* Finds what each column of a CSV file shows about its numbers: whether it holds amounts, their
 * currency, and the decimal mark, which says what a cell like 1.234 is. */
#ifndef CLIENT_IMPORT_MARKS_H
#define CLIENT_IMPORT_MARKS_H

#include "client/import/amount.h"
#include "client/import/csv.h"
#include "os/text_file.h"

struct import_numbers {
    /* At least half of the cells with a value are numbers, and none is a list such as 1,2,3. */
    bool are_amounts;
    bool are_codes; /* no number is written in another way than 602 123 456 */
    bool has_both_marks;
    char mark; /* '.' or ',', or 0 if the cells show neither or both */
    char currency[IMPORT_CURRENCY_BYTES], other_currency[IMPORT_CURRENCY_BYTES]; /* or empty */
};

/* Set the first field and zero the others. */
struct import_marks {
    uint64_t header_line;
    bool is_read;
    struct import_marks_column {
        struct import_numbers numbers;
        uint64_t amounts, codes, others;
        bool has_point, has_comma, has_sure_comma, has_list;
        bool is_compared; /* with the earlier files */
    } column[IMPORT_COLUMNS_MAX];
};

/* Reads `text` to its end, or up to any damage, which the import reports itself. */
int import_marks_read(struct import_marks *marks, struct text_file *text, struct err *e) MUST_CHECK;
/* `currencies` starts empty, and remembers the currency of each column name, so that another one in
 * a later file counts as mixed too. */
const struct import_numbers *import_marks_of(struct import_marks *marks, size_t column,
                                             struct slice name, struct buf *currencies);

#endif
