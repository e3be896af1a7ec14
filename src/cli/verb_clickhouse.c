/* tallyman clickhouse: prints what an operator installs on an external ClickHouse. `ddl` needs no
 * server, because replicated tables must exist before the first start. */
#include "cli/command.h"
#include "cli/help.h"
#include "cli/verbs.h"
#include "events/clickhouse/clickhouse_ddl.h"
#include "events/clickhouse/database_name.h"
#include "events/schema/events_schema.h"

static bool print_and_free(struct buf *text)
{
    bool complete = !text->failed;

    if (complete) {
        output_put(buf_slice(text));
    }
    buf_free(text);
    return complete;
}

int verb_clickhouse(int argc, char **argv)
{
    const char *cluster = "", *database = EVENTS_DATABASE, *shards_cluster = "";
    uint64_t shard = 0;
    bool migrate = false;
    const struct arg_option options[] = {
        OPTION_TEXT("cluster", &cluster, "NAME", "the cluster, as in system.clusters"),
        OPTION_TEXT("database", &database, "NAME",
                    "the value of clickhouse_database (default " EVENTS_DATABASE ")"),
        OPTION_U64("shard", &shard, "N", 1, SHARDS_MAX, "which shard these replicas are"),
        OPTION_TEXT("clickhouse-cluster", &shards_cluster, "NAME",
                    "with --shard, the value of clickhouse_cluster"),
        OPTION_SWITCH("migrate", &migrate, "sort an existing events_v2 by time"),
    };
    const struct arg_verb verb = {
        .name = "clickhouse ddl",
        .operands = "",
        .about = "Prints the statements that create replicated tables and their views.\n"
                 "With --migrate, they sort events_v2 by time; leave out --cluster if it is not "
                 "replicated.\n"
                 "Add your own columns, TTL and settings to the CREATE TABLE, and pause deliveries "
                 "first.\n",
        ARG_OPTIONS(options)};
    struct args args;
    struct buf ddl = {0};
    int code;

    if (argc >= 2 && strcmp(argv[1], "copy") == 0) {
        return verb_clickhouse_copy(argc - 1, argv + 1);
    }
    if (argc >= 2 && argv[1][0] == '-' && args_ask_for_help(argc, argv)) {
        help_print_subcommands("clickhouse");
        return EXIT_DONE;
    }
    if (argc < 2 || strcmp(argv[1], "ddl") != 0) {
        return command_main(argc, argv);
    }
    if (!args_begin(&verb, argc - 1, argv + 1, &args, &code)) {
        return code;
    }
    bool lacks_cluster = cluster[0] == '\0' && (!migrate || shard != 0);
    if (lacks_cluster || !database_is_valid(database)) {
        output_error(verb.name,
                     lacks_cluster ? "--cluster is missing" : "--database " DATABASE_RULE);
        return EXIT_USAGE;
    }
    if (shard != 0 ? !shards_name_is_valid(shards_cluster) : shards_cluster[0] != '\0') {
        output_error(verb.name, "--shard goes with --clickhouse-cluster, which " CLUSTER_RULE);
        return EXIT_USAGE;
    }
    clickhouse_put_ddl(
        &ddl, &(struct ddl_options){database, cluster, (unsigned)shard, shards_cluster, migrate});
    if (!print_and_free(&ddl)) {
        output_error(verb.name, "out of memory");
        return EXIT_FAILED;
    }
    return output_close(verb.name, EXIT_DONE);
}

static bool print_readers(struct slice body)
{
    struct buf text = {0};

    json_unescape(api_text(body, "text"), &text);
    return print_and_free(&text);
}

const struct command_style clickhouse_styles[] = {
    {"get-clickhouse-readers", .print = print_readers}, {0}};
