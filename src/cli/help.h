/* The grouped list of commands in `tallyman --help`, and the examples in each command's help. */
#ifndef CLI_HELP_H
#define CLI_HELP_H

#include <stdbool.h>

/* A terminal gets only the core commands, and a pipe gets every command and subcommand. */
void help_print_overview(void);
/* Prints the sections whose heading has the word `topic`, or every one for "all". False if there
 * is none. */
bool help_print_sections(const char *topic);
/* What to pass to `tallyman help` instead of a usual word that is no command, or NULL. */
const char *help_find_hint(const char *word);
/* For a command whose subcommands share no options. */
void help_print_subcommands(const char *command);
/* `subcommand` is NULL for all examples of the command. */
void help_print_examples(const char *command, const char *subcommand);
/* The first example of a command such as "event erase", or NULL. */
const char *help_find_example(const char *command);

#endif
