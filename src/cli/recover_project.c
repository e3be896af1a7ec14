/* The server checks the request, counts the staged events and inserts them, in separate calls. If
 * it delivers to an external ClickHouse, the command stages them in an engine of its own. */
#include "cli/recover_project.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#include "backup/offsite/offsite.h"
#include "base/log.h"
#include "cli/backup_location.h"
#include "cli/command.h"
#include "cli/verbs.h"
#include "events/clickhouse/statement.h"
#include "events/parts/guard.h"
#include "os/file.h"
#include "os/os.h"
#include "os/owner.h"
#include "server/serve_delivery.h"
#include "json/field.h"
#include "json/writer.h"

struct counts {
    uint64_t missing, present, suppressed;
    bool embedded;
};

static int fail(const struct err *e)
{
    output_error(RECOVER_VERB, "%s", e->text);
    return e->code == ERR_CORRUPT ? EXIT_VIOLATION : EXIT_FAILED;
}

int recover_stage(const struct recover_options *o, struct recovery *recovery)
{
    struct offsite_fetch fetched;
    struct err e = {0};

    if (o->bucket.url == NULL) {
        e.code = recovery_stage(recovery, o->dir, o->number, &e);
    } else {
        int r = offsite_fetch_engine(&fetched, &o->bucket, o->number, recovery->data,
                                     o->project != NULL, &e);

        e.code = r != 0 ? r : recovery_stage(recovery, fetched.dir, 0, &e);
        recovery->about.number = fetched.number;
        offsite_fetch_end(&fetched);
    }
    return e.code == 0 ? EXIT_DONE : fail(&e);
}

static int send_step(const struct recover_options *o, const struct recovery *recovery,
                     const char *step, struct counts *out)
{
    struct buf body = {0}, response = {0};

    buf_put_char(&body, '{');
    jw_cstr(&body, "step", step);
    jw_cstr(&body, "project", o->project);
    jw_cstr(&body, "into", o->into != NULL ? o->into : "");
    jw_uint(&body, "from_ms", recovery->from_ms);
    jw_uint(&body, "until_ms", recovery->until_ms);
    buf_put_char(&body, '}');
    int code = api_post(&o->server, "/api/v1/engine/recover-project", buf_slice(&body), &response);
    if (code == EXIT_DONE) {
        struct slice text = buf_slice(&response);

        *out = (struct counts){json_u64_or_zero(text, "missing"), json_u64_or_zero(text, "present"),
                               json_u64_or_zero(text, "suppressed"),
                               slice_eq(api_text(text, "embedded"), SLICE("true"))};
    }
    buf_free(&response);
    buf_free(&body);
    return code;
}

static bool confirm(const struct recover_options *o)
{
    bool asks = !o->yes && output_is_terminal(STDIN_FILENO);

    (void)output_flush();
    if (asks) {
        output_error(RECOVER_VERB, "Type yes to recover them:");
    }
    if (o->yes || (asks && command_read_yes())) {
        return true;
    }
    output_error(RECOVER_VERB, "nothing was changed; add --yes to recover them");
    return false;
}

/* Without persons, an erasure would miss a user's events from before signing in. */
static int build_persons(const struct recover_options *o)
{
    char path[256];
    struct buf response = {0};
    bool done = false, waiting = false;

    (void)snprintf(path, sizeof path, "/api/v1/projects/%s/persons/build", o->into);
    while (!done && !waiting && api_post(&o->server, path, SLICE("{}"), &response) == EXIT_DONE) {
        done = slice_eq(api_text(buf_slice(&response), "done"), SLICE("true"));
        waiting = json_u64_or_zero(buf_slice(&response), "undelivered") != 0;
        buf_free(&response);
    }
    if (!done) {
        output_error(RECOVER_VERB,
                     "the persons are incomplete, so an erasure can miss events; run `tallyman "
                     "person build %s`",
                     o->into);
        return EXIT_FAILED;
    }
    output_error(RECOVER_VERB,
                 "built the persons of %s from its events; repeat any manual changes and deletions "
                 "of persons",
                 o->into);
    return EXIT_DONE;
}

static int report_left_out(const struct recover_options *o, const struct recovery *recovery)
{
    struct counts queued = {0};

    for (struct slice rest = buf_slice(&recovery->key_options), line;
         o->into != NULL && statement_next_row(&rest, &line);) {
        output_error(RECOVER_VERB,
                     "a public key of %s no longer exists. If your apps still send it, run: "
                     "tallyman key create %s %.*s",
                     o->project, o->into, (int)line.len, line.ptr);
    }
    if (recovery->database_error.code != 0) {
        output_error(
            RECOVER_VERB,
            "events that were queued in this backup are not recovered, and cannot be counted: %s",
            recovery->database_error.text);
        return EXIT_LEFT_OUT;
    }
    int code = send_step(o, recovery, "queued", &queued);
    if (queued.missing != 0) {
        output_error(
            RECOVER_VERB,
            "%" PRIu64
            " events were not recovered, because they were still queued or quarantined in this "
            "backup. Repeat this with a later backup, or restore the server from this one",
            queued.missing);
        return EXIT_LEFT_OUT;
    }
    return code;
}

