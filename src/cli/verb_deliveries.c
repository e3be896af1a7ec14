/* tallyman deliveries, packages and park: what became of accepted artifacts, page by page.
 *
 * deliveries lists one line an artifact, or JSON as the server has it. packages prints JSON lines,
 * first of all packages and then of their deliveries, for programs: members that are not known are
 * left out. Both read pages, so that memory is bounded; what happens meanwhile may show or not. A
 * page may be empty with more behind it. */
#include "cli/command.h"
#include "cli/deliveries.h"
#include "cli/verbs.h"
#include "json/write.h"

int deliveries_each(const struct deliveries_list *l, api_row_fn *row, void *ctx)
{
    const struct command_style style = {.print_row = row};
    struct command c = {operation_find("list-deliveries"), &style, *l->target, .row_ctx = ctx};

    *command_value(&c, "project") = l->project;
    *command_value(&c, "state") = l->state;
    return command_run(&c);
}

/* ---- deliveries ---- */

/* The file's name, or how many a package has. */
static void print_what(struct slice item)
{
    struct slice package, members;

    if (api_text(item, "filename").len == 0 && json_member(item, SLICE("package"), &package) &&
        json_member(package, SLICE("members"), &members)) {
        api_print(package, "{member_count} files in one");
    } else {
        api_print_member(item, "filename");
    }
}

/* `dated` is the item or member whose time of acceptance is printed, or is empty. */
static void end_line(struct slice item, struct slice dated)
{
    if (json_member(item, SLICE("next_attempt_at"), &(struct slice){0})) {
        api_print(item, "  next at {next_attempt_at}");
    }
    if (dated.len > 0 && api_text(dated, "accepted_at").len > 0) {
        api_print(dated, "  accepted at {accepted_at}");
    }
    output_put(SLICE("\n"));
}

/* Prints a line for each file of a merged package that --name found. Returns whether there is
 * one. */
static bool print_found_members(struct slice item)
{
    struct slice package = api_text(item, "package");
    struct json_iter members = json_iter_array(api_text(package, "members"));
    bool found = false;

    for (struct slice member; json_next_element(&members, &member);) {
        if (api_text(member, "filename").len > 0) {
            found = true;
            api_print_member(member, "object_id");
            api_print(item, "  {project}  {state}  ");
            api_print(member, "{size} bytes  {filename}");
            end_line(item, member);
        }
    }
    return found;
}

static void print_row(struct slice item, bool with_acceptance)
{
    static const char *const reasons[] = {"error", "way_out", "purge_error"};
    struct slice value;

    if (!print_found_members(item)) {
        api_print(item, "{object_id}  {project}  {state}  {size_bytes} bytes  ");
        print_what(item);
        end_line(item, with_acceptance ? item : (struct slice){});
    }
    for (size_t i = 0; i < sizeof reasons / sizeof *reasons; i++) {
        if (json_member(item, slice_cstr(reasons[i]), &value)) {
            output_put(SLICE("    "));
            api_print_member(item, reasons[i]);
            output_put(SLICE("\n"));
        }
    }
}

void deliveries_print_row(void *, struct slice item)
{
    print_row(item, false);
}

static void print_dated_row(void *, struct slice item)
{
    print_row(item, true);
}

const struct command_style deliveries_styles[] = {{"list-deliveries", .print_row = print_dated_row},
                                                  {0}};

/* ---- packages ---- */

/* Copies the members that are there, as they are. */
static void put_members(struct buf *b, struct slice from, const char *const names[], size_t count)
{
    struct slice value;

    for (size_t i = 0; i < count; i++) {
        if (json_member(from, slice_cstr(names[i]), &value)) {
            json_put_name(b, names[i]);
            buf_put_slice(b, value);
        }
    }
}

#define PUT_MEMBERS(b, from, names) put_members(b, from, names, sizeof(names) / sizeof *(names))

static void print_line(struct buf *b)
{
    output_put(b->failed ? SLICE("") : buf_slice(b));
    buf_free(b);
}

static void print_package(void *ctx, struct slice item)
{
    static const char *const first[] = {"package_id", "project"};
    static const char *const own[] = {
        "packager",       "manifest_filename", "state",       "member_count",
        "build_attempts", "next_build_at",     "build_error", "created_at",
        "updated_at",     "sealed_at",         "members"};
    static const char *const rest[] = {"filename",    "object_id",   "size_bytes", "checksum",
                                       "purge_after", "purge_error", "purged_at"};
    struct slice package;
    struct buf b = {0};
    bool *failed = ctx;

    if (!json_member(item, SLICE("package"), &package)) {
        *failed = true;
        return;
    }
    buf_put_cstr(&b, "{\"type\":\"package\",\"package\":{");
    PUT_MEMBERS(&b, item, first);
    PUT_MEMBERS(&b, package, own);
    PUT_MEMBERS(&b, item, rest);
    buf_put_cstr(&b, "}}\n");
    *failed = *failed || b.failed;
    print_line(&b);
}

/* identifier and files are what the destination knows it as. */
static void print_delivery(void *ctx, struct slice item)
{
    static const char *const members[] = {"package_id",      "state",      "attempts",
                                          "next_attempt_at", "way_out",    "late",
                                          "files",           "updated_at", "sent_at"};
    static const struct {
        const char *from, *name;
    } renamed[] = {{"sink", "sink_id"},
                   {"error", "last_error"},
                   {"identifier", "remote_id"},
                   {"verified_at", "delivered_at"}};
    struct slice value;
    struct buf b = {0};
    bool *failed = ctx;

    if (!json_member(item, SLICE("sink"), &value)) { /* not sealed: there is none yet */
        return;
    }
    buf_put_cstr(&b, "{\"type\":\"delivery\",\"delivery\":{");
    PUT_MEMBERS(&b, item, members);
    for (size_t i = 0; i < sizeof renamed / sizeof *renamed; i++) {
        if (json_member(item, slice_cstr(renamed[i].from), &value)) {
            json_put_name(&b, renamed[i].name);
            buf_put_slice(&b, value);
        }
    }
    buf_put_cstr(&b, "}}\n");
    *failed = *failed || b.failed;
    print_line(&b);
}

int verb_packages(int argc, char **argv)
{
    struct client_target target = {
        .verb = "packages", .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S};
    struct deliveries_list l = {.target = &target};
    bool failed = false;
    const struct arg_option options[] = {
        OPTION_TEXT("project", &l.project, "ID", "only this project"),
        CLIENT_OPTIONS(target),
    };
    const struct arg_verb verb = {.name = "packages",
                                  .operands = "[PROJECT]",
                                  .about = "Prints JSON lines: first {\"type\":\"package\",...} "
                                           "for all packages, then {\"type\":\"delivery\",...}\n"
                                           "for all deliveries.\n",
                                  ARG_OPTIONS(options),
                                  .operands_max = 1};
    struct args args;
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    command_take_project(&args, 0, &l.project);
    if (args.operand_count > 0) {
        output_error("packages", "unexpected argument \"%.60s\"", args.operand[0]);
        return EXIT_USAGE;
    }
    code = deliveries_each(&l, print_package, &failed);
    if (code == EXIT_DONE) {
        code = deliveries_each(&l, print_delivery, &failed);
    }
    if (code == EXIT_DONE && failed) {
        output_error("packages", "out of memory, or an unexpected server response");
        code = EXIT_FAILED;
    }
    return output_close("packages", code);
}
