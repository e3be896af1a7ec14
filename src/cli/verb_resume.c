/* tallyman resume: goes on with the commands that `put` has not finished, the oldest first.
 *
 * An operand limits it to that file. A command that another process is running is not touched, and
 * counts as not finished. */
#include <strings.h>

#include "cli/verbs.h"
#include "client/put/commands.h"
#include "client/put/import_sessions.h"
#include "client/put/report.h"
#include "client/put/spool.h"
#include "os/os.h"
#include "term/args.h"
#include "term/interrupt.h"
#include "term/output.h"

#define VERB "resume"

struct resume {
    struct put_options options;
    struct put_state state;
    struct buf commands; /* struct put_command */
    size_t found;        /* unfinished files */
};

/* The server that the command began with, or the one that the command line names instead. */
static int open_client(struct put_job *j, struct err *e)
{
    struct client_target target = j->options->server;
    const char *server = j->target.server;
    bool url = strncasecmp(server, "http://", 7) == 0 || strncasecmp(server, "https://", 8) == 0;

    if (target.data == NULL && target.url == NULL) {
        target.url = url ? server : NULL;
        target.data = url ? NULL : server;
    }
    return client_open(&j->client, &target, e);
}

static int send_files(struct put_job *j, bool is_idle, struct err *e)
{
    int lock = -1;
    int r = is_idle && put_state_lock_folders(j->state, j->files.folders, &lock)
                ? open_client(j, e)
                : err_set(e, ERR_LOCKED, "%.200s: another tallyman is working on it",
                          j->files.item[0].shown);

    for (size_t i = 0; r != 0 && i < j->files.count; i++) {
        put_report_json_error(j->options, j->files.item[i].shown, PUT_CODE_SESSION, e->text, "");
    }
    r = r != 0 ? r : put_job_run(j, e);
    if (lock >= 0) {
        (void)os_close(lock);
    }
    client_close(j->client);
    return r;
}

/* Sends the command's unfinished files, or else those that have changed since their receipt. */
static bool resume_files(struct resume *r, const struct put_command *command, bool changed,
                         const char *path)
{
    struct put_job j = {.options = &r->options,
                        .state = &r->state,
                        .verified = command->verified,
                        .is_resume = true};
    struct err e = {0};

    r->state.command = 0;
    bool is_idle = put_state_lock_command(&r->state, command->id);
    r->state.command = command->id;
    r->state.verified = command->verified;
    int result = is_idle || !changed
                     ? put_command_load(&r->state, changed, path, &j.target, &j.files, &e)
                     : 0;
    r->found += j.files.count;
    if (result == 0 && j.files.count > 0) {
        result = send_files(&j, is_idle, &e);
    }
    if (result != 0) {
        output_error(VERB, "%s", e.text);
    }
    put_files_free(&j.files);
    return result == 0 && j.failed == 0 && !(j.verified && j.deleted > 0);
}

static bool resume_commands(struct resume *r, bool changed, const char *path)
{
    const struct put_command *all = (const void *)r->commands.ptr;
    bool done = true;

    for (size_t i = 0; i < r->commands.len / sizeof *all; i++) {
        done = resume_files(r, &all[i], changed, path) && done;
    }
    return done;
}

static bool resume_operand(struct resume *r, const char *operand)
{
    static const char why[] = "has no unfinished upload";
    char path[TUS_PATH_MAX];
    size_t before = r->found;
    bool done = put_absolute(operand, path) && resume_commands(r, false, path);

    if (r->found == before) {
        output_error(VERB, "%.300s: %s in %.1000s", operand, why, r->state.dir);
        put_report_json_error(&r->options, operand, PUT_CODE_SESSION, why, "");
    }
    return done && r->found > before;
}

/* Returns how many files the idle commands still wait for. */
static int64_t end_commands(struct resume *r)
{
    const int64_t *idle = (const void *)r->state.idle.ptr;
    int64_t pending = 0, unfinished;
    struct err e = {0};

    for (size_t i = 0; i < r->state.idle.len / sizeof *idle; i++) {
        r->state.command = idle[i];
        if (put_command_end(&r->state, &(struct put_ending){}, &unfinished, &e) != 0) {
            output_error(VERB, "warning: cannot update %s/folders.sqlite: %s", r->state.dir,
                         e.text);
        }
        pending += unfinished;
    }
    return pending;
}

static int run(struct resume *r, const struct args *args)
{
    struct put_state *s = &r->state;
    struct err e = {0};
    int left = put_state_init(s, r->options.session, false, &e);

    left = left == 0 && put_state_exists(s) ? put_state_open(s, true, &e) : left;
    left = left != 0 ? left : put_import_sessions(s, VERB, &e);
    size_t unsaved = 0;
    if (left < 0 || put_command_list(s, &r->commands, &e) != 0 ||
        (args->operand_count == 0 && put_command_report_unsaved(s, &unsaved, &e) != 0)) {
        output_error(VERB, "%s", e.text);
        return EXIT_FAILED;
    }
    interrupt_catch();
    bool done = true;
    for (unsigned i = 0; i < args->operand_count; i++) {
        done = resume_operand(r, args->operand[i]) && done;
    }
    if (args->operand_count == 0) {
        done = resume_commands(r, false, NULL);
        /* Last, because the uploads and waits above can take hours. */
        done = resume_commands(r, true, NULL) && done;
        done =
            done && left == 0 && unsaved == 0 && !s->was_reset && put_spool_report_all(s->dir) == 0;
    }
    int64_t pending = end_commands(r);
    if (pending > 0) {
        output_error(VERB, "files still to upload: %lld; %s", (long long)pending,
                     args->operand_count > 0 ? "resume without operands sends them"
                                             : "resume again, or repeat the put command");
    } else if (done && r->found == 0) {
        output_error(VERB, "there is nothing to resume in %.1500s", s->dir);
    }
    return done ? EXIT_DONE : EXIT_FAILED;
}

int verb_resume(int argc, char **argv)
{
    struct resume r = {.options = PUT_OPTIONS_OF(VERB)};
    struct args args;
    int code = EXIT_USAGE;
    const struct arg_option options[] = {PUT_OPTIONS(r.options)};
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "[FILE]...",
        .about =
            "Finishes every interrupted `tallyman put`, including files that it had not started.\n"
            "With operands, it finishes only those files.\n",
        .more =
            "Each goes to the server it began with, unless --data or --url names where that\n"
            "server is now. Prints one receipt per line. Exit code 0: all are accepted; 1: one is\n"
            "not, the reason is on standard error.\n"
            "A folder's file that was deleted on the server gets no receipt and is not sent;\n"
            "it makes the exit code 1 only if the put had --verified.\n"
            "A file that has changed or whose partial upload has expired is sent from the\n"
            "beginning.\n",
        ARG_OPTIONS(options),
        .operands_max = ARGS_OPERANDS_MAX};
    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (r.options.server.data != NULL && r.options.server.url != NULL) {
        output_error(VERB, "--data and --url cannot be combined");
        return EXIT_USAGE;
    }
    code = output_close(VERB, run(&r, &args));
    put_state_close(&r.state);
    buf_free(&r.commands);
    return code;
}
