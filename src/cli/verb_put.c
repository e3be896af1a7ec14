/* tallyman put: hands files to the artifact door and prints a receipt for each.
 *
 * What happens to one file is in tus_job.c. The files are reported one after the other, while
 * put_ahead.c sends the next small ones. One that
 * fails does not keep the next from being tried; a signal ends it after the one it hits. Exit code
 * 0 says that there is a receipt on standard output for every file. */
#include <stdio.h>
#include <string.h>

#include "cli/command.h"
#include "cli/verbs.h"
#include "client/client.h"
#include "client/put_ahead.h"
#include "client/put_list.h"
#include "client/put_metadata.h"
#include "client/tus_job.h"
#include "term/args.h"
#include "term/interrupt.h"
#include "term/output.h"

#define VERB "put"

static bool check_names(struct tus_job *j, struct args *args)
{
    if (!command_take_project_before_files(VERB, args, &j->project)) {
        return false;
    }
    if (j->filename != NULL && args->operand_count > 1) {
        output_error(VERB, "--filename: requires exactly one FILE");
    } else if (j->filename != NULL && strlen(j->filename) > TUS_FILENAME_MAX) {
        output_error(VERB, "--filename: must be at most %d bytes", TUS_FILENAME_MAX);
    } else {
        return true;
    }
    return false;
}

static bool take_metadata(struct tus_job *j, const struct arg_texts *options)
{
    struct err e = {0};

    if (put_metadata_encode(options, j->metadata, &e) != 0) {
        output_error(VERB, "--meta: %s", e.text);
        return false;
    }
    return true;
}

static void report_unfinished(const struct tus_job *j, size_t missing, size_t count, bool saved,
                              bool all_listed)
{
    bool custom = saved && all_listed && j->session_given != NULL;

    if (j->spool != NULL) {
        output_error(VERB, "until it is uploaded, standard input is kept in %s", j->spool);
    }
    output_error(VERB, "%zu of %zu files were not %s; %s%s%s", missing, count,
                 j->verified ? "verified" : "uploaded",
                 !all_listed ? "to finish, repeat this command"
                 : saved     ? "to finish, repeat this command or run: tallyman resume"
                             : "nothing was saved for resume",
                 custom ? " --session " : "", custom ? j->session_given : "");
}

/* Returns how many of the files, sent or skipped, need nothing more. */
static size_t send_files(struct tus_job *j, struct client *c, struct slice to_send, size_t count,
                         struct put_skip *skip)
{
    struct buf later = {.limit = PUT_LIST_BYTES_MAX};

    /* Upload everything before waiting, because a merged package may wait for the other files. */
    bool defers = j->defer = j->verified && count > 1;
    size_t done = put_each(j, c, to_send, &later, defers ? NULL : skip);
    j->defer = j->denied = false;
    done += put_each(j, c, buf_slice(&later), &later, skip);
    buf_free(&later);
    if (j->verified) {
        put_skip_recheck(skip, j);
    }
    if (skip->stored > 0) {
        output_error(VERB, "skipped %zu of %zu files, which were sent before and have not changed",
                     skip->stored, count);
    }
    return done + skip->stored;
}

static int put_files(struct tus_job *j, struct client *c, struct slice files, size_t count,
                     struct put_skip *skip)
{
    struct tus_kept list = {.fd = -1};
    struct buf to_send = {.limit = PUT_LIST_BYTES_MAX};
    struct tus_session target;
    struct err e = {0};
    bool repeated = false;
    bool has_state = j->dir.len > 0 && tus_job_target(j, c, &target);

    if (put_skip_choose(skip, j, c, files, &to_send, &e) != 0) {
        output_error(VERB, "%s", e.text);
        buf_free(&to_send);
        return EXIT_FAILED;
    }
    if (has_state && to_send.len > 0 &&
        put_list_save(j->dir.ptr, &target, buf_slice(&to_send), &list, &repeated, &e) != 0) {
        output_error(VERB, "%s; this command cannot be resumed", e.text);
    }
    j->resumable = j->denied;
    size_t done = send_files(j, c, buf_slice(&to_send), count, skip);
    buf_free(&to_send);
    if (!j->resumable && !repeated && j->spool == NULL && !interrupt_came()) {
        tus_session_remove(&list); /* a wrong project or path, which resume could never finish */
    }
    bool saved = list.fd >= 0, skipped_all = skip->stored == skip->reported;
    if (has_state && (done == count || (saved && skipped_all))) {
        put_list_supersede(j->dir.ptr, &target, files, done == count);
    }
    tus_session_leave(&list);
    if (has_state) {
        (void)put_list_clean(j->dir.ptr);
    }
    if (done < count) {
        report_unfinished(j, count - done, count, saved, skipped_all);
    }
    return done < count ? EXIT_FAILED : EXIT_DONE;
}

