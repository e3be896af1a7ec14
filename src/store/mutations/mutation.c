/* The state changes of a mutation. Each is part of one store job, so the audit row, the outbox row
 * and the queued original change together or not at all. */
#include "store/mutations/mutation.h"

#include "base/ensure.h"
#include "os/os.h"
#include "store/internal.h"
#include "store/pipelines/held.h"
#include "store/queue/imports.h"
#include "store/shard_layout.h"
#include "store/sql.h"

void event_head_merge(struct event_head *head, const struct event_head *remote)
{
    head->event_id = head->event_id != 0 ? head->event_id : remote->event_id;
    head->revision = head->revision > remote->revision ? head->revision : remote->revision;
    head->deleted = head->deleted || remote->deleted;
}

static int read_queued(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct event_head *head = ctx;

    (void)e;
    head->queued = true;
    head->received_ms = sqlite3_column_int64(row, 0);
    head->route = shard_route(sqlite3_column_int64(row, 1), db_column(row, 2), head->received_ms);
    head->quarantined = sqlite3_column_int(row, 3) != 0;
    return 0;
}

int mutation_head(struct store *s, int64_t project, const struct uuid *uuid,
                  const struct event_head *remote, struct event_head *out, struct err *e)
{
    enum { REVISION, EVENT_ID, DELETED, PENDING, REJECTED, AUDIT_COLUMNS };
    int64_t audit[AUDIT_COLUMNS] = {0};
    struct event_head queue = {0};
    int64_t receipt = 0;
    int r = receipts_find(s, project, uuid, &receipt, e);

    if (r > 0) {
        r = sql_each(s->db,
                     "SELECT received_ms, id, distinct_id,"
                     " id IN (SELECT event_id FROM delivery_quarantine) FROM events WHERE id = ?1",
                     SQL_ARGS(SQL_INT(receipt)), read_queued, &queue, e);
    }
    if (r == 0) {
        r = sql_numbers(s->db,
                        "SELECT revision, event_id, kind = 'deletion', state <> 'applied',"
                        " state = 'rejected' FROM mutation_audit WHERE project = ?1 AND uuid = ?2"
                        " AND state <> 'cancelled' ORDER BY revision DESC LIMIT 1",
                        SQL_ARGS(SQL_INT(project), SQL_UUID(uuid)), audit, e);
    }
    *out = (struct event_head){.event_id = receipt != 0 ? receipt : audit[EVENT_ID],
                               .revision = audit[REVISION],
                               .received_ms = queue.received_ms,
                               .route = queue.route,
                               .queued = queue.queued,
                               .quarantined = queue.quarantined,
                               .deleted = audit[DELETED] != 0,
                               .pending = audit[PENDING] != 0,
                               .rejected = audit[REJECTED] != 0};
    if (remote != NULL) {
        event_head_merge(out, remote);
    }
    return r;
}

/* Moves a mutation from the outbox to a final state. Returns 1, or 0 if it was not there. */
static int finish(struct store *s, int64_t revision, const char *state, struct err *e)
{
    int r = sql_run(s->db, "DELETE FROM mutation_outbox WHERE revision = ?1",
                    SQL_ARGS(SQL_INT(revision)), e);

    if (r < 0 || sqlite3_changes(s->db) == 0) {
        return r;
    }
    r = sql_run(s->db,
                "UPDATE mutation_audit SET state = ?2, applied_ms = iif(?2 = 'applied', ?3, NULL)"
                " WHERE revision = ?1",
                SQL_ARGS(SQL_INT(revision), SQL_TEXT(slice_cstr(state)),
                         SQL_INT((int64_t)os_clock_real_ms())),
                e);
    return r < 0 ? r : 1;
}

/* ---- acceptance ---- */

