/* Each problem is derived from the current state, so it clears by itself. */
#include "api/checks/checks.h"

#include <stdio.h>

#include "api/operations/activity.h"
#include "auth/issuer.h"
#include "auth/oauth.h"
#include "base/metrics.h"
#include "cluster/node.h"
#include "events/engine/library.h"
#include "events/ingest/answer.h"
#include "history/journal/seal/seal.h"
#include "history/proofs/head_key.h"
#include "os/file.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "store/paused.h"
#include "store/refusals.h"
#include "store/restore/backup_record.h"
#include "store/restore/carried.h"
#include "worker/job.h"

#define REFUSALS_MIN    10
#define FIRST_BACKUP_MS (UINT64_C(24) * 3600 * 1000)

#define KIND(name, is_critical, what, what_to_do) \
    static const struct problem_kind name = {#name, what, what_to_do, is_critical}
#define FREE_SPACE "Free space or grow the file system; no restart is needed."

KIND(history_damaged, true, "The history is damaged",
     "Stop the server, run `tallyman verify`, and restore the file it names from a backup. "
     "In `tail.ndjson`, replace only the damaged lines: the backup lacks the later events.");
KIND(store_poisoned, true, "A disk error or a displaced file has stopped writes",
     "For a displaced file, take the step given here. Otherwise check the disk with `dmesg`. "
     "Restart the server, then run `tallyman verify --chain`.");
KIND(cluster_unavailable, true, "PostgreSQL confirms no writes, so nothing is served",
     "Start a primary and its synchronous replicas. Service resumes by itself.");
KIND(cluster_failing, false, "This standby cannot use PostgreSQL",
     "Check the primary, its synchronous replicas and the network.");
KIND(history_no_space, true, "Appends are refused for lack of disk space", FREE_SPACE);
KIND(history_index_unwritable, false, "The history index cannot be written",
     "Check the space and permissions of `index/` in the data directory.");
KIND(history_indexing, false, "The history index is being rebuilt",
     "Wait. Appends resume when it is complete.");
KIND(history_seal_failing, false, "The history could not be compressed",
     "Run `tallyman verify`, check the disk, and restart the server.");
KIND(disk_low, false, "The data directory's disk is filling up",
     "Free space or grow the file system. " REMEDY_DELETE_EVENTS);
KIND(uploads_no_space, false, "Uploads are refused for lack of disk space", FREE_SPACE);
KIND(backup_missing, false, "This data directory has never been backed up",
     "Schedule `tallyman backup`. If you back it up another way, create an empty file "
     "`last-local-backup` in it.");
KIND(deliveries_paused, false, "Deliveries are paused",
     "Data is still accepted, and waits until you run `tallyman sinks resume`.");
KIND(engine_missing, false, "The analytics engine is not installed",
     "Install the package tallyman-engine, or run scripts/engine in a source tree. Or set "
     "`clickhouse_url` and restart. Events stay queued.");
KIND(child_restarting, false, "A child process is not running",
     "It restarts by itself. If this repeats, check the log, memory and disk space.");
KIND(no_destination, false, "Events have no destination",
     "Turn `engine` on or set `clickhouse_url`, then restart.");
KIND(event_delivery_failing, false, "Events or corrections are not reaching ClickHouse",
     "Check the log of the embedded engine, or your own ClickHouse, its credentials and the "
     "network. They stay queued and are retried.");
KIND(person_delivery_failing, false, "Persons are not reaching ClickHouse",
     "Check ClickHouse and the permissions of its user. The changes are kept and retried.");
KIND(oauth_keys_unavailable, false, "The OAuth issuer's keys cannot be fetched",
     "Check the issuer, the network and `oauth_issuer`. Service keys still work.");
KIND(restore_unreviewed, false, "A restore may have undone erasures and revocations",
     "Repeat the erasures, deletions and key revocations since that backup. Then run `tallyman "
     "sinks resume --reviewed`.");
KIND(queue_full, true, "A full queue is refusing events",
     "Fix delivery. To gain time, raise `queue_events_max` and `queue_bytes_max` and restart.");
KIND(capture_refused, false, "Capture requests are being refused",
     "Unless another problem explains it, check that your SDKs use a valid capture token, and see "
     "`tallyman rejected --project ID`.");
KIND(events_invalid, false, "Invalid events are arriving",
     "`tallyman rejected --project ID` shows why. Fix the client that sends them.");

static const struct problem_kind engine_unavailable = {
    .code = "engine_missing",
    .title = "The analytics engine cannot run on this processor",
    .remedy = "Set `clickhouse_url` and restart, or see \"The processor\" in docs/install.md. "
              "Events stay queued."};
static const struct problem_kind engine_silent = {
    .code = "event_delivery_failing",
    .title = "The analytics engine does not respond",
    .remedy = "Check the machine's memory and disk. Then end the process `tallyman-engine` with "
              "`kill -KILL`, and the server starts it again. Until then events stay queued, and "
              "reports and queries fail."};
static const struct problem_kind clickhouse_silent = {
    .code = "event_delivery_failing",
    .title = "ClickHouse does not respond",
    .remedy = "Check ClickHouse, any load balancer in front of it, and the network. Until it "
              "responds, events stay queued, and reports and queries fail."};

#define REPORT(present, kind, subject, ...) \
    ((present) ? problem_raise(&(kind), subject, __VA_ARGS__) : problem_clear(&(kind), subject))

static void check_journal(struct journal *journal, const struct journal_status *st)
{
    struct journal_seal_status seal;

    journal_get_seal_status(journal, &seal);
    REPORT(st->damaged, history_damaged, "", "%s%s", st->cause,
           st->poisoned ? "; appends are refused" : "");
    REPORT(st->poisoned && !st->damaged, store_poisoned, "journal", "%s", st->cause);
    REPORT(st->no_space, history_no_space, "", "%s", st->cause);
    REPORT(st->index_full, history_index_unwritable, "", "appends wait until it can be");
    REPORT(st->indexing && !st->index_full, history_indexing, "", "%u of %u generations are done",
           st->indexed, st->index_total);
    REPORT(seal.code != 0, history_seal_failing, "", "%s", seal.cause);
}

static void check_cluster(struct node *node)
{
    struct node_status st;

    node_get_status(node, &st);
    if (node_role(node) == NODE_ENDED) {
        return; /* the server is about to exit with the node's own error */
    }
    bool standby = strcmp(st.state, "standby") == 0;
    REPORT(strcmp(st.state, "unavailable") == 0, cluster_unavailable, "", "%s",
           st.error[0] != '\0' ? st.error : "the last write is not confirmed yet");
    REPORT(standby && st.error[0] != '\0', cluster_failing, "", "%s", st.error);
}

/* It warns well before the kept space is reached, where busy projects are refused. A disk that is
 * already `full` has a problem of its own. */
static void check_disk(const char *data, const struct disk_reserve *reserve, uint64_t queued_bytes,
                       bool full)
{
    struct os_disk disk;

    if (os_disk(data, &disk) != 0) {
        return;
    }
    metric_set(METRIC_DISK_FREE, disk.free_bytes);
    metric_set(METRIC_DISK_SIZE, disk.bytes);
    bool few_inodes = disk.free_inodes < disk.inodes / 20;
    uint64_t room = disk_reserve_room(reserve, queued_bytes), kept = reserve->kept_bytes;
    bool few_bytes = room < 2 * kept;
    if (full || !(few_bytes || few_inodes || reserve->near)) {
        problem_clear(&disk_low, NULL);
    } else if (few_inodes || reserve->free_inodes / 3 < reserve->inodes) {
        problem_raise(&disk_low, "", "%llu of %llu inodes are free",
                      (unsigned long long)disk.free_inodes, (unsigned long long)disk.inodes);
    } else {
        problem_raise(
            &disk_low, "", "%llu of %llu MiB are free, and busy projects can fill %llu MiB more",
            (unsigned long long)(disk.free_bytes >> 20), (unsigned long long)(disk.bytes >> 20),
            (unsigned long long)((room > kept ? room - kept : 0) >> 20));
    }
}

/* The signing key is written at the first start, so it gives the directory's age. */
static void check_first_backup(const char *data)
{
    char path[OS_PATH_BYTES];
    struct os_stat key;
    bool due = !backup_record_exists(data) && path_join(path, data, HEAD_KEY_FILE, NULL) == 0 &&
               os_stat(path, &key) == 0 && key.mtime_ms + FIRST_BACKUP_MS < os_clock_real_ms();

    REPORT(due, backup_missing, "", "it has been in use for over a day");
}

/* A node of a cluster serves the cluster's data, not the backup's. */
static void check_restore(const struct manage *m)
{
    char path[OS_PATH_BYTES];
    struct buf text = {0};
    struct err e = {0};
    bool due = m->node == NULL && !os_is_missing(m->data, UNREVIEWED_FILE);
    bool read = due && path_join(path, m->data, UNREVIEWED_FILE, &e) == 0 &&
                os_load_file(path, sizeof path, &text, &e) == 0 && text.len != 0;
    struct slice detail = read ? slice_trim(buf_slice(&text)) : slice_cstr(e.text);

    REPORT(due, restore_unreviewed, "", "%.*s", (int)detail.len, detail.ptr);
    buf_free(&text);
}

/* Returns true while the child is down. */
static bool check_child(const char *name, const char *state, const char *detail)
{
    bool down = strcmp(state, "restarting") == 0;

    REPORT(down && !problem_is_listed("child_failing"), child_restarting, name, "%s", detail);
    return down;
}

/* Returns true if the embedded engine should run but does not, or does not respond. */
static bool check_engine(const struct manage *m)
{
    struct manage_engine st = {.state = "off"};

    if (m->engine_status != NULL) {
        m->engine_status(m->engine_ctx, &st);
    }
    bool absent = strcmp(st.state, "absent") == 0;
    bool down = check_child("engine", st.state, st.detail) || absent;
    struct job_status probe = job_status(JOB_PROBE);
    bool silent = strcmp(st.state, "running") == 0 && probe.error[0] != '\0';
    const char *fault = library_processor_fault();
    REPORT(absent && fault == nullptr, engine_missing, "", "%s", st.detail);
    REPORT(absent && fault != nullptr, engine_unavailable, "", "%s", fault);
    REPORT(silent, engine_silent, "", "%s", probe.error);
    down = down || silent;
    metric_set(METRIC_ENGINE_DOWN, down);
    metric_set(METRIC_ENGINE_RESTARTS, st.restarts);
    return down;
}

/* Errors that follow from another problem are not listed. */
static void check_delivery(const struct manage *m, uint64_t pending, bool disk_full)
{
    struct sink_status sink = {0};
    struct paused paused;
    struct job_status persons = {0};

    paused_read(m->data, &paused);
    REPORT(paused.on, deliveries_paused, "", "%s", paused.reason);
    REPORT(m->sink == NULL && pending > 0, no_destination, "", "%llu are queued",
           (unsigned long long)pending);
    if (!check_engine(m) && !paused.on && !disk_full && m->sink != NULL) {
        sink_get_status(m->sink, &sink);
        if (sink.error[0] == '\0') {
            memcpy(sink.error, job_status(JOB_MUTATIONS).error, sizeof sink.error);
        }
        if (sink.error[0] == '\0') {
            persons = job_status(JOB_PERSONS);
        }
    }
    REPORT(sink.error[0] != '\0', event_delivery_failing, "", "%s", sink.error);
    struct job_status probe = job_status(JOB_PROBE);
    REPORT(m->query.engine_socket == NULL && probe.error[0] != '\0' && sink.error[0] == '\0' &&
               !problem_is_listed("shards_unavailable"),
           clickhouse_silent, "", "%s", probe.error);
    REPORT(persons.error[0] != '\0', person_delivery_failing, "", "%s", persons.error);
}

static void check_uploads(const struct manage *m)
{
    struct manage_artifacts st = {0};

    m->artifact_status(m->artifact_ctx, &st);
    REPORT(st.low_space, uploads_no_space, "",
           "the remaining space is kept for events, for undelivered files or by min_free_bytes");
    (void)check_child("file delivery", st.deliver_state, st.deliver_detail);
    metric_set(METRIC_DELIVERER_RESTARTS, st.deliver_restarts);
}

static void check_oauth(void)
{
    struct issuer_status st;
    char effect[64] = "access tokens are refused";

    issuer_get_status(&st);
    if (st.keys > 0) {
        (void)snprintf(effect, sizeof effect, "the cached keys work for another %llu min",
                       (unsigned long long)(st.valid_for_ms / 60000));
    }
    REPORT(st.failure.text[0] != '\0', oauth_keys_unavailable, "", "%s; %s", st.failure.text,
           effect);
}

/* Anyone can send a public server a few bad requests. */
static bool is_frequent(uint64_t refused, uint64_t all)
{
    return refused >= REFUSALS_MIN && refused >= all / 100;
}

static void check_capture(const struct manage *m)
{
    struct activity_refusals recent = activity_recent_refusals(m);
    int code = capture_latest_refusal();
    char cause[80] = "had a missing, unknown or revoked key";

    if (code != 0 && code != ERR_UNAUTHORIZED) {
        (void)snprintf(cause, sizeof cause, "got the code %s", err_name(code));
    }
    REPORT(recent.queue_full > 0, queue_full, "", "requests in the last 5 minutes: %llu",
           (unsigned long long)recent.queue_full);
    REPORT(is_frequent(recent.requests, recent.all_requests), capture_refused, "",
           "%llu of %llu in the last 5 minutes; the latest %s", (unsigned long long)recent.requests,
           (unsigned long long)recent.all_requests, cause);
    REPORT(is_frequent(recent.events, recent.all_events), events_invalid, "",
           "%llu of %llu in the last 5 minutes", (unsigned long long)recent.events,
           (unsigned long long)recent.all_events);
}

void checks_server(const struct manage *m)
{
    struct journal_status journal;
    struct store_status queue = {.no_space = m->store_cause != NULL};
    struct disk_reserve reserve;

    journal_get_status(m->journal, &journal);
    if (m->store != NULL) {
        store_get_status(m->store, &queue);
    }
    disk_reserve_read(&reserve);
    bool delivery_held = m->query.engine_socket != NULL && reserve.reached;

    check_journal(m->journal, &journal);
    check_disk(m->data, &reserve, queue.pending_bytes,
               journal.no_space || queue.no_space || delivery_held);
    backup_record_report(m->data, NULL);
    if (m->node != NULL) {
        check_cluster(m->node);
    }
    if (!manage_has_queue(m)) {
        return;
    }
    REPORT(queue.poisoned, store_poisoned, "queue", "%s", queue.cause);
    check_first_backup(m->data);
    check_restore(m);
    check_delivery(m, queue.pending_events, delivery_held);
    check_capture(m);
    if (m->artifact_status != NULL) {
        check_uploads(m);
    }
    if (oauth_issuer() != NULL) {
        check_oauth();
    }
}
