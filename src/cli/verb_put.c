/* tallyman put: hands files to the artifact door and prints a receipt for each.
 *
 * What happens to the files is in client/put/job.h. Exit code 0 says that there is a receipt on
 * standard output for every file, except those of a folder that were deleted on the server. */
#include <stdio.h>
#include <string.h>

#include "cli/command.h"
#include "cli/verbs.h"
#include "client/client_internal.h"
#include "client/put/commands.h"
#include "client/put/import_sessions.h"
#include "client/put/input.h"
#include "client/put/metadata.h"
#include "client/put/report.h"
#include "client/put/spool.h"
#include "config/config.h"
#include "os/os.h"
#include "term/args.h"
#include "term/interrupt.h"
#include "term/output.h"

#define VERB "put"

#define LOCK_POLL_MS 100

struct put {
    struct put_options options;
    const char *project, *filename; /* filename NULL: the file's own name */
    struct put_exclude exclude;
    struct put_state state;
    struct put_input input;
    struct put_job job;
    char spool[TUS_PATH_MAX]; /* the copy of standard input, if that is the file */
};

static bool check_names(struct put *p, struct args *args)
{
    if (!command_take_project_before_files(VERB, args, &p->project)) {
        return false;
    }
    if (p->filename != NULL && args->operand_count > 1) {
        output_error(VERB, "--filename: requires exactly one FILE");
        return false;
    }
    if (p->filename != NULL && strlen(p->filename) > TUS_FILENAME_MAX) {
        output_error(VERB, "--filename: must be at most %d bytes", TUS_FILENAME_MAX);
        return false;
    }
    for (unsigned i = 0; args->operand_count > 1 && i < args->operand_count; i++) {
        if (strcmp(args->operand[i], "-") == 0) {
            output_error(VERB, "- must be the only FILE");
            return false;
        }
    }
    return true;
}

static bool take_lists(struct put *p, const struct arg_texts *metadata,
                       const struct arg_texts *globs)
{
    struct err e = {0};

    if (put_metadata_encode(metadata, p->job.target.metadata, &e) != 0) {
        output_error(VERB, "--meta: %s", e.text);
        return false;
    }
    if (put_exclude_compile(globs, &p->exclude, &e) != 0) {
        output_error(VERB, "--exclude: %s", e.text);
        return false;
    }
    return true;
}

static int set_target(struct put *p, struct err *e)
{
    struct put_target *to = &p->job.target;
    const struct client *c = p->job.client;
    const char *data = p->options.server.data;
    bool fits =
        c->socket_path != NULL
            ? put_absolute(data != NULL ? data : config_default_data(), to->server)
            : snprintf(to->server, sizeof to->server, "%s", c->base) < (int)sizeof to->server;

    return fits && snprintf(to->project, sizeof to->project, "%s", p->project) < TUS_ID_MAX
               ? 0
               : err_set(e, ERR_REFUSED, "a name or path is too long");
}

static bool has_whole_folder(const struct put_files *files)
{
    const struct put_folder *folder = files->folders;

    while (folder != NULL && !folder->is_whole) {
        folder = folder->next;
    }
    return folder != NULL;
}

/* Only a folder needs its records, which keep a file that was deleted from being sent again. */
static int open_state(struct put *p, struct err *e)
{
    struct put_state *s = &p->state;
    bool has_folder = has_whole_folder(&p->job.files);
    struct err why = {0};
    int r = s->dir[0] != '\0' ? put_state_open(s, has_folder, &why) : 0;

    if (r != 0 && has_folder && put_state_exists(s)) {
        return err_set(e, ERR_IO, "cannot read %.100s/folders.sqlite, so nothing was sent: %.150s",
                       s->dir, why.text);
    }
    if (r != 0 || (s->db != NULL && put_import_sessions(s, VERB, &why) < 0)) {
        output_error(VERB, "%s; an interrupted upload will restart from the beginning", why.text);
    }
    put_state_new_command(s);
    if (has_folder && put_command_open_folders(s, &p->job.target, &p->job.files, &why) != 0) {
        output_error(VERB, "warning: %s; a repeat may send these files again", why.text);
    }
    return 0;
}

static int add_standard_input(struct put *p, struct err *e)
{
    const char *name = p->filename != NULL ? p->filename : "stdin";
    char path[TUS_PATH_MAX];

    interrupt_catch();
    int r = p->state.dir[0] != '\0'
                ? put_spool_write(p->state.dir, p->job.client, &p->job.target, name, p->spool, e)
                : err_set(e, ERR_IO, "standard input needs a writable --session DIR");
    if (r != 0) {
        put_report_json_error(&p->options, "-", interrupt_came() ? PUT_CODE_STOPPED : PUT_CODE_FILE,
                              e->text, "");
        return r;
    }
    (void)put_absolute(p->spool, path); /* put_state_init has left room */
    struct put_file *file = put_files_add_path(&p->job.files, &p->job.target, path, "-", name);
    if (file != NULL) {
        file->is_forced = file->may_be_link = true;
    }
    return 0;
}

