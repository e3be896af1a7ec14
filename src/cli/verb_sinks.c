/* tallyman sinks: pauses and resumes all destinations, or shows whether they are paused. Asks the
 * running server; without one it makes or removes DATA/paused itself (store/paused.h), with the
 * directory's lock, so that no server starts in between. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "backup/backup.h"
#include "cli/command.h"
#include "cli/data_directory.h"
#include "cluster/membership.h"
#include "config/config.h"
#include "files/package/recheck.h"
#include "os/file.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/paused.h"

#define REASON "paused by tallyman sinks pause"

static bool print_state(struct slice state)
{
    bool paused = slice_eq(api_text(state, "paused"), SLICE("true"));
    api_print(state, paused ? "paused since {since}: {reason}\n" : "not paused\n");
    return true;
}

static bool print_resumed(struct slice state)
{
    struct slice list, deletion;

    if (slice_eq(api_text(state, "paused"), SLICE("true"))) {
        print_state(state);
    } else {
        output_printf("deliveries are resumed\n");
    }
    if (json_member(state, SLICE("held_deletions"), &list)) {
        for (struct json_iter it = json_iter_array(list); json_next_element(&it, &deletion);) {
            api_print(deletion, "tallyman project delete {id}: {last_error}\n");
        }
    }
    return true;
}

static bool print_adopted(struct slice state)
{
    struct slice list = SLICE("[]"), removal;

    output_printf("the next check accepts the table it finds; tallyman status shows the result\n");
    (void)json_member(state, SLICE("removals"), &list);
    for (struct json_iter it = json_iter_array(list); json_next_element(&it, &removal);) {
        api_print(removal, "will delete in project {project}: {detail}\n");
    }
    if (slice_eq(api_text(state, "removals_complete"), SLICE("false"))) {
        output_error("sinks adopt",
                     "could not list all that will be deleted; the log will show it");
    }
    return !slice_eq(api_text(state, "paused"), SLICE("true")) || print_state(state);
}

/* reason: NULL unless the command pauses. */
static int by_hand(struct command *c, const char *data, const char *reason)
{
    struct err e = {0};
    struct paused p;
    struct buf b = {0};
    if (backup_exists(data, MEMBERSHIP_FILE, NULL) == 1) {
        return command_fail(c, EXIT_FAILED,
                            "this node of a cluster is stopped, and only the active node knows or "
                            "changes the pause; run the command there");
    }
    if (c->op->effect != EFFECT_READ &&
        (reason != NULL ? paused_write(data, slice_cstr(reason), NULL, &e)
                        : paused_remove(data, &e)) != 0) {
        return command_fail(c, EXIT_FAILED, "%s", e.text);
    }
    if (c->op->effect != EFFECT_READ && reason == NULL && command_has(c, "reviewed") &&
        (os_remove_in(data, UNREVIEWED_FILE, &e) != 0 || recheck_request_review(data, &e) != 0)) {
        return command_fail(c, EXIT_FAILED, "%s", e.text);
    }
    paused_read(data, &p);
    paused_put_json(&b, &p);
    int code = command_print(c, buf_slice(&b));
    buf_free(&b);
    return code;
}

/* In the wrong folder, the command would report success while the server stays as it is. An empty
 * one may be paused before its first start, and an existing pause can be lifted anywhere. */
static int check_directory(const struct command *c, const char *data, bool pauses, struct err *e)
{
    enum directory_content content;
    int r = data_directory_classify(data, &content, e);

    if (r != 0 || content == DIRECTORY_HAS_DATA) {
        return r;
    }
    if (content == DIRECTORY_HAS_OTHER_FILES &&
        (pauses || backup_exists(data, PAUSED_FILE, NULL) != 1)) {
        return err_set(e, ERR_NOT_FOUND,
                       "%.200s is not a data directory; give the server's with --data", data);
    }
    if (c->op->effect == EFFECT_READ) {
        output_error(c->target.verb, "warning: %s has no data; check --data", data);
        return 0;
    }
    output_error(c->target.verb,
                 "warning: %s has no data, so this applies only to a server that starts there "
                 "later; check --data",
                 data);
    return 0;
}

/* The lock: held when no server runs. -EWOULDBLOCK: one does. A command that only reads creates no
 * file: without the lock file no server runs, so it goes on with a negative *fd. */
static int take_lock(const char *data, bool only_reads, int *fd, struct err *e)
{
    char path[BACKUP_FULL_MAX];
    int r = backup_join(path, data, "lock", e);
    if (r != 0) {
        return r;
    }
    os_create_files_as_owner_of(data);
    *fd = os_open(path, only_reads ? O_RDWR : O_RDWR | O_CREAT, 0600);
    if (*fd == -ENOENT && only_reads) {
        return 0;
    }
    if (*fd < 0) {
        return err_os(e, *fd, "open", path);
    }
    r = os_flock(*fd, LOCK_EX | LOCK_NB);
    if (r == -EWOULDBLOCK) {
        return ERR_LOCKED;
    }
    return r < 0 ? err_os(e, r, "lock", path) : 0;
}

