/* Gives the text of a CSV cell a JSON type. */
#ifndef CLIENT_IMPORT_CELL_H
#define CLIENT_IMPORT_CELL_H

#include "base/buf.h"

/* Appends a cell that is not empty as one line of JSON. `decimal_comma`: 9,5 is a number. */
void import_cell_put(struct buf *out, struct slice cell, bool decimal_comma);
/* Whether such a cell looks like 1,234.50 or 1.234,50. */
bool import_cell_has_thousands(struct slice cell);
/* A JSON value without the zeros that end a fraction, which spreadsheets drop. */
struct slice import_cell_shortest(struct slice value);

#endif
