/* tallyman console: prints only the link, so that it can be passed to a browser. */
#include "cli/command.h"

static bool print_link(struct slice body)
{
    api_print(body, "{url}\n");
    return true;
}

const struct command_style console_styles[] = {
    {"create-console-link", .print = print_link,
     .help = "The link works once, within two minutes, and signs in with your rights.\n"},
    {0}};