static int read_operands(struct put *p, const struct args *args, struct err *e)
{
    const struct put_input *in = &p->input;
    struct put_files *files = &p->job.files;
    bool is_pipe = strcmp(args->operand[0], "-") == 0;
    int r = is_pipe ? add_standard_input(p, e) : 0;

    for (unsigned i = 0; !is_pipe && i < args->operand_count; i++) {
        put_input_add(&p->input, args->operand[i], p->filename);
    }
    if (r == 0 && files->failed) {
        return err_set(e, ERR_NO_MEMORY, "there are too many files for one command");
    }
    if (r == 0 && p->filename != NULL && has_whole_folder(files)) {
        return err_set(e, ERR_USAGE, "--filename: requires exactly one FILE");
    }
    /* An empty folder may be the place of a disk that is not mounted. */
    if (r == 0 && files->count == 0 && in->unreadable.count == 0 &&
        (in->excluded == 0 || in->links.count > 0)) {
        return err_set(e, ERR_NOT_FOUND, "%.200s: contains no files%s", args->operand[0],
                       in->links.count > 0    ? ", only links; --follow-links sends their targets"
                       : p->exclude.count > 0 ? " that --exclude leaves"
                                              : "");
    }
    return r;
}

/* Returns false if an earlier command followed one of them. */
static bool report_links(struct put *p)
{
    const struct put_files *links = &p->input.links;
    size_t followed = 0;
    struct put_row row;
    struct err e = {0};

    for (struct put_file *link = links->item; link < links->item + links->count; link++) {
        if (put_state_read(&p->state, link, &row, &e) == 0 && row.state >= ROW_UNVERIFIED &&
            row.may_be_link) {
            (void)err_set(&e, ERR_REFUSED, "%.200s: is a link that an earlier put followed",
                          link->shown);
            put_report_failure(&p->job, link, PUT_CODE_FILE, e.text);
            followed++;
        }
    }
    if (links->count > 0) {
        output_error(VERB, "skipped %zu %s %.200s; %s", links->count,
                     links->count == 1 ? "link," : "links, such as", links->item[0].shown,
                     followed > 0 ? "give --follow-links to go on sending links to files, or "
                                    "--exclude to leave them out"
                                  : "--follow-links sends links to files");
    }
    return followed == 0;
}

/* Last, so that it is not lost among the lines about the other files. */
static bool report_unreadable(struct put *p)
{
    const struct put_files *all = &p->input.unreadable;

    for (size_t i = 0; i < all->count; i++) {
        put_report_failure(&p->job, &all->item[i], PUT_CODE_FILE, all->item[i].text);
    }
    if (all->count > 0) {
        output_error(VERB, "%zu %s not be read, so no file below was sent", all->count,
                     all->count == 1 ? "folder could" : "folders could");
    }
    return all->count == 0;
}

static void report_unfinished(const struct put *p)
{
    const struct put_job *j = &p->job;
    bool resumes = j->is_all_saved && j->unfinished > 0;
    bool custom = resumes && p->options.session != NULL;

    if (p->spool[0] != '\0') {
        output_error(VERB, "until it is uploaded, standard input is kept in %s", p->spool);
    }
    output_error(VERB, "%zu of %zu files were not %s; %s%s%s", j->failed, j->files.count,
                 j->verified ? "verified" : "uploaded",
                 resumes && j->again ? "to finish, run: tallyman resume"
                 : resumes           ? "to finish, repeat this command or run: tallyman resume"
                 : j->is_all_saved   ? "nothing was saved for resume"
                                     : "to finish, repeat this command",
                 custom ? " --session " : "", custom ? p->options.session : "");
}

