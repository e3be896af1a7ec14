/* tallyman: the command line. Finds the verb and runs it; everything else is in the verbs' own
 * files. */
#include <signal.h>
#include <stddef.h>
#include <string.h>

#include "cli/command.h"
#include "cli/help.h"
#include "cli/verbs.h"
#include "config/config.h"
#include "term/suggest.h"

struct verb {
    const char *name;
    int (*run)(int argc, char **argv);
};

static const struct verb verbs[] = {
#define X(name, help) {#name, verb_##name},
    VERBS(X)
#undef X
};

/* Runs a command. If it printed its help, appends the examples. */
static int run_command(int (*run)(int, char **), int argc, char **argv)
{
    int code = run(argc, argv);

    if (code != EXIT_DONE || !args_ask_for_help(argc, argv)) {
        return code;
    }
    /* The commands of LOCAL_SUBCOMMANDS. */
    bool has_local = run == verb_clickhouse || run == verb_engine || run == verb_pipeline;
    bool subcommand = command_exists(argv[0], argv[1]) || (has_local && argv[1][0] != '-');
    help_print_examples(argv[0], subcommand ? argv[1] : NULL);
    return output_close(argv[0], code);
}

static int report_unknown(const char *name)
{
    struct suggestion nearest = {.typed = slice_cstr(name)};
    const char *hint = help_find_hint(name);

    for (size_t i = 0; i < sizeof verbs / sizeof *verbs; i++) {
        suggest_consider(&nearest, slice_cstr(verbs[i].name));
    }
    for (size_t i = 0; operation_at(i) != NULL; i++) {
        const char *command = operation_at(i)->command;

        if (command != NULL) {
            suggest_consider(&nearest, slice_of(command, strcspn(command, " ")));
        }
    }
    if (hint != NULL) {
        output_error("", "unknown command \"%.60s\"; see tallyman help %s", name, hint);
    } else if (nearest.name[0] != '\0') {
        output_error("", "unknown command \"%.60s\"; did you mean %s?", name, nearest.name);
    } else {
        output_error("", "unknown command \"%.60s\" (see tallyman --help)", name);
    }
    return EXIT_USAGE;
}

/* Rewrites `help COMMAND...` as `COMMAND... --help`. */
static void move_help_to_end(int argc, char **argv)
{
    static char help[] = "--help";

    if (argc > 2 && strcmp(argv[1], "help") == 0 && argv[2][0] != '-') {
        int words = 1;

        /* Options are dropped: after "--", --help would be an operand and the command would run. */
        for (; words + 1 < argc && argv[words + 1][0] != '-'; words++) {
            argv[words] = argv[words + 1];
        }
        for (; words < argc; words++) {
            argv[words] = help;
        }
    }
}

int main(int argc, char **argv)
{
    output_guard_descriptors();
    /* A write past the file size limit then fails with EFBIG. */
    (void)sigaction(SIGXFSZ, &(struct sigaction){.sa_handler = SIG_IGN}, NULL);
    move_help_to_end(argc, argv);
    const char *name = argc > 1 ? argv[1] : NULL;
    if (name == NULL) {
        output_error("", "a command is missing (see tallyman --help)");
        return EXIT_USAGE;
    }
    if (strcmp(name, "--help") == 0 || strcmp(name, "-h") == 0 || strcmp(name, "help") == 0) {
        help_print_overview();
        return output_close("", EXIT_DONE);
    }
    if (strcmp(name, "--version") == 0 || strcmp(name, "-V") == 0) {
        name = "version";
        argc = 2;
    }
    if (strcmp(name, "deliver") != 0) { /* it would silently ignore the file's delivery settings */
        args_enable_config(config_read_data_directory);
    }
    for (size_t i = 0; i < sizeof verbs / sizeof *verbs; i++) {
        if (strcmp(name, verbs[i].name) == 0 && !(argc > 2 && command_exists(name, argv[2]))) {
            return run_command(verbs[i].run, argc - 1, argv + 1);
        }
    }
    if (command_exists(name, NULL)) {
        return run_command(command_main, argc - 1, argv + 1);
    }
    if (args_ask_for_help(argc - 1, argv + 1) && help_print_sections(name)) {
        return output_close("", EXIT_DONE);
    }
    return report_unknown(name);
}
