/* spreadsheet: keeps the text in a CSV file from being read as formulas or numbers.
 *
 * The input is CSV as ClickHouse writes it: text is always quoted, numbers never, NULL is \N. */
#ifndef BASE_SPREADSHEET_H
#define BASE_SPREADSHEET_H

#include "base/buf.h"

struct spreadsheet_scan {
    bool quoted, after_quote, at_start;
    uint64_t formulas; /* cells so far that would run as a formula */
};
/* Start with a zeroed state. The input may be split anywhere. */
void spreadsheet_scan(struct spreadsheet_scan *s, struct slice csv);

/* Appends a byte order mark and the CSV. Text that looks like a formula or a number gets a leading
 * apostrophe, NULL becomes an empty cell, and control characters other than white space U+FFFD. */
void spreadsheet_from_csv(struct buf *out, struct slice csv);

#endif
