/* tallyman project: projects. `create ID` makes one and prints its capture token, with --directory
 * or --credentials-file one that takes artifacts too; `set ID` changes how those are delivered;
 * `list` shows all, `show ID` one with its keys and the state of its delivery. */
#include <string.h>

#include "cli/command.h"
#include "cli/project_settings.h"
#include "cli/status_summary.h"
#include "os/os.h"
#include "term/pause.h"

#define NAME_WIDTH            35 /* delivery.oldest_pending_received_at */
#define DELETE_WAIT_S         60
#define DELETE_FAILING_WAIT_S 10
#define DELETE_POLL_MS        250

static struct arg_texts metadata;
static const struct arg_option options[] = {
    {"metadata", ARG_TEXTS, &metadata, "NAME=TEMPLATE",
     .help = "Metadata of the Archive item or S3 object; may be repeated",
     .group = COMMAND_FILE_OPTIONS},
    {0}};

static uint64_t wait_s = UINT64_MAX; /* not given */
static const struct arg_option delete_options[] = {
    OPTION_SECONDS("wait", &wait_s, "SECONDS", 0, UINT32_MAX,
                   "Wait this long, and exit with 1 if the deletion is still pending (default 60, "
                   "or 10 if a step is failing)"),
    {0}};

static void print_capture_settings(struct slice project, int width)
{
    if (api_text(project, "cookieless").len > 0) {
        bool utc = slice_eq(api_text(project, "cookieless_day"), SLICE("utc"));

        output_printf("%-*s on, by %s\n", width, "cookieless",
                      utc ? "UTC day" : "the visitor's day");
    }
    if (api_text(project, "enrich").len > 0) {
        output_printf("%-*s on\n", width, "enrich");
    }
    if (api_text(project, "exclude").len > 0) {
        output_printf("%-*s ", width, "exclude");
        api_print(project, "{exclude}\n");
    }
    if (api_text(project, "timezone").len > 0) {
        output_printf("%-*s ", width, "timezone");
        api_print(project, "{timezone}\n");
    }
    if (api_text(project, "page_groups").len > 0) {
        output_printf("%-*s ", width, "page_groups");
        api_print(project, "{page_groups}\n");
    }
}

/* A line of it, where there is one. */
static void print_destination(const char *name, struct slice project)
{
    struct buf b = {0};
    project_settings_put_short(&b, project);
    if (b.len > 0) {
        output_printf("%s%.*s\n", name, (int)b.len, b.ptr);
    }
    buf_free(&b);
}

static bool print_created(struct slice project)
{
    api_print(project, "project {id}\ncapture token {capture_token}\n");
    print_capture_settings(project, 0);
    print_destination("artifacts ", project);
    return true;
}

static void print_retention_effect(struct slice project)
{
    struct slice effect;

    if (!json_member(project, SLICE("retention_effect"), &effect)) {
        return;
    }
    api_print(effect, "local copies of delivered files to delete, each after a check of the "
                      "destination:\n  now    {files_now} ({bytes_now} bytes)\n"
                      "  later  {files_later} ({bytes_later} bytes)\n");
    if (!slice_eq(api_text(effect, "complete"), SLICE("true"))) {
        output_put(SLICE("  there may be more: not all files could be counted\n"));
    }
}

static void print_destination_effect(struct slice project)
{
    struct slice effect;

    if (!json_member(project, SLICE("destination_effect"), &effect)) {
        return;
    }
    api_print(effect, "waiting files that go to this destination: {files_following}\n"
                      "delivered files that stay where they are: {files_staying}\n");
    if (!slice_eq(api_text(effect, "files_staying"), SLICE("0"))) {
        output_put(SLICE("  move them yourself, or see docs/guides/file-delivery.md"
                         "#change-the-destination\n"));
    }
}

static bool print_changed(struct slice project)
{
    api_print(project, "project {id}\n");
    print_capture_settings(project, 0);
    print_destination("artifacts ", project);
    project_settings_print(project, 26); /* artifacts.credentials_file */
    print_retention_effect(project);
    print_destination_effect(project);
    if (api_text(project, "dry_run").len > 0) {
        output_put(SLICE("dry run: nothing was changed\n"));
    }
    return true;
}

