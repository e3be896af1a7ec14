/* command_form: how an operation is written as a command, and the errors that describe that. */
#ifndef CLI_COMMAND_FORM_H
#define CLI_COMMAND_FORM_H

#include "cli/command.h"

/* The parts of "key list --instance", without the dashes. Absent ones are empty. */
struct command_words {
    char verb[COMMAND_NAME_SIZE], subcommand[COMMAND_NAME_SIZE], selector[COMMAND_NAME_SIZE];
};
struct command_words command_words_of(const struct operation *op);
/* True if the operation has this verb and, unless it is NULL, this subcommand. */
bool command_matches(const struct operation *op, const char *verb, const char *subcommand);
/* Its subcommand, which may be empty. A paged list without one also answers to "list". */
const char *command_subcommand(const struct operation *op, char out[COMMAND_NAME_SIZE]);

/* The operation's inputs, then the members of the one with member_options, then NULL. */
const struct field *command_input(const struct operation *op, size_t index);
/* True if command_input has a member at this index. */
bool command_is_member(const struct operation *op, size_t index);
/* The input that names the project, or NULL. It is the first operand or --project. */
const struct field *command_project(const struct operation *op);
/* True for the other operands. */
bool command_is_operand(const struct operation *op, const struct field *f);
const char *command_operand_name(const struct operation *op, const struct field *f,
                                 char out[COMMAND_NAME_SIZE]);
bool command_is_project_name(const char *text);

/* Appends a form such as "tallyman key revoke PROJECT KEY_ID". */
void command_put_synopsis(struct buf *b, const struct operation *op);
/* Appends the operands that a 404 may concern, as `PROJECT "shop", KEY_ID "7"`. */
void command_put_operands(struct buf *b, const struct command *c);

/* These print one line and return EXIT_USAGE. `typed` is NULL if there is no subcommand. */
int command_report_subcommand(const char *verb, const char *typed);
/* `first` is the first operand, which may be a mistyped subcommand. */
int command_report_surplus(const struct operation *op, const char *first, const char *surplus);
int command_report_missing(const struct operation *op, const struct field *f, bool or_project);

#endif
