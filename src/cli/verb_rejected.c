/* tallyman rejected: events of a project that came in a good batch and could not be taken, with the
 * reason and their text, page by page. */
#include "cli/command.h"

static void print_event(void *ctx, struct slice row)
{
    (void)ctx;
    api_print(row,
              "{id}  {received_at}  {door}, event {index} of its batch: {reason}\n    {text}\n");
}

const struct command_style rejected_styles[] = {{"list-rejected-events", .print_row = print_event},
                                                {0}};
