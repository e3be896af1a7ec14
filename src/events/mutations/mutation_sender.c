/* One step sends one batch of mutations of the same project and kind. They need not be adjacent in
 * the outbox, because an event has at most one mutation there.
 *
 *   1. read them, and their queued originals, from SQLite
 *   2. read the events' stored rows from ClickHouse. An original leaves the queue only after
 *      ClickHouse has it, so in this order one of the two reads finds it
 *   3. insert a row for each receipt time and shard at which an event is stored
 *   4. commit the outcome
 *
 * A crash before step 4 repeats the batch with the same revisions, which is harmless. A rejected
 * batch is halved until one mutation fails alone, twice with the same code. An unclassified code
 * also needs proof that other inserts pass (doubt.h). Any other failure moves the cursor on, so a
 * mutation that always fails cannot hide the later ones. */
#include "events/mutations/mutation_sender.h"

#include "base/log.h"
#include "base/problem.h"
#include "events/clickhouse/script.h"
#include "events/delivery/doubt.h"
#include "events/mutations/mutation_row.h"
#include "events/schema/events_schema.h"
#include "events/table/removal.h"
#include "events/table/visits/visit_table.h"
#include "os/os.h"
#include "store/queue/delivered.h"
#include "store/sql.h"

#define CORRECTIONS_MAX  32u   /* in a batch; each may need megabytes */
#define DELETIONS_MAX    2000u /* a restore can add more than the outbox's limit */
#define LOOKUP_BYTES_MAX (128u << 20)
#define COMMIT_SLICE_NS  UINT64_C(5000000)
#define RECORD_LAG_MS    2000 /* a delivery recorded sooner may have preceded the failure */

static const struct problem_kind rejected = {
    .code = "mutation_rejected",
    .title = "A correction or deletion was rejected",
    .remedy = "See `tallyman mutation list PROJECT --state rejected`. Fix the cause and run "
              "`tallyman mutation retry`, or cancel a correction. Other mutations continue."};

struct mutation_sender {
    int64_t after_revision; /* the next batch starts after this one */
    size_t batch_max;       /* lowered by failures; 0: no limit of its own */
    struct doubt doubt;
    int64_t doubted_ms;   /* when doubt.failed last rose */
    unsigned misses;      /* failures since the last backoff */
    bool skips_deletions; /* they wait for the table's adoption, and corrections do not */
};

/* The newest row of an event under one receipt time. Only a restore makes more than one. */
struct copy {
    struct copy *next;
    struct slice row;
};

struct entry {
    struct entry *next;
    struct mutation m; /* error_code is the outcome */
    struct queue_row queued;
    struct copy *copies; /* the highest revision first */
};

struct batch {
    struct mutation_sender *sender;
    struct job *job;
    struct arena arena;
    struct slice project;
    struct entry *first, *last, *uncommitted;
    size_t count;
    struct shard_layout layout;
    struct {
        struct buf rows;
        size_t count;
    } shard[SHARDS_MAX];
    size_t row_count;
    bool lacks_memory;
    bool in_doubt; /* its one mutation failed, and may be at fault */
};

static int no_memory(struct err *e)
{
    return err_set(e, ERR_NO_MEMORY, "out of memory for a batch of mutations");
}

/* ---- reading ---- */

static int add_entry(void *ctx, const struct mutation *m, struct err *e)
{
    struct batch *b = ctx;

    if (m->deletion && b->sender->skips_deletions) {
        return 0;
    }
    if (b->first != NULL &&
        (m->project != b->first->m.project || m->deletion != b->first->m.deletion)) {
        return 0;
    }
    struct entry *entry = arena_calloc(&b->arena, 1, sizeof *entry);
    const char *payload = arena_copy(&b->arena, m->payload);
    if (entry == NULL || payload == NULL) {
        return no_memory(e);
    }
    entry->m = *m;
    entry->m.payload.ptr = payload;
    entry->m.actor = entry->m.reason = entry->m.state = SLICE("");
    *(b->last != NULL ? &b->last->next : &b->first) = entry;
    b->last = entry;
    b->count++;
    return b->count == b->sender->batch_max ||
           b->count == (m->deletion ? DELETIONS_MAX : CORRECTIONS_MAX);
}

static int copy_project_name(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct batch *b = ctx;

    return sql_column_copy(row, 0, &b->arena, &b->project, e);
}

