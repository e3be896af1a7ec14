/* Status: of the instance from memory, but for the delivery of artifacts, which another process's
 * database tells on a worker; of a project's delivery from memory and, on a worker, from
 * the store.
 *
 * What a delivery object says is as old as the read behind it, and a query's is read before the
 * query is sent: when it says that nothing is pending, the query saw every event that had been
 * acknowledged by then. */
#include "api/operations/status.h"

#include "api/checks/checks.h"
#include "auth/issuer.h"
#include "auth/oauth.h"
#include "base/ensure.h"
#include "base/metrics.h"
#include "cluster/node.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/parts/guard.h"
#include "files/package/delivery.h"
#include "history/journal/seal/seal.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "store/displaced.h"
#include "store/paused.h"
#include "store/projects/project_deletion.h"
#include "store/queue/delivered.h"
#include "store/reader.h"
#include "store/restore/backup_record.h"
#include "store/sql.h"
#include "worker/job.h"

#define REPAIR                                                                           \
    "ClickHouse rejected these events; they count as pending until they are corrected, " \
    "deleted, or delivered after tallyman quarantine retry"

/* While original events have no error, shows why mutations are not being delivered. */
static void get_sink_status(const struct manage *m, struct sink_status *out)
{
    static_assert(sizeof out->error >= WORKER_ERROR_BYTES, "a worker's error fits");
    sink_get_status(m->sink, out);
    if (out->error[0] == '\0') {
        memcpy(out->error, job_status(JOB_MUTATIONS).error, WORKER_ERROR_BYTES);
    }
}

/* ---- delivery of a project ---- */

/* What ails the destination as a whole names paths and URLs: that is for the administrator. */
void manage_delivery_begin(const struct call *call, struct manage_delivery *d)
{
    static const char fixed[] =
        "the destination is not accepting events; the server's status shows why";
    const struct manage *m = call->m;
    struct sink_status st = {0};

    *d = (struct manage_delivery){.project = call->project, .enabled = m->sink != NULL};
    if (m->sink == NULL) {
        static const char off[] = "delivery is off: there is no destination";

        static_assert(sizeof off <= sizeof d->error, "a text fits");
        memcpy(d->error, off, sizeof off);
        return;
    }
    d->paced = sink_hurry(m->sink);
    sink_project_error(m->sink, call->project, d->error);
    get_sink_status(m, &st);
    if (st.error[0] == '\0') { /* an insert that gets no response fails only much later */
        memcpy(st.error, job_status(JOB_PROBE).error, sizeof st.error);
    }
    if (st.paused) {
        static const char paused[] = "deliveries are paused until tallyman sinks resume";

        static_assert(sizeof paused <= sizeof d->error, "a text fits");
        memcpy(d->error, paused, sizeof paused);
    } else if (d->error[0] == '\0') {
        static_assert(sizeof st.error <= sizeof d->error, "an error fits");
        static_assert(sizeof fixed <= sizeof d->error, "a text fits");
        if (caller_has(call->caller, SCOPE_INSTANCE_ADMIN)) {
            memcpy(d->error, st.error, sizeof st.error);
        } else if (st.error[0] != '\0') {
            memcpy(d->error, fixed, sizeof fixed);
        }
    }
    d->error[sizeof d->error - 1] = '\0';
}

int manage_delivery_read_with(struct store_reader *reader, struct manage_delivery *d, struct err *e)
{
    struct sqlite3 *db = store_reader_db(reader);
    int64_t lost = 0;
    int r = reader_begin(reader, e);

    if (r != 0) {
        return r;
    }
    r = queue_project_status(reader, d->project, &d->status, e);
    r = r != 0 ? r : mutation_count(db, d->project, &d->mutations, e);
    if (r == 0) {
        r = sql_numbers(
            db, "SELECT 1 FROM (" DELIVERED_LOSSES ") JOIN projects USING (name) WHERE id = ?2",
            SQL_ARGS(SQL_TEXT(SLICE("")), SQL_INT(d->project)), &lost, e);
    }
    reader_end(reader);
    d->lost = lost != 0;
    return r;
}

