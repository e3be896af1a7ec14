/* tallyman cluster: moves a stopped server's data directory into or out of an instance. */
#include "backup/backup.h"
#include "cli/verbs.h"
#include "files/package/delivery.h"
#include "files/package/delivery_reader.h"
#include "os/file.h"
#include "os/os.h"
#include "server/cluster_commands.h"
#include "store/store.h"
#include "term/args.h"
#include "term/output.h"

struct undelivered {
    struct delivery_look *index;
    int64_t projects, events, files;
    struct err *e;
};

/* The index may not know a file yet, so the receipts are counted. */
static int count_receipt(void *ctx, const char *name)
{
    struct undelivered *u = ctx;
    struct delivery_view view;
    if (strlen(name) != UPLOAD_ID_LEN + strlen(".json") || name[0] == '.') {
        return 0;
    }
    int r = delivery_look_at(u->index, slice_of(name, UPLOAD_ID_LEN), &view, u->e);
    u->files += r == 0 && !(view.known && view.state == DELIVERY_VERIFIED);
    return r;
}

static int count_undelivered(const char *data, struct undelivered *u)
{
    char receipts[OS_PATH_BYTES];
    struct sqlite3 *db = NULL;
    int r = delivery_reader_open(data, STORE_FILE, &db, u->e);
    if (r == 0 && db != NULL) {
        r = db_number(db, "SELECT count(*) FROM events", 0, &u->events, u->e);
        r = r != 0 ? r : db_number(db, "SELECT count(*) FROM projects", 0, &u->projects, u->e);
    }
    sqlite3_close(db);
    if (r != 0 || backup_exists(data, "receipts", NULL) != 1) {
        return r;
    }
    r = delivery_look_open(data, &u->index, u->e);
    r = r != 0 ? r : path_join(receipts, data, "receipts", NULL);
    r = r != 0 ? r : os_list(receipts, count_receipt, u);
    delivery_look_close(u->index);
    return r == 0 || u->e->code != 0 ? r : err_os(u->e, r, "list", "receipts/");
}

static void warn_of_undelivered(const char *data)
{
    struct undelivered u = {.e = &(struct err){0}};
    if (count_undelivered(data, &u) != 0) {
        output_error("cluster", "warning: undelivered events and files cannot be counted: %s",
                     u.e->text);
    } else if (u.events > 0 || u.files > 0) {
        output_error(
            "cluster",
            "warning: %lld event%s and %lld file%s in this directory are not delivered. To "
            "deliver them, run `tallyman cluster leave` and serve without store. Then adopt again, "
            "under a new name if the history has grown",
            (long long)u.events, u.events == 1 ? "" : "s", (long long)u.files,
            u.files == 1 ? "" : "s");
    }
}

static const char *plural(uint64_t count)
{
    return count == 1 ? "" : "s";
}

static int adopt_with_capture(const struct config *c, struct err *e)
{
    struct undelivered u = {.e = e};
    struct cluster_adopted adopted;
    int r = count_undelivered(c->data, &u);
    if (r == 0 && u.files > 0) {
        r = err_set(e, ERR_REFUSED,
                    "%lld file%s in this directory %s not delivered, and a cluster delivers no "
                    "files; serve without store until `tallyman status` shows none pending",
                    (long long)u.files, u.files == 1 ? "" : "s", u.files == 1 ? "is" : "are");
    }
    r = r != 0 ? r : cluster_adopt(c, true, &adopted, e);
    if (r != 0) {
        return r;
    }
    output_printf("Instance %s has the data of %s: %lld project%s, %lld queued event%s and %llu "
                  "history event%s. Copy head.key to each standby's data directory.\n",
                  c->instance, c->data, (long long)u.projects, plural((uint64_t)u.projects),
                  (long long)u.events, plural((uint64_t)u.events),
                  (unsigned long long)adopted.events, plural(adopted.events));
    if (u.projects == 0 && adopted.events == 0) {
        output_printf("The instance is empty. If you meant another directory, pass --data or "
                      "--config, and a new instance name.\n");
    }
    return 0;
}

static int snapshot(const struct config *c, struct err *e)
{
    uint64_t entries = 0;
    int r = cluster_snapshot(c, &entries, e);
    if (r == 0) {
        output_printf(
            "The snapshot of instance %s is at entry %llu. Earlier entries are deleted.\n",
            c->instance, (unsigned long long)entries);
    }
    return r;
}

