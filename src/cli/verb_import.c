/* tallyman import: reads exports with client/import/ and prints the totals. */
#include <stdio.h>

#include "base/text.h"
#include "cli/api.h"
#include "cli/command.h"
#include "cli/verbs.h"
#include "client/import/paths.h"
#include "net/net.h"
#include "term/args.h"
#include "term/output.h"
#include "term/question.h"
#include "json/write.h"

#define VERB      IMPORT_VERB
#define UNDO_PAGE "\"Undo an import\" in docs/guides/undo-an-import.md"
#define ANSWER_S  60

constexpr size_t NAME_BYTES = 190;

struct run {
    struct client_target target;
    const char *source;
    bool json, dry_run, yes;
    struct import_options options;
    struct import_totals totals;
    struct import_warnings warnings;
    struct import_effects effects;
    struct import_parquet parquet;
    struct buf currencies;
    struct import_files files;
    struct import_path paths[ARGS_OPERANDS_MAX];
    size_t path_count;
    int64_t id; /* of the server's record, once the import is complete; or 0 */
};

/* Returns false if memory ran out. */
static bool print_totals(struct run *run, bool complete)
{
    const struct import_totals *t = &run->totals;
    char erased[64] = "", more[64] = "", record[48] = "";

    if (run->options.before != NULL) {
        (void)snprintf(more, sizeof more,
                       run->json ? ",\"after_cutoff\":%" PRIu64
                                 : ", %" PRIu64 " left out by --before",
                       run->files.after_cutoff);
    }
    if (run->dry_run) {
        return import_preview_print(run->files.preview, run->json, t->invalid, complete, more);
    }
    if (run->id != 0) {
        (void)snprintf(record, sizeof record, ",\"import_id\":\"%" PRId64 "\"", run->id);
    }
    if (run->json) {
        output_printf("{\"imported\":%" PRIu64 ",\"duplicates\":%" PRIu64 ",\"invalid\":%" PRIu64
                      ",\"erased\":%" PRIu64 ",\"complete\":%s%s%s}\n",
                      t->imported, t->duplicates, t->invalid, t->erased,
                      complete ? "true" : "false", more, record);
        return true;
    }
    if (t->erased > 0) {
        (void)snprintf(erased, sizeof erased, ", %" PRIu64 " erased", t->erased);
    }
    output_printf(IMPORT_TOTALS "%s%s\n", t->imported, t->duplicates, t->invalid, erased, more);
    return true;
}

/* With --yes, and in a dry run, the checks only print, so they need no pass of their own. */
static bool only_warns(const struct run *run)
{
    return run->yes || run->dry_run;
}

/* Stops the run if a pipe cannot be copied whole. */
static void open_paths(struct run *run, const struct args *args)
{
    struct err e = {};

    for (unsigned i = 0; i < args->operand_count && !run->files.stopped; i++) {
        if (import_path_open(&run->paths[run->path_count++], args->operand[i], &e) != 0) {
            output_error(VERB, "nothing was stored: %s", e.text);
            run->files.stopped = true;
        }
    }
}

/* Stops the run if a check is possible, but has failed. */
static void report_unchecked(struct run *run)
{
    const struct import_project *project = &run->effects.project;

    if (project->refusal.code != 0 && !only_warns(run)) {
        output_error(VERB, "%s", project->refusal.text);
        run->files.stopped = true;
    } else if (project->failed && !only_warns(run)) {
        output_error(VERB,
                     "nothing was stored, because this could not be checked: %s; run it again, or "
                     "add --yes to import without that check",
                     project->unchecked);
        run->files.stopped = true;
    } else if (project->unchecked[0] != '\0' && (run->dry_run || !run->yes)) {
        output_error(VERB, "not checked: %s", project->unchecked);
    }
}

/* Stops the run if the files raise a doubt that nobody settles. */
static void check_files(struct run *run)
{
    struct import_files *files = &run->files;
    struct import_messages *messages = &run->totals.messages;

    if (!only_warns(run) || run->options.id != NULL || import_options_shift(&run->options)) {
        import_paths_check(files, run->paths, run->path_count, !only_warns(run));
    }
    if (files->stopped || only_warns(run)) {
        return;
    }
    report_unchecked(run);
    if (files->stopped) {
        messages->doubts = 0;
        return;
    }
    import_effects_settle(&run->effects);
    if (messages->doubts > 0 && question_continue(VERB, "Import the rows as they are?", ANSWER_S)) {
        messages->doubts = 0;
    }
    files->stopped = messages->doubts > 0;
}

