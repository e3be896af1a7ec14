/* The SQL of the quarantine. These statements are rare, so they are prepared for each use. */
#include "store/queue/quarantine.h"

#include "base/ensure.h"
#include "base/problem.h"
#include "store/internal.h"

#define VALUES_MAX 4

/* Prepares a statement and binds as many of `values` as it has parameters. */
static int prepare(struct sqlite3 *db, const char *sql, const int64_t *values,
                   struct sqlite3_stmt **out, struct err *e)
{
    int r = db_prepare(db, sql, out, e);
    for (int i = 0; r == 0 && i < VALUES_MAX && i < sqlite3_bind_parameter_count(*out); i++) {
        db_bind_int(*out, i + 1, values[i]);
    }
    return r;
}

/* *result is the first value of a query that has a row, or the number of rows changed. */
static int execute(struct store *s, const char *sql, const int64_t *values, int64_t *result,
                   struct err *e)
{
    struct sqlite3_stmt *st = NULL;
    ensure(s->in_job);
    int r = prepare(s->db, sql, values, &st, e);
    if (r == 0) {
        r = db_step(st, "change the quarantine", e);
    }
    *result = r < 0 ? 0 : r > 0 ? sqlite3_column_int64(st, 0) : sqlite3_changes64(s->db);
    sqlite3_finalize(st);
    return r < 0 ? r : 0;
}

int quarantine_add(struct store *s, int64_t event_id, int code, int64_t now_ms, struct err *e)
{
    int64_t added;
    int r = execute(s,
                    "INSERT INTO delivery_quarantine(event_id, project, code, quarantined_ms)"
                    " SELECT id, project, ?2, ?3 FROM events WHERE id = ?1 ON CONFLICT DO NOTHING",
                    (const int64_t[VALUES_MAX]){event_id, code, now_ms}, &added, e);
    s->account.job.quarantined += added;
    return r;
}

int quarantine_add_damaged(struct store *s, int64_t event_id, int64_t now_ms, struct err *e)
{
    /* The last choice scans the project's receipts, and is reached only if the UUID is damaged. */
    static const char restore[] =
        "UPDATE events AS e SET project = d.project, uuid = coalesce("
        " (SELECT uuid FROM receipts_recent WHERE event_id = ?1),"
        " (SELECT uuid FROM receipts WHERE project = d.project AND uuid = e.uuid AND event_id = "
        "?1),"
        " (SELECT uuid FROM receipts WHERE project = d.project AND event_id = ?1), e.uuid)"
        " FROM (SELECT project FROM delivery_ready"
        " WHERE project IN (SELECT id FROM projects) AND id = ?1) d WHERE e.id = ?1";
    int64_t changed;
    int r = execute(s, restore, (const int64_t[VALUES_MAX]){event_id}, &changed, e);

    return r != 0 ? r : quarantine_add(s, event_id, QUARANTINE_DAMAGED, now_ms, e);
}

const struct problem_kind quarantine_damaged = {
    .code = "queued_events_damaged",
    .title = "Queued events are damaged",
    .remedy = "Check the disk and run `tallyman verify`. `tallyman quarantine list` shows the "
              "events with code 40. Recover them from a backup, or remove them with "
              "`tallyman event delete`.",
    .critical = true};

void quarantine_report_damaged(struct store *s)
{
    int64_t count = 0;
    struct err e;

    static_assert(QUARANTINE_DAMAGED == 40, "the index quarantine_damaged has this condition");
    if (s->account.committed.quarantined > 0 &&
        db_number(s->db, "SELECT count(*) FROM delivery_quarantine WHERE code = 40", 0, &count,
                  &e) != 0) {
        return;
    }
    if (count == 0) {
        problem_clear(&quarantine_damaged, NULL);
    } else {
        problem_raise(&quarantine_damaged, "", "events in quarantine for a wrong checksum: %lld",
                      (long long)count);
    }
}