/* Whether entries and bytes have reached this percentage of their limits. */
static bool is_full(const int64_t used[2], int64_t entries_max, int64_t percent,
                    const struct mutation *m)
{
    return used[0] >= entries_max * percent / 100 ||
           (!m->deletion &&
            used[1] + (int64_t)m->payload.len > MUTATION_OUTBOX_BYTES_MAX * percent / 100);
}

/* Rejected mutations stay until someone resolves them, so they count only against their own
 * project. The cheaper count of the whole outbox usually settles the question. A project that
 * holds less than a tenth of the limit may exceed it, until the outbox is twice as large. */
static int check_room(struct store *s, const struct mutation *m, struct err *e)
{
    uint64_t queue_max = s->options.queue_events_max;
    int64_t entries_max =
        queue_max < MUTATION_OUTBOX_MAX ? (int64_t)queue_max : MUTATION_OUTBOX_MAX;
    int64_t used[4] = {0}; /* entries and bytes in all, then of this project */
    int r = sql_numbers(s->db,
                        m->deletion ? "SELECT count(*) FROM mutation_outbox"
                                    : "SELECT count(*), sum(length(payload)) FROM mutation_outbox",
                        NULL, used, e);

    if (r == 0 && is_full(used, entries_max, 100, m)) {
        r = sql_numbers(s->db,
                        "SELECT count(*), sum(length(payload)), sum(o.project = ?1),"
                        " sum(length(payload) * (o.project = ?1)) FROM mutation_outbox o"
                        " CROSS JOIN mutation_audit a USING (revision)"
                        " WHERE o.project = ?1 OR state = 'pending'",
                        SQL_ARGS(SQL_INT(m->project)), used, e);
    }
    if (r == 0 &&
        is_full(used, entries_max, is_full(used + 2, entries_max, 10, m) ? 100 : 200, m)) {
        err_set(e, ERR_OUTBOX_FULL,
                "too many mutations are waiting for ClickHouse (the limit is %lld, or 64 "
                "MiB); retry later, or resolve the rejected ones",
                (long long)entries_max);
        return refusals_report(s, REFUSAL_OUTBOX, m->project, e);
    }
    return r;
}

static int supersede(struct store *s, const struct mutation *m, struct err *e)
{
    int64_t revision = 0;
    int r = sql_numbers(s->db,
                        "SELECT revision FROM mutation_audit WHERE project = ?1 AND uuid = ?2"
                        " AND state IN ('pending', 'rejected')",
                        SQL_ARGS(SQL_INT(m->project), SQL_UUID(&m->uuid)), &revision, e);

    r = r < 0 ? r : finish(s, revision, "superseded", e);
    return r < 0 ? r : 0;
}

static int record(struct store *s, int64_t above_revision, struct mutation *m, struct err *e)
{
    int r = sql_numbers(s->db,
                        "INSERT INTO meta(name, value) VALUES('last_revision', ?1 + 1)"
                        " ON CONFLICT DO UPDATE SET value = max(value, ?1) + 1 RETURNING value",
                        SQL_ARGS(SQL_INT(above_revision)), &m->revision, e);

    if (r == 0) {
        r = sql_run(s->db,
                    "INSERT INTO mutation_audit(revision, project, uuid, event_id, kind, actor,"
                    " reason, state, accepted_ms) VALUES(?1, ?2, ?3, ?4,"
                    " iif(?5, 'deletion', 'correction'), ?6, ?7, 'pending', ?8)",
                    SQL_ARGS(SQL_INT(m->revision), SQL_INT(m->project), SQL_UUID(&m->uuid),
                             SQL_INT(m->event_id), SQL_INT(m->deletion), SQL_TEXT(m->actor),
                             SQL_TEXT(m->reason), SQL_INT(m->accepted_ms)),
                    e);
    }
    if (r == 0) {
        r = sql_run(s->db,
                    "INSERT INTO mutation_outbox(revision, project, received_ms, payload, route)"
                    " VALUES(?1, ?2, nullif(?3, 0), ?4, ?5)",
                    SQL_ARGS(SQL_INT(m->revision), SQL_INT(m->project), SQL_INT(m->received_ms),
                             SQL_BLOB(m->payload), SQL_INT((int64_t)m->route)),
                    e);
    }
    return r;
}

