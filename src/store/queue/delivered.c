/* Runs the statements of delivered.sql, which begins with an example.
 * An event is counted in the transaction that removes it from the queue, so exactly once. */
#include "store/queue/delivered.h"

#include <stdio.h>
#include <sys/param.h>

#include "os/file.h"
#include "store/internal.h"
#include "store/mutations/mutation.h"
#include "store/persons/persons.h"
#include "store/sql_parts.h"
#include "store/verify/verify_internal.h"

SQL_FILE(delivered_sql, "src/store/queue/delivered.sql");

_Static_assert(MUTATION_ERROR_LOST + 3 == 0, "as in `lost correction`");

static const struct sql_value values[] = {
    {"lost days", .sql = LOST_DAYS(":project")},
    {"has expired", .sql = DAY_HAS_EXPIRED},
    {0},
};
const struct sql_scope delivered_parts = {delivered_sql, values, NULL};

int delivered_save(struct store *s, int64_t project, const struct delivered_day *sum, struct err *e)
{
    if (sum->day <= 0 || sum->day >= DELIVERED_DAYS) {
        return 0;
    }
    bool any = sum->events > 0;
    return sql_each_prepared(s->st[ST_DELIVERED_ADD],
                             SQL_ARGS(NAMED_INT(":project", project), NAMED_INT(":day", sum->day),
                                      NAMED_INT(":events", sum->events),
                                      NAMED_INT(":revisions", sum->revisions),
                                      NAMED_INT(":first_id", any ? sum->first_id : INT64_MAX),
                                      NAMED_INT(":last_id", any ? sum->last_id : 0),
                                      NAMED_INT(":oldest_day", any ? sum->oldest_day : sum->day)),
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
    return sql_parts_numbers(
        db, &delivered_parts, "{{day of a lost event}}",
        SQL_ARGS(NAMED_INT(":project", project), NAMED_INT(":event_id", event_id)), day, e);
}

int delivered_expect_removal(struct store *s, struct slice found, struct err *e)
{
    return sql_parts_run(s->db, &delivered_parts, "{{expect the removal of copies}}",
                         SQL_ARGS(NAMED_TEXT(":found", found)), e);
}

int delivered_accept_losses(struct store *s, struct err *e)
{
    int r = sql_parts_run(s->db, &delivered_parts, "{{accept lost events}}", NULL, e);

    if (r != 0) {
        return r;
    }
    return sql_parts_run(s->db, &delivered_parts, "{{accept lost corrections}}",
                         SQL_ARGS(NAMED_INT(":given_up", MUTATION_ERROR_GIVEN_UP)), e);
}

/* ---- accepting an event again ---- */

static int note_row(void *found, struct sqlite3_stmt *row, struct err *e)
{
    (void)row;
    (void)e;
    *(bool *)found = true;
    return 1;
}

/* Returns 1, 0 or an error. */
static int has_row(struct sqlite3_stmt *st, const struct sql_arg *args, struct err *e)
{
    bool found = false;
    int r = sql_each_prepared(st, args, note_row, &found, e);

    return r != 0 ? r : found;
}

int delivered_ever_lost(struct store *s, int64_t project, struct err *e)
{
    return has_row(s->st[ST_EVER_LOST], SQL_ARGS(NAMED_INT(":project", project)), e);
}

int delivered_may_be_lost(struct store *s, struct slice project, const struct queue_event *ev,
                          int64_t *event_id, struct err *e)
{
    int r = receipts_find(s, ev->project, &ev->uuid, event_id, e);

    if (r > 0) {
        const struct uuid user = person_id_hash(project, ev->distinct_id);

        r = has_row(s->st[ST_MAY_BE_LOST],
                    SQL_ARGS(NAMED_INT(":project", ev->project), NAMED_INT(":event_id", *event_id),
                             NAMED_UUID(":uuid", &ev->uuid), NAMED_TEXT(":project_name", project),
                             NAMED_UUID(":user_hash", &user)),
                    e);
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
        sql_parts_run(s->db, &delivered_parts, "{{remove the receipt}}",
                      SQL_ARGS(NAMED_INT(":project", ev->project), NAMED_UUID(":uuid", &ev->uuid),
                               NAMED_INT(":event_id", event_id)),
                      e);

    if (r != 0 || sqlite3_changes(s->db) == 0) {
        return r;
    }
    r = account_project(s, ev->project, &p, e);
    if (r != 0) {
        return r;
    }
    p->d_receipts--;
    s->account.job.receipts--;
    r = sql_parts_run(s->db, &delivered_parts, "{{remove the held copy}}",
                      SQL_ARGS(NAMED_INT(":event_id", event_id)), e);
    if (r != 0) {
        return r;
    }
    return sql_parts_run(
        s->db, &delivered_parts, "{{count a resent event}}",
        SQL_ARGS(NAMED_INT(":project", ev->project), NAMED_INT(":event_id", event_id)), e);
}
