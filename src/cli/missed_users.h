/* missed_users: finds the users whom an erasure's unmatched IDs were probably meant to name. */
#ifndef CLI_MISSED_USERS_H
#define CLI_MISSED_USERS_H

#include "cli/command.h"

/* Names each remaining user whose distinct ID or email address equals one of these IDs, apart from
 * case, quotes and spaces. Returns EXIT_LEFT_OUT if there is one. If the project cannot be queried,
 * it says so and returns EXIT_DONE. */
int missed_users_report(struct command *c, const struct slice *ids, size_t count);

#endif