int manage_delivery_read(const char *data, struct manage_delivery *d, struct err *e)
{
    struct store_reader *reader = NULL;
    int r = store_reader_open(data, &reader, e);

    if (r == 0) {
        r = manage_delivery_read_with(reader, d, e);
        store_reader_close(reader);
    }
    return r;
}

static void put_mutations(struct buf *b, const struct mutation_counts *counts)
{
    jw_uint(b, "pending_mutations", (uint64_t)counts->pending);
    if (counts->rejected != 0) {
        jw_uint(b, "rejected_mutations", (uint64_t)counts->rejected);
    }
}

void manage_put_delivery(struct buf *b, const struct manage_delivery *d)
{
    const struct queue_project_status *st = &d->status;

    buf_put_char(b, '{');
    jw_bool(b, "enabled", d->enabled);
    jw_uint(b, "pending", st->pending);
    jw_uint(b, "pending_bytes", st->pending_bytes);
    jw_uint(b, "quarantined", st->quarantined);
    put_mutations(b, &d->mutations);
    jw_uint(b, "rejected", st->rejected);
    if (st->rejected_kept != 0) {
        jw_uint(b, "rejected_listed", st->rejected_kept);
    }
    if (st->oldest_pending_received_ms != 0) {
        jw_time(b, "oldest_pending_received_at", st->oldest_pending_received_ms);
    }
    if (st->last_success_ms != 0) {
        jw_time(b, "last_success", st->last_success_ms);
    }
    if ((st->pending != 0 || d->mutations.pending != 0) && d->error[0] != '\0') {
        jw_cstr(b, "error", d->error);
    }
    if (st->quarantined != 0) {
        jw_text(b, "repair", SLICE(REPAIR));
    }
    if (d->lost || guard_has_lost_events()) {
        jw_bool(b, "events_lost", true);
    }
    jw_end_object(b);
}

int manage_delivery_prepare(struct call *call, struct err *e)
{
    (void)e;
    manage_delivery_begin(call, call->state);
    return 0;
}

/* ---- the instance ---- */

/* On the disk, of lines and segments. Behind damage there may be segments whose lines are not
 * counted any more. */
static uint64_t stored_bytes(const struct journal_status *st)
{
    uint64_t plain = st->bytes > st->sealed_bytes ? st->bytes - st->sealed_bytes : 0;

    return plain + st->stored_bytes;
}

/* One digit. */
static void put_bytes_per_event(struct buf *b, const struct journal_status *st)
{
    uint64_t stored = stored_bytes(st);
    uint64_t tenths = st->frontier.events > 0 ? stored * 10 / st->frontier.events : 0;

    json_put_name(b, "stored_bytes_per_event");
    buf_printf(b, "%llu.%llu", (unsigned long long)(tenths / 10),
               (unsigned long long)(tenths % 10));
}

static void put_seal_failure(struct buf *b, struct journal *j)
{
    struct journal_seal_status st;

    journal_get_seal_status(j, &st);
    jw_bool(b, "sealing", st.active);
    jw_bool(b, "sealing_stopped", st.stopped);
    jw_cstr(b, "seal_failure", st.code != 0 ? st.cause : "");
}

