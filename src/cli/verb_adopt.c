/* tallyman adopt: converts a data directory of Canner or Groundhog in place. */
#include <errno.h>
#include <inttypes.h>
#include <string.h>
#include <sys/file.h>

#include "base/log.h"
#include "cli/verbs.h"
#include "client/import/parquet.h"
#include "config/config.h"
#include "files/adopt/canner.h"
#include "files/package/delivery.h"
#include "history/adopt/groundhog.h"
#include "os/file.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/store.h"
#include "term/args.h"
#include "term/output.h"

static int report_other_directory(const char *data)
{
    if (os_is_missing(data, STORE_FILE) && os_is_missing(data, "journal/manifest.jsonl")) {
        output_error("adopt",
                     "%s is not a data directory of Canner (with an intact " DELIVERY_FILE
                     ") or Groundhog (with log/manifest.jsonl); check --data",
                     data);
        return EXIT_FAILED;
    }
    output_printf("This is already a data directory of Tallyman.\n");
    return EXIT_DONE;
}

/* The lock lasts until *fd is closed or the command exits. */
static int take_lock(const char *data, const char *name, const char *holder, int *fd, struct err *e)
{
    char path[OS_PATH_BYTES];

    if (path_join(path, data, name, e) != 0) {
        return e->code;
    }
    *fd = os_open(path, O_RDWR | O_CREAT, 0640);
    int r = *fd < 0 ? *fd : os_flock(*fd, LOCK_EX | LOCK_NB);
    if (r == -EWOULDBLOCK) {
        return err_set(e, ERR_LOCKED, "%s is held; stop %s first", name, holder);
    }
    return r != 0 ? err_os(e, r, "lock", path) : 0;
}

static int read_parquet(void *ctx, int fd, const char *columns, library_rows_fn *rows,
                        void *rows_ctx, struct err *e)
{
    struct import_parquet *parquet = ctx;

    parquet->columns = columns;
    return import_parquet_read(parquet, fd, "of this segment", rows, rows_ctx, e);
}

static int adopt_groundhog(const char *data, struct import_parquet *parquet)
{
    struct journal_frontier frontier = {0};
    char head[SHA256_HEX_LEN];
    struct err e = {0};
    int ours = -1, theirs = -1;

    log_set_level(LOG_WARN);
    int r = take_lock(data, "lock", "Tallyman", &ours, &e);
    r = r != 0 ? r : take_lock(data, "log/.lock", "Groundhog", &theirs, &e);
    r = r != 0 ? r : groundhog_adopt(data, read_parquet, parquet, &frontier, &e);
    import_parquet_close(parquet);
    if (r == 1) {
        (void)os_close(theirs); /* nothing was written through the locks */
        (void)os_close(ours);   /* the journal takes it again */
    }
    if (r < 0 || (r == 1 && !frontier.complete && adopt_open_and_seal(data, &frontier, &e) != 0)) {
        output_error("adopt", "%s", e.text);
        return EXIT_FAILED;
    }
    if (r == 0) {
        output_printf("log/ has no Parquet segments, so the server uses it as it is.\n");
        return EXIT_DONE;
    }
    hex_encode(head, frontier.head, SHA256_LEN);
    output_printf("Adopted and verified %" PRIu64 " events. The chain head is %.64s.\n"
                  "Groundhog's files are in " GROUNDHOG_KEPT
                  "/. Delete it, as erasure does not reach it.\n",
                  frontier.events, head);
    return EXIT_DONE;
}

static void print_project(const char *name, const char *new_name)
{
    if (strcmp(name, new_name) == 0) {
        output_printf("Project %s\n", name);
    } else {
        output_printf("Project %s, which was %s: change the name in its clients\n", new_name, name);
    }
    output_printf("  tallyman project create %s --no-require-key --directory DIR\n", new_name);
}

static int adopt_canner(const char *data, const struct arg_texts *renames)
{
    const struct canner_options options = {renames->item, renames->count, print_project};
    struct canner_counts counts = {0};
    struct journal_frontier frontier;
    struct err e = {0};
    int lock = -1;

    int r = take_lock(data, DELIVERY_LOCK, "Canner", &lock, &e);
    r = r != 0 ? r : canner_adopt(data, &options, &counts, &e);
    /* With a journal, verify and backup work before the first start. An existing one stays. */
    if (r == 0 && os_is_missing(data, "journal") && os_is_missing(data, "log")) {
        r = adopt_open_and_seal(data, &frontier, &e);
    }
    if (r != 0) {
        output_error("adopt", "%s", e.text);
        return e.code == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    output_printf("Adopted %" PRIu64 " delivered, %" PRIu64 " undelivered and %" PRIu64
                  " unfinished uploads.\n",
                  counts.delivered, counts.undelivered, counts.unfinished);
    if (counts.untraced > 0) {
        output_printf("Receipts without a file or a delivery: %" PRIu64
                      ". They are still served, and their files are given up.\n",
                      counts.untraced);
    }
    output_printf("Start the server, and create each of these projects with its destination.\n"
                  "With --no-require-key, anyone can upload to it, as in Canner.\n"
                  "Then deliver the waiting files with: tallyman park retry --all --waiting\n");
    return EXIT_DONE;
}

static int run(const char *data, const struct arg_texts *renames, struct import_parquet *parquet)
{
    bool is_canners = canner_owns(data);

    if (!is_canners && os_is_missing(data, "log/manifest.jsonl")) {
        return report_other_directory(data);
    }
    if (!is_canners && renames->count > 0) {
        output_error("adopt", "--rename applies only to a directory of Canner");
        return EXIT_USAGE;
    }
    os_create_files_as_owner_of(data);
    return is_canners ? adopt_canner(data, renames) : adopt_groundhog(data, parquet);
}

int verb_adopt(int argc, char **argv)
{
    const char *data = config_default_data();
    struct arg_texts renames = {0};
    struct import_parquet parquet = {0};
    int code = EXIT_DONE;
    const struct arg_option options[] = {
        OPTION_TEXT("data", &data, "DIR", "the data directory"),
        {"rename", ARG_TEXTS, &renames, "OLD=NEW",
         .help = "rename a project of Canner; repeatable"},
        OPTION_TEXT("engine-library", &parquet.library, "FILE",
                    "path of libchdb.so, for Parquet (default: found as by serve)"),
    };
    const struct arg_verb verb = {
        .name = "adopt",
        .operands = "",
        .about =
            "Converts a data directory of Canner or Groundhog in place. Stop that program first.\n"
            "If the command is interrupted, run it again with the same options.\n",
        ARG_OPTIONS(options)};
    struct args args;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    return output_close("adopt", run(data, &renames, &parquet));
}
