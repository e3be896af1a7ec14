/* tallyman adopt: converts a data directory of Canner in place. */
#include <inttypes.h>

#include "cli/verbs.h"
#include "config/config.h"
#include "files/adopt/canner.h"
#include "history/journal/journal.h"
#include "os/file.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/store.h"
#include "term/args.h"
#include "term/output.h"

static int report_other_directory(const char *data)
{
    char path[OS_PATH_BYTES];
    struct os_stat st;
    struct err e;

    if (path_join(path, data, STORE_FILE, &e) != 0 || os_stat(path, &st) != 0) {
        output_error("adopt", "%s is not a data directory of Canner; check --data", data);
        return EXIT_FAILED;
    }
    output_printf("This is already a data directory of Tallyman.\n");
    return EXIT_DONE;
}

/* With a journal, verify and backup work before the first start. */
static int create_journal(const char *data, struct err *e)
{
    struct journal *journal = NULL;

    int r = journal_open(data, &(struct journal_options){0}, &journal, e);
    return r != 0 ? r : journal_close(journal, e);
}

static int run(const char *data)
{
    struct canner_counts counts;
    struct err e = {0};

    if (!canner_owns(data)) {
        return report_other_directory(data);
    }
    os_create_files_as_owner_of(data);
    if (canner_adopt(data, &counts, &e) != 0 || create_journal(data, &e) != 0) {
        output_error("adopt", "%s", e.text);
        return EXIT_FAILED;
    }
    output_printf("Adopted %" PRIu64 " delivered, %" PRIu64 " undelivered and %" PRIu64
                  " unfinished uploads.\n",
                  counts.delivered, counts.undelivered, counts.unfinished);
    if (counts.untraced > 0) {
        output_printf("Receipts without a file or a delivery: %" PRIu64
                      ". They are still served, and their files are given up.\n",
                      counts.untraced);
    }
    output_printf("Start the server, and create each project under the name it had in Canner.\n"
                  "Then deliver the waiting files with: tallyman park retry --all --waiting\n");
    return EXIT_DONE;
}

int verb_adopt(int argc, char **argv)
{
    const char *data = config_default_data();
    int code = EXIT_DONE;
    const struct arg_option options[] = {
        OPTION_TEXT("data", &data, "DIR", "Canner's data directory"),
    };
    const struct arg_verb verb = {
        .name = "adopt",
        .operands = "",
        .about =
            "Converts a data directory of Canner in place. Stop Canner first. If the command is\n"
            "interrupted, run it again.\n",
        ARG_OPTIONS(options)};
    struct args args;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    return output_close("adopt", run(data));
}