static int adopt(const struct config *c, struct err *e)
{
    struct cluster_adopted adopted;
    int r = cluster_adopt(c, false, &adopted, e);
    if (r != 0) {
        return r;
    }
    output_printf("Instance %s has %llu events in its history, from %s. Copy head.key to each "
                  "standby's data directory.\n",
                  c->instance, (unsigned long long)adopted.events, c->data);
    if (adopted.capture) {
        output_printf("The instance was adopted with --capture before, and still captures.\n");
    } else if (backup_exists(c->data, STORE_FILE, NULL) == 1) {
        output_printf("Any projects, queued events and files stay in this directory, but are not "
                      "served or delivered until it leaves the instance, or you adopt it again "
                      "with --capture.\n");
        warn_of_undelivered(c->data);
    }
    return 0;
}

static int leave(const struct config *c, bool confirmed, struct err *e)
{
    struct cluster_left left = {0};
    int r = cluster_leave(c, confirmed, &left, e);
    if (left.unverified.code == ERR_CONFLICT) {
        output_error("cluster", "warning: %s", left.unverified.text);
    } else if (left.unverified.code != 0) {
        output_error("cluster",
                     "warning: unless this node was the last active one, the directory may lack "
                     "data. It was not compared with PostgreSQL: %s",
                     left.unverified.text);
    }
    if (r != 0) {
        return r;
    }
    output_printf("The directory is standalone, with %llu events in its history. Remove store, "
                  "store_password_file and instance from its settings. PostgreSQL is unchanged.\n",
                  (unsigned long long)left.events);
    return 0;
}

static bool check_action(const char *action, bool capture, bool yes)
{
    bool adopting = strcmp(action, "adopt") == 0, leaving = strcmp(action, "leave") == 0;
    if (!adopting && !leaving && strcmp(action, "snapshot") != 0) {
        output_error("cluster", "expected adopt, leave or snapshot, not \"%.60s\"", action);
    } else if (capture && !adopting) {
        output_error("cluster", "--capture belongs to adopt");
    } else if (yes && !leaving) {
        output_error("cluster", "--yes belongs to leave");
    } else {
        return true;
    }
    return false;
}

int verb_cluster(int argc, char **argv)
{
    const char *flags[CONFIG_KEY_COUNT] = {0};
    const char *file = NULL;
    bool capture = false, yes = false;
    const struct arg_option options[] = {
        SETTING_OPTION(flags, CONFIG_DATA, "DIR"),
        SETTING_OPTION(flags, CONFIG_STORE, "URL"),
        SETTING_OPTION(flags, CONFIG_STORE_PASSWORD_FILE, "FILE"),
        SETTING_OPTION(flags, CONFIG_INSTANCE, "NAME"),
        SETTING_OPTION(flags, CONFIG_CLICKHOUSE_URL, "URL"),
        SETTING_OPTION(flags, CONFIG_CLICKHOUSE_SHARDS, "URLS"),
        SETTING_OPTION(flags, CONFIG_CLICKHOUSE_CLUSTER, "NAME"),
        OPTION_SWITCH("capture", &capture,
                      "with adopt: also replicate projects, keys and captured events"),
        OPTION_SWITCH("yes", &yes, "with leave: go ahead although the directory may lack data"),
        OPTION_TEXT("config", &file, "FILE", "read these settings from the server's settings file"),
    };
    const struct arg_verb verb = {
        .name = "cluster",
        .operands = "adopt|leave|snapshot",
        .about = "adopt verifies the history and uploads it to PostgreSQL as a new instance;\n"
                 "with --capture, also projects and queued events. Run it again to resume.\n"
                 "leave lets a node's directory run without --store again. It fails if a node\n"
                 "may be active, or the directory is behind PostgreSQL or cannot be compared.\n"
                 "Stop the server before adopt or leave.\n"
                 "snapshot has a running node replace the queue's snapshot and prune its log.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    struct config c;
    struct err e = {0};
    int code = EXIT_DONE;
    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    const char *action = args.operand[0];
    if (!check_action(action, capture, yes)) {
        return EXIT_USAGE;
    }
    if (file == NULL && flags[CONFIG_DATA] == NULL) {
        flags[CONFIG_DATA] = config_default_data();
    }
    log_set_level(LOG_WARN);
    int r = config_load(&c, flags, file, &e);
    if (r == 0) {
        r = strcmp(action, "leave") == 0      ? leave(&c, yes, &e)
            : strcmp(action, "snapshot") == 0 ? snapshot(&c, &e)
            : capture                         ? adopt_with_capture(&c, &e)
                                              : adopt(&c, &e);
    }
    if (r != 0) {
        output_error(verb.name, "%s%s", e.text, r == ERR_LOCKED ? "; stop the server first" : "");
        code = r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    config_free(&c);
    return output_close(verb.name, code);
}
