/* tallyman restore: a new data directory of a backup, with every sink paused (backup/backup.h). */
#include <stdio.h>

#include "backup/offsite/offsite.h"
#include "backup/server_reserve.h"
#include "cli/backup_location.h"
#include "cli/restore_list.h"
#include "cli/restore_summary.h"
#include "cli/verbs.h"
#include "cluster/membership.h"
#include "config/config.h"
#include "term/args.h"
#include "term/output.h"
#include "json/writer.h"

#define VERB "restore"

static bool lacks_decisions(const struct restore_result *t)
{
    return t->unreviewed.code != 0 && !t->carries_nothing;
}

static bool lacks_engine(const struct restore_result *t)
{
    return strcmp(t->about.engine, "left_out") == 0;
}

static bool is_incomplete(const struct restore_result *t)
{
    return lacks_decisions(t) || t->inherits_review || lacks_engine(t) ||
           t->about.file_violations > 0 || t->damaged > 0 || t->damaged_of_parts > 0;
}

/* The path after `path`, or the first. nullptr follows the last. */
static const char *next_damaged(const struct restore_result *t, const char *path)
{
    size_t at = path == nullptr ? 0 : (size_t)(path - t->damaged_paths.ptr) + strlen(path) + 1;

    return at < t->damaged_paths.len ? t->damaged_paths.ptr + at : nullptr;
}

static void print_json(const struct restore_result *t, const char *data, bool verified)
{
    struct buf b = {0};
    char hex[SHA256_HEX_LEN];
    hex_encode(hex, t->about.head, SHA256_LEN);
    buf_put_cstr(&b, "{\"data\":");
    json_put_string(&b, slice_cstr(data));
    buf_printf(&b,
               ",\"files\":%llu,\"bytes\":%llu,\"frontier_event_count\":%llu,\"chain_head\":"
               "\"%.64s\",\"verified\":%s,\"engine\":\"%s\",\"captured_events\":%llu",
               (unsigned long long)t->files, (unsigned long long)t->bytes,
               (unsigned long long)t->about.events, hex, verified ? "true" : "false",
               t->about.engine, (unsigned long long)t->about.captured);
    backup_put_held(&b, &t->about.held);
    restore_summary_put_json(&b, t, data);
    jw_array(&b, "damaged_files");
    for (const char *path = next_damaged(t, nullptr); path != nullptr;
         path = next_damaged(t, path)) {
        jw_cstr(&b, nullptr, path);
    }
    jw_end_array(&b);
    buf_printf(&b, ",\"incomplete\":%s}\n", is_incomplete(t) ? "true" : "false");
    output_put(buf_slice(&b));
    buf_free(&b);
}

static void print_lines(const struct restore_result *t, const char *data, bool verified)
{
    const char *state = verified ? ", verified" : "";

    output_printf("restored %s%s: %llu files, %llu bytes, the backup of %s with %llu history "
                  "events and %llu captured events\n",
                  data, is_incomplete(t) ? ", incomplete" : state, (unsigned long long)t->files,
                  (unsigned long long)t->bytes, t->about.made_at,
                  (unsigned long long)t->about.events, (unsigned long long)t->about.captured);
    output_printf("deliveries are paused until you run: tallyman sinks resume --data %s\n", data);
}

static void report_events(const struct backup_about *a)
{
    if (a->held.known && a->held.rows != a->captured) {
        output_error(
            VERB, "the server had accepted %llu captured events; this backup holds %llu event rows",
            (unsigned long long)a->captured, (unsigned long long)a->held.rows);
    }
    if (a->held.elsewhere) {
        output_error(VERB, "events that were delivered to an external ClickHouse are not in this "
                           "backup; start the server with clickhouse_url or clickhouse_shards");
    }
}

