/* The server checks the request, counts the staged events and inserts them, in three calls. If it
 * delivers to an external ClickHouse, the command stages them in an engine of its own. */
#include "cli/recover_project.h"

#include <errno.h>
#include <inttypes.h>
#include <unistd.h>

#include "backup/offsite/offsite.h"
#include "base/log.h"
#include "cli/command.h"
#include "cli/verbs.h"
#include "events/guard/guard.h"
#include "events/ingest/times.h"
#include "os/os.h"
#include "os/owner.h"
#include "server/serve_delivery.h"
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
        int r = offsite_fetch_engine(&fetched, &o->bucket, o->number, recovery->data, &e);

        e.code = r != 0 ? r : recovery_stage(recovery, fetched.dir, 0, &e);
        recovery->about.number = fetched.number;
        offsite_fetch_end(&fetched);
    }
    return e.code == 0 ? EXIT_DONE : fail(&e);
}

static uint64_t number_in(struct slice object, const char *name)
{
    uint64_t number = 0;

    return json_u64(api_text(object, name), &number) ? number : 0;
}

static int send_step(const struct recover_options *o, const struct recovery *recovery,
                     const char *step, struct counts *out)
{
    struct client_answer response;
    struct buf body = {0};
    int code = EXIT_FAILED;

    buf_put_char(&body, '{');
    jw_cstr(&body, "step", step);
    jw_cstr(&body, "project", o->project);
    jw_cstr(&body, "into", o->into != NULL ? o->into : "");
    jw_uint(&body, "from_ms", recovery->from_ms);
    jw_uint(&body, "until_ms", recovery->until_ms);
    buf_put_char(&body, '}');
    const struct client_request request = {
        .path = "/api/v1/engine/recover-project", .post = true, .body = buf_slice(&body)};
    if (api_call(&o->server, &request, &response, &code)) {
        struct slice text = buf_slice(&response.body);

        *out = (struct counts){number_in(text, "missing"), number_in(text, "present"),
                               number_in(text, "suppressed"),
                               slice_eq(api_text(text, "embedded"), SLICE("true"))};
        client_answer_free(&response);
        code = EXIT_DONE;
    }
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
        return EXIT_FAILED;
    }
    if (n.missing != 0 && !confirm(o)) {
        return EXIT_USAGE;
    }
    code = send_step(o, recovery, "insert", &n);
    if (code == EXIT_DONE) {
        output_printf("recovered %" PRIu64 " events into %s\n", n.missing,
                      o->into != NULL ? o->into : o->project);
    }
    return code;
}

/* The lock on the data directory keeps erasures and other recoveries away from `dir`. */
static int claim(const char *data, const char *dir, int *lock, struct err *e)
{
    os_create_files_as_owner_of(data);
    *lock = os_open(data, O_RDONLY | O_DIRECTORY, 0);
    int r = *lock < 0 ? *lock : os_flock(*lock, LOCK_EX | LOCK_NB);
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

static bool parse_time(const char *text, uint64_t *ms)
{
    int64_t us = 0;

    if (text == NULL) {
        return true;
    }
    bool valid = strcspn(text, "-") == 4 && times_parse(slice_cstr(text), &us);
    *ms = us > 0 ? (uint64_t)us / 1000 : 0;
    return valid;
}

int recover_project(const struct recover_options *o, struct recovery *recovery)
{
    struct counts server = {0};

    recovery->until_ms = TIMEFMT_MS_END;
    if (!parse_time(o->from, &recovery->from_ms) || !parse_time(o->until, &recovery->until_ms) ||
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
