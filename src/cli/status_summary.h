/* status_summary: the short form of `tallyman status`, for a terminal. */
#ifndef CLI_STATUS_SUMMARY_H
#define CLI_STATUS_SUMMARY_H

#include <stdint.h>

#include "base/slice.h"

struct status_text {
    char text[32];
};
/* Such as "1.5 GiB". */
struct status_text status_size(uint64_t bytes);

/* Prints the JSON array `problems`, then a line for each part of a server's or project's status. */
void status_summary_print(struct slice status, struct slice problems, const char *server);
/* Returns true if a problem is critical. Unless `quiet`, prints each on standard error. */
bool status_report_problems(const char *verb, struct slice problems, bool quiet);

#endif
