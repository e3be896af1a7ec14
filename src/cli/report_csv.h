/* One table of a report as CSV, in the forms that `query` has. */
#ifndef CLI_REPORT_CSV_H
#define CLI_REPORT_CSV_H

#include "cli/report_table.h"

/* Reports errors and returns an exit code. */
int report_csv_print(const struct command *c, const struct report_table *table, bool spreadsheet);

#endif
