/* Parses the command line of a verb from the operation table.
 *
 * Options may come before the subcommand, so the options of all the verb's commands are parsed
 * first, and the operation is chosen afterwards. */
#include "cli/command.h"

#include <stdio.h>
#include <unistd.h>

#include "base/ensure.h"
#include "cli/command_form.h"
#include "cli/verbs.h"
#include "os/os.h"

#define HELP_SIZE 256

struct parser {
    struct command command;
    char **argv;
    const struct operation *ops[32]; /* of the verb */
    size_t op_count, option_count;
    struct arg_option options[ARGS_OPTIONS_MAX];
    struct slot {
        char name[COMMAND_NAME_SIZE];
        char help[HELP_SIZE];
        const char *text;
        bool given;
        bool member;  /* of a nested input; never ignored */
        uint32_t ops; /* a bit for each operation that takes it */
    } slots[ARGS_OPTIONS_MAX];
};

#define DECLARE(name) extern const struct command_style name##_styles[];
#define LIST(name)    name##_styles,
COMMAND_STYLES(DECLARE)

static const struct command_style *style_of(const struct operation *op)
{
    static const struct command_style *const lists[] = {COMMAND_STYLES(LIST)}, plain = {0};

    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) {
        for (const struct command_style *style = lists[i]; style->operation != NULL; style++) {
            if (strcmp(style->operation, op->id) == 0) {
                return style;
            }
        }
    }
    return &plain;
}

/* An unknown name gives the first free slot, which is empty. */
static struct slot *find_slot(struct parser *p, const char *name)
{
    size_t i = 0;

    while (i < p->option_count && strcmp(p->slots[i].name, name) != 0) {
        i++;
    }
    ensure(i < ARGS_OPTIONS_MAX);
    return &p->slots[i];
}

static struct slot *add_option(struct parser *p, uint32_t ops, struct arg_option option)
{
    struct slot *slot = find_slot(p, option.name);

    if (slot->ops == 0) {
        (void)snprintf(slot->name, sizeof slot->name, "%s", option.name);
        (void)snprintf(slot->help, sizeof slot->help, "%s", option.help);
        option.name = slot->name;
        option.help = slot->help;
        option.given = option.given != NULL ? option.given : &slot->given;
        if (option.target == NULL) {
            option.target = option.type == ARG_SWITCH ? (void *)&slot->given : (void *)&slot->text;
        }
        p->options[p->option_count++] = option;
    }
    slot->ops |= ops;
    return slot;
}

static const char *option_name(const struct operation *op, const struct field *f,
                               char out[COMMAND_NAME_SIZE])
{
    return f == command_project(op) ? "project" : command_option_name(f, out);
}

/* A switch that changes a stored setting also has the form --no-NAME. Returns NULL for others. */
static const char *negated_name(const struct operation *op, const struct field *f,
                                char out[COMMAND_NAME_SIZE])
{
    char name[COMMAND_NAME_SIZE];
    bool updates = op->method == HTTP_PATCH && f->in == IN_BODY && strcmp(f->name, "dry_run") != 0;

    if (f->type != FIELD_BOOL || !(updates || f->nullable)) {
        return NULL;
    }
    (void)snprintf(out, COMMAND_NAME_SIZE, "no-%.44s", command_option_name(f, name));
    return out;
}

static const char *placeholder_of(const struct field *f)
{
    static const char *const by_type[] = {
        [FIELD_TEXT] = "TEXT",         [FIELD_ID] = "ID",      [FIELD_INT] = "N",
        [FIELD_TIME] = "TIME",         [FIELD_TEXTS] = "LIST", [FIELD_OBJECT] = "JSON|@FILE",
        [FIELD_OBJECTS] = "JSON|@FILE"};

    if (f->placeholder != NULL) {
        return f->placeholder;
    }
    return f->secret ? "FILE" : f->size ? "SIZE" : f->path ? "PATH" : by_type[f->type];
}

