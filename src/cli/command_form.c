/* Derives a command's words and operands from its operation, and reports mistakes in them. */
#include "cli/command_form.h"

#include <stdio.h>

#include "base/ensure.h"
#include "cli/help.h"
#include "cli/verbs.h"
#include "os/os.h"
#include "store/projects/control.h"
#include "term/suggest.h"

#define SUBCOMMANDS_MAX 40

struct command_words command_words_of(const struct operation *op)
{
    struct command_words w = {0};

    for (const char *at = op->command; at != NULL && *at != '\0'; at += strspn(at, " ")) {
        char *word = at == op->command ? w.verb : *at == '-' ? w.selector : w.subcommand;

        at += strspn(at, "-");
        at += snprintf(word, COMMAND_NAME_SIZE, "%.*s", (int)strcspn(at, " "), at);
    }
    return w;
}

bool command_matches(const struct operation *op, const char *verb, const char *subcommand)
{
    struct command_words w = command_words_of(op);

    return op->command != NULL && strcmp(w.verb, verb) == 0 &&
           (subcommand == NULL || (*subcommand != '\0' && strcmp(w.subcommand, subcommand) == 0));
}

/* `event erase` is `person erase` with the user named by an option. It has no route of its own. */
static const struct operation *event_erase(void)
{
    static struct field input[COMMAND_INPUTS_MAX] = {
        FIELD(TEXT, "distinct_id", "The user whose events are deleted", .optional = true),
        FIELD(TEXT, "person_id", "Or a person's UUID, to erase all of its ids", .optional = true)};
    static struct operation form;
    const struct operation *job = operation_find("erase-user");
    size_t count = 2;

    for (const struct field *f = job->input; f->name != NULL; f++) {
        if (strcmp(f->name, "user") != 0 && strcmp(f->name, "by") != 0) {
            ensure(count + 1 < COMMAND_INPUTS_MAX);
            input[count++] = *f;
        }
    }
    form = *job;
    form.id = form.command = "event erase";
    form.summary = EVENT_ERASE_SUMMARY;
    form.input = input;
    return &form;
}

const struct operation *command_at(size_t index)
{
    if (operation_at(index) != NULL) {
        return operation_at(index);
    }
    return operation_at(index - 1) != NULL ? event_erase() : NULL;
}

bool command_exists(const char *verb, const char *subcommand)
{
    size_t i = 0;

    while (command_at(i) != NULL && !command_matches(command_at(i), verb, subcommand)) {
        i++;
    }
    return command_at(i) != NULL;
}

const char *command_subcommand(const struct operation *op, char out[COMMAND_NAME_SIZE])
{
    struct command_words w = command_words_of(op);

    (void)snprintf(out, COMMAND_NAME_SIZE, "%s",
                   w.subcommand[0] == '\0' && op->cursor != NULL ? "list" : w.subcommand);
    return out;
}

const struct field *command_input(const struct operation *op, size_t index)
{
    const struct field *member = NULL;
    size_t i = 0;

    for (const struct field *f; (f = operation_input(op, i)) != NULL; i++) {
        if (i == index) {
            return f;
        }
        member = f->member_options ? f->members : member;
    }
    for (; member != NULL && member->name != NULL; member++, i++) {
        if (i == index) {
            return member;
        }
    }
    return NULL;
}

bool command_is_member(const struct operation *op, size_t index)
{
    size_t inputs = 0;

    while (operation_input(op, inputs) != NULL) {
        inputs++;
    }
    return index >= inputs;
}

const struct field *command_project(const struct operation *op)
{
    const char *name = command_matches(op, "project", NULL) ? "id" : "project";

    for (size_t i = 0; operation_input(op, i) != NULL; i++) {
        const struct field *f = operation_input(op, i);

        if (f == &project_field || strcmp(f->name, name) == 0) {
            return f;
        }
    }
    return NULL;
}

bool command_is_operand(const struct operation *op, const struct field *f)
{
    return (f->in == IN_PATH || f->operand) && f != command_project(op);
}

const char *command_operand_name(const struct operation *op, const struct field *f,
                                 char out[COMMAND_NAME_SIZE])
{
    return f == command_project(op) ? "PROJECT" : command_upper_name(f, out);
}

bool command_is_project_name(const char *text)
{
    size_t length = strspn(text, "abcdefghijklmnopqrstuvwxyz0123456789_-");

    return length > 0 && length <= PROJECT_NAME_MAX && text[length] == '\0';
}

void command_take_project(struct args *args, unsigned index, const char **project)
{
    if (*project == NULL && args->operand_count > index) {
        *project = args->operand[index];
        args->operand_count--;
        memmove(&args->operand[index], &args->operand[index + 1],
                (args->operand_count - index) * sizeof *args->operand);
    }
}

bool command_take_project_before_files(const char *verb, struct args *args, const char **project)
{
    struct os_stat st;

    if (*project == NULL && args->operand_count > 1 && command_is_project_name(args->operand[0])) {
        /* As with `put *`: taking the first file for the project would silently leave it out. */
        if (strcmp(args->operand[0], "-") == 0 || os_stat(args->operand[0], &st) == 0) {
            output_error(verb,
                         "\"%s\" could be a project or a file; name the project with --project",
                         args->operand[0]);
            return false;
        }
        command_take_project(args, 0, project);
    }
    if (*project == NULL || **project == '\0') {
        output_error(verb, "PROJECT or FILE is missing; usage: tallyman %s PROJECT FILE...", verb);
        return false;
    }
    return true;
}

