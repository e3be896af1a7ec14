/* tallyman put: hands files to the artifact door and prints a receipt for each.
 *
 * What happens to one file is in tus_job.c. The files are taken one after the other, and one that
 * fails does not keep the next from being tried; a signal ends it after the one it hits. Exit code
 * 0 says that there is a receipt on standard output for every file. */
#include <stdio.h>
#include <string.h>

#include "cli/verbs.h"
#include "client/client.h"
#include "client/put_list.h"
#include "client/tus_job.h"
#include "term/args.h"
#include "term/interrupt.h"
#include "term/output.h"

#define VERB "put"

static bool check_names(const struct tus_job *j, const struct args *args)
{
    if (j->project == NULL || j->project[0] == '\0') {
        output_error(VERB, "--project: must be given");
    } else if (j->filename != NULL && args->operand_count > 1) {
        output_error(VERB, "--filename: requires exactly one FILE");
    } else if (j->filename != NULL && strlen(j->filename) > TUS_FILENAME_MAX) {
        output_error(VERB, "--filename: must be at most %d bytes", TUS_FILENAME_MAX);
    } else {
        return true;
    }
    return false;
}

static int put_files(struct tus_job *j, struct client *c, struct slice files, size_t count)
{
    struct tus_kept list = {.fd = -1};
    struct tus_session target;
    struct err e = {0};
    size_t accepted = 0;
    bool repeated = false;

    interrupt_catch();
    if (count > 1 && j->dir.len > 0 && tus_job_target(j, c, &target) &&
        put_list_save(j->dir.ptr, &target, files, &list, &repeated, &e) != 0) {
        output_error(VERB, "%s; this command cannot be resumed", e.text);
    }
    for (const char *path, *name; put_input_next(&files, &path, &name);) {
        if (interrupt_came()) {
            tus_job_skip(j, path);
        } else {
            accepted += tus_job_put(j, c, path, j->filename != NULL ? j->filename : name);
        }
    }
    if (!j->started && !repeated && !interrupt_came()) { /* probably a wrong project or server */
        tus_session_remove(&list);
    }
    bool saved = list.fd >= 0;
    tus_session_leave(&list);
    bool resumable = j->dir.len > 0 && put_list_clean(j->dir.ptr) > 0 && saved;
    if (count > 1 && accepted < count) {
        bool custom = resumable && j->session_given != NULL;
        output_error(VERB, "%zu of %zu files were not uploaded%s%s%s", count - accepted, count,
                     resumable ? "; to send them all, repeat this command or run: tallyman resume"
                               : "",
                     custom ? " --session " : "", custom ? j->session_given : "");
    }
    return accepted < count || interrupt_came() ? EXIT_FAILED : EXIT_DONE;
}

static int put_operands(struct tus_job *j, struct client *c, const struct args *args)
{
    struct buf files = {.limit = PUT_LIST_BYTES_MAX};
    struct err e = {0};
    size_t count = 0, pipes = 0;
    int r = 0;

    for (unsigned i = 0; r == 0 && i < args->operand_count; i++) {
        r = put_input_add(&files, args->operand[i], j->dir.len > 0 ? j->dir.ptr : "", &e);
    }
    struct slice rest = buf_slice(&files);
    for (const char *path, *name; put_input_next(&rest, &path, &name); count++) {
        pipes += strcmp(path, "-") == 0;
    }
    if (r == 0 && count == 0) {
        r = err_set(&e, ERR_NOT_FOUND, "%.200s: contains no files", args->operand[0]);
    } else if (r == 0 && count > 1 && (pipes > 0 || j->filename != NULL)) {
        r = err_set(&e, ERR_USAGE,
                    pipes > 0 ? "- must be the only FILE"
                              : "--filename: requires exactly one FILE");
    }
    int code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    if (r == 0) {
        code = put_files(j, c, buf_slice(&files), count);
    } else {
        output_error(VERB, "%s", e.text);
    }
    buf_free(&files);
    return code;
}

static int run(struct tus_job *j, const struct args *args)
{
    struct err e = {0};
    struct client *c = NULL;
    int r = client_open(&c, &j->target, &e);
    if (r != 0) {
        output_error(VERB, "%s", e.text);
        return r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    if (tus_session_dir(&j->dir, j->session_given, true, &e) != 0) {
        buf_clear(&j->dir);
        if (j->session_given != NULL) {
            output_error(VERB, "--session: %s", e.text);
            client_close(c);
            return EXIT_FAILED;
        }
        output_error(VERB, "%s; an interrupted upload will restart from the beginning", e.text);
    }
    int code = put_operands(j, c, args);
    client_close(c);
    return code;
}

int verb_put(int argc, char **argv)
{
    struct tus_job job;
    struct args args;
    int code = EXIT_USAGE;
    tus_job_init(&job, VERB);
    const struct arg_option options[] = {
        {.name = "project",
         .type = ARG_TEXT,
         .target = &job.project,
         .value = "ID",
         .help = "project whose destination the files go to (required)"},
        {.name = "filename",
         .type = ARG_TEXT,
         .target = &job.filename,
         .value = "NAME",
         .help = "file name to declare (default: the local name; \"\" for none)"},
        TUS_JOB_OPTIONS(job),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "FILE...",
        .about =
            "Uploads files and prints a receipt for each once the server has synced and verified "
            "it.\n"
            "A folder stands for all files below it, and - for standard input.\n"
            "Network and server failures are retried. If put is interrupted, repeat the command\n"
            "or run `tallyman resume`; accepted files are not sent again.\n",
        .more =
            "Prints one receipt per line, in file order. Exits with 0 if all are accepted, "
            "else 1.\n"
            "The reason goes to standard error. With --json, standard output also has a code:\n"
            "failed or stopped (continue with `resume`), gone (put the file again),\n"
            "refused (do not retry), file or session (see the message).\n"
            "If the server no longer has a partial upload, the file is sent from the beginning.\n"
            "Unfinished uploads are recorded in $XDG_STATE_HOME/tallyman/uploads, or else in\n"
            "~/.local/state/tallyman/uploads.\n",
        .options = options,
        .option_count = sizeof options / sizeof *options,
        .operands_min = 1,
        .operands_max = ARGS_OPERANDS_MAX};
    if (args_begin(&verb, argc, argv, &args, &code)) {
        code = check_names(&job, &args) ? output_close(VERB, run(&job, &args)) : EXIT_USAGE;
    }
    tus_job_free(&job);
    return code;
}