/* The field's help, followed by its choices and its default. */
static const char *describe(const struct field *f, char out[HELP_SIZE])
{
    struct buf b = {0};

    buf_put_cstr(&b, f->help);
    for (size_t i = 0; f->choices != NULL && f->choices[i] != NULL; i++) {
        buf_put_cstr(&b, i == 0 ? " (" : f->choices[i + 1] != NULL ? ", " : " or ");
        buf_put_cstr(&b, f->choices[i]);
    }
    if (f->fallback != NULL) {
        buf_printf(&b, "%sdefault %s", f->choices != NULL ? "; " : " (", f->fallback);
    }
    buf_put_cstr(&b, f->choices != NULL || f->fallback != NULL ? ")" : "");
    buf_put_char(&b, '\0');
    (void)snprintf(out, HELP_SIZE, "%s", b.failed ? f->help : b.ptr);
    buf_free(&b);
    return out;
}

static void add_input(struct parser *p, uint32_t bit, const struct operation *op, size_t index)
{
    const struct field *f = command_input(op, index);
    bool member = command_is_member(op, index);
    char name[COMMAND_NAME_SIZE], help[HELP_SIZE];
    struct arg_option option = {option_name(op, f, name),
                                f->type == FIELD_BOOL ? ARG_SWITCH : ARG_TEXT,
                                .value = placeholder_of(f), .help = describe(f, help)};

    if (f == command_project(op)) {
        option.value = "ID";
        option.help = "The project, instead of the argument PROJECT";
    }
    if (member || f->member_options) {
        option.group = COMMAND_FILE_OPTIONS;
    }
    add_option(p, bit, option)->member = member;
    if (negated_name(op, f, name) != NULL) {
        struct arg_option off = {name, .help = "Turn that off", .group = option.group};

        add_option(p, bit, off)->member = member;
    }
}

static void add_operation(struct parser *p, const struct operation *op)
{
    struct command_words w = command_words_of(op);

    ensure(p->op_count < sizeof p->ops / sizeof *p->ops);
    ensure(command_input(op, COMMAND_INPUTS_MAX) == NULL);
    uint32_t bit = 1u << p->op_count;
    p->ops[p->op_count++] = op;
    for (const struct arg_option *o = style_of(op)->options; o != NULL && o->name != NULL; o++) {
        add_option(p, bit, *o);
    }
    for (size_t i = 0; command_input(op, i) != NULL; i++) {
        const struct field *f = command_input(op, i);
        bool paging = op->cursor != NULL &&
                      (strcmp(f->name, op->cursor) == 0 || strcmp(f->name, "limit") == 0);

        if (!command_is_operand(op, f) && !paging) {
            add_input(p, bit, op, i);
        }
    }
    if (w.selector[0] != '\0') {
        add_option(p, bit, (struct arg_option){w.selector, .help = "See the commands above"});
    }
    if (op->effect == EFFECT_DESTRUCTIVE) {
        add_option(p, bit, (struct arg_option){"yes", .help = "Do not ask for confirmation"});
    }
}

static void add_common_options(struct parser *p)
{
    struct command *c = &p->command;
    struct arg_option options[] = {
        CLIENT_OPTION_RETRY(c->target),
        CLIENT_OPTION_TIMEOUT(c->target),
        CLIENT_OPTION_DATA(c->target),
        CLIENT_OPTIONS_URL(c->target),
        {"json", ARG_SWITCH, &c->json, .help = "print JSON; a paged list has one row per line"}};

    if (style_of(p->ops[0])->no_retry) {
        c->target.retry_s = 0;
        options[0].help = "retry a busy server or a broken connection for this long (default 0)";
    }
    for (size_t i = 0; i < sizeof options / sizeof *options; i++) {
        add_option(p, UINT32_MAX, options[i]);
    }
}

