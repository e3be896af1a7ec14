/* Parses the command line of a verb from the operation table.
 *
 * Options may come before the subcommand, so the options of all the verb's commands are parsed
 * first, and the operation is chosen afterwards. */
#include "cli/command.h"

#include <stdio.h>
#include <unistd.h>

#include "base/ensure.h"
#include "cli/verbs.h"
#include "os/os.h"

struct words {
    char verb[COMMAND_NAME_SIZE], subcommand[COMMAND_NAME_SIZE], selector[COMMAND_NAME_SIZE];
};

struct parser {
    struct command command;
    const struct operation *ops[32]; /* of the verb */
    size_t op_count, option_count;
    struct arg_option options[ARGS_OPTIONS_MAX];
    struct slot {
        char name[COMMAND_NAME_SIZE];
        const char *text;
        bool given;
        uint32_t ops; /* a bit for each operation that takes it */
    } slots[ARGS_OPTIONS_MAX];
};

static struct words words_of(const struct operation *op)
{
    struct words w = {0};

    for (const char *at = op->command; at != NULL && *at != '\0'; at += strspn(at, " ")) {
        char *word = at == op->command ? w.verb : *at == '-' ? w.selector : w.subcommand;

        at += strspn(at, "-");
        at += snprintf(word, COMMAND_NAME_SIZE, "%.*s", (int)strcspn(at, " "), at);
    }
    return w;
}

static bool matches(const struct operation *op, const char *verb, const char *subcommand)
{
    struct words w = words_of(op);

    return op->command != NULL && strcmp(w.verb, verb) == 0 &&
           (subcommand == NULL || (*subcommand != '\0' && strcmp(w.subcommand, subcommand) == 0));
}

bool command_exists(const char *verb, const char *subcommand)
{
    size_t i = 0;

    while (operation_at(i) != NULL && !matches(operation_at(i), verb, subcommand)) {
        i++;
    }
    return operation_at(i) != NULL;
}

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