/* Applies --filename, and replaces - with a copy of standard input. */
static int put_one(struct tus_job *j, struct client *c, struct slice files, struct put_skip *skip)
{
    char spool[TUS_PATH_MAX];
    const char *path = "", *name = "";
    struct tus_session target;
    struct buf entry = {0};
    struct err e = {0};

    (void)put_input_next(&files, &path, &name);
    name = j->filename != NULL ? j->filename : name;
    if (strcmp(path, "-") == 0) {
        (void)tus_job_target(j, c, &target); /* tus_job_put reports a name that is too long */
        (void)snprintf(target.filename, sizeof target.filename, "%s", name);
        int r = j->dir.len > 0
                    ? put_input_spool(j->dir.ptr, c, &target, spool, &e)
                    : err_set(&e, ERR_USAGE, "standard input needs a writable --session DIR");
        if (r != 0) {
            tus_job_fail(j, path, TUS_CODE_FILE, &e);
            return EXIT_FAILED;
        }
        path = j->spool = spool;
    }
    put_input_append(&entry, path, name);
    int code = put_files(j, c, buf_slice(&entry), 1, skip);
    j->spool = NULL;
    buf_free(&entry);
    return code;
}

/* Last, so that it is not lost among the lines about the other files. */
static void report_unreadable(const struct tus_job *j, struct slice unreadable)
{
    struct err e = {0};
    size_t count = 0;

    for (const char *path, *message; put_input_next(&unreadable, &path, &message); count++) {
        (void)err_set(&e, ERR_IO, "%s", message);
        tus_job_fail(j, path, TUS_CODE_FILE, &e);
    }
    output_error(VERB, "%zu %s not be read, so no file below was sent", count,
                 count == 1 ? "folder could" : "folders could");
}

static int put_operands(struct tus_job *j, struct client *c, const struct args *args,
                        struct put_skip *skip)
{
    struct buf files = {.limit = PUT_LIST_BYTES_MAX}, unreadable = {.limit = PUT_LIST_BYTES_MAX};
    struct err e = {0};
    size_t count = 0, pipes = 0;
    int r = 0;

    for (unsigned i = 0; r == 0 && i < args->operand_count; i++) {
        r = put_input_add(&files, &unreadable, args->operand[i], j->dir.len > 0 ? j->dir.ptr : "",
                          &e);
    }
    struct slice rest = buf_slice(&files);
    for (const char *path, *name; put_input_next(&rest, &path, &name); count++) {
        pipes += strcmp(path, "-") == 0;
    }
    if (r == 0 && count == 0 && unreadable.len == 0) {
        r = err_set(&e, ERR_NOT_FOUND, "%.200s: contains no files", args->operand[0]);
    } else if (r == 0 && count > 1 && (pipes > 0 || j->filename != NULL)) {
        r = err_set(&e, ERR_USAGE,
                    pipes > 0 ? "- must be the only FILE"
                              : "--filename: requires exactly one FILE");
    }
    int code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    if (r != 0) {
        output_error(VERB, "%s", e.text);
    } else if (count > 0) {
        put_input_warn_of_same_names(buf_slice(&files), count);
        interrupt_catch();
        code = count == 1 ? put_one(j, c, buf_slice(&files), skip)
                          : put_files(j, c, buf_slice(&files), count, skip);
    }
    if (r == 0 && unreadable.len > 0) {
        report_unreadable(j, buf_slice(&unreadable));
        code = EXIT_FAILED;
    }
    buf_free(&unreadable);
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
    struct put_skip skip;
    put_skip_begin(&skip, j, c, args->operand, args->operand_count);
    int code = put_operands(j, c, args, &skip);
    put_skip_free(&skip);
    client_close(c);
    return code;
}

int verb_put(int argc, char **argv)
{
    struct tus_job job;
    struct args args;
    struct arg_texts metadata = {0};
    int code = EXIT_USAGE;
    tus_job_init(&job, VERB);
    const struct arg_option options[] = {
        OPTION_TEXT("project", &job.project, "ID", "the project, instead of the argument PROJECT"),
        OPTION_TEXT("filename", &job.filename, "NAME",
                    "file name to declare (default: the local name; \"\" for none)"),
        {"meta", ARG_TEXTS, &metadata, "KEY=VALUE",
         .help = "upload metadata for every file; can be repeated"},
        OPTION_SWITCH("verified", &job.verified,
                      "print each receipt only once its file is verified at the destination"),
        TUS_JOB_OPTIONS(job),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "PROJECT FILE...",
        .about =
            "Uploads files and prints a receipt for each once the server has synced and verified "
            "it.\n"
            "A folder stands for all files below it, and - for standard input.\n"
            "Repeating put on a folder sends only its new and changed files.\n"
            "Network and server failures are retried. If put is interrupted, repeat the command\n"
            "or run `tallyman resume`; accepted files are not sent again.\n",
        .more =
            "Prints one receipt per line, in file order. Exits with 0 if all are accepted, "
            "else 1.\n"
            "The reason goes to standard error. With --json, standard output also has a code:\n"
            "failed or stopped (continue with `resume`), gone (put the file again),\n"
            "refused (do not retry), file or session (see the message).\n"
            "If the server no longer has a partial upload, the file is sent from the beginning.\n"
            "Unfinished uploads and the files of folders are recorded in\n"
            "$XDG_STATE_HOME/tallyman/uploads, or else in ~/.local/state/tallyman/uploads.\n"
            "To send a whole folder again, give a new --session.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = ARGS_OPERANDS_MAX,
        .takes_folders = true};
    if (args_begin(&verb, argc, argv, &args, &code)) {
        bool valid = check_names(&job, &args) && take_metadata(&job, &metadata);
        code = valid ? output_close(VERB, run(&job, &args)) : EXIT_USAGE;
    }
    tus_job_free(&job);
    return code;
}
