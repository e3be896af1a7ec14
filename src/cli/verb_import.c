/* tallyman import: reads exports with client/import/files.h and prints the totals. */
#include "cli/api.h"
#include "cli/command.h"
#include "cli/verbs.h"
#include "client/import/files.h"
#include "net/net.h"
#include "term/args.h"
#include "term/output.h"

#define VERB "import"

struct run {
    struct client_target target;
    const char *project, *source;
    bool json, dry_run;
    struct import_totals totals;
    struct import_files files;
};

static int import_files(struct run *run, const struct args *args)
{
    const struct import_totals *t = &run->totals;
    struct import_files *files = &run->files;

    for (unsigned i = 0; i < args->operand_count && !files->stopped; i++) {
        import_files_read(files, args->operand[i]);
    }
    import_parquet_close(&files->parquet);
    if (files->manifests > 0 && files->manifests == files->files) {
        output_error(VERB, "only manifests were given; import the files that they list");
        files->unreadable++;
    }
    bool finished = !files->stopped && (run->dry_run || import_finish(files->import));
    bool complete = finished && files->unreadable == 0;
    if (run->dry_run) {
        complete &= import_preview_print(files->preview, run->json, t->invalid, complete);
        buf_free(&files->preview->example);
    } else if (run->json) {
        output_printf("{\"imported\":%" PRIu64 ",\"duplicates\":%" PRIu64 ",\"invalid\":%" PRIu64
                      ",\"complete\":%s}\n",
                      t->imported, t->duplicates, t->invalid, complete ? "true" : "false");
    } else {
        output_printf(IMPORT_TOTALS "\n", t->imported, t->duplicates, t->invalid);
    }
    if (!complete) {
        output_error(VERB, "the import %s incomplete%s", run->dry_run ? "would be" : "is",
                     finished || run->dry_run ? "" : "; running it again creates no duplicates");
        return EXIT_FAILED;
    }
    return t->invalid + files->left_out > 0 ? EXIT_LEFT_OUT : EXIT_DONE;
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
                : import_open(&run->files.import, &run->target, &request, &run->totals, &e);
    int code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    if (r == 0) {
        code = import_files(run, args);
    } else {
        output_error(VERB, "%s", e.text);
    }
    import_close(run->files.import);
    buf_free(&path);
    buf_free(&query);
    return code;
}

int verb_import(int argc, char **argv)
{
    struct run run = {
        .target = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S},
        .files = {.verb = VERB, .totals = &run.totals}};
    const struct arg_option options[] = {
        OPTION_TEXT("project", &run.project, "ID", "the project, instead of the argument PROJECT"),
        OPTION_TEXT("source", &run.source, "NAME",
                    "source of events from other services (default import)"),
        OPTION_TEXT("engine-library", &run.files.parquet.library, "FILE",
                    "path of libchdb.so, for Parquet (default: found as by serve)"),
        OPTION_SWITCH("dry-run", &run.dry_run, "show what the files hold, and store nothing"),
        CLIENT_OPTIONS(run.target),
        OPTION_SWITCH("json", &run.json, "print the totals as JSON"),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "PROJECT FILE...",
        .about = "Imports CSV files and the exports of PostHog, Segment, Mixpanel, Amplitude,\n"
                 "Umami and Tallyman. FILE may be compressed, a ZIP archive, a folder, or - for\n"
                 "standard input. An import cannot be undone, so try --dry-run first.\n"
                 "Running it again creates no duplicates. Invalid lines are reported and skipped,\n"
                 "and make the exit status 4.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = ARGS_OPERANDS_MAX};
    struct args args;
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (!command_take_project_before_files(VERB, &args, &run.project)) {
        return EXIT_USAGE;
    }
    if (run.dry_run) {
        static struct import_preview preview;

        run.files.preview = &preview;
        return output_close(VERB, import_files(&run, &args));
    }
    return output_close(VERB, connect_and_import(&run, &args));
}
