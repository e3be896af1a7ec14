/* At ERASURE_ROWS, the column `in_pass` marks the members, because erasures that arrive there
 * during a pass need the next one. Every change of an erasure's step clears it. */
#include "store/mutations/erasure_pass.h"

#include "store/projects/project_deletion.h"

#define UNFINISHED " WHERE finished_ms = 0 AND " PROJECT_IS_LIVE("project")
#define AT_STEPS   UNFINISHED " AND step BETWEEN ?1 AND ?2"
/* The + has SQLite use the index of unfinished erasures. ?3 is ERASURE_ROWS. */
#define MEMBERS UNFINISHED " AND +project = ?1 AND step = ?2 AND (step <> ?3 OR in_pass)"

int erasure_pass_leader(struct sqlite3 *db, const struct erasure_pass *pass,
                        struct user_erasure *out, struct err *e)
{
    int64_t id = 0;
    int r = sql_numbers(
        db, "SELECT id FROM user_erasures" MEMBERS " ORDER BY revision DESC LIMIT 1",
        SQL_ARGS(SQL_INT(pass->project), SQL_INT(pass->step), SQL_INT(ERASURE_ROWS)), &id, e);

    out->id = 0;
    return r != 0 || id == 0 ? r : user_erasure_read(db, pass->project, id, out, e);
}

int erasure_pass_count_coming(struct sqlite3 *db, int64_t project, int64_t *count, struct err *e)
{
    return sql_numbers(db,
                       "SELECT count(*) FROM user_erasures" UNFINISHED
                       " AND +project = ?1 AND step < ?2 AND physical AND waiting = ''",
                       SQL_ARGS(SQL_INT(project), SQL_INT(ERASURE_ROWS)), count, e);
}

int erasure_pass_count_unaware(struct sqlite3 *db, struct erasure_steps steps, const char *waiting,
                               int64_t *count, struct err *e)
{
    return sql_numbers(
        db, "SELECT count(*) FROM user_erasures" AT_STEPS " AND waiting <> ?3",
        SQL_ARGS(SQL_INT(steps.first), SQL_INT(steps.last), SQL_TEXT(slice_cstr(waiting))), count,
        e);
}

int erasure_pass_count_outlived(struct sqlite3 *db, int64_t oldest_s, int64_t *count, struct err *e)
{
    return sql_numbers(
        db, "SELECT count(*) FROM user_erasures" UNFINISHED " AND step = ?1 AND replaced_s < ?2",
        SQL_ARGS(SQL_INT(ERASURE_LIFETIME), SQL_INT(oldest_s)), count, e);
}

int erasure_pass_begin(struct store *s, int64_t project, int64_t *count, struct err *e)
{
    int r = sql_run(store_db(s),
                    "UPDATE user_erasures SET in_pass = 1" UNFINISHED
                    " AND +project = ?1 AND step = ?2",
                    SQL_ARGS(SQL_INT(project), SQL_INT(ERASURE_ROWS)), e);

    *count = sqlite3_changes(store_db(s));
    return r;
}

int erasure_pass_move(struct store *s, const struct erasure_pass *pass, enum erasure_step to,
                      int64_t replaced_s, struct err *e)
{
    return sql_run(store_db(s),
                   "UPDATE user_erasures SET step = ?4, in_pass = 0,"
                   " replaced_s = iif(?5, ?6, replaced_s)" MEMBERS
                   " AND (replaced_s <> 0 OR NOT ?7)",
                   SQL_ARGS(SQL_INT(pass->project), SQL_INT(pass->step), SQL_INT(ERASURE_ROWS),
                            SQL_INT(to), SQL_INT(pass->step <= ERASURE_PARTS), SQL_INT(replaced_s),
                            SQL_INT(to == ERASURE_LIFETIME)),
                   e);
}

int erasure_pass_send_back(struct store *s, struct erasure_steps steps, enum erasure_step to,
                           struct err *e)
{
    return sql_run(
        store_db(s),
        "UPDATE user_erasures SET step = ?3, in_pass = 0, waiting = '', blocked = 0" AT_STEPS,
        SQL_ARGS(SQL_INT(steps.first), SQL_INT(steps.last), SQL_INT(to)), e);
}

int erasure_pass_set_waiting(struct store *s, struct erasure_steps steps, const char *waiting,
                             bool blocked, struct err *e)
{
    return sql_run(store_db(s), "UPDATE user_erasures SET waiting = ?3, blocked = ?4" AT_STEPS,
                   SQL_ARGS(SQL_INT(steps.first), SQL_INT(steps.last),
                            SQL_TEXT(slice_cstr(waiting)), SQL_INT(blocked)),
                   e);
}