void command_put_synopsis(struct buf *b, const struct operation *op)
{
    const struct field *project = command_project(op);
    struct command_words w = command_words_of(op);
    char name[COMMAND_NAME_SIZE];

    buf_printf(b, "tallyman %s", strcmp(w.selector, "project") == 0 ? w.verb : op->command);
    if (project != NULL) {
        buf_put_cstr(b, field_is_required(project) ? " PROJECT" : " [PROJECT]");
    }
    for (size_t i = 0; operation_input(op, i) != NULL; i++) {
        if (command_is_operand(op, operation_input(op, i))) {
            buf_printf(b, " %s", command_upper_name(operation_input(op, i), name));
        }
    }
}

void command_put_operands(struct buf *b, const struct command *c)
{
    const struct field *not_number = NULL;
    char name[COMMAND_NAME_SIZE];
    unsigned count = 0;
    uint64_t number;

    for (size_t i = 0; operation_input(c->op, i) != NULL; i++) {
        const struct field *f = operation_input(c->op, i);

        if (c->values[i] != NULL && (f->in == IN_PATH || f == command_project(c->op))) {
            buf_printf(b, "%s%s \"%.100s\"", b->len > 0 ? ", " : "",
                       command_operand_name(c->op, f, name), c->values[i]);
            if (c->values[i][0] == '\0') {
                buf_put_cstr(b, " is empty");
            }
            not_number = f->type == FIELD_ID && !args_u64(c->values[i], &number) ? f : not_number;
            count += command_is_operand(c->op, f) ? 1 : 0;
        }
    }
    if (not_number != NULL) {
        struct command_words w = command_words_of(c->op);

        buf_printf(b, "; %s must be a number", command_upper_name(not_number, name));
        if (count == 1) { /* a command can also send an operation that has none of its own */
            buf_printf(b, ", as `tallyman %s list` prints it",
                       w.verb[0] != '\0' ? w.verb : c->target.verb);
        }
    }
}

struct subcommands {
    char names[SUBCOMMANDS_MAX][COMMAND_NAME_SIZE];
    size_t count;
    struct suggestion nearest;
};

static void add_subcommand(struct subcommands *list, const char *name)
{
    for (size_t i = 0; i < list->count; i++) {
        if (strcmp(list->names[i], name) == 0) {
            return;
        }
    }
    if (name[0] != '\0' && list->count < SUBCOMMANDS_MAX) {
        (void)snprintf(list->names[list->count++], COMMAND_NAME_SIZE, "%s", name);
        suggest_consider(&list->nearest, slice_cstr(name));
    }
}

static void find_subcommands(const char *verb, const char *typed, struct subcommands *list)
{
#define X(text, summary) {.command = (text)},
    static const struct operation local[] = {LOCAL_SUBCOMMANDS(X)};
#undef X
    char name[COMMAND_NAME_SIZE];

    *list = (struct subcommands){.nearest.typed = slice_cstr(typed != NULL ? typed : "")};
    for (size_t i = 0; operation_at(i) != NULL; i++) {
        if (command_matches(operation_at(i), verb, NULL)) {
            add_subcommand(list, command_subcommand(operation_at(i), name));
        }
    }
    for (size_t i = 0; i < sizeof local / sizeof *local; i++) {
        if (command_matches(&local[i], verb, NULL)) {
            add_subcommand(list, command_subcommand(&local[i], name));
        }
    }
}

static int report(const char *verb, struct buf *message)
{
    buf_put_char(message, '\0');
    output_error(verb, "%s", message->failed ? "invalid usage" : message->ptr);
    buf_free(message);
    return EXIT_USAGE;
}

int command_report_subcommand(const char *verb, const char *typed)
{
    struct subcommands list;
    struct buf message = {0};

    find_subcommands(verb, typed, &list);
    if (typed == NULL) {
        buf_put_cstr(&message, "a subcommand is missing");
    } else {
        buf_printf(&message, "unknown subcommand \"%.60s\"", typed);
    }
    if (list.nearest.name[0] != '\0') {
        buf_printf(&message, "; did you mean %s?", list.nearest.name);
        return report(verb, &message);
    }
    for (size_t i = 0; i < list.count; i++) {
        const char *separator = i + 1 < list.count ? ", " : " or ";

        buf_printf(&message, "%s%s", i == 0 ? "; use " : separator, list.names[i]);
    }
    buf_printf(&message, " (see tallyman help %s)", verb);
    return report(verb, &message);
}

int command_report_surplus(const struct operation *op, const char *first, const char *surplus)
{
    struct command_words w = command_words_of(op);
    const char *example = help_find_example(op->command);
    struct subcommands list;
    struct buf message = {0};

    find_subcommands(w.verb, first, &list);
    if (list.nearest.name[0] != '\0' && list.nearest.distance > 0) {
        return command_report_subcommand(w.verb, first);
    }
    buf_printf(&message, "unexpected argument \"%.60s\"; usage: ", surplus);
    command_put_synopsis(&message, op);
    /* The argument is often the value of an option whose name was left out. */
    if (example != NULL && strstr(example, " --") != NULL) {
        buf_printf(&message, " [OPTIONS], as in: tallyman %s", example);
    }
    return report(w.verb, &message);
}

int command_report_missing(const struct operation *op, const struct field *f, bool or_project)
{
    struct command_words w = command_words_of(op);
    char name[COMMAND_NAME_SIZE];
    struct buf message = {0};

    buf_printf(&message, "%s%s is missing; usage: ", or_project ? "PROJECT or " : "",
               command_operand_name(op, f, name));
    command_put_synopsis(&message, op);
    return report(w.verb, &message);
}