static int print_help(struct parser *p, struct arg_verb verb)
{
    struct buf about = {0};

    for (size_t i = 0; i < p->op_count; i++) {
        buf_put_cstr(&about, "  ");
        command_put_synopsis(&about, p->ops[i]);
        buf_printf(&about, "\n      %s\n", p->ops[i]->summary);
        verb.more = verb.more != NULL ? verb.more : style_of(p->ops[i])->help;
    }
    buf_put_char(&about, '\0');
    verb.about = about.failed ? "" : about.ptr;
    verb.groups = (const char *const[]){COMMAND_FILE_OPTIONS, NULL};
    args_help(&verb);
    buf_free(&about);
    return EXIT_DONE;
}

/* Chooses the most specific operation that fits. Returns its bit, or 0. */
static uint32_t choose(struct parser *p, const struct args *args)
{
    struct command *c = &p->command;
    uint32_t bit = 0;
    int best = -1;

    for (size_t i = 0; i < p->op_count; i++) {
        struct command_words w = command_words_of(p->ops[i]);
        bool has_subcommand = w.subcommand[0] != '\0', has_selector = w.selector[0] != '\0';
        bool named = args->operand_count > 0 && strcmp(w.subcommand, args->operand[0]) == 0;
        bool selected = find_slot(p, w.selector)->given ||
                        (strcmp(w.selector, "project") == 0 && args->operand_count > 0);
        int rank = (has_subcommand ? 2 : 0) + (has_selector ? 1 : 0);

        if ((!has_subcommand || named) && (!has_selector || selected) && rank > best) {
            c->op = p->ops[i];
            c->style = style_of(c->op);
            bit = 1u << i;
            best = rank;
        }
    }
    return bit;
}

static int assign_options(struct parser *p, uint32_t bit)
{
    struct command *c = &p->command;
    char name[COMMAND_NAME_SIZE];

    for (size_t i = 0; i < p->option_count; i++) {
        const struct slot *slot = &p->slots[i];

        if (*p->options[i].given && (slot->ops & bit) == 0 &&
            (slot->member || !c->style->ignores_other_options)) {
            return command_fail(c, EXIT_USAGE, "--%s is an option of `%s`, not of `%s`", slot->name,
                                p->ops[__builtin_ctz(slot->ops)]->command, c->op->command);
        }
    }
    for (size_t i = 0; command_input(c->op, i) != NULL; i++) {
        const struct field *f = command_input(c->op, i);
        const struct slot *slot = find_slot(p, option_name(c->op, f, name));

        if (slot->given) {
            c->values[i] = f->type == FIELD_BOOL ? "true" : slot->text;
        }
        if (negated_name(c->op, f, name) != NULL && find_slot(p, name)->given) {
            if (slot->given) {
                return command_fail(c, EXIT_USAGE, "--%s and --%s cannot be combined", slot->name,
                                    name);
            }
            c->values[i] = "false";
        }
    }
    return EXIT_DONE;
}

/* Operands after an option are no repetitions: they may be the rest of its unquoted value. */
static unsigned count_repetitions(char **argv, const struct args *args, unsigned next)
{
    unsigned count = 0;

    while (*argv != NULL && *argv != args->operand[next - 1]) {
        argv++;
    }
    while (*argv != NULL && next + count < args->operand_count &&
           *++argv == args->operand[next + count]) {
        count++;
    }
    return count;
}

/* Without --project, the first operand is the project; an optional one needs a spare operand. */
static int assign_operands(struct command *c, char **argv, const struct args *args)
{
    const struct field *project = command_project(c->op);
    char name[COMMAND_NAME_SIZE];
    bool named = args->operand_count > 0 && command_subcommand(c->op, name)[0] != '\0' &&
                 strcmp(name, args->operand[0]) == 0;
    unsigned next = named ? 1 : 0, given = args->operand_count - next, needed = 0;

    for (size_t i = 0; operation_input(c->op, i) != NULL; i++) {
        needed += command_is_operand(c->op, operation_input(c->op, i)) && c->values[i] == NULL;
    }
    bool takes_project = project != NULL && !command_has(c, project->name) &&
                         (field_is_required(project) || given > needed);
    if (takes_project) {
        if (given == 0 || (given <= needed && !command_is_project_name(args->operand[next]))) {
            return command_report_missing(c->op, project, false);
        }
        *command_value(c, project->name) = args->operand[next++];
    }
    for (size_t i = 0; operation_input(c->op, i) != NULL; i++) {
        const struct field *f = operation_input(c->op, i);

        if (command_is_operand(c->op, f) && c->values[i] == NULL) {
            if (next == args->operand_count) {
                return command_report_missing(c->op, f, takes_project && given == needed);
            }
            c->values[i] = args->operand[next++];
        }
    }
    if (c->style->repeats_operand) {
        c->more_operands = &args->operand[next];
        c->more_count = count_repetitions(argv, args, next);
        next += c->more_count;
    }
    return next == args->operand_count
               ? EXIT_DONE
               : command_report_surplus(c->op, args->operand[0], args->operand[next]);
}

