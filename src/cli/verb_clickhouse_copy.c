/* tallyman clickhouse copy: reads the running server's engine through its socket and writes to an
 * external ClickHouse. It records the table's identity, so the server later accepts no other. */
#include <stdio.h>

#include "backup/backup.h"
#include "cli/command.h"
#include "cli/verbs.h"
#include "cluster/membership.h"
#include "config/config.h"
#include "events/clickhouse/clickhouse_copy.h"
#include "events/clickhouse/shards.h"
#include "os/file.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/paused.h"
#include "json/read.h"

#define VERB                "clickhouse copy"
#define BATCH_BYTES_DEFAULT (32u << 20)
#define BATCH_BYTES_MAX     (64u << 20)
#define REASON(more)        SLICE("{\"reason\":\"" PAUSED_AFTER_COPY more "\"}")
#define ENGINE_POLL_MS      250
#define ENGINE_WAIT_S       60

struct copy_command {
    struct client_target server;
    uint64_t batch_bytes;
    bool final, differs;
    long long rows, sent_rows;
};

static void print_month(void *ctx, const struct copy_month *m)
{
    struct copy_command *c = ctx;

    c->rows += m->source_rows;
    c->sent_rows += m->sent_rows;
    c->differs |= m->differs;
    if (m->differs) {
        output_error(VERB, "%lld %s differs: %lld rows in the engine, %lld at the destination",
                     (long long)m->month, m->project, (long long)m->source_rows,
                     (long long)m->destination_rows);
    } else if (m->source_rows != 0) {
        output_printf("%lld %s: %lld rows match, %lld sent\n", (long long)m->month, m->project,
                      (long long)m->source_rows, (long long)m->sent_rows);
        (void)output_flush();
    }
}

/* An insert that began before the pause could otherwise reach the engine after the comparison. */
static int stop_deliveries(const struct copy_command *c, struct paused *paused)
{
    int code =
        api_post(&c->server, "/api/v1/sinks/pause", REASON("; the copy is unfinished"), NULL);

    if (code != EXIT_DONE) {
        return code;
    }
    paused_read(c->server.data, paused);
    output_printf("Deliveries are paused until you run tallyman sinks resume.\n");
    (void)output_flush();
    return api_post(&c->server, "/api/v1/sinks/wait", SLICE("{}"), NULL);
}

/* Asks the server whether its engine is starting. If not, it prints why the engine is unusable. */
static bool engine_is_starting(const struct copy_command *c, int *code)
{
    const struct client_request request = {.path = "/api/v1/status", .repeatable = true};
    struct client_answer response;
    struct slice engine = {0};

    if (!api_call(&c->server, &request, &response, code)) {
        output_error(VERB, "the server must be running on its embedded engine");
        return false;
    }
    (void)json_member(buf_slice(&response.body), SLICE("engine"), &engine);
    struct slice state = api_text(engine, "state"), detail = api_text(engine, "detail");
    bool starting = slice_eq(state, SLICE("starting")) || slice_eq(state, SLICE("running"));

    if (!starting) {
        output_error(VERB, "the server's embedded engine is %.*s%s%.*s", (int)state.len, state.ptr,
                     detail.len > 0 ? ": " : "", (int)detail.len, detail.ptr);
    }
    client_answer_free(&response);
    return starting;
}

/* The engine opens its socket some time after the server does. */
static bool wait_for_engine(const struct copy_command *c, const struct clickhouse_options *engine,
                            int *code)
{
    uint64_t deadline_ns = os_clock_mono_ns() + ENGINE_WAIT_S * UINT64_C(1000000000);
    struct sink_result result;
    struct err e = {0};

    for (bool first = true; clickhouse_copy_prepare(engine, &result, &e) != 0; first = false) {
        if (!engine_is_starting(c, code)) {
            return false;
        }
        if (os_clock_mono_ns() > deadline_ns) {
            output_error(VERB, "the embedded engine is not ready; see `tallyman status`: %s",
                         e.text);
            return false;
        }
        if (first) {
            output_error(VERB, "waiting for the embedded engine: %s", e.text);
        }
        (void)os_poll(NULL, 0, ENGINE_POLL_MS);
    }
    return true;
}

static int conclude(const struct copy_command *c, const struct paused *before)
{
    struct paused now;

    if (!c->final) {
        output_printf("Sent %lld of %lld rows. Before you switch, run this again with --final.\n%s",
                      c->sent_rows, c->rows,
                      c->differs ? "Deliveries during the copy can cause differences.\n" : "");
        return EXIT_DONE;
    }
    paused_read(c->server.data, &now);
    if (!now.on || now.since_ms != before->since_ms) {
        output_error(VERB, "deliveries were resumed or paused again meanwhile; run this again");
        return EXIT_FAILED;
    }
    if (c->differs) {
        output_error(VERB, "the tables differ, so do not switch. The copy never removes rows or "
                           "higher revisions from the destination");
        return EXIT_VIOLATION;
    }
    int code = api_post(&c->server, "/api/v1/sinks/pause", REASON(""), NULL);
    if (code != EXIT_DONE) {
        return code;
    }
    output_printf("Sent %lld of %lld rows, and all match. Restart the server with these ClickHouse "
                  "settings, and only then resume deliveries.\n",
                  c->sent_rows, c->rows);
    return EXIT_DONE;
}

