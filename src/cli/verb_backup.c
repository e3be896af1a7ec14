/* tallyman backup: a copy of a data directory, beside the server that works on it or without one
 * (backup/backup.h). Prints where it stands and what was copied. */
#include <inttypes.h>
#include <stdio.h>

#include "backup/backup.h"
#include "backup/backup_cold.h"
#include "cli/backup_location.h"
#include "cli/backup_offsite.h"
#include "cli/backup_schedule.h"
#include "cli/verbs.h"
#include "config/config.h"
#include "os/access.h"
#include "os/identity.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/restore/backup_record.h"
#include "term/args.h"
#include "term/output.h"
#include "json/field.h"

#define VERB    "backup"
#define RETRY_S 30
#define DAY_S   UINT64_C(86400)

static const char left_out[] =
    "the engine's data is NOT in this backup, and events that were delivered to the embedded "
    "engine have no other copy (docs/operations/backup.md)";

static bool shares_file_system(const struct backup *k)
{
    uint64_t data = 0, dir = 0;
    return os_space_of(k->data, &data) == 0 && os_space_of(k->dir, &dir) == 0 && data == dir;
}

static void print_json(const struct backup *k)
{
    const struct backup_about *a = &k->about;
    struct buf b = {0};
    char hex[SHA256_HEX_LEN];
    char id[UUID_TEXT_LEN];
    hex_encode(hex, a->head, SHA256_LEN);
    uuid_text(id, &a->last_id);
    buf_put_cstr(&b, "{\"backup\":");
    json_put_string(&b, slice_cstr(k->dir));
    jw_uint(&b, "number", a->number);
    jw_cstr(&b, "tree", a->tree);
    jw_cstr(&b, "made_at", a->made_at);
    buf_put_cstr(&b, ",\"position\":{\"frontier_event_id\":");
    if (a->empty) {
        buf_put_cstr(&b, "null");
    } else {
        json_put_string(&b, slice_of(id, sizeof id));
    }
    jw_uint(&b, "frontier_event_count", a->events);
    jw_text(&b, "chain_head", slice_of(hex, sizeof hex));
    buf_put_char(&b, '}');
    jw_uint(&b, "keep", a->keep);
    jw_uint(&b, "files", a->files);
    jw_uint(&b, "bytes", a->bytes);
    jw_uint(&b, "copied_files", k->copied_files);
    jw_uint(&b, "copied_bytes", k->copied_bytes);
    jw_uint(&b, "kept_files", k->kept_files);
    jw_uint(&b, "kept_bytes", k->kept_bytes);
    jw_uint(&b, "file_violations", a->file_violations);
    jw_cstr(&b, "engine", a->engine);
    json_put_name(&b, "same_file_system");
    buf_put_cstr(&b, shares_file_system(k) ? "true}\n" : "false}\n");
    output_put(buf_slice(&b));
    buf_free(&b);
}

static void print_lines(const struct backup *k)
{
    const struct backup_about *a = &k->about;
    char hex[SHA256_HEX_LEN];
    char id[UUID_TEXT_LEN];
    hex_encode(hex, a->head, SHA256_LEN);
    uuid_text(id, &a->last_id);
    output_printf("backup %llu of %s in %s/%s, %s\n", (unsigned long long)a->number, k->data,
                  k->dir, a->tree, backup_is_complete(a) ? "verified" : "incomplete");
    output_printf("position: %llu history events", (unsigned long long)a->events);
    if (!a->empty) {
        output_printf(", the last is %.36s", id);
    }
    output_printf(", chain head %.64s\n", hex);
    output_printf(
        "files: %llu (%llu bytes); %llu (%llu bytes) were copied, the rest were unchanged\n",
        (unsigned long long)a->files, (unsigned long long)a->bytes,
        (unsigned long long)k->copied_files, (unsigned long long)k->copied_bytes);
    if (shares_file_system(k)) {
        output_printf(
            "note: the backup is on the data's file system, so one disk failure loses both\n");
    }
}

/* What is wrong although the backup was made, or "". */
static void describe_faults(const struct backup *k, char out[BACKUP_WARNING_BYTES])
{
    uint64_t count = k->removed_early > 0 ? backup_count(k->dir, k->about.number) : BACKUP_KEEP;
    bool is_damaged = k->damaged_copy[0] != '\0';
    char damage[sizeof k->damaged_copy + 80], room[160];
    (void)snprintf(damage, sizeof damage,
                   "a file of an earlier backup is damaged, and was copied again: %s",
                   k->damaged_copy);
    (void)snprintf(room, sizeof room,
                   "the disk has room for only %" PRIu64 " backups, so the oldest went early: "
                   "free some space, or accept fewer with --keep %" PRIu64,
                   count, count > 1 ? count - 1 : 1);
    const struct backup_fault faults[] = {
        {k->about.file_violations > 0, BACKUP_FILES_WARNING},
        {k->list_lost, "the last backup's list, " BACKUP_LIST ", was damaged or missing"},
        {is_damaged, damage},
        {k->list_lost || is_damaged, "check the backup's disk, and find the damaged backups "
                                     "with `tallyman verify --backup`"},
        {k->prune_error.code != 0,
         "an expired backup could not be removed, so erased data stays in it"},
        {count < BACKUP_KEEP, room}};
    backup_join_faults(faults, sizeof faults / sizeof *faults, out);
}