static void read_inputs(struct run *run)
{
    struct import_files *files = &run->files;

    files->inspects = only_warns(run);
    import_paths_read(files, run->paths, run->path_count);
    if (files->inspects) {
        report_unchecked(run);
        import_effects_settle(&run->effects);
    }
    if (files->manifests > 0 && files->manifests == files->files) {
        output_error(VERB, "only manifests were given; import the files that they list");
        files->unreadable++;
    }
}

static int refuse(const struct run *run)
{
    output_error(VERB,
                 "%s, because the import would have to guess; settle that as named above, or add "
                 "--yes to import the rows as they are",
                 run->dry_run ? "nothing would be stored" : "nothing was stored");
    return EXIT_USAGE;
}

static int import_files(struct run *run, const struct args *args)
{
    struct import_files *files = &run->files;

    open_paths(run, args);
    if (!files->stopped) {
        check_files(run);
    }
    read_inputs(run);
    for (size_t i = 0; i < run->path_count; i++) {
        import_path_close(&run->paths[i]);
    }
    bool doubted = run->totals.messages.doubts > 0;
    bool finished = !files->stopped && !doubted && (run->dry_run || import_finish(files->import));
    bool complete = finished && files->unreadable == 0;
    import_warnings_end(&run->warnings);
    if (files->is_misused) {
        return EXIT_USAGE;
    }
    if (complete && run->totals.token[0] != '\0') {
        run->id = import_project_finish(&run->effects.project, run->totals.token);
    }
    import_messages_end(&run->totals.messages);
    bool printed = print_totals(run, complete);
    if (doubted) {
        return refuse(run);
    }
    if (!printed || !complete) {
        output_error(VERB, "the import %s incomplete%s", run->dry_run ? "would be" : "is",
                     finished || run->dry_run ? "" : "; running it again creates no duplicates");
        return EXIT_FAILED;
    }
    if (run->totals.imported == 0 && run->totals.duplicates > 0 && run->totals.invalid == 0) {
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

static void read_project(struct run *run, const char *path)
{
    /* With new IDs, live events of the import's own source are no longer its duplicates. */
    bool is_attempt = run->options.attempt != nullptr;

    run->effects.project = (struct import_project){
        .target = run->target,
        .path = path,
        .source = is_attempt ? IMPORT_DEFAULT_SOURCE : run->options.source,
        .only_warns = only_warns(run),
        .asks_again = is_attempt && strcmp(run->options.source, IMPORT_DEFAULT_SOURCE) != 0};
    import_project_read(&run->effects.project);
    if (run->effects.project.failed && !only_warns(run)) {
        report_unchecked(run);
    }
}

/* The operands without their folders, for the list of imports. */
static void put_name(struct buf *query, const struct args *args)
{
    struct buf name = {};

    for (unsigned i = 0; i < args->operand_count && name.len < NAME_BYTES; i++) {
        struct slice path = slice_cstr(args->operand[i]);
        const char *slash = path.len > 1 ? memrchr(path.ptr, '/', path.len - 1) : nullptr;
        struct slice file = slash != nullptr ? slice_cstr(slash + 1) : path;

        buf_put_cstr(&name, i > 0 ? ", " : "");
        buf_put_slice(&name, utf8_valid(file, nullptr) ? file : SLICE("?"));
    }
    net_put_query(query, "name", text_shorten(buf_slice(&name), NAME_BYTES));
    buf_free(&name);
}

/* A dry run goes ahead without a server. */
static int connect_and_import(struct run *run, const struct args *args)
{
    struct client_target without_retries = run->target;
    struct buf project_path = {0}, path = {0}, query = {0}, dry_query = {0};
    struct client *client = NULL;
    struct err e = {0};

    without_retries.retry_s = 0;
    api_put_path(&project_path, "/api/v1/projects/", slice_cstr(run->options.project));
    buf_put_slice(&path, buf_slice(&project_path));
    buf_put(&path, "/import", sizeof "/import");
    buf_put_char(&project_path, '\0');
    net_put_query(&query, "source", slice_cstr(run->options.source));
    buf_put_slice(&dry_query, buf_slice(&query));
    net_put_query(&dry_query, "dry_run", SLICE("true"));
    put_name(&query, args);
    buf_put_char(&query, '\0');
    buf_put_char(&dry_query, '\0');
    const struct client_request request = {.path = path.ptr, .query = query.ptr};
    int r = project_path.failed || path.failed || query.failed || dry_query.failed
                ? err_set(&e, ERR_NO_MEMORY, "out of memory")
                : client_open(&client, &without_retries, &e);
    if (r == 0 && !run->dry_run) {
        r = import_open(&run->files.import, client, run->target.retry_s, &request, &run->totals,
                        &e);
    }
    run->effects = (struct import_effects){.options = &run->options,
                                           .messages = &run->totals.messages,
                                           .client = client,
                                           .retry_s = run->target.retry_s,
                                           .dry_run = {.path = path.ptr, .query = dry_query.ptr}};
    if (r == 0) {
        read_project(run, project_path.ptr);
    } else if (run->dry_run) {
        output_error(VERB, "not checked: the project (%s)", e.text);
        run->effects.project.failed = true;
    }
    int code = r == 0 || run->dry_run ? import_files(run, args) : fail(&e);
    import_effects_free(&run->effects);
    import_close(run->files.import);
    client_close(client);
    buf_free(&project_path);
    buf_free(&path);
    buf_free(&query);
    buf_free(&dry_query);
    return code;
}

static int prepare_and_import(struct run *run, const struct args *args)
{
    static struct import_preview preview;
    struct err e = {0};

    run->options.source = run->source != NULL ? run->source : IMPORT_DEFAULT_SOURCE;
    run->totals.messages.is_confirmed = run->yes;
    run->warnings = (struct import_warnings){.options = &run->options,
                                             .messages = &run->totals.messages,
                                             .project_zone = run->effects.project.timezone};
    run->files = (struct import_files){.options = &run->options,
                                       .preview = run->dry_run ? &preview : NULL,
                                       .totals = &run->totals,
                                       .warnings = &run->warnings,
                                       .effects = &run->effects,
                                       .parquet = &run->parquet,
                                       .currencies = &run->currencies};
    int code =
        import_options_prepare(&run->options, &e) != 0 ? fail(&e) : connect_and_import(run, args);
    import_parquet_close(&run->parquet);
    buf_free(&run->options.zone.periods);
    buf_free(&run->currencies);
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
                    "zone of times that have none, such as Europe/Berlin or UTC"),
        OPTION_TEXT("id", &run.options.id, "COLUMN",
                    "column or property that identifies an event, with its name"),
        OPTION_TEXT("attempt", &run.options.attempt, "NAME",
                    "give the events new IDs, to import them again after a deletion"),
        OPTION_TEXT("engine-library", &run.parquet.library, "FILE",
                    "path of libchdb.so, for Parquet (default: found as by serve)"),
        OPTION_SWITCH("dry-run", &run.dry_run, "show the contents and warnings, and store nothing"),
        OPTION_SWITCH("yes", &run.yes,
                      "import despite repeated rows, unknown zones, overlaps or webhooks"),
        CLIENT_OPTIONS(run.target),
        OPTION_SWITCH("json", &run.json, "print the totals as JSON"),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "PROJECT FILE...",
        .about =
            "Imports CSV files and the exports of PostHog, Segment, Mixpanel, Amplitude,\n"
            "Umami and Tallyman. FILE may be compressed, a ZIP archive, a folder, or - for\n"
            "standard input. Files are checked first. If the import would have to guess, it\n"
            "stores nothing, names the remedy and exits with 2. Running it again creates no\n"
            "duplicates. Invalid lines are reported and skipped, and make the exit status 4.\n"
            "`import list` shows a project's imports, and `import undo` deletes one's events.\n",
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
    return output_close(VERB, prepare_and_import(&run, &args));
}
