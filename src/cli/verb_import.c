/* tallyman import: splits files into lines for client/import.h. The server parses them. */
#include <fcntl.h>
#include <inttypes.h>
#include <sys/stat.h>

#include "cli/api.h"
#include "cli/verbs.h"
#include "client/import.h"
#include "net/net.h"
#include "os/os.h"
#include "os/text_file.h"
#include "term/args.h"
#include "term/output.h"
#include "term/progress.h"

#define VERB         "import"
#define LINE_MIB_MAX 16u
#define TAR_MAGIC_AT 257u
#define LOG_EVERY_NS UINT64_C(10000000000)
#define TOTALS       "%" PRIu64 " imported, %" PRIu64 " duplicates, %" PRIu64 " invalid"

struct run {
    struct client_target target;
    const char *project, *source;
    bool json;
    struct import *import;
    struct import_totals totals;
    unsigned unreadable_files;
    bool stopped;
    uint64_t logged_ns;
    /* The current file. */
    const char *name;
    uint64_t lines;
    struct buf line;
    struct progress progress;
};

static bool is_blank(struct slice text)
{
    while (text.len > 0 && (unsigned char)text.ptr[text.len - 1] <= ' ') {
        text.len--;
    }
    return text.len == 0;
}

static void end_line(struct run *run)
{
    run->lines++;
    if (run->line.no_memory) {
        output_error(VERB, "out of memory");
        run->stopped = true;
    } else if (run->line.failed) {
        output_error(VERB, "%s:%" PRIu64 ": the line is longer than %u MiB", run->name, run->lines,
                     LINE_MIB_MAX);
        run->totals.invalid++;
    } else if (!is_blank(buf_slice(&run->line))) {
        run->stopped = !import_add(run->import, run->name, run->lines, buf_slice(&run->line));
    }
    buf_clear(&run->line);
}

static void split_lines(struct run *run, struct slice chunk)
{
    while (chunk.len > 0 && !run->stopped) {
        const char *end = memchr(chunk.ptr, '\n', chunk.len);

        if (end == NULL) {
            buf_put_slice(&run->line, chunk);
            return;
        }
        buf_put(&run->line, chunk.ptr, (size_t)(end - chunk.ptr));
        chunk = slice_from(chunk, (size_t)(end - chunk.ptr) + 1);
        end_line(run);
    }
}

static void show_progress(struct run *run, uint64_t offset)
{
    progress_update(&run->progress, offset);
    if (!run->progress.enabled && os_clock_mono_ns() - run->logged_ns >= LOG_EVERY_NS) {
        run->logged_ns = os_clock_mono_ns();
        output_error(VERB, "at line %" PRIu64 " of %s: " TOTALS, run->lines, run->name,
                     run->totals.imported, run->totals.duplicates, run->totals.invalid);
    }
}

/* The name alone is not enough: JSON Lines are accepted under any name. */
static bool is_table(const char *name, struct slice start)
{
    const char *slash = strrchr(name, '/'), *base = slash != NULL ? slash : name;

    return (strcasestr(base, ".csv") != NULL || strcasestr(base, ".tsv") != NULL) &&
           start.len > 0 && start.ptr[0] != '{' && (unsigned char)start.ptr[0] > ' ';
}

/* Names the formats in which lines would be reported as invalid for no fault of their own. */
static int check_format(const char *name, struct slice start, struct err *e)
{
    if (start.len > TAR_MAGIC_AT && memchr(start.ptr, '\0', TAR_MAGIC_AT) != NULL &&
        slice_starts(slice_from(start, TAR_MAGIC_AT), SLICE("ustar"))) {
        return err_set(e, ERR_UNSUPPORTED, "%s is a tar archive; extract its files first", name);
    }
    if (is_table(name, start)) {
        return err_set(e, ERR_UNSUPPORTED, "%s is CSV or TSV; export JSON Lines instead", name);
    }
    if (slice_starts(start, SLICE("PAR1"))) {
        return err_set(e, ERR_UNSUPPORTED, "%s is a Parquet file; export JSON Lines instead", name);
    }
    if (slice_starts(start, SLICE("[\n")) || slice_starts(start, SLICE("[{"))) {
        return err_set(e, ERR_UNSUPPORTED, "%s is a JSON array; convert it with jq -c '.[]'", name);
    }
    if (slice_starts(start, SLICE("{\n ")) || slice_starts(start, SLICE("{\n\t"))) {
        return err_set(e, ERR_UNSUPPORTED, "%s is indented JSON; convert it with jq -c .", name);
    }
    return 0;
}

