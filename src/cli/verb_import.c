/* tallyman import: reads exports with client/import/ and prints the totals. */
#include <stdio.h>

#include "cli/api.h"
#include "cli/command.h"
#include "cli/verbs.h"
#include "client/import/paths.h"
#include "net/net.h"
#include "term/args.h"
#include "term/output.h"

#define VERB           IMPORT_VERB
#define DEFAULT_SOURCE "import"
#define UNDO_PAGE      "\"Undo an import\" in docs/guides/undo-an-import.md"

struct run {
    struct client_target target;
    const char *source;
    bool json, dry_run, yes;
    struct import_options options;
    struct import_totals totals;
    struct import_warnings warnings;
    struct import_parquet parquet;
    struct import_files files;
};

/* Returns false if memory ran out. */
static bool print_totals(struct run *run, bool complete)
{
    const struct import_totals *t = &run->totals;
    char more[64] = "";

    if (run->options.before != NULL) {
        (void)snprintf(more, sizeof more,
                       run->json ? ",\"after_cutoff\":%" PRIu64
                                 : ", %" PRIu64 " left out by --before",
                       run->files.after_cutoff);
    }
    if (run->dry_run) {
        return import_preview_print(run->files.preview, run->json, t->invalid, complete, more);
    }
    if (run->json) {
        output_printf("{\"imported\":%" PRIu64 ",\"duplicates\":%" PRIu64 ",\"invalid\":%" PRIu64
                      ",\"complete\":%s%s}\n",
                      t->imported, t->duplicates, t->invalid, complete ? "true" : "false", more);
    } else {
        output_printf(IMPORT_TOTALS "%s\n", t->imported, t->duplicates, t->invalid, more);
    }
    return true;
}

static int import_files(struct run *run, const struct args *args)
{
    struct import_files *files = &run->files;

    for (unsigned i = 0; i < args->operand_count && !files->stopped; i++) {
        import_paths_read(files, args->operand[i]);
    }
    if (files->manifests > 0 && files->manifests == files->files) {
        output_error(VERB, "only manifests were given; import the files that they list");
        files->unreadable++;
    }
    if (files->declined) {
        import_cancel(files->import);
    }
    bool finished = !files->stopped && (run->dry_run || import_finish(files->import));
    bool complete = finished && files->unreadable == 0;
    import_warnings_end(&run->warnings);
    if (files->lacks_column) {
        return EXIT_USAGE;
    }
    import_messages_end(&run->totals.messages);
    bool printed = print_totals(run, complete);
    if (files->declined) {
        output_error(VERB, "stopped before the first overlapping event; to import only the older "
                           "events, run it again with the --before from the warning");
        return EXIT_FAILED;
    }
    if (!printed || !complete) {
        output_error(VERB, "the import %s incomplete%s", run->dry_run ? "would be" : "is",
                     finished || run->dry_run ? "" : "; running it again creates no duplicates");
        return EXIT_FAILED;
    }
    if (run->totals.imported == 0 && run->totals.duplicates > 0) {
        output_error(VERB, "nothing was new; deleted events and changed rows with the same ID also "
                           "count as duplicates. To replace them, see " UNDO_PAGE);
    }
    return run->totals.invalid + files->left_out > 0 ? EXIT_LEFT_OUT : EXIT_DONE;
}

static int fail(const struct err *e)
{
    output_error(VERB, "%s", e->text);
    return e->code == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
}

