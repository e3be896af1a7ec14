/* An event is counted in the transaction that removes it from the queue, so exactly once. */
#include "store/queue/delivered.h"

#include <stdio.h>
#include <sys/param.h>

#include "os/file.h"
#include "store/internal.h"
#include "store/mutations/mutation.h"
#include "store/persons/persons.h"
#include "store/sql.h"
#include "store/verify/verify_internal.h"

/* An event that may have been removed or given up earlier must not make up for this loss. */
#define HAS_EVENT \
    " AND ?2 BETWEEN first_id AND lost_through AND ?2 > max(removed_through, accepted_through)"

int delivered_save(struct store *s, int64_t project, const struct delivered_day *sum, struct err *e)
{
    if (sum->day <= 0 || sum->day >= DELIVERED_DAYS) {
        return 0;
    }
    bool any = sum->events > 0;
    return sql_each_prepared(
        s->st[ST_DELIVERED_ADD],
        SQL_ARGS(SQL_INT(project), SQL_INT(sum->day), SQL_INT(sum->events), SQL_INT(sum->revisions),
                 SQL_INT(any ? sum->first_id : INT64_MAX), SQL_INT(any ? sum->last_id : 0),
                 SQL_INT(any ? sum->oldest_day : sum->day)),
        NULL, NULL, e);
}

int delivered_count(struct store *s, int64_t project, struct delivered_day *sum, int64_t event_id,
                    int64_t received_ms, int64_t timestamp_us, struct err *e)
{
    int64_t day = received_ms / DELIVERED_DAY_MS;
    int r = 0;

    if (day != sum->day) {
        r = delivered_save(s, project, sum, e);
        *sum = (struct delivered_day){.day = day, .first_id = event_id, .oldest_day = day};
    }
    sum->events++;
    sum->first_id = MIN(sum->first_id, event_id);
    sum->last_id = MAX(sum->last_id, event_id);
    sum->oldest_day = MIN(sum->oldest_day, timestamp_us / 1000 / DELIVERED_DAY_MS);
    return r;
}

/* ---- losses ---- */

static int describe_loss(void *out, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    (void)snprintf(out, LOSS_DETAIL_BYTES, "project %s: %s", sqlite3_column_text(row, LOSS_PROJECT),
                   sqlite3_column_text(row, LOSS_DETAIL));
    return 1;
}

int delivered_find_loss(struct sqlite3 *db, const char *project, char out[LOSS_DETAIL_BYTES],
                        struct err *e)
{
    out[0] = '\0';
    return sql_each(db, DELIVERED_LOSSES, SQL_ARGS(SQL_TEXT(slice_cstr(project))), describe_loss,
                    out, e);
}

void delivered_read_loss(const char *data, char out[LOSS_DETAIL_BYTES])
{
    char path[OS_PATH_BYTES];
    struct sqlite3 *db = NULL;
    struct err e;

    /* The view supplies a column that schema version 28 lacks. */
    if (path_join(path, data, STORE_FILE, &e) != 0 || path_is_missing(path) ||
        verify_open_read_only(path, STORE_FILE, &db, &e) != 0 ||
        db_exec(db,
                "CREATE TEMP VIEW event_retention AS"
                " SELECT *, 1 << 62 AS below_id FROM main.event_retention",
                &e) != 0 ||
        delivered_find_loss(db, "", out, &e) != 0) {
        out[0] = '\0';
    }
    sqlite3_close(db);
}

int delivered_lost_day(struct sqlite3 *db, int64_t project, int64_t event_id, int64_t *day,
                       struct err *e)
{
    return sql_numbers(db, "SELECT day FROM " LOST_DAYS " AND missing > 0" HAS_EVENT,
                       SQL_ARGS(SQL_INT(project), SQL_INT(event_id)), day, e);
}