/* Requeues the ids in (after_id, last_id]. */
static int requeue(struct store *s, int64_t project, int64_t after_id, int64_t last_id, int code,
                   int64_t *count, struct err *e)
{
    int r = execute(s,
                    "DELETE FROM delivery_quarantine INDEXED BY delivery_quarantine_project"
                    " WHERE project = ?1 AND event_id > ?2 AND event_id <= ?3 AND ?4 IN (0, code)",
                    (const int64_t[VALUES_MAX]){project, after_id, last_id, code}, count, e);
    s->account.job.quarantined -= *count;
    return r;
}

int quarantine_retry(struct store *s, int64_t project, int64_t event_id, bool *requeued,
                     struct err *e)
{
    int64_t count;
    int r = execute(s, "SELECT count(*) FROM events WHERE project = ?1 AND id = ?2",
                    (const int64_t[VALUES_MAX]){project, event_id}, &count, e);
    if (r == 0 && count == 0) {
        return err_set(e, ERR_NOT_FOUND,
                       "event %lld is not in this project's queue; it may have been delivered",
                       (long long)event_id);
    }
    if (r == 0) {
        r = requeue(s, project, event_id - 1, event_id, 0, &count, e);
    }
    *requeued = count != 0;
    return r;
}

int quarantine_retry_all(struct store *s, int64_t project, int code, struct quarantine_sweep *sweep,
                         struct err *e)
{
    int64_t last_id;
    int64_t count;
    int r =
        execute(s,
                "SELECT ifnull(max(event_id), 0) FROM (SELECT event_id FROM delivery_quarantine"
                " WHERE project = ?1 AND event_id > ?2 ORDER BY event_id LIMIT ?3)",
                (const int64_t[VALUES_MAX]){project, sweep->after_id, QUEUE_SLICE}, &last_id, e);
    if (r != 0 || last_id == 0) {
        return r;
    }
    r = requeue(s, project, sweep->after_id, last_id, code, &count, e);
    if (r != 0) {
        return r;
    }
    sweep->after_id = last_id;
    sweep->requeued += (uint64_t)count;
    return STORE_AGAIN;
}

/* Returns 1 with an entry, or 0 at the end. */
static int next_entry(struct sqlite3_stmt *st, struct quarantine_entry *out, struct err *e)
{
    int r = db_step(st, "list quarantined events", e);
    if (r <= 0) {
        return r;
    }
    struct slice uuid = db_column(st, 4);
    *out = (struct quarantine_entry){.event_id = sqlite3_column_int64(st, 0),
                                     .received_ms = sqlite3_column_int64(st, 1),
                                     .quarantined_ms = sqlite3_column_int64(st, 2),
                                     .code = sqlite3_column_int(st, 3)};
    if (uuid.len != sizeof out->uuid.byte) {
        return err_set(e, ERR_CORRUPT, "event %lld has a UUID of %zu bytes",
                       (long long)out->event_id, uuid.len);
    }
    memcpy(out->uuid.byte, uuid.ptr, uuid.len);
    return 1;
}

int quarantine_list(struct store_reader *reader, int64_t project, int64_t after_id,
                    bool (*visit)(void *ctx, const struct quarantine_entry *entry), void *ctx,
                    struct err *e)
{
    struct sqlite3_stmt *st = NULL;
    struct quarantine_entry entry;
    int r = prepare(store_reader_db(reader),
                    "SELECT e.id, e.received_ms, q.quarantined_ms, q.code, e.uuid"
                    " FROM delivery_quarantine q CROSS JOIN events e ON e.id = q.event_id"
                    " WHERE q.project = ?1 AND q.event_id > ?2 ORDER BY q.event_id",
                    (const int64_t[VALUES_MAX]){project, after_id}, &st, e);
    if (r != 0) {
        return r;
    }
    do {
        r = next_entry(st, &entry, e);
    } while (r > 0 && visit(ctx, &entry));
    sqlite3_finalize(st);
    return r < 0 ? r : 0;
}
