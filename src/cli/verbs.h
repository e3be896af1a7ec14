/* verbs: the handwritten commands. The others come from the operation table (command.h).
 *
 * X(name, one line for the help). `int verb_NAME(int argc, char **argv)` gets argv[0] = its name
 * and returns the exit code: 0 done, 1 failed, 2 wrong usage or configuration, 3 `verify` found a
 * violation, 4 `backup` left something out (docs/OPERATING.md, section 2). */
#ifndef CLI_VERBS_H
#define CLI_VERBS_H

#define VERBS(X)                                                              \
    X(serve, "Run the server")                                                \
    X(setup, "Configure the server and a TLS proxy for a public address")     \
    X(deliver, "Deliver files to their destinations (started by serve)")      \
    X(relay, "Make the HTTP requests of pipelines (started by serve)")        \
    X(pipeline, "Manage pipelines; `pipeline keygen FILE` creates their key") \
    X(import, "Import events from CSV files or other services' exports")      \
    X(clickhouse, "Set up or move to an external ClickHouse")                 \
    X(append, "Append events from a file and print the receipts")             \
    X(replay, "Print stored events in journal order")                         \
    X(follow, "Print events as they are committed")                           \
    X(streams, "List the streams and their latest events")                    \
    X(retire, "Close a source to new events permanently")                     \
    X(erase, "Erase the payloads of history events")                          \
    X(put, "Upload files and print their receipts")                           \
    X(resume, "Resume interrupted uploads")                                   \
    X(packages, "Print packages and deliveries as JSON lines")                \
    X(park, "List and retry deliveries that need operator action")            \
    X(receipt, "Print the receipt of an uploaded file")                       \
    X(mcp, "Connect an MCP client over standard input and output")            \
    X(head, "Print the signed head of the journal")                           \
    X(proof, "Print an event with a proof that it is in the history")         \
    X(check, "Verify a proof, export, checkpoint or signed receipt offline")  \
    X(seal, "Compress closed generations of the history")                     \
    X(backup, "Back up a data directory, even while the server runs")         \
    X(restore, "Restore a backup into a new data directory")                  \
    X(engine, "Check ClickHouse for lost events, and recover them")           \
    X(reindex, "Rebuild the history's index while the server is stopped")     \
    X(adopt, "Convert a data directory of Canner or Groundhog")               \
    X(cluster, "Create or leave a cluster, or request its snapshot")          \
    X(verify, "Check a data directory or a backup for damage")                \
    X(version, "Print the version and revision")

#define EVENT_ERASE_SUMMARY "Delete the events of one distinct ID or one person"

/* X(command, summary): the subcommands that are not API operations. */
#define LOCAL_SUBCOMMANDS(X)                                                   \
    X("pipeline keygen", "Create the key that encrypts pipelines' secrets")    \
    X("event erase", EVENT_ERASE_SUMMARY)                                      \
    X("engine recover", "Get lost events back from a backup")                  \
    X("clickhouse copy", "Copy the embedded engine's events and compare them") \
    X("clickhouse ddl", "Print the tables for a replicated cluster")

/* verb_NAME.c defines NAME_styles, which ends with {0}. */
#define COMMAND_STYLES(X) \
    X(project)            \
    X(event_retention)    \
    X(import_undo)        \
    X(analyze)            \
    X(clickhouse)         \
    X(engine)             \
    X(person)             \
    X(wait)               \
    X(pipeline)           \
    X(person_erase)       \
    X(key) X(query) X(rejected) X(artifact) X(deliveries) X(sinks) X(status) X(console)

#define X(name, help) int verb_##name(int argc, char **argv);
VERBS(X)
#undef X

int verb_clickhouse_copy(int argc, char **argv);

/* An option that fills flags[key] for config_load. */
#define SETTING_OPTION(flags, key, placeholder)                                   \
    {                                                                             \
        .name = config_rows[key].flag, .type = ARG_TEXT, .target = &(flags)[key], \
        .value = (placeholder), .help = config_rows[key].help                     \
    }

#endif
