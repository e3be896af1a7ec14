/* tallyman engine: checks the embedded engine's data, and recovers lost events from a backup. */
#include "backup/offsite/offsite.h"
#include "backup/recover.h"
#include "cli/backup_location.h"
#include "cli/command.h"
#include "cli/help.h"
#include "cli/verbs.h"
#include "config/config.h"
#include "events/guard/inventory.h"
#include "json/writer.h"

#define VERB      "engine recover"
#define TIMEOUT_S 86400 /* the server reads all parts before it responds */

static bool has_losses(struct slice report)
{
    return !slice_eq(api_text(report, "lost_parts"), SLICE("0"));
}

static int post(const struct client_target *target, const char *path, struct slice body, bool *lost)
{
    const struct client_request request = {.path = path, .post = true, .body = body};
    struct client_answer response;
    int code = EXIT_FAILED;

    if (!api_call(target, &request, &response, &code)) {
        return code;
    }
    *lost = has_losses(buf_slice(&response.body));
    client_answer_free(&response);
    return EXIT_DONE;
}

static int insert_staged(const struct client_target *target, const struct recovery *recovery)
{
    struct buf body = {0};
    bool lost = true;

    buf_put_char(&body, '{');
    jw_text(&body, "complete", buf_slice(&recovery->complete));
    buf_put_char(&body, '}');
    int code = post(target, "/api/v1/engine/recover", buf_slice(&body), &lost);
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
    if (lost) {
        output_error(VERB,
                     "events may still be missing, such as those delivered after this backup. "
                     "Try another one, or run `tallyman engine accept-loss`");
        return EXIT_VIOLATION;
    }
    output_printf("no events are missing; make a new backup now\n");
    return EXIT_DONE;
}

static int stage_from_bucket(struct recovery *recovery, const char *data,
                             const struct offsite_target *bucket, uint64_t number, struct err *e)
{
    struct offsite_fetch fetched;
    int r = offsite_fetch_engine(&fetched, bucket, number, data, e);

    *recovery = (struct recovery){.lock = -1};
    r = r != 0 ? r : recovery_stage(recovery, data, fetched.dir, 0, e);
    recovery->about.number = fetched.number;
    offsite_fetch_end(&fetched);
    return r;
}

static int recover(const struct client_target *target, const char *dir,
                   const struct offsite_target *bucket, uint64_t number)
{
    const char *data = target->data != NULL ? target->data : config_default_data();
    struct recovery recovery;
    struct err e = {0};
    bool lost = false;
    int code = post(target, "/api/v1/engine/check", SLICE("{}"), &lost);

    if (code != EXIT_DONE) {
        return code;
    }
    if (!lost) {
        output_printf("no events are missing; nothing was changed\n");
        return EXIT_DONE;
    }
    int r = bucket->url != NULL ? stage_from_bucket(&recovery, data, bucket, number, &e)
                                : recovery_stage(&recovery, data, dir, number, &e);
    if (r != 0) {
        output_error(VERB, "%s", e.text);
    }
    code = r == 0             ? insert_staged(target, &recovery)
           : r == ERR_CORRUPT ? EXIT_VIOLATION
                              : EXIT_FAILED;
    recovery_end(&recovery);
    return code;
}

int verb_engine(int argc, char **argv)
{
    uint64_t number = 0;
    struct client_target target = {.verb = VERB, .timeout_s = TIMEOUT_S};
    struct offsite_target bucket = {.retry_s = OFFSITE_RETRY_S};
    const struct arg_option options[] = {
        CLIENT_OPTION_DATA(target),
        OPTION_TEXT("token-file", &target.token_file, "FILE",
                    "file with the token, if the socket requires it (else TALLYMAN_TOKEN)"),
        OPTION_U64("number", &number, "N", 1, UINT32_MAX,
                   "read backup N instead of the latest; verify --backup lists them"),
        OFFSITE_OPTIONS(bucket),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "BACKUP",
        .about =
            "Copies the events that the embedded engine has lost from a backup, while the\n"
            "server runs. Newer events stay. Erased events and deleted projects do not return.\n"
            "BACKUP is a directory or s3://BUCKET/PREFIX.\n"
            "Exits with 3 if events may still be missing, or if the backup is damaged.\n",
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
    return backup_location_parse(VERB, args.operand[0], &bucket)
               ? output_close(VERB, recover(&target, args.operand[0], &bucket, number))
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
        code = command_fail(c, EXIT_VIOLATION, "events are missing or damaged. " LOSS_REMEDY);
    }
    client_answer_free(&response);
    return code;
}

const struct command_style engine_styles[] = {
    {"check-engine", .run = run_and_judge, .help = "Exits with 3 if events are lost.\n"},
    {"accept-engine-loss", .run = run_and_judge,
     .help = "The readable rows of damaged parts are kept, and their files are deleted.\n"},
    {0}};