static void put_journal(struct buf *b, struct journal *j)
{
    struct journal_status st;
    char hex[SHA256_HEX_LEN];
    char id[UUID_TEXT_LEN];

    journal_get_status(j, &st);
    hex_encode(hex, st.frontier.head, SHA256_LEN);
    uuid_text(id, &st.frontier.last_id);
    jw_object(b, "frontier");
    json_put_name(b, "event_id");
    if (st.frontier.empty) {
        buf_put_cstr(b, "null");
    } else {
        json_put_string(b, slice_of(id, sizeof id));
    }
    if (st.frontier.complete) {
        jw_uint(b, "events", st.frontier.events);
        jw_text(b, "chain_head", slice_of(hex, sizeof hex));
    }
    jw_end_object(b);
    jw_object(b, "journal");
    jw_uint(b, "bytes", st.bytes);
    jw_uint(b, "generations", st.generations);
    jw_uint(b, "segments", st.segments);
    jw_uint(b, "sealed_bytes", st.sealed_bytes);
    jw_uint(b, "segment_bytes", st.stored_bytes);
    jw_uint(b, "stored_bytes", stored_bytes(&st));
    put_bytes_per_event(b, &st);
    put_seal_failure(b, j);
    jw_bool(b, "poisoned", st.poisoned);
    jw_bool(b, "displaced", st.displaced);
    jw_bool(b, "damaged", st.damaged);
    jw_bool(b, "no_space", st.no_space);
    jw_cstr(b, "cause", st.cause);
    jw_bool(b, "indexing", st.indexing);
    jw_bool(b, "index_full", st.index_full);
    jw_uint(b, "generations_indexed", st.indexed);
    jw_uint(b, "generations_to_index", st.index_total);
    jw_uint(b, "clock_ahead_ms", st.clock_ahead_ms);
    jw_uint(b, "syncs", metric_get(METRIC_JOURNAL_SYNCS));
    jw_uint(b, "batches", metric_get(METRIC_JOURNAL_BATCHES));
    jw_uint(b, "duplicates", metric_get(METRIC_JOURNAL_DUPLICATES));
    jw_uint(b, "conflicts", metric_get(METRIC_JOURNAL_CONFLICTS));
    jw_end_object(b);
}

/* Writes nothing unless a deletion is pending. */
static void put_deletions(struct buf *b, struct store *s)
{
    struct project_deletion d;
    struct err e;

    if (project_deletion_next(store_db(s), 0, &d, &e) != 0 || d.project == 0) {
        return;
    }
    jw_array(b, "project_deletions");
    do {
        jw_object(b, NULL);
        manage_put_deletion(b, &d);
        jw_end_object(b);
    } while (project_deletion_next(store_db(s), d.project, &d, &e) == 0 && d.project != 0);
    jw_end_array(b);
}

static void put_queue(struct buf *b, struct store *s)
{
    struct store_status st;
    struct mutation_counts mutations;
    struct err e;

    store_get_status(s, &st);
    jw_object(b, "queue");
    jw_uint(b, "pending", st.pending_events);
    jw_uint(b, "pending_bytes", st.pending_bytes);
    jw_uint(b, "quarantined", st.quarantined);
    if (mutation_count(store_db(s), 0, &mutations, &e) == 0) {
        put_mutations(b, &mutations);
    }
    jw_uint(b, "rejected", st.rejected);
    jw_uint(b, "receipts", st.receipts);
    put_deletions(b, s);
    jw_uint(b, "wal_bytes", st.wal_bytes);
    jw_bool(b, "poisoned", st.poisoned);
    jw_bool(b, "displaced", st.displaced);
    jw_bool(b, "no_space", st.no_space);
    jw_cstr(b, "cause", st.cause);
    jw_end_object(b);
}

static void put_sink(struct buf *b, const struct manage *m)
{
    struct sink_status st = {0};

    json_put_name(b, "sink");
    if (m->sink == NULL) {
        buf_put_cstr(b, "null");
        return;
    }
    (void)sink_hurry(m->sink);
    get_sink_status(m, &st);
    buf_put_char(b, '{');
    jw_cstr(b, "name", m->sink_name);
    jw_bool(b, "connected", st.connected);
    jw_uint(b, "delivered", st.delivered);
    jw_uint(b, "batches", st.batches);
    jw_uint(b, "failures", st.failures);
    jw_uint(b, "retry_in_ms", st.retry_in_ms);
    jw_cstr(b, "error", st.error[0] != '\0' ? st.error : st.warning);
    struct job_status persons = job_status(JOB_PERSONS);
    if (persons.error[0] != '\0') {
        jw_cstr(b, "person_error", persons.error);
    }
    jw_end_object(b);
}

/* From the file, which the delivering process reads too. */
static void put_sinks(struct buf *b, const struct manage *m)
{
    struct paused p = {0};

    if (m->data != NULL) {
        paused_read(m->data, &p);
    }
    json_put_name(b, "sinks");
    paused_put_json(b, &p);
}