static int put_operands(struct put *p, const struct args *args)
{
    struct put_job *j = &p->job;
    struct err e = {0};
    int r = read_operands(p, args, &e);

    r = r != 0 ? r : open_state(p, &e);
    if (r == 0) {
        j->may_repeat_files = args->operand_count > 1;
        if (j->may_repeat_files) {
            put_input_warn_of_same_names(&j->files);
        }
        interrupt_catch();
        r = put_job_run(j, &e);
    }
    if (r != 0) {
        output_error(VERB, "%s", e.text);
        return r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    if (j->failed > 0) {
        report_unfinished(p);
    }
    bool complete = report_links(p);
    complete = report_unreadable(p) && complete;
    return complete && j->failed == 0 && !(j->verified && j->deleted > 0) ? EXIT_DONE : EXIT_FAILED;
}

/* Signals are not caught yet, so they end the wait. */
static int put_locked(struct put *p, const struct args *args)
{
    int lock = -1;

    for (unsigned i = 0; i < args->operand_count; i++) {
        put_input_add_folder(&p->input, args->operand[i]);
    }
    for (bool first = true; p->job.files.folders != NULL &&
                            !put_state_lock_folders(&p->state, p->job.files.folders, &lock);
         first = false) {
        if (first) {
            output_error(VERB, "waiting for another command that sends the same folder");
        }
        (void)interrupt_pause_ms(LOCK_POLL_MS);
    }
    int code = put_operands(p, args);
    put_state_close(&p->state); /* first, so that the next command finds this one idle */
    if (lock >= 0) {
        (void)os_close(lock);
    }
    return code;
}

static int run(struct put *p, const struct args *args)
{
    struct err e = {0};
    int r = client_open(&p->job.client, &p->options.server, &e);

    r = r != 0 ? r : set_target(p, &e);
    if (r != 0) {
        output_error(VERB, "%s", e.text);
        return r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    if (put_state_init(&p->state, p->options.session, true, &e) != 0) {
        if (p->options.session != NULL) {
            output_error(VERB, "--session: %s", e.text);
            put_state_close(&p->state);
            return EXIT_FAILED;
        }
        output_error(VERB, "%s; an interrupted upload will restart from the beginning", e.text);
    }
    return put_locked(p, args);
}

int verb_put(int argc, char **argv)
{
    struct put p = {.options = PUT_OPTIONS_OF(VERB),
                    .input = {.target = &p.job.target,
                              .exclude = &p.exclude,
                              .session_dir = p.state.dir,
                              .files = &p.job.files},
                    .job = {.options = &p.options, .state = &p.state}};
    struct args args;
    struct arg_texts metadata = {0}, globs = {0};
    int code = EXIT_USAGE;
    const struct arg_option options[] = {
        OPTION_TEXT("project", &p.project, "ID", "the project, instead of the argument PROJECT"),
        OPTION_TEXT("filename", &p.filename, "NAME",
                    "file name to declare (default: the local name; \"\" for none)"),
        {"meta", ARG_TEXTS, &metadata, "KEY=VALUE",
         .help = "upload metadata for every file; can be repeated"},
        OPTION_SWITCH("verified", &p.job.verified,
                      "print each receipt only if the destination holds its file now"),
        {"exclude", ARG_TEXTS, &globs, "GLOB",
         .help = "leave out what matches, as rsync does; can be repeated"},
        OPTION_SWITCH("follow-links", &p.input.follows_links,
                      "send the files that links inside a folder lead to"),
        OPTION_SWITCH("again", &p.job.again, "also send files that the server has, or has deleted"),
        PUT_OPTIONS(p.options),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "PROJECT FILE...",
        .about =
            "Uploads files and prints a receipt for each once the server has synced and verified "
            "it.\n"
            "A folder stands for all files below it, and - for standard input.\n"
            "Of a folder, only the files that the server does not have are sent.\n"
            "Network and server failures are retried. If put is interrupted, repeat the command\n"
            "or run `tallyman resume`; accepted files are not sent again.\n",
        .more =
            "Prints one receipt per line, in file order. Exits with 0 if all are accepted, "
            "else 1.\n"
            "The reason goes to standard error. With --json, standard output also has a code:\n"
            "failed or stopped (continue with `resume`), gone (put the file again),\n"
            "refused (do not retry), deleted, file or session (see the message).\n"
            "A folder's file that was deleted on the server gets no receipt and is not sent;\n"
            "only with --verified does it make the exit code 1.\n"
            "--verified looks for files that were delivered earlier by name and size only.\n"
            "If the server no longer has a partial upload, the file is sent from the beginning.\n"
            "Unfinished uploads and the files of folders are recorded in\n"
            "$XDG_STATE_HOME/tallyman/uploads, or else in ~/.local/state/tallyman/uploads.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = ARGS_OPERANDS_MAX,
        .takes_folders = true};
    if (args_begin(&verb, argc, argv, &args, &code)) {
        bool valid = check_names(&p, &args) && take_lists(&p, &metadata, &globs);
        code = valid ? output_close(VERB, run(&p, &args)) : EXIT_USAGE;
    }
    client_close(p.job.client);
    put_files_free(&p.job.files);
    put_input_free(&p.input);
    put_exclude_free(&p.exclude);
    return code;
}
