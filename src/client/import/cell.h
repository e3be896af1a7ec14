/* Gives the text of a CSV cell a JSON type. */
#ifndef CLIENT_IMPORT_CELL_H
#define CLIENT_IMPORT_CELL_H

#include "base/buf.h"

/* Appends a cell that is not empty as one line of JSON. Unless the file's delimiter is a comma, 9,5
 * is a number. Returns true if the cell looks like a number that could be read in two ways. */
bool import_cell_put(struct buf *out, struct slice cell, char delimiter);
/* '.' or ',' if the cell is a number that shows its mark, as 0.25 and 1.234,50 do; else 0. */
char import_cell_decimal_mark(struct slice cell);
/* Appends the cell as a number without its thousands separators. False, with nothing appended, if
 * it is no number with that decimal mark. */
bool import_cell_put_number(struct buf *out, struct slice cell, char mark);
/* As strspn. */
size_t import_cell_span(struct slice cell, const char *characters);
/* A JSON value without the zeros that end a fraction, which spreadsheets drop. */
struct slice import_cell_shortest(struct slice value);

#endif
