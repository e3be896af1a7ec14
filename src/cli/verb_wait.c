/* tallyman wait: --timeout is the server's, so the client allows a little more. */
#include <stdlib.h>
#include <sys/param.h>

#include "cli/command.h"

static int run(struct command *c)
{
    const struct field *field = operation_input(c->op, 1);
    const char *given = *command_value(c, field->name);
    uint64_t seconds = strtoull(given != NULL ? given : field->fallback, NULL, 10);

    c->target.timeout_s += MIN(seconds, (uint64_t)field->max); /* the server validates it */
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
