/* Reads a CSV cell as a number the way spreadsheets format it: with thousands separators, either
 * decimal mark, and a currency's sign. */
#ifndef CLIENT_IMPORT_AMOUNT_H
#define CLIENT_IMPORT_AMOUNT_H

#include "base/buf.h"

constexpr size_t IMPORT_CURRENCY_BYTES = 8; /* holds any sign and a NUL */

/* The slices are in the cell. */
struct import_amount {
    struct slice digits;   /* with the separators and the decimal mark */
    struct slice currency; /* empty if it has none */
    bool is_negative;
    char mark;          /* '.' or ',' if the cell shows it, as 0.25 and 1.234,50 do; else 0 */
    bool may_be_list;   /* as 9,5 may, which has no sign and no other separator */
    bool may_be_a_code; /* as (555) and 602 123 456 may, which have no point or comma */
};

/* False unless the cell is a number with at least one of the two marks. */
bool import_amount_read(struct slice cell, struct import_amount *out);
/* Whether the cell stands for a missing amount, as n/a does, or for Excel's zero, as $- does. */
bool import_amount_is_placeholder(struct slice cell);
/* Appends the amount as a JSON number. False, with nothing appended, if it does not fit the mark.
 * With 0 for an unknown mark, only an amount without points and commas fits. */
bool import_amount_put(struct buf *out, const struct import_amount *amount, char mark);

#endif