struct job {
    const char *dir, *data;
    const struct client_target *server;
    struct backup_options options;
    uint64_t every_ms; /* 0: it runs once */
    bool json;
    bool recorded; /* the status knows of this schedule */
    int code;      /* of the last run */
};

/* False if no server has used the data directory. */
static bool can_record(const struct job *job)
{
    if (backup_exists(job->data, "lock", NULL) != 1) {
        return false;
    }
    os_create_files_as_owner_of(job->data);
    return true;
}

/* For the server's status. A read-only directory, such as a snapshot, is no fault. */
static void record(const struct backup *k, const struct job *job, const char *failure,
                   const char *warning)
{
    struct err e = {0};
    const struct backup_success success = {.target = job->dir,
                                           .started_ms = k->about.started_ms,
                                           .previous_ms = k->last.started_ms,
                                           .every_ms = job->every_ms,
                                           .warning = warning};
    if (!can_record(job)) {
        return;
    }
    if (k->named) {
        backup_remember_disk(k);
    }
    int r = failure != NULL ? backup_record_failure(k->data, job->dir, failure, &e)
                            : backup_record_success(k->data, &success, &e);
    if (r != 0 && os_check_writable_directory(k->data) == 0) {
        output_error(VERB, "the status will not show this %s: %s",
                     failure != NULL ? "failure" : "backup", e.text);
    }
}

/* An incomplete backup is its period's too: a retry would find the same fault. */
static bool run(void *ctx)
{
    static struct backup b; /* paths: large */
    struct job *job = ctx;
    struct err e = {0};
    int code = EXIT_DONE;
    int r = backup_run(&b, job->data, job->dir, job->server, &job->options, &e);
    if (r != 0) {
        output_error(VERB, "%s", e.text);
        code = backup_exit_code(r);
    } else {
        if (job->json) {
            print_json(&b);
        } else {
            print_lines(&b);
        }
        if (strcmp(b.about.engine, "left_out") == 0) {
            output_error(VERB, "%s: %s", left_out, b.engine_error.text);
            code = EXIT_LEFT_OUT;
        }
    }
    if (code != EXIT_DONE && b.live && b.engine_error.code == ERR_CONNECT &&
        !backup_is_tiered(&b)) {
        output_error(VERB, BACKUP_ENGINE_HINT " (docs/operations/clickhouse-copy.md)");
    }
    char warning[BACKUP_WARNING_BYTES] = "";
    if (r == 0) {
        describe_faults(&b, warning);
    }
    if ((r != ERR_USAGE || job->every_ms != 0) && r != ERR_LOCKED) { /* nobody watches a schedule */
        record(&b, job, r != 0 ? e.text : code == EXIT_LEFT_OUT ? left_out : NULL, warning);
        job->recorded = true;
    }
    if (warning[0] != '\0') {
        output_error(VERB, "%s", warning);
    }
    job->code = r == 0 && b.about.file_violations > 0 ? EXIT_LEFT_OUT : code;
    backup_free(&b);
    return r == 0;
}

/* The schedule goes by the directory's latest backup, so a restart makes no extra one. Another
 * instance's does not count: the run must say at once that the data directory does not continue
 * it. */
static uint64_t ms_until_due(void *ctx)
{
    struct job *job = ctx;
    struct backup_about last = {};
    struct backup_entry key;
    struct err e = {};
    bool is_own = backup_find_entry(job->dir, 0, BACKUP_HEAD_KEY, &last, &key)
                      ? backup_verify_file(job->data, &key, &e) != ERR_CORRUPT
                      : last.number != 0; /* made without a key, which the server does not need */
    if (!is_own) {
        return 0;
    }
    uint64_t left_ms = backup_schedule_ms_left(last.started_ms, job->every_ms);
    /* The status must not wait for a run to learn of a new interval. */
    if (left_ms > 0 && !job->recorded && can_record(job)) {
        uint64_t good_ms = strcmp(last.engine, "left_out") != 0 ? last.started_ms : 0;
        job->recorded =
            backup_record_schedule(job->data, job->dir, good_ms, job->every_ms, &e) == 0;
    }
    return left_ms;
}