/* A dry run goes ahead without a server. */
static int connect_and_import(struct run *run, const struct args *args)
{
    struct client_target without_retries = run->target;
    struct import_project *project = &run->warnings.project;
    struct buf project_path = {0}, path = {0}, query = {0};
    bool has_new_ids = run->options.attempt != NULL;
    struct client *client = NULL;
    struct err e = {0};

    without_retries.retry_s = 0;
    api_put_path(&project_path, "/api/v1/projects/", slice_cstr(run->options.project));
    buf_put_slice(&path, buf_slice(&project_path));
    buf_put(&path, "/import", sizeof "/import");
    buf_put_char(&project_path, '\0');
    if (run->source != NULL) {
        net_put_query(&query, "source", slice_cstr(run->source));
    }
    buf_put_char(&query, '\0');
    const struct client_request request = {.path = path.ptr, .query = query.ptr};
    int r = project_path.failed || path.failed || query.failed
                ? err_set(&e, ERR_NO_MEMORY, "out of memory")
                : client_open(&client, &without_retries, &e);
    if (r == 0 && !run->dry_run) {
        r = import_open(&run->files.import, client, run->target.retry_s, &request, &run->totals,
                        &e);
    }
    if (r == 0) {
        /* With new IDs, live events of the import's own source are no longer its duplicates. */
        import_project_read(client, project_path.ptr,
                            has_new_ids ? DEFAULT_SOURCE : run->options.source, project);
    }
    if (run->dry_run && r != 0) {
        output_error(VERB, "not checked: the project (%s)", e.text);
    } else if ((run->dry_run || has_new_ids) && project->unchecked[0] != '\0') {
        output_error(VERB, "not checked: %s", project->unchecked);
    }
    int code = r == 0 || run->dry_run ? import_files(run, args) : fail(&e);
    import_close(run->files.import);
    client_close(client);
    buf_free(&project_path);
    buf_free(&path);
    buf_free(&query);
    return code;
}

static bool may_ask(const struct run *run, const struct args *args)
{
    for (unsigned i = 0; i < args->operand_count; i++) {
        if (strcmp(args->operand[i], "-") == 0 || strcmp(args->operand[i], "/dev/stdin") == 0) {
            return false; /* a row would be taken for the answer */
        }
    }
    return !run->yes && !run->dry_run;
}

static int check_and_import(struct run *run, const struct args *args)
{
    static struct import_preview preview;
    struct err e = {0};
    int code = EXIT_USAGE;

    run->options.source = run->source != NULL ? run->source : DEFAULT_SOURCE;
    run->warnings.options = &run->options;
    run->warnings.messages = &run->totals.messages;
    run->files = (struct import_files){.options = &run->options,
                                       .preview = run->dry_run ? &preview : NULL,
                                       .totals = &run->totals,
                                       .warnings = &run->warnings,
                                       .parquet = &run->parquet,
                                       .asks = may_ask(run, args)};
    if (import_options_prepare(&run->options, &e) != 0) {
        code = fail(&e);
    } else if (run->options.id == NULL ||
               import_paths_have_id(&run->files, args->operand, args->operand_count)) {
        code = connect_and_import(run, args);
    }
    import_parquet_close(&run->parquet);
    buf_free(&run->options.zone.periods);
    buf_free(&preview.example);
    return code;
}

int verb_import(int argc, char **argv)
{
    struct run run = {
        .target = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S}};
    const struct arg_option options[] = {
        OPTION_TEXT("project", &run.options.project, "ID",
                    "the project, instead of the argument PROJECT"),
        OPTION_TEXT("source", &run.source, "NAME",
                    "source of events from other services (default import)"),
        OPTION_TEXT("before", &run.options.before, "TIME",
                    "leave out events from this date or time on"),
        OPTION_TEXT("timezone", &run.options.timezone, "ZONE",
                    "zone of local times, such as Europe/Berlin (default UTC)"),
        OPTION_TEXT("id", &run.options.id, "COLUMN",
                    "column or property that identifies an event, with its name"),
        OPTION_TEXT("attempt", &run.options.attempt, "NAME",
                    "give the events new IDs, to import them again after a deletion"),
        OPTION_TEXT("engine-library", &run.parquet.library, "FILE",
                    "path of libchdb.so, for Parquet (default: found as by serve)"),
        OPTION_SWITCH("dry-run", &run.dry_run, "show the contents and warnings, and store nothing"),
        OPTION_SWITCH("yes", &run.yes, "do not ask if the import overlaps live events"),
        CLIENT_OPTIONS(run.target),
        OPTION_SWITCH("json", &run.json, "print the totals as JSON"),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "PROJECT FILE...",
        .about = "Imports CSV files and the exports of PostHog, Segment, Mixpanel, Amplitude,\n"
                 "Umami and Tallyman. FILE may be compressed, a ZIP archive, a folder, or - for\n"
                 "standard input. An import is hard to undo, so try --dry-run first.\n"
                 "Running it again creates no duplicates. Invalid lines are reported and skipped,\n"
                 "and make the exit status 4.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = ARGS_OPERANDS_MAX,
        .takes_folders = true};
    struct args args;
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (!command_take_project_before_files(VERB, &args, &run.options.project)) {
        return EXIT_USAGE;
    }
    return output_close(VERB, check_and_import(&run, &args));
}