static void put_engine(struct buf *b, const struct manage *m)
{
    struct manage_engine st = {.state = "off"};

    if (m->engine_status != NULL) {
        m->engine_status(m->engine_ctx, &st);
    }
    jw_object(b, "engine");
    jw_cstr(b, "state", st.state);
    jw_uint(b, "restarts", st.restarts);
    jw_cstr(b, "detail", st.detail);
    jw_end_object(b);
}

#define ACTIVITY_BYTES 65536u

struct instance {
    struct manage *m;
    bool read; /* the counts are there; else e says why not */
    struct delivery_counts counts;
    struct buf totals; /* likewise, on the heap; failed: see totals_e */
    int totals_code;
    struct err totals_e;
    struct buf activity; /* '{' and the members; in the arena, so it has a limit */
    char activity_bytes[ACTIVITY_BYTES];
    struct err e;
};

static void put_delivery_counts(struct buf *b, const struct instance *i)
{
    jw_object(b, "delivery");
    if (!i->read) {
        jw_cstr(b, "error", i->e.code != 0 ? i->e.text : "not read: the server is busy");
        jw_end_object(b);
        return;
    }
    jw_uint(b, "artifacts", i->counts.artifacts);
    for (int s = 0; s < DELIVERY_STATE_COUNT; s++) {
        jw_uint(b, delivery_state_name((enum delivery_state)s), i->counts.by_state[s]);
    }
    jw_uint(b, "late", i->counts.late);
    jw_cstr(b, "error", i->counts.error);
    if (i->activity.failed) {
        jw_text(b, "activity_error", SLICE("too many running tasks to list"));
    } else {
        buf_put_char(b, ',');
        buf_put(b, i->activity.ptr + 1, i->activity.len - 1);
    }
    if (i->totals_code != 0 || i->totals.failed) {
        jw_text(b, "totals_error",
                i->totals_code != 0 ? slice_cstr(i->totals_e.text) : SLICE("out of memory"));
    } else if (i->totals.len > 1) {
        buf_put_char(b, ',');
        buf_put(b, i->totals.ptr + 1, i->totals.len - 1);
    }
    jw_end_object(b);
}

static void put_artifacts(struct buf *b, const struct instance *i)
{
    struct manage_artifacts st = {0};

    i->m->artifact_status(i->m->artifact_ctx, &st);
    jw_object(b, "artifacts");
    jw_uint(b, "writers", st.writers);
    if (st.scanned) {
        jw_uint(b, "partial_uploads", st.partial_uploads);
        jw_uint(b, "partial_bytes", st.partial_bytes);
    } else {
        buf_put_cstr(b, ",\"partial_uploads\":null,\"partial_bytes\":null");
    }
    if (st.scanned && i->m->artifact_partials != NULL) {
        i->m->artifact_partials(i->m->artifact_ctx, b);
    }
    jw_time(b, "scanned_at", st.scanned ? st.scanned_ms : 0);
    jw_uint(b, "reserved_bytes", st.reserved_bytes);
    jw_bool(b, "low_space", st.low_space);
    jw_object(b, "deliver");
    jw_cstr(b, "state", st.deliver_state);
    jw_uint(b, "restarts", st.deliver_restarts);
    jw_cstr(b, "detail", st.deliver_detail);
    jw_end_object(b);
    put_delivery_counts(b, i);
    jw_end_object(b);
}

static void put_sandbox(struct buf *b, const struct sandbox_state *st)
{
    jw_object(b, "sandbox");
    jw_bool(b, "wanted", st->wanted);
    jw_uint(b, "landlock", (uint64_t)st->landlock);
    jw_bool(b, "seccomp", st->seccomp);
    jw_cstr(b, "detail", st->detail);
    jw_end_object(b);
}

static void put_oauth(struct buf *b)
{
    struct issuer_status st;

    issuer_get_status(&st);
    jw_object(b, "oauth");
    jw_cstr(b, "issuer", oauth_issuer());
    jw_uint(b, "keys", st.keys);
    jw_uint(b, "keys_valid_for_ms", st.valid_for_ms);
    jw_cstr(b, "error", st.failure.text);
    jw_end_object(b);
}

