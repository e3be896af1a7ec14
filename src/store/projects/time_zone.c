/* The table project_time_zones. */
#include "store/projects/time_zone.h"

#include "store/projects/control.h"
#include "store/sql.h"

int time_zone_set(struct store *s, int64_t project, struct slice zone, struct err *e)
{
    if (control_check_project(s, project, e) != 0) {
        return e->code;
    }
    return sql_run(store_db(s), "INSERT OR REPLACE INTO project_time_zones VALUES(?1, ?2)",
                   SQL_ARGS(SQL_INT(project), SQL_TEXT(zone)), e);
}