static int run(struct command *c)
{
    const char *data = c->target.data != NULL ? c->target.data : config_default_data();
    const char **reason = &c->values[0];
    bool pauses = strcmp(c->op->id, "pause-sinks") == 0;
    struct err e = {0};
    int fd = -1;
    int code = EXIT_FAILED;
    if (pauses && (*reason == NULL || **reason == '\0')) {
        *reason = REASON;
    }
    int r = c->target.url != NULL ? ERR_LOCKED : check_directory(c, data, pauses, &e);
    if (r == 0) {
        r = take_lock(data, c->op->effect == EFFECT_READ, &fd, &e);
    }
    if (r == 0) {
        code = by_hand(c, data, pauses ? *reason : NULL);
    } else if (r != ERR_LOCKED) {
        output_error(c->target.verb, "%s", e.text);
    }
    if (fd >= 0) {
        (void)os_close(fd);
    }
    return r == ERR_LOCKED ? command_run(c) : code;
}

/* ---- sinks adopt ---- */

static int ask_server(const struct command *c, const char *operation,
                      struct client_answer *response)
{
    struct command question = {.op = operation_find(operation), .target = c->target};

    return command_send(&question, response);
}

/* Prints the status's counts of what adopting deletes. False if it has none. */
static bool explain_removals(struct command *c, struct slice status)
{
    struct slice list = SLICE("[]"), problem;
    bool any = false;

    (void)json_member(status, SLICE("problems"), &list);
    for (struct json_iter it = json_iter_array(list); json_next_element(&it, &problem);) {
        struct slice adoption = api_text(problem, "adoption");
        struct slice project = api_text(problem, "subject"), detail = api_text(problem, "detail");

        if (slice_eq(adoption, SLICE("deletes")) ||
            (slice_eq(adoption, SLICE("deletes_if_reviewed")) && command_has(c, "reviewed"))) {
            output_error(c->target.verb, "deletes in project %.*s: %.*s", (int)project.len,
                         project.ptr, (int)detail.len, detail.ptr);
            any = true;
        }
    }
    return any;
}

static int explain_adopt(struct command *c, bool confirmed)
{
    struct client_answer sinks = {0}, check = {0}, status = {0};

    /* The server searches the whole table before it responds. */
    c->target.timeout_s = c->target.timeout_s == CLIENT_TIMEOUT_S ? 86400 : c->target.timeout_s;
    if (confirmed) { /* the response has the counts */
        return EXIT_DONE;
    }
    int code = ask_server(c, "get-sinks", &sinks);
    if (code == EXIT_DONE) {
        struct slice table = api_text(buf_slice(&sinks.body), "table");
        struct command once = {.target = c->target};

        table = table.len != 0 ? table : SLICE("the embedded engine's table");
        output_error(c->target.verb,
                     "applies this server's deletions, erasures and retentions to %.*s",
                     (int)table.len, table.ptr);
        once.target.retry_s = 0;
        bool counted = ask_server(&once, "check-engine", &check) == EXIT_DONE;
        code = ask_server(c, "get-status", &status);
        if (code == EXIT_DONE && !counted) {
            output_error(c->target.verb, "could not count what that deletes; if delivery is "
                                         "blocked, run `tallyman sinks pause` and try again");
        } else if (code == EXIT_DONE && !explain_removals(c, buf_slice(&status.body))) {
            output_error(c->target.verb, "the status lists nothing that waits for this");
        }
    }
    client_answer_free(&sinks);
    client_answer_free(&check);
    client_answer_free(&status);
    return code;
}

const struct command_style sinks_styles[] = {
    {"get-sinks", .run = run, .print = print_state},
    {"pause-sinks", .run = run, .print = print_state,
     .help = "A pause lasts across restarts. Ingestion and transfers in progress continue.\n"
             "An empty directory can be paused before its first start, with a warning. A folder "
             "with other\nfiles but no data is refused with exit code 1.\n"},
    {"resume-sinks", .run = run, .print = print_resumed},
    {"wait-for-sinks", .print = print_state},
    {"adopt-clickhouse-table", .explain = explain_adopt, .print = print_adopted,
     .help =
         "A missing table is created. Events that were already delivered are not sent again.\n"
         "Recorded deletions, erasures and retentions then apply to it. The command counts what\n"
         "they will delete, and asks for confirmation.\n"},
    {0}};
