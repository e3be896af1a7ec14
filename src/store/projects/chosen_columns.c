/* The table chosen_columns. */
#include "store/projects/chosen_columns.h"

#include "store/projects/control.h"
#include "store/sql.h"

enum { PRESENT, AUTOMATIC, USED_SLOTS, OTHER_PROJECTS, USAGE_COUNT };

int chosen_columns_add(struct store *s, int64_t project, struct slice property, bool automatic,
                       struct err *e)
{
    int64_t usage[USAGE_COUNT] = {0}, slot = 0;
    int r = control_check_project(s, project, e);

    r = r != 0 ? r
               : sql_numbers(store_db(s),
                             "SELECT ifnull(sum(property = ?2), 0), ifnull(sum(automatic), 0),"
                             " ifnull(sum(1 << slot), 0), (SELECT count(DISTINCT project) FROM"
                             " chosen_columns WHERE project != ?1) FROM chosen_columns"
                             " WHERE project = ?1",
                             SQL_ARGS(SQL_INT(project), SQL_TEXT(property)), usage, e);
    if (r != 0 || (usage[PRESENT] && automatic)) {
        return r;
    }
    if (usage[PRESENT]) {
        return sql_run(
            store_db(s),
            "UPDATE chosen_columns SET automatic = 0 WHERE project = ?1 AND property = ?2",
            SQL_ARGS(SQL_INT(project), SQL_TEXT(property)), e);
    }
    while (slot < CHOSEN_SLOTS && (usage[USED_SLOTS] >> slot & 1) != 0) {
        slot++;
    }
    if (slot == CHOSEN_SLOTS || (automatic && usage[AUTOMATIC] >= CHOSEN_AUTOMATIC_SLOTS)) {
        return err_set(e, ERR_CONFLICT,
                       "a project can have %d property columns of its own; remove one first",
                       CHOSEN_SLOTS);
    }
    if (usage[OTHER_PROJECTS] >= CHOSEN_PROJECTS_MAX) {
        return err_set(e, ERR_CONFLICT,
                       "at most %d projects can have property columns of their own",
                       CHOSEN_PROJECTS_MAX);
    }
    return sql_run(
        store_db(s), "INSERT INTO chosen_columns VALUES(?1, ?2, ?3, ?4)",
        SQL_ARGS(SQL_INT(project), SQL_TEXT(property), SQL_INT(slot), SQL_INT(automatic)), e);
}

int chosen_columns_remove(struct store *s, int64_t project, struct slice property, struct err *e)
{
    int r = sql_run(store_db(s), "DELETE FROM chosen_columns WHERE project = ?1 AND property = ?2",
                    SQL_ARGS(SQL_INT(project), SQL_TEXT(property)), e);

    return r == 0 && sqlite3_changes(store_db(s)) == 0
               ? err_set(e, ERR_NOT_FOUND, "the project has no column of its own for this property")
               : r;
}