static int select_batch(struct batch *b, struct err *e)
{
    struct sqlite3 *db = b->job->db;
    struct mutation_filter filter = {
        .outbox = true, .state = SLICE("pending"), .after_revision = b->sender->after_revision};
    int r = mutation_each(db, &filter, add_entry, b, e);

    if (r == 0 && b->first == NULL && (filter.after_revision != 0 || b->sender->skips_deletions)) {
        b->sender->skips_deletions = false;
        filter.after_revision = b->sender->after_revision = 0;
        r = mutation_each(db, &filter, add_entry, b, e);
    }
    for (struct entry *entry = b->first; r == 0 && entry != NULL; entry = entry->next) {
        if (!entry->m.deletion) {
            r = mutation_queued_original(db, entry->m.project, &entry->m.uuid, entry->m.event_id,
                                         &b->arena, &entry->queued, e);
        }
    }
    if (r == 0 && b->first != NULL) {
        r = sql_each(db, "SELECT name FROM projects WHERE id = ?1",
                     SQL_ARGS(SQL_INT(b->first->m.project)), copy_project_name, b, e);
    }
    return r;
}

static int add_copy(struct batch *b, struct slice row, struct err *e)
{
    struct uuid uuid;
    struct entry *entry = statement_uuid(row, "uuid", &uuid) ? b->first : NULL;

    while (entry != NULL && uuid_cmp(&entry->m.uuid, &uuid) != 0) {
        entry = entry->next;
    }
    if (entry == NULL) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
    }
    struct copy **end = &entry->copies;
    while (*end != NULL) {
        end = &(*end)->next;
    }
    *end = arena_alloc(&b->arena, sizeof **end);
    if (*end == NULL) {
        return no_memory(e);
    }
    **end = (struct copy){.row = row};
    return 0;
}

static int find_copies(struct batch *b, struct err *e)
{
    struct script *s = b->job->clickhouse;

    script_recover(s);
    s->output_bytes_max = LOOKUP_BYTES_MAX;
    buf_printf(&s->sql,
               "SELECT toUnixTimestamp64Milli(received_at) AS received_ms, %s AS shard, %s "
               "FROM " TABLE_NAME " WHERE project = ",
               spans_shards(s->target) ? "_shard_num" : "1",
               b->first->m.deletion ? "uuid, revision, is_deleted, event_id" : "*");
    statement_put_string(&s->sql, b->project);
    for (const struct entry *entry = b->first; entry != NULL; entry = entry->next) {
        buf_put_cstr(&s->sql, entry == b->first ? " AND uuid IN (" : ",");
        statement_put_uuid(&s->sql, &entry->m.uuid);
    }
    script_run(s, ") ORDER BY revision DESC, received_at LIMIT 1 BY uuid, received_at, shard"
                  " SETTINGS final = 0");
    int r = script_error(s, "", e);
    for (struct slice rest = buf_slice(&s->output), row;
         r == 0 && statement_next_row(&rest, &row);) {
        r = add_copy(b, row, e);
    }
    return r;
}

/* ---- writing ---- */

static struct slice newest_row(const struct entry *entry)
{
    return entry->copies != NULL ? entry->copies->row : SLICE("");
}

static void put_row(struct batch *b, int64_t shard, const struct mutation *m, int64_t received_ms,
                    struct slice current)
{
    size_t i =
        shard >= 1 && shard <= shard_count(b->job->clickhouse->target) ? (size_t)shard - 1 : 0;

    mutation_row_put(&b->shard[i].rows, b->project, m, received_ms, current);
    b->shard[i].count++;
    b->row_count++;
    b->lacks_memory = b->lacks_memory || b->shard[i].rows.failed;
}

static void put_rows(struct batch *b, const struct copy *copies, const struct mutation *m,
                     struct slice current)
{
    bool covered = m->received_ms == 0;

    for (const struct copy *copy = copies; copy != NULL; copy = copy->next) {
        int64_t received_ms = statement_number(copy->row, "received_ms");
        struct mutation of_copy = *m;

        /* Events are counted by ID, so a row keeps the ID of the one that it replaces. */
        of_copy.event_id = statement_number(copy->row, "event_id");
        covered = covered || received_ms == m->received_ms;
        put_row(b, statement_number(copy->row, "shard"), &of_copy, received_ms, current);
    }
    /* An original that was queued at acceptance may still arrive. */
    if (!covered) {
        put_row(b, shard_home(&b->layout, m->event_id, m->route), m, m->received_ms, current);
    }
}

static int put_deletion(struct batch *b, const struct entry *entry, struct err *e)
{
    struct mutation m = entry->m;
    int64_t stored_revision = statement_number(newest_row(entry), "revision");

    /* A tombstone must win even if SQLite was rolled back without `tallyman restore`. */
    if (stored_revision >= m.revision) {
        m.revision = stored_revision + (statement_number(newest_row(entry), "is_deleted") == 0);
    }
    /* ClickHouse has lost the event. The tombstone still hides it if it is recovered later. */
    if (entry->copies == NULL && m.received_ms == 0) {
        int64_t day = 0;

        if (delivered_lost_day(b->job->db, m.project, m.event_id, &day, e) != 0) {
            return e->code;
        }
        m.received_ms = day != 0 ? day * DELIVERED_DAY_MS : m.accepted_ms;
    }
    put_rows(b, entry->copies, &m, SLICE(""));
    return 0;
}