bool command_read_yes(void)
{
    char reply[64] = "";

    return os_read(STDIN_FILENO, reply, sizeof reply - 1) > 0 && strcmp(reply, "yes\n") == 0;
}

/* The command line may have come from shell variables, so the prompt shows their values. */
static void show_inputs(const struct command *c)
{
    char name[COMMAND_NAME_SIZE];

    for (size_t i = 0; command_input(c->op, i) != NULL; i++) {
        const struct field *f = command_input(c->op, i);

        if (c->values[i] != NULL) {
            output_error(c->target.verb, "%s \"%s\"", command_operand_name(c->op, f, name),
                         c->values[i]);
        }
    }
    for (unsigned i = 0; i < c->more_count; i++) {
        output_error(c->target.verb, "and \"%s\"", c->more_operands[i]);
    }
}

static bool confirm(const struct command *c)
{
    if (!output_is_terminal(STDIN_FILENO)) {
        return command_fail(c, false, "%s: this cannot be undone; add --yes to confirm",
                            c->op->summary);
    }
    show_inputs(c);
    output_error(c->target.verb, "%s? This cannot be undone. Type yes to confirm:", c->op->summary);
    return command_read_yes() || command_fail(c, false, "cancelled");
}

static int run(struct parser *p, const struct args *args)
{
    struct command *c = &p->command;
    uint32_t bit = choose(p, args);

    if (bit == 0) {
        return command_report_subcommand(c->target.verb,
                                         args->operand_count > 0 ? args->operand[0] : NULL);
    }
    if (assign_options(p, bit) != EXIT_DONE || assign_operands(c, p->argv, args) != EXIT_DONE) {
        return EXIT_USAGE;
    }
    if (c->op->effect == EFFECT_DESTRUCTIVE && !c->style->no_confirmation) {
        bool confirmed = find_slot(p, "yes")->given;
        int code = c->style->explain != NULL ? c->style->explain(c, confirmed) : EXIT_DONE;

        if (code != EXIT_DONE) {
            return code;
        }
        if (!confirmed && !confirm(c)) {
            return EXIT_USAGE;
        }
    }
    return c->style->run != NULL ? c->style->run(c) : command_run(c);
}

int command_main(int argc, char **argv)
{
    struct parser p = {
        .command.target = {argv[0], .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S},
        .argv = argv};
    bool subcommand_help =
        argc > 2 && args_ask_for_help(argc, argv) && command_exists(argv[0], argv[1]);
    struct args args;
    struct err e = {0};

    for (size_t i = 0; command_at(i) != NULL; i++) {
        if (command_matches(command_at(i), argv[0], subcommand_help ? argv[1] : NULL)) {
            add_operation(&p, command_at(i));
        }
    }
    ensure(p.op_count > 0);
    add_common_options(&p);
    const struct arg_verb verb = {.name = argv[0],
                                  .operands = "...",
                                  .options = p.options,
                                  .option_count = p.option_count,
                                  .operands_max = ARGS_OPERANDS_MAX};
    if (args_parse(&verb, argc, argv, &args, &e) != 0) {
        return command_fail(&p.command, EXIT_USAGE, "%s", e.text);
    }
    return output_close(argv[0], args.help ? print_help(&p, verb) : run(&p, &args));
}
