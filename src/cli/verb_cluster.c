/* tallyman cluster: moves a stopped server's data directory into or out of an instance. */
#include "backup/backup.h"
#include "cli/verbs.h"
#include "server/serve_cluster.h"
#include "store/store.h"
#include "term/args.h"
#include "term/output.h"

static int adopt(const struct config *c, struct err *e)
{
    uint64_t events = 0;
    int r = serve_cluster_adopt(c, &events, e);
    if (r != 0) {
        return r;
    }
    output_printf("Instance %s has %llu events. Copy head.key to each standby's data directory.\n",
                  c->instance, (unsigned long long)events);
    if (backup_exists(c->data, STORE_FILE, NULL) == 1) {
        output_printf("Any projects, queued events and files stay in this directory, but are not "
                      "served or delivered until it leaves the instance.\n");
    }
    return 0;
}

static int leave(const struct config *c, struct err *e)
{
    uint64_t events = 0;
    int r = serve_cluster_leave(c, &events, e);
    if (r == 0) {
        output_printf("The directory is standalone, with %llu events. PostgreSQL is unchanged and "
                      "may have more.\n",
                      (unsigned long long)events);
    }
    return r;
}

int verb_cluster(int argc, char **argv)
{
    const char *flags[CONFIG_KEY_COUNT] = {0};
    const char *file = NULL;
    const struct arg_option options[] = {
        SETTING_OPTION(flags, CONFIG_DATA, "DIR"),
        SETTING_OPTION(flags, CONFIG_STORE, "URL"),
        SETTING_OPTION(flags, CONFIG_STORE_PASSWORD_FILE, "FILE"),
        SETTING_OPTION(flags, CONFIG_INSTANCE, "NAME"),
        {.name = "config",
         .type = ARG_TEXT,
         .target = &file,
         .value = "FILE",
         .help = "read these settings from the server's settings file"},
    };
    const struct arg_verb verb = {
        .name = "cluster",
        .operands = "adopt|leave",
        .about = "adopt verifies the history and uploads it to PostgreSQL as a new instance.\n"
                 "leave lets a node's directory run without --store again.\n"
                 "Stop the server first. An interrupted adopt resumes when it is run again.\n",
        .options = options,
        .option_count = sizeof options / sizeof *options,
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    struct config c;
    struct err e = {0};
    int code = EXIT_DONE;
    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    bool adopting = strcmp(args.operand[0], "adopt") == 0;
    if (!adopting && strcmp(args.operand[0], "leave") != 0) {
        output_error(verb.name, "expected adopt or leave, not \"%.60s\"", args.operand[0]);
        return EXIT_USAGE;
    }
    if (file == NULL && flags[CONFIG_DATA] == NULL) {
        flags[CONFIG_DATA] = config_default_data();
    }
    log_set_level(LOG_WARN);
    int r = config_load(&c, flags, file, &e);
    if (r == 0) {
        r = adopting ? adopt(&c, &e) : leave(&c, &e);
    }
    if (r != 0) {
        output_error(verb.name, "%s%s", e.text, r == ERR_LOCKED ? "; stop the server first" : "");
        code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    config_free(&c);
    return output_close(verb.name, code);
}
