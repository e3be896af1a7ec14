/* command: the commands generated from the operation table.
 *
 * The project and path fields become operands, and other inputs become options. A style is
 * optional: it gives one operation's command extra options, its own steps or its own output. */
#ifndef CLI_COMMAND_H
#define CLI_COMMAND_H

#include "api/operation.h"
#include "cli/api.h"
#include "term/args.h"
#include "term/output.h"
#include "json/read.h"

#define COMMAND_INPUTS_MAX 64 /* including members that are options */

/* The heading in the help for a project's `artifacts`, which alone has member_options. */
#define COMMAND_FILE_OPTIONS "For a project that receives files"

struct command {
    const struct operation *op;
    const struct command_style *style; /* only command_send works without one */
    struct client_target target;
    struct client_request request;          /* a style may set its sink */
    const char *values[COMMAND_INPUTS_MAX]; /* of the inputs, as typed; NULL if not given */
    const char *const *more_operands;       /* see repeats_operand */
    unsigned more_count;
    void *row_ctx;             /* for print_row */
    size_t *widths;            /* of a table that continues over pages; zeroed before its heading */
    const char *tolerated_404; /* command_send takes a 404 with this member for a success */
    bool json;
};

struct command_style {
    const char *operation; /* its id */
    const char *help;      /* printed after the options */
    const struct arg_option
        *options;                  /* end with {0}; each replaces an input's option of its name */
    int (*run)(struct command *c); /* instead of command_run */
    /* Says what will be deleted, before the confirmation; `confirmed` if --yes was given.
     * Any exit code but EXIT_DONE ends the command. */
    int (*explain)(struct command *c, bool confirmed);
    bool (*print)(struct slice body); /* false if the response is malformed */
    api_row_fn *print_row;            /* of a paged list */
    bool no_retry, no_confirmation;
    bool repeats_operand;       /* more values may directly follow the last one */
    bool ignores_other_options; /* of the verb's other commands, which are otherwise an error */
};

/* The operations of the table, then `event erase`, then NULL. */
const struct operation *command_at(size_t index);
/* True if the table has this verb and, unless it is NULL, this subcommand. */
bool command_exists(const char *verb, const char *subcommand);
/* argv[0] is the verb. This and the functions below report errors and return an exit code. */
int command_main(int argc, char **argv);
/* Sends the request, or one for each page, and prints the response. */
int command_run(struct command *c);
/* Its two halves. After EXIT_DONE from command_send, free *response. */
int command_send(struct command *c, struct client_answer *response);
int command_print(const struct command *c, struct slice body);
/* Like command_run, and then warns of events that the result lacks. In verb_query.c. */
int query_run_and_warn(struct command *c);
void query_warn_if_stale(const struct command *c, struct slice delivery);
/* Prints CSV, and warns of cells that a spreadsheet would run as formulas. */
void query_print_csv(const struct command *c, struct slice csv);
/* Reads the reply to a question from standard input. */
bool command_read_yes(void);
#define command_fail(c, exit_code, ...) (output_error((c)->target.verb, __VA_ARGS__), exit_code)

/* Prints a JSON array of objects. False if it is malformed. */
bool command_print_table(const struct field *columns, struct slice rows);
/* Where the value of the named input, or of a member that is an option, is kept. */
const char **command_value(struct command *c, const char *name);
bool command_has(struct command *c, const char *name);
/* Sets the value unless it was given. */
void command_default(struct command *c, const char *name, const char *value);
/* True if any member of the input with member_options was given. */
bool command_has_members(const struct command *c);

/* For handwritten commands. Without --project, the operand at `index` is removed and becomes the
 * project, if there is one. */
void command_take_project(struct args *args, unsigned index, const char **project);
/* The same for PROJECT FILE... If the project is missing, reports that and returns false. */
bool command_take_project_before_files(const char *verb, struct args *args, const char **project);

#define COMMAND_NAME_SIZE 48
/* Writes a field's option name without the leading dashes, and returns out. */
const char *command_option_name(const struct field *f, char out[COMMAND_NAME_SIZE]);
const char *command_upper_name(const struct field *f, char out[COMMAND_NAME_SIZE]);

#endif