static void report_decisions(const struct restore_result *t, uint64_t undo_from_ms)
{
    const struct carried *c = &t->carried;
    bool complete = t->newest_is_intact;
    char start[RESTORE_START_BYTES];

    if (complete || c->keys + c->events + c->ids + c->payloads != 0) {
        output_error(VERB,
                     "carried forward from backup %llu: revoked keys and grants: %lld, erased user "
                     "IDs: %lld, deleted events: %lld, erased history payloads: %lld",
                     (unsigned long long)t->newest, (long long)c->keys, (long long)c->ids,
                     (long long)c->events, (long long)c->payloads);
    }
    if (c->files != 0) {
        output_error(VERB,
                     "deleted files carried forward: %lld; the server removes their data when it "
                     "starts",
                     (long long)c->files);
    }
    if (c->public_keys + c->lost_keys != 0) {
        output_error(VERB,
                     "later public keys carried forward: %lld. Later service keys, grants and keys "
                     "of later projects that no longer work: %lld",
                     (long long)c->public_keys, (long long)c->lost_keys);
    }
    if (undo_from_ms < TIMEFMT_MS_END) {
        char time[TIMEFMT_MS_LEN + 1];

        timefmt_ms(time, undo_from_ms);
        output_error(VERB,
                     "erasures and deletions from %s on are undone, except in an external "
                     "ClickHouse; repeat those that were intended",
                     time);
    } else if (c->ids + c->events + c->payloads + c->files != 0) {
        output_error(VERB, "to undo erasures and deletions instead, restore with --undo-from TIME");
    }
    if (c->ids + c->events != 0) {
        output_error(VERB, "queries can show those events until deliveries resume");
    }
    if (c->corrections != 0) {
        output_error(VERB, "later corrections of events are undone: %lld; repeat them",
                     (long long)c->corrections);
    }
    if (t->unreviewed.code != 0 && t->carries_nothing) {
        output_error(VERB,
                     "cannot carry forward from the newest backup: %s. The status lists this "
                     "until you run `tallyman sinks resume --reviewed`",
                     t->unreviewed.text);
    }
    output_error(VERB,
                 "corrections, deletions, erasures and key revocations made after %s are not in "
                 "this backup; repeat them",
                 complete ? restore_describe_start(start, t->newest_started_ms, t->newest_made_at)
                          : restore_describe_start(start, t->about.started_ms, t->about.made_at));
}

/* Says what is missing, and what to do about it. */
static void report_incomplete(const struct restore_result *t, const char *data)
{
    if (lacks_engine(t)) {
        output_error(VERB, "incomplete: events that were delivered to the embedded engine are not "
                           "in this backup. If you need them, restore another backup; `tallyman "
                           "restore --list` shows what each lacks");
    }
    if (t->about.file_violations > 0) {
        output_error(VERB,
                     "incomplete: this backup lacks files that were damaged or missing, or its "
                     "history is cut. `tallyman verify` names any such files, and an earlier "
                     "backup may have what is missing");
    }
    for (const char *path = next_damaged(t, nullptr); path != nullptr;
         path = next_damaged(t, path)) {
        output_error(VERB, "incomplete: %s is damaged or missing in the backup", path);
    }
    if (t->damaged > 0) {
        output_error(
            VERB,
            "damaged files that were not restored: %llu. Copy each to that path in %s from "
            "another backup, or start the server and run `tallyman park give-up ID` for a file in "
            "uploads/. If `tallyman verify` then names another file, delete its upload with "
            "`tallyman artifact delete ID` and send it again",
            (unsigned long long)t->damaged, data);
    }
    if (t->damaged_of_parts > 0) {
        output_error(VERB,
                     "damaged files of the engine that were not restored: %llu. Start the server. "
                     "If `tallyman status` lists engine_events_lost, try your other backups with "
                     "`tallyman engine recover BACKUP --number N`. If none has those events, "
                     "`tallyman engine accept-loss` gives them up and keeps all others",
                     (unsigned long long)t->damaged_of_parts);
    }
    if (t->inherits_review) {
        output_error(VERB,
                     "incomplete: this backup or the newest was made after an incomplete restore, "
                     "so revoked keys may work and erased data may be back. Repeat the decisions "
                     "since the time in %s/" UNREVIEWED_FILE
                     ", then run `tallyman sinks resume --reviewed`",
                     data);
    }
    if (!lacks_decisions(t)) {
        return;
    }
    output_error(VERB, "incomplete: cannot carry forward from the newest backup: %s",
                 t->unreviewed.text);
    char since[40] = "this backup";
    if (t->newest_is_intact) {
        (void)snprintf(since, sizeof since, "backup %llu", (unsigned long long)t->newest);
    }
    output_error(VERB,
                 "keys that were revoked after %s may work again, and data that "
                 "was erased or deleted may be back",
                 since);
    if (t->unreviewed.code != ERR_CORRUPT && t->unreviewed.code != ERR_REFUSED) {
        output_error(VERB,
                     "if you can remove the cause or it was temporary, delete everything in %s "
                     "and repeat this command",
                     data);
    }
    output_error(VERB, "to use the directory as it is, repeat those revocations, erasures and "
                       "deletions before clients can reach the server. The status lists this "
                       "until you run `tallyman sinks resume --reviewed`");
}

