/* tallyman wait: --timeout is the server's, so the client allows a little more. */
#include <stdio.h>
#include <sys/param.h>

#include "base/units.h"
#include "cli/command.h"

static int run(struct command *c)
{
    const struct field *field = operation_input(c->op, 1);
    const char **value = command_value(c, field->name);
    static char digits[24];
    uint64_t ms;

    command_default(c, field->name, field->fallback);
    if (units_parse_duration(slice_cstr(*value), 1000, &ms)) { /* command_run refuses the rest */
        uint64_t seconds = (ms + 999) / 1000;

        (void)snprintf(digits, sizeof digits, "%llu", (unsigned long long)seconds);
        *value = digits;
        c->target.timeout_s += MIN(seconds, (uint64_t)field->max);
    }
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
