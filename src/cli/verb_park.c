/* tallyman park: artifacts whose delivery waits for a person: `list` says why and what can be done,
 * `retry` says that what stood in the way is gone, `identity` sends one as it is that cannot be in
 * a merged package.
 *
 * retry --all collects the ids that are parked at that moment, and asks for each. Asking is
 * repeatable: it is durable when it is answered, and asking twice is asking once. One that cannot
 * be asked for stops nothing else, and makes the exit code 1. */
#include <stdio.h>
#include <string.h>

#include "cli/command.h"
#include "cli/deliveries.h"
#include "cli/verbs.h"

#define VERB    "park"
#define ID_LEN  32
#define IDS_MAX 1000000u /* 32 MB */

struct park_verb {
    struct client_target target;
    struct deliveries_list list;
    bool all, waiting, kept, given_up, json;
    struct buf ids; /* of ID_LEN bytes and a NUL each */
    bool failed;
};

static bool is_selected(const struct park_verb *v, struct slice item)
{
    return !v->kept || api_text(item, "purge_error").len > 0;
}

static void print_row(void *ctx, struct slice item)
{
    const struct park_verb *v = ctx;

    if (!is_selected(v, item)) {
        return;
    }
    (v->json ? api_print_json : deliveries_print_row)(NULL, item);
}

static void collect(void *ctx, struct slice item)
{
    struct park_verb *v = ctx;
    struct slice id = api_text(item, "object_id");

    if (!is_selected(v, item)) {
        return;
    }
    if (id.len != ID_LEN || v->ids.len >= (size_t)IDS_MAX * (ID_LEN + 1)) {
        v->failed = true;
        return;
    }
    buf_put_slice(&v->ids, id);
    buf_put_char(&v->ids, '\0');
}

static const struct action {
    const char *name, *operation, *outcome;
} actions[] = {{"retry", "retry-artifact", "a retry was requested"},
               {"identity", "send-artifact-alone", "an identity package was requested"},
               {"give-up", "give-up-artifact", "given up; any bytes stay in uploads/"}};

static const struct action *find_action(const char *name)
{
    for (size_t i = 0; i < sizeof actions / sizeof *actions; i++) {
        if (strcmp(actions[i].name, name) == 0) {
            return &actions[i];
        }
    }
    return NULL;
}

static bool ask_one(struct park_verb *v, const char *name, const char *id, int *code)
{
    const struct action *action = find_action(name);
    struct command c = {operation_find(action->operation), .target = v->target, .values = {id}};
    struct client_answer answer;

    *code = command_send(&c, &answer);
    if (*code == EXIT_DONE) {
        bool check = api_text(buf_slice(&answer.body), "check_first").len > 0;

        output_printf("%s: %s%s\n", id, action->outcome,
                      check ? "; the file is verified, and is sent again only if a check of the "
                              "destination fails"
                            : "");
        client_answer_free(&answer);
    }
    return *code == EXIT_DONE;
}

static int collect_all(struct park_verb *v)
{
    /* In the order in which a failing file passes through them. */
    static const char *const waiting[] = {"pending", "sending", "retry_wait"};
    struct deliveries_list list = v->list;
    int code = EXIT_DONE;

    for (size_t i = 0; v->waiting && code == EXIT_DONE && i < sizeof waiting / sizeof *waiting;
         i++) {
        list.state = waiting[i];
        code = deliveries_each(&list, collect, v);
    }
    return code == EXIT_DONE ? deliveries_each(&v->list, collect, v) : code;
}

static int retry_all(struct park_verb *v)
{
    int code = collect_all(v);
    int result = code;

    if (code == EXIT_DONE && (v->failed || v->ids.failed)) {
        output_error(VERB,
                     "too many parked files to handle at once, or out of memory; pass their ids");
        return EXIT_FAILED;
    }
    for (size_t at = 0; code == EXIT_DONE && at < v->ids.len; at += ID_LEN + 1) {
        int one = EXIT_FAILED;
        if (!ask_one(v, "retry", v->ids.ptr + at, &one)) {
            result = one;
        }
    }
    if (code == EXIT_DONE && v->ids.len == 0) {
        output_printf("nothing is %s%s%s\n", v->kept ? "kept past its retention" : "parked",
                      v->list.project != NULL ? " in project " : "",
                      v->list.project != NULL ? v->list.project : "");
    }
    return result;
}

