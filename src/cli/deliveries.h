/* deliveries: the pages of GET /api/v1/deliveries, for the verbs that list or use them. */
#ifndef CLI_DELIVERIES_H
#define CLI_DELIVERIES_H

#include "cli/api.h"

struct deliveries_list {
    const struct client_target *target;
    const char *project, *state; /* NULL: all */
};

/* Asks for page after page and hands each row on, once. The exit code; what went wrong is on
 * standard error. Standard output is flushed between pages: one that is gone ends it. */
int deliveries_each(const struct deliveries_list *l, api_row_fn *row, void *ctx);
/* A line for people, and one each for what went wrong and what to do. */
void deliveries_print_row(void *ctx, struct slice item);

#endif