static int read_lines(struct run *run, struct text_file *text, struct err *e)
{
    struct slice chunk;

    run->lines = 0;
    buf_clear(&run->line);
    while (!run->stopped) {
        int r = text_file_next(text, &chunk, e);

        if (r == 0 && run->lines == 0 && run->line.len == 0) {
            output_error(VERB, "warning: %s is empty", run->name);
        } else if (r == 0) {
            end_line(run);
        }
        if (r <= 0) {
            return r;
        }
        if (run->lines == 0 && run->line.len == 0 && check_format(run->name, chunk, e) != 0) {
            return e->code;
        }
        split_lines(run, chunk);
        show_progress(run, text_file_offset(text));
    }
    return 0;
}

static int read_file(struct run *run, const char *path, struct err *e)
{
    bool piped = strcmp(path, "-") == 0;
    int fd = piped ? 0 : os_open(path, O_RDONLY, 0);
    struct text_file *text = NULL;
    struct os_stat st;

    if (fd < 0) {
        return err_os(e, fd, "open", path);
    }
    run->name = piped ? "standard input" : path;
    progress_start_silent(&run->progress, VERB,
                          os_fstat(fd, &st) == 0 && S_ISREG(st.mode) ? st.size : 0, 0);
    int r = text_file_open(&text, fd, run->name, e);
    r = r != 0 ? r : read_lines(run, text, e);
    progress_end();
    text_file_close(text);
    if (!piped) {
        (void)os_close(fd);
    }
    return r;
}

static int import_files(struct run *run, const struct args *args)
{
    const struct import_totals *t = &run->totals;
    struct err e = {0};

    run->logged_ns = os_clock_mono_ns();
    for (unsigned i = 0; i < args->operand_count && !run->stopped; i++) {
        if (read_file(run, args->operand[i], &e) != 0) {
            output_error(VERB, "%s", e.text);
            run->unreadable_files++;
        }
    }
    bool complete = !run->stopped && import_finish(run->import) && run->unreadable_files == 0;
    if (run->json) {
        output_printf("{\"imported\":%" PRIu64 ",\"duplicates\":%" PRIu64 ",\"invalid\":%" PRIu64
                      ",\"complete\":%s}\n",
                      t->imported, t->duplicates, t->invalid, complete ? "true" : "false");
    } else {
        output_printf(TOTALS "\n", t->imported, t->duplicates, t->invalid);
    }
    if (!complete) {
        output_error(VERB, "the import is incomplete; running it again creates no duplicates");
        return EXIT_FAILED;
    }
    return t->invalid > 0 ? EXIT_LEFT_OUT : EXIT_DONE;
}

static int connect_and_import(struct run *run, const struct args *args)
{
    struct buf path = {0}, query = {0};
    struct err e = {0};

    api_put_path(&path, "/api/v1/projects/", slice_cstr(run->project));
    buf_put(&path, "/import", sizeof "/import");
    if (run->source != NULL) {
        net_put_query(&query, "source", slice_cstr(run->source));
    }
    buf_put_char(&query, '\0');
    const struct client_request request = {.path = path.ptr, .query = query.ptr};
    int r = path.failed || query.failed
                ? err_set(&e, ERR_NO_MEMORY, "out of memory")
                : import_open(&run->import, &run->target, &request, &run->totals, &e);
    int code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    if (r == 0) {
        code = import_files(run, args);
    } else {
        output_error(VERB, "%s", e.text);
    }
    import_close(run->import);
    buf_free(&run->line);
    buf_free(&path);
    buf_free(&query);
    return code;
}

int verb_import(int argc, char **argv)
{
    struct run run = {
        .target = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S},
        .line = {.limit = LINE_MIB_MAX << 20}};
    const struct arg_option options[] = {
        {"project", ARG_TEXT, &run.project, "ID", .help = "project to import into (required)"},
        {"source", ARG_TEXT, &run.source, "NAME",
         .help = "source of PostHog and Segment events (default import)"},
        CLIENT_OPTION_DATA(run.target),
        CLIENT_OPTIONS_URL(run.target),
        CLIENT_OPTION_TIMEOUT(run.target),
        CLIENT_OPTION_RETRY(run.target),
        {"json", ARG_SWITCH, &run.json, .help = "print the totals as JSON"},
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "FILE...",
        .about = "Imports PostHog, Segment and Tallyman exports in JSON Lines, plain or gzipped\n"
                 "(- is standard input). Running it again creates no duplicates. Invalid lines\n"
                 "are reported and skipped, and make the exit status 4.\n",
        .options = options,
        .option_count = sizeof options / sizeof *options,
        .operands_min = 1,
        .operands_max = ARGS_OPERANDS_MAX};
    struct args args;
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (run.project == NULL) {
        output_error(VERB, "--project is missing");
        return EXIT_USAGE;
    }
    return output_close(VERB, connect_and_import(&run, &args));
}
