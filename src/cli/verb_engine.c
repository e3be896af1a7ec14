/* tallyman engine: checks the delivered events, and recovers events from a backup. */
#include "backup/server_reserve.h"
#include "cli/backup_location.h"
#include "cli/command.h"
#include "cli/help.h"
#include "cli/recover_project.h"
#include "cli/verbs.h"
#include "config/config.h"
#include "events/parts/inventory.h"
#include "store/queue/delivered.h"
#include "json/read.h"
#include "json/writer.h"

#define VERB      RECOVER_VERB
#define TIMEOUT_S 86400 /* the server reads all parts before it responds */

static bool has_lost_parts(struct slice report)
{
    return !slice_eq(api_text(report, "lost_parts"), SLICE("0"));
}

static bool has_losses(struct slice report)
{
    return has_lost_parts(report) || json_member(report, SLICE("losses"), &(struct slice){0});
}

static int insert_staged(const struct client_target *target, const struct recovery *recovery,
                         struct buf *report)
{
    struct buf body = {0};

    buf_put_char(&body, '{');
    jw_text(&body, "complete", buf_slice(&recovery->complete));
    buf_put_char(&body, '}');
    int code = api_post(target, "/api/v1/engine/recover", buf_slice(&body), report);
    buf_free(&body);
    if (code != EXIT_DONE) {
        return code;
    }
    output_printf("backup %llu of %s: ", (unsigned long long)recovery->about.number,
                  recovery->about.made_at);
    if (recovery->parts == 0) {
        output_printf("it has none of the parts that were still missing\n");
    } else {
        output_printf("recovered %llu part%s\n", (unsigned long long)recovery->parts,
                      recovery->parts == 1 ? "" : "s");
    }
    return EXIT_DONE;
}

/* Recovers each project's days that lack events. The last check decides whether that was enough. */
static int recover_days(const struct recover_options *o, const char *data, struct buf *report)
{
    struct slice losses = SLICE("[]"), loss;
    char project[PROJECT_NAME_MAX + 1], from[40], until[40];
    struct recover_options one = *o;
    bool failed = false;

    one.project = project;
    one.from = from;
    one.until = until;
    one.yes = true;
    (void)json_member(buf_slice(report), SLICE("losses"), &losses);
    for (struct json_iter it = json_iter_array(losses); json_next_element(&it, &loss);) {
        struct recovery recovery = {.data = data, .engine_data = data, .lock = -1};

        if (json_member_text(loss, SLICE("project"), project, sizeof project) &&
            json_member_text(loss, SLICE("from"), from, sizeof from) &&
            json_member_text(loss, SLICE("until"), until, sizeof until)) {
            failed |= recover_project(&one, &recovery) == EXIT_FAILED;
            recovery_end(&recovery);
        }
    }
    return failed ? EXIT_FAILED : api_post(&o->server, "/api/v1/engine/check", SLICE("{}"), report);
}

static int recover_lost(const struct recover_options *o, struct recovery *recovery,
                        struct buf *report)
{
    int code = api_post(&o->server, "/api/v1/engine/check", SLICE("{}"), report);

    if (code != EXIT_DONE) {
        return code;
    }
    if (!has_losses(buf_slice(report))) {
        output_printf("no events are missing; nothing was changed\n");
        output_error(VERB, "to get back events that a command deleted, add --project ID");
        return EXIT_DONE;
    }
    if (has_lost_parts(buf_slice(report))) {
        code = recover_stage(o, recovery);
        code = code != EXIT_DONE ? code : insert_staged(&o->server, recovery, report);
    } else {
        code = recover_days(o, recovery->data, report);
    }
    if (code != EXIT_DONE) {
        return code;
    }
    if (has_losses(buf_slice(report))) {
        output_error(VERB,
                     "events may still be missing, such as those delivered after this backup. "
                     "Try another one, or run `tallyman engine accept-loss`");
        return EXIT_VIOLATION;
    }
    output_printf("no events are missing; make a new backup now\n");
    return EXIT_DONE;
}