static int put_correction(struct batch *b, struct entry *entry, struct err *e)
{
    struct slice current = newest_row(entry);
    struct buf queued = {0};
    int r = 0;

    if (current.len == 0 && entry->queued.id != 0) {
        r = clickhouse_encode_row(&entry->queued, &queued, e);
        current = r == 0 ? buf_slice(&queued) : current;
    }
    if (current.len == 0) {
        entry->m.error_code = MUTATION_ERROR_NO_ORIGINAL;
    } else if (statement_number(current, "is_deleted") != 0 ||
               statement_number(current, "revision") > entry->m.revision) {
        entry->m.error_code = MUTATION_ERROR_OUTDATED;
    } else {
        put_rows(b, entry->copies, &entry->m, current);
    }
    buf_free(&queued);
    return r;
}

static int build_rows(struct batch *b, struct err *e)
{
    int r = shard_layout_read(b->job->db, &b->layout, e);

    for (struct entry *entry = b->first; r == 0 && entry != NULL; entry = entry->next) {
        int64_t stored_revision = statement_number(newest_row(entry), "revision");

        entry->m.stored_ms = statement_number(newest_row(entry), "received_ms");
        entry->m.stored_revision = stored_revision < entry->m.revision ? stored_revision : 0;
        if (entry->m.deletion) {
            r = put_deletion(b, entry, e);
        } else {
            r = put_correction(b, entry, e);
        }
    }
    return r == 0 && b->lacks_memory ? no_memory(e) : r;
}

static struct sink_result insert_once(struct batch *b)
{
    struct script *s = b->job->clickhouse;

    script_recover(s);
    FOR_EACH_SHARD (s, !s->failed) {
        unsigned i = shard_index(s->target);

        if (b->shard[i].count != 0 && b->first->m.deletion) {
            (void)removal_run(s, &(struct removal){{REMOVAL_DELETION, b->first->m.revision},
                                                   REMOVE_BY_TOMBSTONES,
                                                   EVENTS_TABLE,
                                                   buf_slice(&b->shard[i].rows),
                                                   .rows = (int64_t)b->shard[i].count});
        } else if (b->shard[i].count != 0) {
            buf_put_cstr(&s->sql, "INSERT INTO " TABLE_NAME " FORMAT JSONEachRow");
            (void)script_insert(s, buf_slice(&b->shard[i].rows), b->shard[i].count, true);
        }
    }
    visit_table_invalidate(b->project);
    return s->result;
}

static struct sink_result insert_rows(struct batch *b)
{
    if (b->row_count == 0) {
        return (struct sink_result){.verdict = SINK_DELIVERED};
    }
    struct sink_result result = insert_once(b);
    if (result.verdict != SINK_DELIVERED && doubt_concerns_rows(&result) && b->count == 1) {
        int first_code = result.code;

        result = insert_once(b);
        if (result.verdict != SINK_DELIVERED && result.code != first_code) {
            result.verdict = SINK_RETRY;
            result.unclassified = false;
        }
    }
    return result;
}

static int record_outcomes(void *ctx, struct store *s, struct err *e)
{
    struct batch *b = ctx;
    uint64_t until_ns = os_clock_mono_ns() + COMMIT_SLICE_NS;
    int r;

    do {
        const struct mutation *m = &b->uncommitted->m;

        r = m->error_code == 0 ? mutation_applied(s, m, e) : mutation_rejected(s, m, e);
        b->uncommitted = b->uncommitted->next;
    } while (r == 0 && b->uncommitted != NULL && os_clock_mono_ns() < until_ns);
    return r == 0 && b->uncommitted != NULL ? STORE_AGAIN : r;
}

/* An earlier attempt may have been stored without an acknowledgement. Such a correction counts as
 * applied, because cancelling could not undo it. */
static int set_aside(struct batch *b, const struct sink_result *result, struct err *e)
{
    struct entry *entry = b->first;

    if (!entry->m.deletion) {
        entry->copies = NULL;
        int r = find_copies(b, e);
        if (r != 0 || statement_number(newest_row(entry), "revision") == entry->m.revision) {
            return r;
        }
    }
    entry->m.error_code = result->code;
    log_line(LOG_WARN, "mutations", "revision %lld was rejected: %s", (long long)entry->m.revision,
             result->text);
    return 0;
}