static bool list_table(struct slice body)
{
    struct slice rows;
    struct slice item;
    struct table t;
    if (!json_member(body, SLICE("projects"), &rows)) {
        return false;
    }
    table_begin(&t, 5);
    table_cell(&t, SLICE("PROJECT"));
    table_cell(&t, SLICE("NAME"));
    table_cell(&t, SLICE("CREATED"));
    table_cell(&t, SLICE("CAPTURE TOKEN"));
    table_cell(&t, SLICE("ARTIFACTS"));
    struct json_iter it = json_iter_array(rows);
    while (json_next_element(&it, &item)) {
        table_cell_member(&t, item, "id");
        table_cell_member(&t, item, "name");
        table_cell_member(&t, item, "created_at");
        table_cell_member(&t, item, "capture_token");
        struct buf destination = {0};
        project_settings_put_short(&destination, item);
        table_cell(&t, buf_slice(&destination));
        t.text.failed = t.text.failed || destination.failed;
        buf_free(&destination);
    }
    return table_end(&t) && !it.bad;
}

static bool show_one(struct slice body)
{
    static const char *const fields[] = {"id", "name", "created_at", "capture_token"};
    struct slice delivery;
    struct slice keys;
    struct slice name;
    struct slice value;
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        output_printf("%-*s ", NAME_WIDTH, fields[i]);
        api_print_member(body, fields[i]);
        output_put(SLICE("\n"));
    }
    struct buf destination = {0};
    project_settings_put_short(&destination, body);
    output_printf("%-*s %.*s\n", NAME_WIDTH, "artifacts", (int)destination.len,
                  destination.len > 0 ? destination.ptr : "");
    buf_free(&destination);
    project_settings_print(body, NAME_WIDTH);
    print_capture_settings(body, NAME_WIDTH);
    if (!json_member(body, SLICE("keys"), &keys)) {
        return false;
    }
    if (json_member(body, SLICE("delivery"), &delivery)) {
        struct json_iter it = json_iter_object(delivery);
        while (json_next_member(&it, &name, &value)) {
            struct slice inner;
            value = json_string_raw(value, &inner) ? inner : value;
            output_printf("delivery.%-*.*s %.*s\n", NAME_WIDTH - 9, (int)name.len, name.ptr,
                          (int)value.len, value.ptr);
        }
    }
    output_put(SLICE("\n"));
    bool printed = command_print_table(
        FIELDS({"id", .column = "KEY"}, {.name = "kind"}, {.name = "name"}, {.name = "scopes"},
               {.name = "token"}, {"revoked_at", .column = "REVOKED"}),
        keys);
    if (json_member(body, SLICE("problems"), &value)) {
        (void)status_report_problems("project", value, false);
    }
    return printed;
}

static bool changes_anything(struct command *c)
{
    size_t given = 0;

    for (size_t i = 0; i < COMMAND_INPUTS_MAX; i++) {
        given += c->values[i] != NULL ? 1 : 0;
    }
    return given > (command_has(c, "dry_run") ? 2u : 1u); /* the project is always given */
}

static int save(struct command *c)
{
    struct client_answer response;
    int code = command_send(c, &response);

    if (code == EXIT_DONE) {
        code = command_print(c, buf_slice(&response.body));
        project_settings_check_keys(c, buf_slice(&response.body));
    }
    client_answer_free(&response);
    return code;
}

static int run_save(struct command *c)
{
    struct buf json = {0};
    const char *mistake = project_settings_complete(c, &metadata, &json);

    if (mistake == NULL && c->op->method == HTTP_PATCH && !changes_anything(c)) {
        mistake = "set needs a setting to change: see --help";
    }
    int code = json.failed       ? command_fail(c, EXIT_FAILED, "out of memory")
               : mistake != NULL ? command_fail(c, EXIT_USAGE, "%s", mistake)
                                 : save(c);
    buf_free(&json);
    return code;
}

