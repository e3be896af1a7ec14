/* A report's tables are the lists of its response. Traffic also has the series of its two periods,
 * and their totals. */
#ifndef CLI_REPORT_TABLE_H
#define CLI_REPORT_TABLE_H

#include "cli/command.h"

struct report_table {
    const struct field *columns;
    struct buf rows; /* a JSON array of objects */
};

/* `tables` is the field of the first table in the response `body`. A NULL `name` is that one.
 * Reports errors and returns an exit code. Free out->rows in either case. */
int report_table_find(const struct command *c, const struct field *tables, struct slice body,
                      const char *name, struct report_table *out);

#endif
