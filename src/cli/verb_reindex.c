/* tallyman reindex: forgets index/ and makes it again from the history, which is read and proven
 * whole on the way. For when a disk has damaged files there; a server does the same by itself with
 * what it misses. Needs the directory for itself: a server that runs keeps it (and needs no such
 * help: what it finds damaged it makes again by itself).
 *
 * Power failure: the index is derived; the next start makes what is missing then. Exit 0: done; 1:
 * it could not be done, or the history is damaged, with the place. */
#include <stdio.h>

#include "backup/backup.h"
#include "base/log.h"
#include "cli/verbs.h"
#include "config/config.h"
#include "history/journal/journal.h"
#include "history/journal/layout.h"
#include "os/os.h"
#include "os/owner.h"
#include "term/args.h"
#include "term/output.h"
#include "term/progress.h"

static void on_progress(void *ctx, uint64_t done, uint64_t total)
{
    struct progress *p = ctx;
    p->total = total;
    progress_update(p, done);
}

static bool is_journal(const char *data)
{
    struct layout l;
    struct os_stat st;
    return layout_make(&l, data, NULL) == 0 && os_stat(l.manifest, &st) == 0;
}

static int run(const char *data)
{
    struct progress p;
    const struct journal_options options = {
        .reindex = true, .progress = on_progress, .progress_ctx = &p};
    struct journal_status st;
    struct journal *j;
    struct err e = {0};
    if (restore_check(data, &e) != 0) {
        output_error("reindex", "%s", e.text);
        return EXIT_FAILED;
    }
    if (!is_journal(data)) {
        output_error("reindex", "%s: no history found; check --data", data);
        return EXIT_FAILED;
    }
    os_create_files_as_owner_of(data);
    log_set_level(LOG_WARN); /* a line for each generation is for servers */
    progress_start_silent(&p, "reindex", 0, 0);
    int r = journal_open(data, &options, &j, &e);
    progress_end();
    if (r == ERR_LOCKED) {
        output_error("reindex", "%s; stop the server first", e.text);
        return EXIT_FAILED;
    }
    if (r != 0) {
        output_error("reindex", "%s", e.text);
        return EXIT_FAILED;
    }
    journal_get_status(j, &st);
    r = journal_close(j, &e);
    if (st.poisoned || r != 0) {
        output_error("reindex", "%s", st.poisoned ? st.cause : e.text);
        return EXIT_FAILED;
    }
    output_printf("%u generations, %llu events indexed\n", st.generations,
                  (unsigned long long)st.frontier.events);
    return EXIT_DONE;
}

int verb_reindex(int argc, char **argv)
{
    const char *data = NULL;
    int code = EXIT_DONE;
    const struct arg_option options[] = {
        OPTION_TEXT("data", &data, "DIR", "the data directory"),
    };
    const struct arg_verb verb = {.name = "reindex",
                                  .operands = "",
                                  .about = "Rebuilds the history's index and verifies the history "
                                           "while reading it. Stop the server first.\n",
                                  ARG_OPTIONS(options)};
    struct args args;
    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    return output_close("reindex", run(data != NULL ? data : config_default_data()));
}