static int count_and_insert(const struct recover_options *o, struct recovery *recovery)
{
    struct counts n = {0};
    int code = recover_stage(o, recovery);

    code = code != EXIT_DONE ? code : send_step(o, recovery, "count", &n);
    if (code != EXIT_DONE) {
        return code;
    }
    output_printf("backup %" PRIu64 " of %s: %" PRIu64 " events to recover, %" PRIu64
                  " already there, %" PRIu64 " erased, deleted or corrected since\n",
                  recovery->about.number, recovery->about.made_at, n.missing, n.present,
                  n.suppressed);
    if (n.missing == 0) {
        output_error(RECOVER_VERB, "if this backup is from after the mistake, choose another with "
                                   "--number; `tallyman restore BACKUP --list` shows them");
    }
    if (n.missing + n.present + n.suppressed == 0) {
        output_error(RECOVER_VERB, "the backup has no such events of %s", o->project);
        (void)report_left_out(o, recovery);
        return EXIT_FAILED;
    }
    if (n.missing != 0 && !confirm(o)) {
        return EXIT_USAGE;
    }
    code = send_step(o, recovery, "insert", &n);
    if (code != EXIT_DONE) {
        return code;
    }
    output_printf("recovered %" PRIu64 " events into %s\n", n.missing,
                  o->into != NULL ? o->into : o->project);
    int built = o->into != NULL && o->into[0] != '\0' ? build_persons(o) : EXIT_DONE;
    code = report_left_out(o, recovery);
    return built != EXIT_DONE ? built : code;
}

/* The lock on the data directory keeps erasures and other recoveries away from `dir`. */
static int claim(const char *data, const char *dir, int *lock, struct err *e)
{
    os_create_files_as_owner_of(data);
    int r = *lock = os_lock_dir(data, ".");
    if (r < 0) {
        return r == -EWOULDBLOCK ? err_set(e, ERR_LOCKED, "another recovery is running")
                                 : err_os(e, r, "lock", data);
    }
    if (backup_remove(dir, e) != 0) {
        return e->code;
    }
    r = os_mkdir(dir, 0700);
    return r < 0 ? err_os(e, r, "create", dir) : 0;
}

static int recover_with_own_engine(const struct recover_options *o, struct recovery *recovery)
{
    static struct delivery engine;
    static char dir[BACKUP_FULL_MAX];
    const char *const flags[CONFIG_KEY_COUNT] = {[CONFIG_DATA] = dir, [CONFIG_COLD_URL] = ""};
    struct config config = {0};
    struct err e = {0};
    int lock = -1;
    int r = backup_join(dir, recovery->data, RECOVERY_DIR, &e);

    r = r != 0 ? r : claim(recovery->data, dir, &lock, &e);
    bool claimed = r == 0;
    log_set_level(LOG_WARN);
    r = r != 0 ? r : config_load(&config, flags, NULL, &e);
    r = r != 0 ? r : delivery_start_engine(&engine, &config, &e);
    recovery->engine_data = dir;
    int code = r != 0 ? fail(&e) : count_and_insert(o, recovery);
    recovery_end(recovery);
    if (engine.started) {
        child_end(&engine.child);
    }
    if (claimed && backup_remove(dir, &e) != 0) {
        code = fail(&e);
    }
    if (lock >= 0) {
        (void)os_close(lock);
    }
    config_free(&config);
    return code;
}

int recover_project(const struct recover_options *o, struct recovery *recovery)
{
    struct counts server = {0};

    recovery->project = o->project;
    recovery->until_ms = TIMEFMT_MS_END;
    if (!backup_parse_time(o->from, &recovery->from_ms) ||
        !backup_parse_time(o->until, &recovery->until_ms) ||
        recovery->from_ms >= recovery->until_ms) {
        output_error(RECOVER_VERB, "--from and --until take a date such as 2026-03-01 or an RFC "
                                   "3339 time, and --from must be the earlier one");
        return EXIT_USAGE;
    }
    int code = send_step(o, recovery, "check", &server);
    if (code != EXIT_DONE) {
        return code;
    }
    return server.embedded ? count_and_insert(o, recovery) : recover_with_own_engine(o, recovery);
}
