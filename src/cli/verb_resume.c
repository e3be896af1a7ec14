/* tallyman resume: goes on with uploads that `put` has not finished.
 *
 * An operand is the file that was being sent, or a session's own file; without operands it is every
 * saved list of files, then every other session. A file that another process is sending is not
 * touched, and counts as not accepted. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/ensure.h"
#include "cli/verbs.h"
#include "client/client.h"
#include "client/put_ahead.h"
#include "client/put_list.h"
#include "client/tus_job.h"
#include "os/os.h"
#include "term/args.h"
#include "term/interrupt.h"
#include "term/output.h"

#define VERB "resume"

struct names {
    struct buf text; /* each with its NUL */
    size_t count;
};

static int take_name(void *ctx, const char *name)
{
    struct names *n = ctx;
    size_t len = strlen(name);
    if (len == TUS_SESSION_NAME_LEN && strcmp(name + len - 5, ".json") == 0 && name[0] != '.') {
        buf_put(&n->text, name, len + 1);
        n->count++;
    }
    return 0;
}

static int by_name(const void *a, const void *b)
{
    return memcmp(a, b, TUS_SESSION_NAME_LEN + 1);
}

/* All sessions of the directory. False: the reason is on standard error. */
static bool list_sessions(const struct tus_job *j, struct names *n)
{
    struct err e = {0};
    int r = os_list(j->dir.ptr, take_name, n);
    if (r < 0 && r != -ENOENT) {
        (void)err_os(&e, r, "list", j->dir.ptr);
    } else if (n->text.failed) {
        (void)err_set(&e, ERR_NO_MEMORY, "out of memory");
    } else {
        if (n->count > 0) {
            qsort(n->text.ptr, n->count, TUS_SESSION_NAME_LEN + 1, by_name);
        }
        return true;
    }
    output_error(VERB, "%s", e.text);
    return false;
}

static void path_of(const struct tus_job *j, const struct names *n, size_t i, char *out,
                    size_t size)
{
    int len =
        snprintf(out, size, "%s/%s", j->dir.ptr, n->text.ptr + i * (TUS_SESSION_NAME_LEN + 1));
    ensure(len > 0);
    ensure((size_t)len < size); /* tus_session_dir has left room */
}

struct resume {
    struct tus_job *job;
    struct buf tried; /* keys of the listed files, so that no file is tried twice */
};

static bool resume_listed(void *ctx, const struct tus_session *target, struct slice files)
{
    struct resume *r = ctx;
    struct tus_session entry = *target;
    struct slice rest = files;
    size_t count = 0;

    for (const char *file, *filename; put_input_next(&rest, &file, &filename); count++) {
        char key[PUT_KEY_SIZE];

        (void)snprintf(entry.file, sizeof entry.file, "%s", file);
        (void)snprintf(entry.filename, sizeof entry.filename, "%s", filename);
        put_key(&entry, key);
        buf_put(&r->tried, key, sizeof key);
    }
    struct client *c = tus_job_open_listed(r->job, target, files);
    r->job->listed = target;
    r->job->denied = false;
    bool done = c != NULL && put_each(r->job, c, files, NULL, NULL) == count;
    r->job->listed = NULL;
    client_close(c);
    return done;
}

static bool resume_unlisted(const struct resume *r, const char *path)
{
    char key[PUT_KEY_SIZE];
    struct tus_session session;
    struct err e = {0};
    bool readable = tus_session_peek(path, &session, &e) == 0;

    if (readable && r->tried.len > 0) {
        put_key(&session, key);
        if (memmem(r->tried.ptr, r->tried.len, key, sizeof key) != NULL) {
            return true;
        }
    }
    if (e.os_errno == ENOENT) { /* finished since the directory was read */
        return true;
    }
    if (interrupt_came()) {
        tus_job_skip(r->job, readable ? session.file : path);
        return false;
    }
    return tus_job_resume(r->job, path);
}

