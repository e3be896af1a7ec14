/* Gives the text of a CSV cell a JSON type. */
#ifndef CLIENT_IMPORT_CELL_H
#define CLIENT_IMPORT_CELL_H

#include "base/buf.h"

/* Appends a cell that is not empty as one line of JSON. Unless the file's delimiter is a comma, 9,5
 * is a number. Returns true if the cell looks like a number that could be read in two ways.
 * The output must never change, because UUIDs are derived from it. */
bool import_cell_put(struct buf *out, struct slice cell, char delimiter);
/* Whether the text, which has no sign, is a number as it stands. */
bool import_cell_is_number(struct slice digits);
/* As strspn. */
size_t import_cell_span(struct slice cell, const char *characters);
/* A JSON value without the zeros that end a fraction, which spreadsheets drop. */
struct slice import_cell_shortest(struct slice value);

#endif