static int back_up_to_directory(struct job *job)
{
    job->options.served = job->every_ms != 0;
    if (job->every_ms == 0) {
        (void)run(job);
    } else {
        backup_schedule_run(&(struct backup_schedule){.data = job->data,
                                                      .server = job->server,
                                                      .every_ms = job->every_ms,
                                                      .needs_server = true,
                                                      .run = run,
                                                      .ms_until_due = ms_until_due,
                                                      .ctx = job});
    }
    return job->code;
}

struct request {
    struct client_target server;
    struct backup_options local;
    struct offsite_job offsite;
    bool verify_every_given, json;
};

static const char *misplaced_option(const struct request *q)
{
    const struct offsite_job *job = &q->offsite;
    if (job->target.url == NULL && (q->verify_every_given || job->options.keep_days_given)) {
        return "--verify-every and --keep-days need an s3://BUCKET/PREFIX URL";
    }
    if (job->target.url != NULL && q->local.keep != 0) {
        return "--keep is for a directory; a bucket takes --keep-days";
    }
    return q->local.replace && job->every_s != 0 ? "pass --replace to a single run, without --every"
                                                 : NULL;
}

static int dispatch(const char *location, struct request *q)
{
    const char *data = q->server.data != NULL ? q->server.data : config_default_data();
    if (!backup_location_parse(VERB, location, &q->offsite.target)) {
        return EXIT_USAGE;
    }
    if (misplaced_option(q) != NULL) {
        output_error(VERB, "%s", misplaced_option(q));
        return EXIT_USAGE;
    }
    if (q->offsite.target.url == NULL) {
        struct job job = {.dir = location,
                          .data = data,
                          .server = &q->server,
                          .options = q->local,
                          .every_ms = q->offsite.every_s * 1000,
                          .json = q->json};
        return backup_location_check_new(VERB, location) ? back_up_to_directory(&job) : EXIT_USAGE;
    }
    q->offsite.options.replace = q->local.replace;
    q->offsite.options.scheduled = q->offsite.every_s != 0;
    q->offsite.target.retry_s = q->server.retry_s;
    return backup_offsite(&q->offsite, data, &q->server, q->json);
}

/* long: a table of options */
int verb_backup(int argc, char **argv)
{
    struct request q = {.server = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S, .retry_s = RETRY_S},
                        .offsite.options.verify_every_s = DAY_S};
    const struct arg_option options[] = {
        CLIENT_OPTION_DATA(q.server),
        OPTION_TEXT("token-file", &q.server.token_file, "FILE",
                    "file with the token, if the socket requires it (else TALLYMAN_TOKEN)"),
        OPTION_U64("keep", &q.local.keep, "N", 1, 10000,
                   "retain the latest N backups; DIR remembers the number (at first 7, which also "
                   "retains the last of each of 7 days)"),
        OPTION_SWITCH(
            "replace", &q.local.replace,
            "back up even if data was lost since the latest backup, or DIR has a new disk"),
        OPTION_SECONDS("retry", &q.server.retry_s, "SECONDS", 0, 86400,
                       "wait this long for the server, its engine and the bucket (default 30)"),
        OFFSITE_OPTIONS(q.offsite.target),
        OPTION_SECONDS("every", &q.offsite.every_s, "DURATION", 1, 366 * DAY_S,
                       "keep running, and start a backup this often"),
        OPTION_SECONDS(
            "verify-every", &q.offsite.options.verify_every_s, "DURATION", 0, 366 * DAY_S,
            "for s3://: verify all data and prune this often (default 1d; 0: in every run)",
            .given = &q.verify_every_given),
        OPTION_U64("keep-days", &q.offsite.options.keep_days, "N", 0, 36500,
                   "for s3://: retain each day's last backup for N days; remembered (at first 7)",
                   .given = &q.offsite.options.keep_days_given),
        OPTION_SWITCH("json", &q.json, "print one JSON object"),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "DIR|s3://BUCKET/PREFIX",
        .about = "Copies a data directory to DIR or a bucket and verifies it. The server may be "
                 "running.\n"
                 "Later runs skip unchanged files. They refuse a data directory that belongs to\n"
                 "another instance or has lost data that the latest backup holds, and a DIR whose\n"
                 "disk is not mounted.\n"
                 "Exit code 3: the copied data is damaged.\n"
                 "Exit code 4: the backup is incomplete: it leaves out damaged files or the "
                 "engine's data.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    int code = EXIT_USAGE;
    return args_begin(&verb, argc, argv, &args, &code)
               ? output_close(VERB, dispatch(args.operand[0], &q))
               : code;
}
