/* Compares a project's rows in ClickHouse with the event ids and times that SQLite knows. */
#include "events/clickhouse/foreign_rows.h"

#include <inttypes.h>
#include <stdio.h>

#include "events/clickhouse/script.h"
#include "events/schema/events_schema.h"
#include "store/restore/restored.h"
#include "store/restore/review.h"
#include "store/sql.h"

/* Counts the project's rows that meet the condition or, with `gaps`, whose event ids a restore has
 * skipped. Without `gaps` it stops at one. Rows with event id 0 were inserted by an operator. */
static int count_rows(const struct foreign_search *s, const char *condition, bool gaps,
                      int64_t *count, struct err *e)
{
    struct script script = {.target = s->target, .cancel = s->cancel, .skip_table_check = true};

    buf_printf(&script.sql,
               "SELECT count() AS n FROM (SELECT 1 FROM " TABLE_NAME
               " WHERE project = %s AND event_id > 0 AND (%s",
               script_quote(&script, slice_cstr(s->name)), condition);
    if (gaps && store_put_gaps(s->db, &script.sql, e) != 0) {
        script_fail(&script, e->text);
    }
    *count = script_count(&script, ")%s) SETTINGS final = 0", gaps ? "" : " LIMIT 1");
    if (!script.failed && script.output.len == 0) {
        script_fail(&script, "ClickHouse returned no count");
    }
    (void)script_allow(&script, CODE_UNKNOWN_TABLE);
    (void)script_allow(&script, CODE_UNKNOWN_DATABASE);
    script_end(&script);
    return script_error(&script, "", e);
}

int foreign_rows_count(const struct foreign_search *s, int64_t *count, struct err *e)
{
    enum { CREATED_MS, NEXT_EVENT_ID, COLUMNS };
    int64_t known[COLUMNS] = {0};
    char condition[128];
    int r = sql_numbers(s->db,
                        "SELECT iif(" PROJECT_HAS_RECOVERED(
                            "?1") ", 0, created_ms),"
                                  " (SELECT value FROM meta WHERE name = 'next_event_id')"
                                  " FROM projects WHERE id = ?1",
                        SQL_ARGS(SQL_INT(s->project)), known, e);

    if (r != 0) {
        return r;
    }
    (void)snprintf(condition, sizeof condition,
                   "toUnixTimestamp64Milli(received_at) < %" PRId64 " OR event_id >= %" PRId64,
                   known[CREATED_MS], known[NEXT_EVENT_ID]);
    return count_rows(s, condition, true, count, e);
}

/* A deletion removes all of a project's rows. So if ClickHouse has events from after the backup and
 * none from before it, they are another project's. */
int foreign_rows_owner(const struct foreign_search *s, enum row_owner *owner, struct err *e)
{
    char condition[128];
    int64_t witness = 0, earlier = 0, later = 0;
    int r = review_witness(s->db, s->project, &witness, e);

    if (r == 0 && witness != 0) {
        (void)snprintf(condition, sizeof condition, "event_id <= %" PRId64, witness);
        r = count_rows(s, condition, false, &earlier, e);
    }
    if (r == 0 && witness != 0 && earlier == 0) {
        r = count_rows(s, "false", true, &later, e);
    }
    *owner = earlier != 0 ? OWNER_SAME : later != 0 ? OWNER_LATER : OWNER_UNKNOWN;
    return r;
}
