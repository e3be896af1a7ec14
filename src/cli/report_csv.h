/* One table of a report as CSV, in the forms that `query` has. */
#ifndef CLI_REPORT_CSV_H
#define CLI_REPORT_CSV_H

#include "cli/command.h"

/* `tables` is the field of the first table in the response `body`. A NULL `table` is that one.
 * Reports errors and returns an exit code. */
int report_csv_print(const struct command *c, const struct field *tables, struct slice body,
                     const char *table, bool spreadsheet);

#endif