/* Delivered events also show that the table accepts rows. */
static int note_deliveries(struct batch *b, struct err *e)
{
    struct mutation_sender *sender = b->sender;
    int64_t last_ms = 0;
    int r = 0;

    if (sender->doubt.failed != sender->doubt.outlasted) {
        r = db_number(b->job->db, "SELECT max(last_success_ms) FROM delivery_state", 0, &last_ms,
                      e);
    }
    if (last_ms > sender->doubted_ms + RECORD_LAG_MS) {
        doubt_succeeded(&sender->doubt);
    }
    return r;
}

static bool is_at_fault(const struct batch *b, const struct sink_result *result)
{
    /* A tombstone has no content that could cause a parse error, so it is retried. */
    return result->unclassified ? doubt_blames(&b->sender->doubt, b->first->m.revision)
                                : !result->ambiguous || !b->first->m.deletion;
}

static int send_batch(struct batch *b, struct err *e)
{
    struct mutation_sender *sender = b->sender;

    if (b->first->m.deletion && !script_require_adopted(b->job->clickhouse)) {
        sender->skips_deletions = b->job->clickhouse->hold == HOLD_UNADOPTED;
        return script_error(b->job->clickhouse, "", e);
    }
    int r = find_copies(b, e);
    r = r != 0 ? r : build_rows(b, e);
    r = r != 0 ? r : note_deliveries(b, e);
    if (r != 0) {
        return r;
    }
    struct sink_result result = insert_rows(b);
    if (result.unclassified && b->last->m.revision > sender->doubt.failed) {
        doubt_failed(&sender->doubt, b->last->m.revision);
        sender->doubted_ms = (int64_t)os_clock_real_ms();
    }
    if (result.verdict == SINK_DELIVERED) {
        sender->batch_max = sender->batch_max < MUTATION_OUTBOX_MAX ? sender->batch_max * 2 : 0;
        if (b->row_count != 0) {
            doubt_succeeded(&sender->doubt);
        }
    } else if (!doubt_concerns_rows(&result)) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "%s", result.text);
    } else if (b->count > 1) {
        sender->batch_max = b->count / 2;
        return 0;
    } else if (!is_at_fault(b, &result)) {
        b->in_doubt = true;
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "%s", result.text);
    } else {
        r = set_aside(b, &result, e);
    }
    b->uncommitted = b->first;
    return r != 0 ? r : worker_commit(b->job->worker, record_outcomes, b, e);
}

/* Whether to try the next mutation without a backoff. */
static bool moves_on(struct batch *b)
{
    int64_t later = 0;

    if (b->in_doubt && ++b->sender->misses < DOUBT_MISSES_MAX &&
        sql_numbers(b->job->db,
                    "SELECT 1 FROM mutation_outbox CROSS JOIN mutation_audit USING (revision)"
                    " WHERE revision > ?1 AND state = 'pending' LIMIT 1",
                    SQL_ARGS(SQL_INT(b->sender->after_revision)), &later, &(struct err){0}) == 0 &&
        later != 0) {
        return true;
    }
    b->sender->misses = 0;
    return false;
}

static int raise_rejected(void *found, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    *(bool *)found = true;
    problem_raise(&rejected, "", "%s", (const char *)sqlite3_column_text(row, 0));
    return 1;
}

static void report_rejected(struct sqlite3 *db)
{
    bool found = false;
    int r = sql_each(
        db,
        "SELECT printf('revision %d of project %s, with code %d', revision, name, error_code)"
        " FROM mutation_outbox o CROSS JOIN mutation_audit USING (revision)"
        " CROSS JOIN projects p WHERE p.id = o.project AND state = 'rejected'"
        " ORDER BY revision LIMIT 1",
        NULL, raise_rejected, &found, &(struct err){0});

    if (r == 0 && !found) {
        problem_clear(&rejected, NULL);
    }
}

int mutation_sender_step(struct job *job, struct err *e)
{
    struct batch b = {.sender = JOB_STATE(job, struct mutation_sender), .job = job};
    int r = select_batch(&b, e);

    if (r == 0 && b.first != NULL && b.project.len != 0) {
        r = send_batch(&b, e);
        r = r != 0 ? r : JOB_AGAIN;
    }
    if (r < 0 && job->clickhouse->hold == HOLD_NONE) {
        b.sender->after_revision = b.first != NULL ? b.first->m.revision : 0;
        b.sender->batch_max = 1;
        r = moves_on(&b) ? JOB_RETRY : r;
    }
    if (r <= 0) {
        report_rejected(job->db);
    }
    arena_free(&b.arena);
    for (size_t i = 0; i < SHARDS_MAX; i++) {
        buf_free(&b.shard[i].rows);
    }
    return r;
}