static int resume_all(struct tus_job *j, const struct names *n)
{
    struct resume r = {.job = j};
    bool ok = put_list_resume(j->dir.ptr, resume_listed, &r);
    for (size_t i = 0; i < n->count; i++) {
        char path[TUS_PATH_MAX];
        path_of(j, n, i, path, sizeof path);
        ok = resume_unlisted(&r, path) && ok;
    }
    (void)put_list_clean(j->dir.ptr);
    ok = ok && put_input_report_spools(j->dir.ptr) == 0;
    if (ok && n->count == 0 && r.tried.len == 0) {
        output_error(VERB, "there is nothing to resume in %.1500s", j->dir.ptr);
    }
    buf_free(&r.tried);
    return ok ? EXIT_DONE : EXIT_FAILED;
}

/* Every session of that file (it may go to more than one project); without one the operand is a
 * session itself. */
static bool resume_operand(struct tus_job *j, const struct names *n, const char *operand)
{
    char file[TUS_PATH_MAX];
    char path[TUS_PATH_MAX];
    bool found = false;
    bool done = true;
    struct tus_session session;
    struct err e = {0};
    bool absolute = tus_job_absolute(operand, file);
    for (size_t i = 0; absolute && i < n->count; i++) {
        path_of(j, n, i, path, sizeof path);
        if (tus_session_peek(path, &session, &e) == 0 && strcmp(session.file, file) == 0) {
            found = true;
            done = !interrupt_came() && tus_job_resume(j, path) && done;
        }
    }
    if (found) {
        return done;
    }
    if (tus_session_peek(operand, &session, &e) != 0) {
        output_error(VERB, "%.300s: has no unfinished upload in %.1000s and is not a session file",
                     operand, j->dir.ptr);
        tus_job_refuse(j, operand, "the file has no unfinished upload and is not a session file");
        return false;
    }
    return tus_job_resume(j, operand);
}

static int run(struct tus_job *j, const struct args *args)
{
    struct err e = {0};
    struct names names = {0};
    if (j->target.data != NULL && j->target.url != NULL) {
        output_error(VERB, "--data and --url cannot be combined");
        return EXIT_USAGE;
    }
    if (tus_session_dir(&j->dir, j->session_given, false, &e) != 0) {
        output_error(VERB, "%s", e.text);
        return EXIT_FAILED;
    }
    buf_init(&names.text, 0);
    int code = EXIT_FAILED;
    if (list_sessions(j, &names)) {
        interrupt_catch();
        code = args->operand_count == 0 ? resume_all(j, &names) : EXIT_DONE;
        for (unsigned i = 0; i < args->operand_count; i++) {
            if (interrupt_came()) {
                tus_job_skip(j, args->operand[i]);
                code = EXIT_FAILED;
            } else if (!resume_operand(j, &names, args->operand[i])) {
                code = EXIT_FAILED;
            }
        }
    }
    size_t pending = put_list_clean(j->dir.ptr);
    if (pending > 0) {
        output_error(VERB, "files still to upload: %zu%s", pending,
                     args->operand_count > 0 ? "; resume without operands sends them" : "");
    }
    buf_free(&names.text);
    return code;
}

int verb_resume(int argc, char **argv)
{
    struct tus_job job;
    struct args args;
    int code = EXIT_USAGE;
    tus_job_init(&job, VERB);
    const struct arg_option options[] = {TUS_JOB_OPTIONS(job)};
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "[FILE|SESSION]...",
        .about =
            "Finishes every interrupted `tallyman put`, including files that it had not started.\n"
            "With operands, it resumes only the partial uploads of those files or sessions.\n",
        .more =
            "Each goes to the server it began with, unless --data or --url names where that\n"
            "server is now. Prints one receipt per line. Exit code 0: all are accepted; 1: one is\n"
            "not, the reason is on standard error.\n"
            "Without operands, a file that has changed or whose partial upload has expired is\n"
            "sent from the beginning.\n",
        ARG_OPTIONS(options),
        .operands_max = ARGS_OPERANDS_MAX};
    if (args_begin(&verb, argc, argv, &args, &code)) {
        code = output_close(VERB, run(&job, &args));
    }
    tus_job_free(&job);
    return code;
}