/* A subcommand takes the project as its first operand or as --project; others only the latter. */
static bool is_operand(const struct operation *op, const struct field *f)
{
    return f == &project_field ? words_of(op).subcommand[0] != '\0'
                               : f->in == IN_PATH || f->operand;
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

static void add_option(struct parser *p, uint32_t ops, struct arg_option option)
{
    struct slot *slot = find_slot(p, option.name);

    if (slot->ops == 0) {
        (void)snprintf(slot->name, sizeof slot->name, "%s", option.name);
        option.name = slot->name;
        option.given = option.given != NULL ? option.given : &slot->given;
        if (option.target == NULL) {
            option.target = option.type == ARG_SWITCH ? (void *)&slot->given : (void *)&slot->text;
        }
        p->options[p->option_count++] = option;
    }
    slot->ops |= ops;
}

static void add_operation(struct parser *p, const struct operation *op)
{
    static const char *const placeholders[] = {
        [FIELD_TEXT] = "TEXT",         [FIELD_ID] = "ID",      [FIELD_INT] = "N",
        [FIELD_TIME] = "TIME",         [FIELD_TEXTS] = "LIST", [FIELD_OBJECT] = "JSON|@FILE",
        [FIELD_OBJECTS] = "JSON|@FILE"};
    struct words w = words_of(op);
    char name[COMMAND_NAME_SIZE];

    ensure(p->op_count < sizeof p->ops / sizeof *p->ops);
    uint32_t bit = 1u << p->op_count;
    p->ops[p->op_count++] = op;
    for (const struct arg_option *o = style_of(op)->options; o != NULL && o->name != NULL; o++) {
        add_option(p, bit, *o);
    }
    for (size_t i = 0; operation_input(op, i) != NULL; i++) {
        const struct field *f = operation_input(op, i);
        bool paging = op->cursor != NULL &&
                      (strcmp(f->name, op->cursor) == 0 || strcmp(f->name, "limit") == 0);

        if (f == &project_field || (!is_operand(op, f) && !paging)) {
            struct arg_option option = {command_option_name(f, name), .help = f->help};

            option.type = f->type == FIELD_BOOL ? ARG_SWITCH : ARG_TEXT;
            option.value = f->secret ? "FILE" : placeholders[f->type];
            add_option(p, bit, option);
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
        options[0].help = "retry for this long when the server is busy or down (default 0)";
    }
    for (size_t i = 0; i < sizeof options / sizeof *options; i++) {
        add_option(p, UINT32_MAX, options[i]);
    }
}

/* Appends what follows the verb, such as " revoke PROJECT KEY_ID". */
static void put_synopsis(struct buf *b, const struct operation *op)
{
    struct words w = words_of(op);
    char name[COMMAND_NAME_SIZE];

    buf_put_cstr(b, op->command + strlen(w.verb));
    for (size_t i = 0; operation_input(op, i) != NULL; i++) {
        const struct field *f = operation_input(op, i);
        bool project = f == &project_field && strcmp(w.verb, "project") != 0;

        if (is_operand(op, f)) {
            buf_printf(b, " %s", project ? "PROJECT" : command_upper_name(f, name));
        } else if (project) {
            buf_put_cstr(b, strcmp(w.selector, "project") == 0 ? " ID" : " --project ID");
        }
    }
}

static int print_help(struct parser *p, struct arg_verb verb)
{
    struct buf about = {0};

    for (size_t i = 0; i < p->op_count; i++) {
        buf_printf(&about, "  tallyman %s", verb.name);
        put_synopsis(&about, p->ops[i]);
        buf_printf(&about, "\n      %s\n", p->ops[i]->summary);
        verb.more = verb.more != NULL ? verb.more : style_of(p->ops[i])->help;
    }
    buf_put_char(&about, '\0');
    verb.about = about.failed ? "" : about.ptr;
    args_help(&verb);
    buf_free(&about);
    return EXIT_DONE;
}

static int report_operands(struct parser *p, bool none)
{
    struct buf forms = {0};

    for (size_t i = 0; i < p->op_count; i++) {
        buf_put_cstr(&forms, i == 0 ? "" : none ? " |" : i + 1 < p->op_count ? "," : ", or");
        put_synopsis(&forms, p->ops[i]);
    }
    buf_put_char(&forms, '\0');
    output_error(p->command.target.verb, none ? "%s is missing" : "must be followed by: %s",
                 forms.failed || forms.len < 2 ? "options only" : forms.ptr + 1);
    buf_free(&forms);
    return EXIT_USAGE;
}

/* Chooses the most specific operation that fits. Returns its bit, or 0. */
static uint32_t choose(struct parser *p, const struct args *args)
{
    struct command *c = &p->command;
    uint32_t bit = 0;

    for (size_t i = 0; i < p->op_count; i++) {
        struct words w = words_of(p->ops[i]);
        bool named = args->operand_count > 0 && strcmp(w.subcommand, args->operand[0]) == 0;

        if ((w.subcommand[0] == '\0' || named) &&
            (w.selector[0] == '\0' || find_slot(p, w.selector)->given) &&
            (bit == 0 || strlen(p->ops[i]->command) > strlen(c->op->command))) {
            c->op = p->ops[i];
            c->style = style_of(c->op);
            bit = 1u << i;
        }
    }
    return bit;
}

/* False if the number of operands is wrong. */
static bool assign_values(struct parser *p, const struct args *args)
{
    struct command *c = &p->command;
    unsigned next = words_of(c->op).subcommand[0] != '\0' ? 1 : 0;
    char name[COMMAND_NAME_SIZE];

    for (size_t i = 0; operation_input(c->op, i) != NULL; i++) {
        const struct field *f = operation_input(c->op, i);
        const struct slot *slot = find_slot(p, command_option_name(f, name));

        if (slot->given) {
            c->values[i] = f->type == FIELD_BOOL ? "true" : slot->text;
        } else if (is_operand(c->op, f)) {
            c->values[i] = args->operand[next++];
        }
    }
    return next == args->operand_count;
}

static bool confirm(const struct command *c)
{
    char reply[64] = "";

    if (!output_is_terminal(STDIN_FILENO)) {
        return command_fail(c, false, "this cannot be undone; add --yes to confirm");
    }
    output_error(c->target.verb, "%s? This cannot be undone. Type yes to confirm:", c->op->summary);
    return (os_read(STDIN_FILENO, reply, sizeof reply - 1) > 0 && strcmp(reply, "yes\n") == 0) ||
           command_fail(c, false, "cancelled");
}

static int run(struct parser *p, const struct args *args)
{
    struct command *c = &p->command;
    uint32_t bit = choose(p, args);

    if (bit == 0 || !assign_values(p, args)) {
        return report_operands(p, args->operand_count == 0);
    }
    for (size_t i = 0; i < p->option_count && !c->style->ignores_other_options; i++) {
        const struct slot *slot = &p->slots[i];

        if (*p->options[i].given && (slot->ops & bit) == 0) {
            struct buf form = {0};

            put_synopsis(&form, p->ops[__builtin_ctz(slot->ops)]);
            output_error(c->target.verb, "--%s goes with%.*s", slot->name, (int)form.len,
                         form.len > 0 ? form.ptr : "");
            buf_free(&form);
            return EXIT_USAGE;
        }
    }
    if (c->op->effect == EFFECT_DESTRUCTIVE && !c->style->no_confirmation) {
        bool confirmed = find_slot(p, "yes")->given;

        if (c->style->explain != NULL) {
            c->style->explain(c, confirmed);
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
        .command.target = {argv[0], .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S}};
    bool subcommand_help =
        argc > 2 && args_ask_for_help(argc, argv) && command_exists(argv[0], argv[1]);
    struct args args;
    struct err e = {0};

    for (size_t i = 0; operation_at(i) != NULL; i++) {
        if (matches(operation_at(i), argv[0], subcommand_help ? argv[1] : NULL)) {
            add_operation(&p, operation_at(i));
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