static int run(const char *dir, const struct offsite_target *bucket, uint64_t number,
               const char *data, const struct restore_options *how, bool json)
{
    struct restore_result result = {0};
    struct err e = {0};
    /* A drill may share its disk with the live server. */
    server_reserve_find(data, config_default_data(), VERB);
    int r = bucket->url != NULL ? offsite_restore(bucket, number, data, how, &result, &e)
                                : restore_run(dir, number, data, how, &result, &e);
    if (r != 0) {
        output_error(VERB, "%s", e.text);
        if (r == ERR_CORRUPT) {
            restore_suggest_verified(dir, bucket, number, &result.fatal);
        }
        if (r == ERR_CORRUPT && backup_exists(data, RESTORE_MARKER, NULL) == 1) {
            output_error(VERB,
                         "%s holds an unfinished restore, on which no server starts. Empty it "
                         "before you restore another backup there",
                         data);
        }
        summary_free(&result.summary);
        buf_free(&result.damaged_paths);
        return backup_exit_code(r);
    }
    if (json) {
        print_json(&result, data, how->verify && !is_incomplete(&result));
    } else {
        print_lines(&result, data, how->verify);
    }
    report_events(&result.about);
    report_decisions(&result, how->undo_from_ms);
    if (backup_exists(data, MEMBERSHIP_FILE, NULL) == 1) {
        output_error(VERB,
                     "this is a backup of a cluster node, so the notes above apply only "
                     "after `tallyman cluster leave --yes`. Otherwise it rejoins the cluster "
                     "with the cluster's current data, and may take over and deliver at once");
    }
    if (!json) {
        restore_summary_print(&result, data);
    }
    if (result.summary.error.code != 0) {
        output_error(VERB, "the list is incomplete: %s. Start the server and see `tallyman status`",
                     result.summary.error.text);
    }
    report_incomplete(&result, data);
    summary_free(&result.summary);
    buf_free(&result.damaged_paths);
    return is_incomplete(&result) ? EXIT_LEFT_OUT : EXIT_DONE;
}

int verb_restore(int argc, char **argv)
{
    uint64_t number = 0;
    bool json = false;
    struct restore_options how = {.undo_from_ms = TIMEFMT_MS_END};
    bool list = false;
    const char *data = NULL, *undo_from = NULL;
    struct offsite_target bucket = {.retry_s = OFFSITE_RETRY_S};
    const struct arg_option options[] = {
        OPTION_TEXT("data", &data, "DIR", "the data directory to create; it must be new or empty"),
        OPTION_U64("number", &number, "N", 1, UINT32_MAX, "restore backup N instead of the latest"),
        OPTION_TEXT("undo-from", &undo_from, "TIME",
                    "undo the erasures and deletions from this UTC date or time on"),
        OPTION_SWITCH("list", &list, "only list the backups, without downloading them"),
        OPTION_SWITCH("verify", &how.verify,
                      "check the new directory with tallyman verify before making it usable"),
        OFFSITE_OPTIONS(bucket),
        OPTION_SWITCH("json", &json, "print one JSON object; with --list, one for each backup"),
    };
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "BACKUP",
        .about =
            "Restores a backup into a new data directory and checks every file's checksum. "
            "Deliveries\n"
            "are paused until `tallyman sinks resume`. An interrupted restore can be repeated.\n"
            "Erasures, deletions, revocations, public keys, page groups and exclusions are\n"
            "carried forward from the newest intact backup. The output ends with the projects\n"
            "and settings that differ there, and the commands that resume everything.\n"
            "It leaves the disk reserve of a server that runs next to DIR or on TALLYMAN_DATA.\n"
            "BACKUP is a directory or s3://BUCKET/PREFIX.\n"
            "Exits with 3 if a database, a table's definition or the history is damaged.\n"
            "Exits with 4 if DIR is usable but incomplete: uploads or events are damaged, the\n"
            "backup left out the engine's data, or later erasures, deletions and revocations\n"
            "could not be carried forward, by this restore or by an unreviewed earlier one.\n",
        ARG_OPTIONS(options),
        .operands_min = 1,
        .operands_max = 1};
    struct args args;
    int code = EXIT_USAGE;
    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (!list && (data == NULL || data[0] == '\0')) {
        output_error(VERB, "needs --data DIR");
        return EXIT_USAGE;
    }
    if (!backup_parse_time(undo_from, &how.undo_from_ms)) {
        output_error(VERB, "--undo-from takes a date such as 2026-03-01 or an RFC 3339 time");
        return EXIT_USAGE;
    }
    if (!backup_location_parse(VERB, args.operand[0], &bucket)) {
        return EXIT_USAGE;
    }
    if (list && how.verify) {
        output_error(VERB, "warning: --list verifies nothing; to check the backups, run `tallyman "
                           "verify --backup`");
    }
    return output_close(VERB, list ? restore_list(args.operand[0], &bucket, json)
                                   : run(args.operand[0], &bucket, number, data, &how, json));
}
