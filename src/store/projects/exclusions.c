/* The table report_exclusions. */
#include "store/projects/exclusions.h"

#include "store/projects/control.h"
#include "store/sql.h"

int exclusions_set(struct store *s, int64_t project, struct slice rules, struct err *e)
{
    if (control_check_project(s, project, e) != 0) {
        return e->code;
    }
    if (rules.len == 0) {
        return sql_run(store_db(s), "DELETE FROM report_exclusions WHERE project = ?1",
                       SQL_ARGS(SQL_INT(project)), e);
    }
    return sql_run(store_db(s), "INSERT OR REPLACE INTO report_exclusions VALUES(?1, ?2)",
                   SQL_ARGS(SQL_INT(project), SQL_TEXT(rules)), e);
}
