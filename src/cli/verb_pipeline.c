/* tallyman pipeline: `keygen` works without a server. The other subcommands are operations. */
#include "cli/command.h"
#include "cli/verbs.h"
#include "pipeline/secrets.h"

int verb_pipeline(int argc, char **argv)
{
    const struct arg_verb verb = {
        .name = "pipeline keygen",
        .operands = "FILE",
        .about = "Writes a new key for the setting pipeline_key_file. It never replaces a file.\n",
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    struct err e = {0};
    int code;

    if (argc < 2 || strcmp(argv[1], "keygen") != 0) {
        return command_main(argc, argv);
    }
    if (!args_begin(&verb, argc - 1, argv + 1, &args, &code)) {
        return code;
    }
    if (pipeline_key_generate(args.operand[0], &e) != 0) {
        output_error(verb.name, "%s", e.text);
        return EXIT_FAILED;
    }
    output_printf(
        "Wrote %s. Set pipeline_key_file to it, and keep a copy apart from your backups.\n",
        args.operand[0]);
    return output_close(verb.name, EXIT_DONE);
}

/* A list without names may be an unset shell variable. */
static int save_pipeline(struct command *c)
{
    const char *names = *command_value(c, "names");

    if (names != NULL && names[strspn(names, ", \t\r\n")] == '\0') {
        output_error(c->target.verb, "warning: --names is empty, so it filters out no events; if "
                                     "you mean that, write --names '[]'");
    }
    return command_run(c);
}

/* --url names the server, which is easy to mistake for the receiver. */
static int create_pipeline(struct command *c)
{
    if (command_has(c, "bucket") || command_has(c, "endpoint") || command_has(c, "region")) {
        command_default(c, "kind", command_has(c, "url") ? NULL : "s3");
    }
    const char *kind = *command_value(c, "kind");

    if ((kind == NULL || strcmp(kind, "webhook") == 0) && *command_value(c, "url") == NULL) {
        return command_fail(c, EXIT_USAGE,
                            "--url-file is missing: a file with the receiver's URL, or /dev/stdin");
    }
    return save_pipeline(c);
}

/* One page holds all of a project's pipelines. */
static int list_pipelines(struct command *c)
{
    static const struct field columns[] = {{.name = "id"},
                                           {.name = "name"},
                                           {.name = "kind"},
                                           {.name = "source"},
                                           {.name = "names", .column = "filter"},
                                           {.name = "origin"},
                                           {.name = "bucket"},
                                           {.name = "state"},
                                           {.name = "reason"},
                                           {.name = "lag_seconds"},
                                           {.name = "dead_letters"},
                                           {.name = "error"},
                                           {.name = "sources"},
                                           {0}};
    struct client_answer response = {0};
    struct slice rows;
    int code = c->json ? command_run(c) : command_send(c, &response);

    if (c->json || code != EXIT_DONE) {
        return code;
    }
    if (!json_member(buf_slice(&response.body), SLICE("pipelines"), &rows) ||
        !command_print_table(columns, rows)) {
        code = command_fail(c, EXIT_FAILED, "the server's response is malformed");
    }
    client_answer_free(&response);
    return code;
}

static int test_pipeline(struct command *c)
{
    struct client_answer response = {0};
    struct slice delivered;
    int code = command_send(c, &response);

    if (code != EXIT_DONE) {
        return code;
    }
    code = command_print(c, buf_slice(&response.body));
    if (code == EXIT_DONE &&
        !(json_member(buf_slice(&response.body), SLICE("delivered"), &delivered) &&
          slice_eq(delivered, SLICE("true")))) {
        code = command_fail(c, EXIT_FAILED, "the receiver did not accept the test item");
    }
    client_answer_free(&response);
    return code;
}

const struct command_style pipeline_styles[] = {
    {"create-pipeline", .run = create_pipeline,
     .help =
         "The server needs a pipeline_key_file, which `tallyman pipeline keygen FILE` writes.\n"},
    {"update-pipeline", .run = save_pipeline},
    {"test-pipeline", .run = test_pipeline},
    {"list-pipelines", .run = list_pipelines},
    {0}};