static int recover(const struct recover_options *o)
{
    const char *data = o->server.data != NULL ? o->server.data : config_default_data();
    struct recovery recovery = {.data = data, .engine_data = data, .lock = -1};
    struct buf report = {0};

    if (o->project == NULL && (o->into != NULL || o->from != NULL || o->until != NULL)) {
        output_error(VERB, "--into, --from and --until need --project");
        return EXIT_USAGE;
    }
    server_reserve_request(data, &o->server);
    int code =
        o->project != NULL ? recover_project(o, &recovery) : recover_lost(o, &recovery, &report);
    buf_free(&report);
    recovery_end(&recovery);
    return code;
}

int verb_engine(int argc, char **argv)
{
    struct recover_options o = {.server = {.verb = VERB, .timeout_s = TIMEOUT_S},
                                .bucket.retry_s = OFFSITE_RETRY_S};
    const struct arg_option options[] = {
        CLIENT_OPTION_DATA(o.server),
        OPTION_TEXT("token-file", &o.server.token_file, "FILE",
                    "file with the token, if the socket requires it (else TALLYMAN_TOKEN)"),
        OPTION_U64("number", &o.number, "N", 1, UINT32_MAX,
                   "read backup N instead of the latest; restore --list shows them"),
        OPTION_TEXT("project", &o.project, "ID", "recover this project's deleted events"),
        OPTION_TEXT("into", &o.into, "ID", "put them into this project, such as a new one"),
        OPTION_TEXT("from", &o.from, "TIME", "only those received from this UTC date or time on"),
        OPTION_TEXT("until", &o.until, "TIME", "only those received before this one"),
        OPTION_SWITCH("yes", &o.yes, "do not ask for confirmation after the count"),
        OFFSITE_OPTIONS(o.bucket),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "BACKUP",
        .about = "Copies events back from a backup while the server runs: those that ClickHouse\n"
                 "has lost or, with --project, those that a retention or a project's deletion\n"
                 "removed. Newer events stay. Erased, deleted and corrected events do not return.\n"
                 "BACKUP is a directory or s3://BUCKET/PREFIX.\n"
                 "Exits with 3 if lost events may still be missing, or if the backup is damaged.\n"
                 "Exits with 4 if the project still lacks events that were queued in the backup.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    int code = EXIT_USAGE;

    if (argc >= 2 && argv[1][0] == '-' && args_ask_for_help(argc, argv)) {
        help_print_subcommands("engine");
        return EXIT_DONE;
    }
    if (argc < 2 || strcmp(argv[1], "recover") != 0) {
        return command_main(argc, argv);
    }
    if (!args_begin(&verb, argc - 1, argv + 1, &args, &code)) {
        return code;
    }
    o.dir = args.operand[0];
    return backup_location_parse(VERB, o.dir, &o.bucket) ? output_close(VERB, recover(&o))
                                                         : EXIT_USAGE;
}

static int run_and_judge(struct command *c)
{
    struct client_answer response;

    c->target.timeout_s = c->target.timeout_s == CLIENT_TIMEOUT_S ? TIMEOUT_S : c->target.timeout_s;
    int code = command_send(c, &response);
    if (code != EXIT_DONE) {
        return code;
    }
    code = command_print(c, buf_slice(&response.body));
    if (code == EXIT_DONE && has_losses(buf_slice(&response.body))) {
        code =
            command_fail(c, EXIT_VIOLATION, "events are missing or damaged. %s",
                         has_lost_parts(buf_slice(&response.body)) ? LOSS_REMEDY : MISSING_REMEDY);
    }
    client_answer_free(&response);
    return code;
}

const struct command_style engine_styles[] = {
    {"check-engine", .run = run_and_judge, .help = "Exits with 3 if events are lost.\n"},
    {"accept-engine-loss", .run = run_and_judge,
     .help = "The readable rows of damaged parts are kept, and their files are deleted.\n"},
    {0}};