static void put_cluster(struct buf *b, struct node *node)
{
    struct node_status st;

    node_get_status(node, &st);
    jw_object(b, "cluster");
    jw_cstr(b, "instance", st.instance);
    jw_cstr(b, "state", st.state);
    jw_uint(b, "lag_events", metric_get(METRIC_CLUSTER_LAG));
    jw_bool(b, "capture", st.capture);
    jw_uint(b, "lag_entries", metric_get(METRIC_CLUSTER_QUEUE_LAG));
    jw_cstr(b, "error", st.error);
    jw_end_object(b);
}

void manage_put_problem(void *out, const struct problem *p)
{
    enum adoption_effect adoption = reconcile_adoption_effect(p);

    jw_object(out, NULL);
    jw_cstr(out, "code", p->kind->code);
    jw_bool(out, "critical", p->kind->critical);
    jw_cstr(out, "title", p->kind->title);
    jw_cstr(out, "subject", p->subject);
    jw_cstr(out, "detail", p->detail);
    jw_cstr(out, "remedy", p->kind->remedy);
    if (adoption != ADOPTION_KEEPS) {
        jw_cstr(out, "adoption", adoption == ADOPTION_DELETES ? "deletes" : "deletes_if_reviewed");
    }
    jw_end_object(out);
}

/* Critical ones first. */
static void put_problems(struct buf *b)
{
    struct problem problems[PROBLEMS_MAX];
    unsigned count = problem_list(problems);

    jw_array(b, "problems");
    for (int critical = 1; critical >= 0; critical--) {
        for (const struct problem *p = problems; p < problems + count; p++) {
            if (p->kind->critical == critical) {
                manage_put_problem(b, p);
            }
        }
    }
    jw_end_array(b);
}

static void put_disk(struct buf *b)
{
    jw_object(b, "disk");
    jw_uint(b, "free_bytes", metric_get(METRIC_DISK_FREE));
    jw_uint(b, "size_bytes", metric_get(METRIC_DISK_SIZE));
    jw_uint(b, "engine_bytes", metric_get(METRIC_ENGINE_BYTES));
    jw_uint(b, "reserve_bytes", disk_reserve_capture_floor());
    jw_uint(b, "file_reserve_bytes", disk_reserve_files().bytes);
    jw_end_object(b);
}

static int show_status(struct call *call, struct err *e)
{
    struct instance *i = call->state;
    struct manage *m = call->m;
    struct buf *b = call->out;

    (void)e;
    i->m = m;
    jw_cstr(b, "version", m->version);
    jw_cstr(b, "revision", m->revision);
    jw_uint(b, "uptime_ms", (os_clock_mono_ns() - m->started_ns) / 1000000);
    if (m->store != NULL) {
        (void)store_check_files(m->store); /* a backup relies on it, and cannot wait for a tick */
    }
    checks_server(m);
    put_problems(b);
    backup_record_report(m->data, b);
    put_disk(b);
    put_journal(b, m->journal);
    if (m->node != NULL) {
        put_cluster(b, m->node);
    }
    if (m->store != NULL) {
        put_queue(b, m->store);
    } else if (m->store_cause != NULL) {
        jw_object(b, "queue");
        jw_bool(b, "no_space", true);
        jw_cstr(b, "cause", m->store_cause);
        jw_end_object(b);
    }
    put_sink(b, m);
    put_engine(b, m);
    put_sinks(b, m);
    if (m->artifact_status != NULL) {
        put_artifacts(b, i);
    }
    if (m->sandbox != NULL) {
        put_sandbox(b, m->sandbox);
    }
    if (oauth_issuer() != NULL) {
        put_oauth(b);
    }
    jw_object(b, "http");
    jw_uint(b, "connections", metric_get(METRIC_HTTP_CONNECTIONS));
    jw_uint(b, "requests", metric_get(METRIC_HTTP_REQUESTS));
    jw_uint(b, "overloaded", metric_get(METRIC_HTTP_OVERLOADED));
    jw_end_object(b);
    buf_free(&i->totals);
    return 0;
}