static int ask_named(struct park_verb *v, const struct args *args)
{
    int result = EXIT_DONE;

    for (unsigned i = 1; i < args->operand_count; i++) {
        int one = EXIT_FAILED;
        if (!ask_one(v, args->operand[0], args->operand[i], &one)) {
            result = one;
        }
    }
    return result;
}

static int list_given_up(const struct park_verb *v)
{
    const struct command_style style = {0};
    struct command c = {operation_find("list-given-up-artifacts"), &style, v->target,
                        .json = v->json};

    *command_value(&c, "project") = v->list.project;
    return command_run(&c);
}

static int run(struct park_verb *v, const struct args *args)
{
    const char *what = args->operand[0];
    unsigned ids = args->operand_count - 1;

    if (v->waiting && !v->all) {
        output_error(VERB, "--waiting goes with retry --all");
        return EXIT_USAGE;
    }
    if (v->kept && (v->waiting || ids > 0)) {
        output_error(VERB, "--kept goes with list or retry --all, without --waiting");
        return EXIT_USAGE;
    }
    if (v->given_up && (v->kept || strcmp(what, "list") != 0)) {
        output_error(VERB, "--given-up goes with list, without --kept");
        return EXIT_USAGE;
    }
    v->list.state = v->kept ? "verified" : "parked";
    if (strcmp(what, "list") == 0 && ids == 0 && !v->all) {
        return v->given_up ? list_given_up(v) : deliveries_each(&v->list, print_row, v);
    }
    if (strcmp(what, "retry") == 0 && !v->json && v->all && ids == 0) {
        return retry_all(v);
    }
    if (find_action(what) != NULL && !v->json && !v->all && ids > 0 && v->list.project == NULL) {
        return ask_named(v, args);
    }
    output_error(VERB, "expected list [PROJECT], retry ID..., retry [PROJECT] --all, identity "
                       "ID... or give-up ID...; --json goes with list");
    return EXIT_USAGE;
}

int verb_park(int argc, char **argv)
{
    struct park_verb v = {
        .target = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S}};
    const struct arg_option options[] = {
        OPTION_TEXT("project", &v.list.project, "ID", "only this project"),
        OPTION_SWITCH("all", &v.all, "retry: all parked files"),
        OPTION_SWITCH("waiting", &v.waiting,
                      "retry --all: also files that are queued or wait for a retry"),
        OPTION_SWITCH(
            "kept", &v.kept,
            "list, retry --all: instead, verified files that are kept past their retention"),
        OPTION_SWITCH("given-up", &v.given_up, "list: instead, files that were given up"),
        CLIENT_OPTIONS(v.target),
        OPTION_SWITCH("json", &v.json, "list: print JSON, one artifact per line"),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "list|retry|identity|give-up [ID...]",
        .about =
            "Manages files whose delivery needs operator action. list shows the cause and the "
            "remedy.\n"
            "retry makes another attempt with the project's current settings. A verified file is\n"
            "checked at its destination first, and sent again unless it is intact.\n"
            "identity delivers a file unmerged when it cannot be joined with others.\n"
            "give-up stops delivering, verifying and backing up a lost, damaged or parked file.\n"
            "list and retry --all take a PROJECT instead of IDs.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = ARGS_OPERANDS_MAX};
    struct args args;
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    bool names_file = args.operand_count > 1 && strlen(args.operand[1]) == ID_LEN;
    if (!names_file && (v.all || strcmp(args.operand[0], "list") == 0)) {
        command_take_project(&args, 1, &v.list.project);
    }
    v.list.target = &v.target;
    code = run(&v, &args);
    buf_free(&v.ids);
    return output_close(VERB, code);
}