static int copy(struct copy_command *c, const struct config *config)
{
    static struct shards shards;
    char socket[4200], count[16];
    struct copy_options options = {
        .source = {.url = "http://engine", .unix_socket = socket, .user = "", .embedded = true},
        .destination = {.data = config->data,
                        .url = config->clickhouse_url,
                        .database = config->clickhouse_database,
                        .user = config->clickhouse_user,
                        .password = buf_slice(&config->clickhouse_password)},
        .batch_bytes = c->batch_bytes,
        .report = print_month,
        .ctx = c};
    struct sink_result prepared;
    struct paused paused = {0};
    struct err e = {0};
    int code = EXIT_FAILED;

    if (backup_exists(config->data, MEMBERSHIP_FILE, NULL) == 1) {
        output_error(VERB, "a node of a cluster runs no embedded engine; copy the events before "
                           "`tallyman cluster adopt`, or after `tallyman cluster leave`");
        return EXIT_FAILED;
    }
    (void)snprintf(socket, sizeof socket, "%s/engine/engine.sock", config->data);
    os_create_files_as_owner_of(config->data);
    if (!wait_for_engine(c, &options.source, &code)) {
        return code;
    }
    options.destination.layout = clickhouse_copy_layout(&options.source);
    shards_init(&shards, &options.destination, config->shard_urls, config->shard_count,
                config->clickhouse_cluster);
    if (clickhouse_copy_prepare(&options.destination, &prepared, &e) != 0) {
        output_error(VERB, "the destination: %s", e.text);
        return EXIT_FAILED;
    }
    if (prepared.text[0] != '\0') {
        output_error(VERB, "%s", prepared.text);
    }
    if (c->final && (code = stop_deliveries(c, &paused)) != EXIT_DONE) {
        return code;
    }
    /* The server will send the events that are still queued to the same homes. */
    (void)snprintf(count, sizeof count, "%u\n", config->shard_count);
    int r = config->shard_count > 1
                ? os_replace_in(config->data, COPIED_FILE, slice_cstr(count), &e)
                : os_remove_in(config->data, COPIED_FILE, &e);
    if (r != 0 || clickhouse_copy(&options, &e) != 0) {
        output_error(VERB, "%s. Run this again to resume the copy", e.text);
        return EXIT_FAILED;
    }
    return conclude(c, &paused);
}

int verb_clickhouse_copy(int argc, char **argv)
{
    struct copy_command c = {
        .server = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = CLIENT_RETRY_S},
        .batch_bytes = BATCH_BYTES_DEFAULT};
    const char *flags[CONFIG_KEY_COUNT] = {0};
    const struct arg_option options[] = {
        CLIENT_OPTION_DATA(c.server),
        OPTION_TEXT("clickhouse-url", &flags[CONFIG_CLICKHOUSE_URL], "URL",
                    "the destination's HTTP endpoint (this or --clickhouse-shards)"),
        SETTING_OPTION(flags, CONFIG_CLICKHOUSE_SHARDS, "URLS"),
        SETTING_OPTION(flags, CONFIG_CLICKHOUSE_CLUSTER, "NAME"),
        SETTING_OPTION(flags, CONFIG_CLICKHOUSE_USER, "NAME"),
        SETTING_OPTION(flags, CONFIG_CLICKHOUSE_PASSWORD_FILE, "FILE"),
        SETTING_OPTION(flags, CONFIG_CLICKHOUSE_DATABASE, "NAME"),
        OPTION_SWITCH("final", &c.final,
                      "pause deliveries first, and exit with 3 if the tables differ"),
        OPTION_U64("batch-bytes", &c.batch_bytes, "N", 1, BATCH_BYTES_MAX,
                   "approximate bytes per insert (default 33554432)"),
        OPTION_TEXT("token-file", &c.server.token_file, "FILE",
                    "token or key, if the socket requires one (else TALLYMAN_TOKEN)"),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "",
        .about =
            "Copies the embedded engine's events to an external ClickHouse and compares them.\n"
            "The server must be running. A repeated run sends only the batches that differ.\n",
        ARG_OPTIONS(options)};
    struct args args;
    struct config config;
    struct err e = {0};
    int code;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    c.server.data = c.server.data != NULL ? c.server.data : config_default_data();
    flags[CONFIG_DATA] = c.server.data;
    flags[CONFIG_COLD_URL] = ""; /* the source may have one, but it excludes clickhouse_url */
    int r = config_load(&config, flags, NULL, &e);
    if (r != 0 || config.clickhouse_url[0] == '\0') {
        output_error(VERB, "%s", r != 0 ? e.text : "--clickhouse-url is missing");
        code = EXIT_USAGE;
    } else {
        code = copy(&c, &config);
    }
    config_free(&config);
    return output_close(VERB, code);
}
