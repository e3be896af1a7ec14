/* Finds the decimal mark of each column of a CSV file, which says what a cell like 1.234 is. */
#ifndef CLIENT_IMPORT_MARKS_H
#define CLIENT_IMPORT_MARKS_H

#include "client/import/csv.h"
#include "os/text_file.h"

/* Set the first field and zero the others. */
struct import_marks {
    uint64_t header_line;
    bool is_read;
    bool has_point[IMPORT_COLUMNS_MAX], has_comma[IMPORT_COLUMNS_MAX];
};

/* Reads `text` to its end, or up to any damage, which the import reports itself. */
int import_marks_read(struct import_marks *marks, struct text_file *text, struct err *e) MUST_CHECK;
/* '.' or ',', or 0 if the column's cells show neither or both. */
char import_marks_of(const struct import_marks *marks, size_t column, char delimiter);

#endif
