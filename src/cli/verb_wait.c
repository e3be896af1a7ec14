/* tallyman wait: --timeout is the server's, so the client allows a little more. */
#include <stdlib.h>

#include "cli/command.h"

static int run(struct command *c)
{
    const char *timeout = *command_value(c, "timeout");

    c->target.timeout_s +=
        strtoul(timeout != NULL ? timeout : operation_input(c->op, 1)->fallback, NULL, 10);
    return command_run(c);
}

static bool print_nothing(struct slice body)
{
    return api_text(body, "waited_ms").len != 0;
}

const struct command_style wait_styles[] = {
    {"wait", .run = run, .print = print_nothing,
     .help =
         "It covers events, persons, corrections, deletions, erasures, retention and the query\n"
         "table, but not webhooks, exports or files. Quarantined events count as waiting.\n"},
    {0}};
