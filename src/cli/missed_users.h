/* missed_users: finds the users whom an erasure's unmatched IDs were probably meant to name. */
#ifndef CLI_MISSED_USERS_H
#define CLI_MISSED_USERS_H

#include "cli/command.h"

/* Names each of these erased IDs that was never a user's, but resembles the distinct ID or email
 * address of a user who remains. Returns an exit code, which is EXIT_LEFT_OUT if there is one. */
int missed_users_report(struct command *c, const struct slice *ids, size_t count);

#endif