/* After a restore, an event that is deleted in ClickHouse can still be queued, or held for a
 * webhook. It can then be deleted again. */
static int check_copy_remains(struct store *s, const struct event_head *head,
                              const struct mutation *m, struct err *e)
{
    int64_t held = 0;
    int r = sql_numbers(
        s->db, "SELECT 1 FROM events_held WHERE id = ?1 AND project = ?2 AND uuid = ?3",
        SQL_ARGS(SQL_INT(head->event_id), SQL_INT(m->project), SQL_UUID(&m->uuid)), &held, e);

    if (r == 0 && !(m->deletion && (head->queued || held != 0))) {
        return err_set(e, ERR_EVENT_DELETED, "the event is deleted");
    }
    return r;
}

/* A correction would write the event again. A deletion is accepted, since an erasure must not
 * depend on the undo's progress. */
static int check_import_stands(struct store *s, int64_t event_id, struct err *e)
{
    int64_t undone = 0;
    int r = sql_numbers(s->db, "SELECT " EVENT_IS_UNDONE("?1"), SQL_ARGS(SQL_INT(event_id)),
                        &undone, e);

    return r == 0 && undone != 0 ? err_set(e, ERR_EVENT_DELETED, "the event's import was undone")
                                 : r;
}

int mutation_accept(struct store *s, const struct event_head *head, struct mutation *m,
                    struct err *e)
{
    ensure(s->in_job);
    int r = head->deleted ? check_copy_remains(s, head, m, e) : 0;
    r = r != 0 || m->deletion ? r : check_import_stands(s, head->event_id, e);
    if (r != 0) {
        return r;
    }
    if (head->pending && !m->deletion) {
        return err_set(e, ERR_MUTATION_PENDING, "revision %lld of the event %s",
                       (long long)head->revision,
                       head->rejected ? "was rejected; retry or cancel it first"
                                      : "has not reached ClickHouse yet");
    }
    m->event_id = head->event_id;
    m->received_ms = head->received_ms;
    m->route = head->route;
    m->accepted_ms = (int64_t)os_clock_real_ms();
    r = head->pending ? supersede(s, m, e) : check_room(s, m, e);
    if (r == 0 && m->deletion && head->queued) {
        r = queue_remove(s, m->event_id, e);
    }
    return r != 0 ? r : record(s, head->revision, m, e);
}

/* ---- outcomes ---- */

/* The tombstone of a queued original is its first row that ClickHouse has confirmed. */
static int count_applied(struct store *s, const struct mutation *m, struct err *e)
{
    int64_t day = (m->received_ms != 0 ? m->received_ms : m->stored_ms) / DELIVERED_DAY_MS;
    const struct delivered_day change = {.day = day,
                                         .events = m->deletion && m->received_ms != 0,
                                         .revisions = (int64_t)(uint32_t)m->revision -
                                                      (uint32_t)m->stored_revision,
                                         .first_id = m->event_id,
                                         .last_id = m->event_id,
                                         .oldest_day = day};

    return delivered_save(s, m->project, &change, e);
}

int mutation_applied(struct store *s, const struct mutation *m, struct err *e)
{
    int64_t now_ms = (int64_t)os_clock_real_ms();
    int r = finish(s, m->revision, "applied", e);

    if (r <= 0) {
        return r;
    }
    db_bind_int(s->st[ST_SUCCESS], 1, m->project);
    db_bind_int(s->st[ST_SUCCESS], 2, now_ms);
    r = db_run(s->st[ST_SUCCESS], "record a delivery", e);
    r = r != 0 ? r : count_applied(s, m, e);
    /* The correction carried a snapshot of the original, which therefore counts as delivered. */
    bool was_queued = !m->deletion && m->received_ms != 0;
    r = r == 0 && was_queued ? queue_delivered(s, &m->event_id, 1, now_ms, e) : r;
    return r == 0 && !m->deletion ? held_evict(s->db, m->project, m->event_id, e) : r;
}