/* The IDs that a restore has skipped are not counted. */
int delivered_expect_removal(struct store *s, struct slice found, struct err *e)
{
    return sql_run(s->db,
                   "WITH copy AS (SELECT DISTINCT value ->> 'project' AS name,"
                   " 0 + (value ->> 'day') AS day, 0 + (value ->> 'id') AS id"
                   " FROM json_each(?1, '$.counted'))"
                   " UPDATE delivered_days AS d SET copies = copies + c.events FROM"
                   " (SELECT p.id, day, count(*) AS events FROM copy JOIN projects p USING (name)"
                   "  WHERE NOT EXISTS(SELECT 1 FROM meta m WHERE m.name GLOB 'gap_*'"
                   "   AND copy.id >= 0 + substr(m.name, 5) AND copy.id < m.value) GROUP BY 1, 2) c"
                   " WHERE d.project = c.id AND d.day = c.day",
                   SQL_ARGS(SQL_TEXT(found)), e);
}

int delivered_accept_losses(struct store *s, struct err *e)
{
    int r = db_exec(
        s->db,
        "UPDATE delivered_days SET missing = 0, removed = 0, accepted_through = lost_through"
        " WHERE missing + removed > 0",
        e);

    return r != 0
               ? r
               : sql_run(s->db, "UPDATE mutation_audit SET error_code = ?1 WHERE error_code = -3",
                         SQL_ARGS(SQL_INT(MUTATION_ERROR_GIVEN_UP)), e);
}

/* ---- accepting an event again ---- */

static int has_row(struct sqlite3_stmt *st, struct err *e)
{
    int r = db_step(st, "look for lost events", e);

    sqlite3_reset(st);
    return r;
}

int delivered_ever_lost(struct store *s, int64_t project, struct err *e)
{
    db_bind_int(s->st[ST_EVER_LOST], 1, project);
    return has_row(s->st[ST_EVER_LOST], e);
}

int delivered_may_be_lost(struct store *s, struct slice project, const struct queue_event *ev,
                          int64_t *event_id, struct err *e)
{
    struct sqlite3_stmt *st = s->st[ST_MAY_BE_LOST];
    int r = receipts_find(s, ev->project, &ev->uuid, event_id, e);

    if (r > 0) {
        const struct uuid user = person_id_hash(project, ev->distinct_id);

        db_bind_int(st, 1, ev->project);
        db_bind_int(st, 2, *event_id);
        db_bind_blob(st, 3, slice_of(ev->uuid.byte, sizeof ev->uuid));
        db_bind_text(st, 4, project);
        db_bind_blob(st, 5, slice_of(user.byte, sizeof user));
        r = has_row(st, e);
    }
    if (r <= 0) {
        *event_id = 0;
    }
    return MIN(r, 0);
}

int delivered_forget(struct store *s, const struct queue_event *ev, int64_t event_id, struct err *e)
{
    struct account_project *p;
    int r =
        sql_run(s->db, "DELETE FROM receipts WHERE project = ?1 AND uuid = ?2 AND event_id = ?3",
                SQL_ARGS(SQL_INT(ev->project), SQL_UUID(&ev->uuid), SQL_INT(event_id)), e);

    if (r != 0 || sqlite3_changes(s->db) == 0) {
        return r;
    }
    r = account_project(s, ev->project, &p, e);
    if (r != 0) {
        return r;
    }
    p->d_receipts--;
    s->account.job.receipts--;
    /* A later deletion would not reach a webhook's copy under the old ID. */
    r = sql_run(s->db, "DELETE FROM events_held WHERE id = ?1", SQL_ARGS(SQL_INT(event_id)), e);
    if (r != 0) {
        return r;
    }
    /* If nothing is missing, the day has lost events again, and they are still expected. */
    return sql_run(s->db,
                   "UPDATE delivered_days SET missing = max(missing - 1, 0), changed = changed + 1,"
                   " resent = 1, events = max(events - (missing = 0), 0)"
                   " WHERE project = ?1 AND day ="
                   " (SELECT day FROM " LOST_DAYS HAS_EVENT " ORDER BY missing DESC)",
                   SQL_ARGS(SQL_INT(ev->project), SQL_INT(event_id)), e);
}