static void explain_line(struct slice object, const char *before, const char *const names[3],
                         const char *after)
{
    struct buf line = {0};
    struct slice value;

    for (int i = 0; i < 3 && names[i] != NULL; i++) {
        buf_put_cstr(&line, i == 0 ? "" : "/");
        if (json_member(object, slice_cstr(names[i]), &value)) {
            api_put_shown(&line, value);
        }
    }
    output_error("project", "%s %.*s%s", before, (int)line.len, line.len > 0 ? line.ptr : "",
                 after);
    buf_free(&line);
}

static void explain_files(struct slice preview, bool discards)
{
    struct slice files = api_text(preview, "files"), local = api_text(preview, "local_files");
    struct slice bytes = api_text(preview, "local_bytes"), kept = api_text(preview, "kept_files");
    struct slice given_up = api_text(preview, "given_up_files");
    struct slice given_up_bytes = api_text(preview, "given_up_bytes");

    output_error("project",
                 "deletes the names and metadata of its files (%.*s), and their local copies "
                 "(%.*s, with %.*s bytes) %s a check of the destination",
                 (int)files.len, files.ptr, (int)local.len, local.ptr, (int)bytes.len, bytes.ptr,
                 discards ? "WITHOUT" : "after");
    if (kept.len > 0 && !slice_eq(kept, SLICE("0"))) {
        output_error("project",
                     "%s the local copies that the destination has failed to confirm (%.*s), "
                     "which may be the only copies",
                     discards ? "deletes" : "keeps", (int)kept.len, kept.ptr);
    }
    if (given_up.len > 0 && !slice_eq(given_up, SLICE("0"))) {
        output_error("project",
                     "deletes the given-up files that were never delivered (%.*s, with %.*s "
                     "bytes), which may be the only copies",
                     (int)given_up.len, given_up.ptr, (int)given_up_bytes.len, given_up_bytes.ptr);
    }
    output_error("project", "leaves its files at their destination, and their receipts");
}

/* Like api_call, but reports no failure. */
static bool call_quietly(const struct client_target *target, const struct client_request *request,
                         struct client_answer *response)
{
    struct client *client = NULL;
    struct err e = {0};
    bool ok = client_open(&client, target, &e) == 0 &&
              client_do(client, request, response, &e) == 0 && response->status == 200;

    client_close(client);
    return ok;
}

/* Names the destinations. A failure is reported only to an operator who has yet to confirm. */
static int explain_delete(struct command *c, bool confirmed)
{
    struct client_target target = c->target;
    struct client_answer response = {0};
    struct slice list, item;
    struct buf path = {0};
    int code;

    target.retry_s = 0;
    api_put_path(&path, "/api/v1/projects/", slice_cstr(*command_value(c, "id")));
    buf_put(&path, "/deletion", sizeof "/deletion");
    const struct client_request request = {.path = path.ptr, .repeatable = true};
    if (!path.failed && (confirmed ? call_quietly(&target, &request, &response)
                                   : api_call(&target, &request, &response, &code))) {
        struct slice body = buf_slice(&response.body);

        if (api_text(body, "clickhouse_url").len > 0 && !command_has(c, "abandon_events")) {
            explain_line(body, "deletes its events and persons from ClickHouse at",
                         (const char *[3]){"clickhouse_url", "clickhouse_database"}, "");
        }
        if (api_text(body, "keeps_files").len > 0) {
            explain_files(body, command_has(c, "discard_kept"));
        }
        if (json_member(body, SLICE("exports"), &list) && !command_has(c, "abandon_exports")) {
            for (struct json_iter it = json_iter_array(list); json_next_element(&it, &item);) {
                bool waits = slice_eq(api_text(item, "needs_review"), SLICE("true")) &&
                             !command_has(c, "reviewed");

                explain_line(item, "deletes every object under",
                             (const char *[3]){"endpoint", "bucket", "prefix"},
                             waits ? " (restored from a backup; only with --reviewed)" : "");
                if (api_text(item, "unverified").len > 0) {
                    explain_line(item, "check afterwards that nothing is left under",
                                 (const char *[3]){"prefix"},
                                 " (it is skipped if the keys from the backup are rejected)");
                }
            }
            if (api_text(body, "restored").len > 0) {
                output_error(
                    "project",
                    "leaves the objects of any export that was created after the restored backup");
            }
        }
    }
    client_answer_free(&response);
    buf_free(&path);
    return EXIT_DONE;
}