static int read_file_deliveries(struct call *call, struct err *e)
{
    struct instance *i = call->state;
    const char *data = call->m->data;

    (void)e;
    if (manage_has_queue(call->m)) {
        checks_stored(data);
    }
    i->activity = (struct buf){i->activity_bytes, .cap = ACTIVITY_BYTES, .limit = ACTIVITY_BYTES};
    buf_put_char(&i->activity, '{');
    i->read = call->m->artifact_status != NULL &&
              delivery_counts_read(data, &i->counts, &i->e) == 0 &&
              delivery_activity_put(data, &i->activity, &i->e) == 0;
    if (i->read) {
        buf_put_char(&i->totals, '{');
        i->totals_code = delivery_totals_put(data, &i->totals, &i->totals_e);
    }
    return 0;
}

const struct field manage_delivery_fields[] = {
    FIELD(BOOL, "enabled", "Whether there is a destination"),
    FIELD(INT, "pending", "Events not yet delivered, including quarantined ones"),
    FIELD(INT, "pending_bytes", "Their size"),
    FIELD(INT, "quarantined", "Events that the destination refused"),
    FIELD(INT, "pending_mutations", "Corrections and deletions not yet applied"),
    FIELD(INT, "rejected_mutations", "Pending mutations that were rejected", .optional = true),
    FIELD(INT, "rejected", "Invalid events received"),
    FIELD(INT, "rejected_listed", "Those that the rejected list holds now, if any",
          .optional = true),
    FIELD(TIME, "oldest_pending_received_at", "Arrival of the oldest one", .optional = true),
    FIELD(TIME, "last_success", "The last successful delivery", .optional = true),
    FIELD(TEXT, "error", "Why events are waiting", .optional = true),
    FIELD(TEXT, "repair", "What to do about quarantined events", .optional = true),
    FIELD(BOOL, "events_lost", "The engine has lost events, which may be this project's",
          .optional = true),
    {0}};

const struct field manage_problem_fields[] = {
    FIELD(TEXT, "code", "The kind of problem"),
    FIELD(BOOL, "critical", "Whether data is lost or at risk, or a store has failed"),
    FIELD(TEXT, "title", "What is wrong"),
    FIELD(TEXT, "subject", "What it concerns; may be empty"),
    FIELD(TEXT, "detail", "The cause"),
    FIELD(TEXT, "remedy", "What to do"),
    FIELD(TEXT, "adoption", "Set if adoption deletes these events: deletes or deletes_if_reviewed",
          .optional = true),
    {0}};

static const struct field status_output[] = {
    FIELD(TEXT, "version", "The server's version"),
    FIELD(TEXT, "revision", "Its source revision"),
    FIELD(INT, "uptime_ms", "Time since it started"),
    FIELD(OBJECTS, "problems", "Conditions that need operator action",
          .members = manage_problem_fields),
    FIELD(OBJECT, "backup", "The age of the last good backups, and any later failure"),
    FIELD(OBJECT, "disk", "Free space, and the size of the embedded engine's tables"),
    FIELD(OBJECT, "frontier", "The last event of the history"),
    FIELD(OBJECT, "journal", "Size and health of the history"),
    FIELD(OBJECT, "cluster", "This node's role, if it is part of a cluster", .optional = true),
    FIELD(OBJECT, "queue", "Size and health of the event queue", .optional = true),
    FIELD(OBJECT, "sink", "Delivery to ClickHouse", .nullable = true),
    FIELD(OBJECT, "engine", "The embedded engine"),
    FIELD(OBJECT, "sinks", "Whether deliveries are paused"),
    FIELD(OBJECT, "artifacts", "Uploads and file delivery", .optional = true),
    FIELD(OBJECT, "sandbox", "The sandbox in force", .optional = true),
    FIELD(OBJECT, "oauth", "The OAuth issuer's signing keys", .optional = true),
    FIELD(OBJECT, "http", "Connection and request counts"),
    {0}};

const struct operation status_operations[] = {
    // clang-format off
    {.id = "get-status", .summary = "Show the server's problems and status",
     .method = HTTP_GET, .path = "/api/v1/status", .status = 200, .command = "status",
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .flags = OPERATION_WITHOUT_STORE | OPERATION_OPTIONAL_WORK, .output = status_output,
     .state_size = sizeof(struct instance), .work = read_file_deliveries, .reply = show_status},
    // clang-format on
    {0}};
