/* The table enriched_projects. */
#include "store/projects/enrichment.h"

#include "store/projects/control.h"
#include "store/sql.h"

int enrichment_set(struct store *s, int64_t project, bool enabled, struct err *e)
{
    const char *sql = enabled ? "INSERT OR IGNORE INTO enriched_projects VALUES(?1, 1)"
                              : "DELETE FROM enriched_projects WHERE project = ?1";
    int r = control_check_project(s, project, e);

    return r != 0 ? r : sql_run(store_db(s), sql, SQL_ARGS(SQL_INT(project)), e);
}