static bool needs_review(const struct client_answer *response)
{
    return api_text(buf_slice(&response->body), "needs_review").len > 0;
}

static int report_pending(struct command *c, const struct client_answer *response)
{
    bool failing = api_text(buf_slice(&response->body), "last_error").len > 0;

    if (!c->json) {
        output_printf("project %s: deletion pending\n", *command_value(c, "id"));
    }
    (void)command_print(c, buf_slice(&response->body));
    if (needs_review(response)) {
        return command_fail(c, EXIT_FAILED,
                            "the project is hidden, but its clean-up waits for review");
    }
    output_error(
        "project",
        "the deletion is still pending: the project is hidden, but its data is not deleted "
        "yet. The server %s. To wait for the end, repeat the command with --wait SECONDS; until "
        "then, `tallyman status --all` lists it under queue.project_deletions",
        failing ? "retries until the cause in last_error is gone" : "continues with it");
    return EXIT_FAILED;
}

static uint64_t patience_s(const struct client_answer *response)
{
    bool failing = api_text(buf_slice(&response->body), "last_error").len > 0;

    return wait_s != UINT64_MAX ? wait_s : failing ? DELETE_FAILING_WAIT_S : DELETE_WAIT_S;
}

/* Waits for the clean-up, which continues on the server in any case. */
static int run_delete(struct command *c)
{
    uint64_t began_ns = os_clock_mono_ns();
    struct client_answer response;
    int code = command_send(c, &response);
    /* A response may still ask for the decision that the request has just made. */
    bool decides = command_has(c, "reviewed") || command_has(c, "abandon_events") ||
                   command_has(c, "abandon_exports");

    while (code == EXIT_DONE && response.status == 202 &&
           os_clock_mono_ns() - began_ns < patience_s(&response) * NS_PER_S &&
           (decides || !needs_review(&response))) {
        client_answer_free(&response);
        pause_ms(DELETE_POLL_MS);
        code = command_send(c, &response);
    }
    if (code == EXIT_DONE && response.status == 202) {
        code = report_pending(c, &response);
    } else if (code == EXIT_DONE && !c->json) {
        output_printf("project %s deleted\n", *command_value(c, "id"));
    }
    client_answer_free(&response);
    return code;
}

const struct command_style project_styles[] = {
    {"create-project", .options = options, .run = run_save, .print = print_created,
     .help = "A project's ID has 1 to 63 lower-case letters, digits, '_' and '-'.\n"},
    {"update-project", .options = options, .run = run_save, .print = print_changed,
     .help = "Changes apply to new files, and to undelivered ones after `tallyman park retry`.\n"
             "Files that are not yet sent follow a new sink, directory or bucket by themselves.\n"
             "A retention also applies to delivered files; --dry-run shows what it would delete.\n"
             "It is for files only; see `tallyman event-retention` for events.\n"
             "An empty value restores the default.\n"},
    {"delete-project", .options = delete_options, .run = run_delete, .explain = explain_delete,
     .help = "The project is hidden at once, and the server deletes its data in the background.\n"
             "Exit code 0 means that its events, persons, keys and local files are gone. Files\n"
             "stay at their destination. A local copy stays, and holds up the deletion, if the\n"
             "destination's copy is missing, has changed or cannot be checked. --discard-kept\n"
             "deletes such copies too. Until the deletion ends, `tallyman project set` can still\n"
             "change the project's settings for files.\n"},
    {"list-projects", .print = list_table, .ignores_other_options = true},
    {"get-project", .print = show_one, .ignores_other_options = true},
    {0}};