int mutation_rejected(struct store *s, const struct mutation *m, struct err *e)
{
    return sql_run(s->db,
                   "UPDATE mutation_audit SET state = 'rejected', error_code = ?2"
                   " WHERE revision = ?1 AND state = 'pending'",
                   SQL_ARGS(SQL_INT(m->revision), SQL_INT(m->error_code)), e);
}

int mutation_resend(struct store *s, int64_t revision, struct err *e)
{
    int64_t project = 0;
    int r = sql_numbers(s->db,
                        "UPDATE mutation_audit AS a SET state = 'pending' WHERE revision = ?1"
                        " AND kind = 'deletion' AND state = 'applied' AND " MUTATION_IS_NEWEST
                        " AND " PROJECT_IS_LIVE("project") " RETURNING project",
                        SQL_ARGS(SQL_INT(revision)), &project, e);

    if (r != 0 || project == 0) {
        return r;
    }
    r = sql_run(s->db,
                "INSERT INTO mutation_outbox(revision, project, payload) VALUES(?1, ?2, x'')",
                SQL_ARGS(SQL_INT(revision), SQL_INT(project)), e);
    return r != 0 ? r : 1;
}

static int check_rejected(struct store *s, int64_t project, int64_t revision, bool cancel,
                          struct err *e)
{
    enum { FOUND, REJECTED, DELETION, PENDING, COLUMNS };
    int64_t row[COLUMNS] = {0};
    int r = sql_numbers(s->db,
                        "SELECT 1, state = 'rejected', kind = 'deletion', state = 'pending'"
                        " FROM mutation_audit WHERE revision = ?1 AND project = ?2",
                        SQL_ARGS(SQL_INT(revision), SQL_INT(project)), row, e);

    if (r != 0) {
        return r;
    }
    if (row[FOUND] == 0) {
        return err_set(e, ERR_NOT_FOUND, "there is no such mutation");
    }
    if (cancel && row[DELETION] != 0) {
        return err_set(e, ERR_CONFLICT, "a deletion cannot be cancelled, only retried");
    }
    if (row[PENDING] != 0) {
        return err_set(
            e, ERR_CONFLICT,
            "only a rejected mutation can be retried or cancelled, and this one is still being "
            "sent; see `tallyman status`. After an unknown ClickHouse error, it is rejected once "
            "another event or mutation is delivered, so send an event to any project");
    }
    if (row[REJECTED] == 0) {
        return err_set(e, ERR_CONFLICT, "only a rejected mutation can be retried or cancelled");
    }
    return 0;
}

int mutation_retry(struct store *s, int64_t project, int64_t revision, struct err *e)
{
    int r = check_rejected(s, project, revision, false, e);

    if (r != 0) {
        return r;
    }
    return sql_run(s->db,
                   "UPDATE mutation_audit SET state = 'pending', error_code = NULL"
                   " WHERE revision = ?1",
                   SQL_ARGS(SQL_INT(revision)), e);
}

int mutation_retry_deletions(struct store *s, int64_t project, struct err *e)
{
    return sql_run(s->db,
                   "UPDATE mutation_audit SET state = 'pending', error_code = NULL"
                   " WHERE revision IN (SELECT revision FROM mutation_outbox WHERE project = ?1)"
                   " AND state = 'rejected' AND kind = 'deletion'",
                   SQL_ARGS(SQL_INT(project)), e);
}

int mutation_cancel(struct store *s, int64_t project, int64_t revision, struct err *e)
{
    int r = check_rejected(s, project, revision, true, e);

    r = r != 0 ? r : finish(s, revision, "cancelled", e);
    return r < 0 ? r : 0;
}
