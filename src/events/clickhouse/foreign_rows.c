/* Compares a project's rows in ClickHouse with the event ids and times that SQLite knows. */
#include "events/clickhouse/foreign_rows.h"

#include <inttypes.h>

#include "events/clickhouse/script.h"
#include "events/schema/events_schema.h"
#include "store/projects/review.h"
#include "store/restored.h"
#include "store/sql.h"

/* Counts the project's rows that meet the condition, which is consumed. Rows with event id 0 were
 * inserted by an operator. */
static int count_rows(const struct foreign_search *s, struct buf *condition, const char *limit,
                      int64_t *count, struct err *e)
{
    struct script script = {.target = s->target, .cancel = s->cancel, .unchecked = true};

    *count = script_count(&script,
                          "SELECT count() AS n FROM (SELECT 1 FROM " TABLE_NAME
                          " WHERE project = %s AND event_id > 0 AND (%s)%s) SETTINGS final = 0",
                          script_quote(&script, slice_cstr(s->name)),
                          script_embed(&script, condition), limit);
    if (!script.failed && script.output.len == 0) {
        script_fail(&script, "ClickHouse returned no count");
    }
    (void)script_allow(&script, CODE_UNKNOWN_TABLE);
    (void)script_allow(&script, CODE_UNKNOWN_DATABASE);
    script_end(&script);
    buf_free(condition);
    return script_error(&script, "", e);
}

/* Adds the event ids that restores have skipped to the condition. */
static int count_with_gaps(const struct foreign_search *s, struct buf *condition, int64_t *count,
                           struct err *e)
{
    int r = store_put_gaps(s->db, condition, e);

    r = r != 0 ? r : count_rows(s, condition, "", count, e);
    buf_free(condition);
    return r;
}

int foreign_rows_count(const struct foreign_search *s, int64_t *count, struct err *e)
{
    enum { CREATED_MS, NEXT_EVENT_ID, COLUMNS };
    int64_t known[COLUMNS] = {0};
    struct buf condition = {0};
    int r = sql_numbers(s->db,
                        "SELECT iif(" PROJECT_HAS_RECOVERED(
                            "?1") ", 0, created_ms),"
                                  " (SELECT value FROM meta WHERE name = 'next_event_id')"
                                  " FROM projects WHERE id = ?1",
                        SQL_ARGS(SQL_INT(s->project)), known, e);

    if (r != 0) {
        return r;
    }
    buf_printf(&condition,
               "toUnixTimestamp64Milli(received_at) < %" PRId64 " OR event_id >= %" PRId64,
               known[CREATED_MS], known[NEXT_EVENT_ID]);
    return count_with_gaps(s, &condition, count, e);
}

/* A deletion removes all of a project's rows. So if ClickHouse has events from after the backup and
 * none from before it, they are another project's. */
int foreign_rows_owner(const struct foreign_search *s, enum row_owner *owner, struct err *e)
{
    struct buf condition = {0};
    int64_t witness = 0, earlier = 0, later = 0;
    int r = review_witness(s->db, s->project, &witness, e);

    if (r == 0 && witness != 0) {
        buf_printf(&condition, "event_id <= %" PRId64, witness);
        r = count_rows(s, &condition, " LIMIT 1", &earlier, e);
    }
    if (r == 0 && witness != 0 && earlier == 0) {
        struct buf gaps = {0};

        buf_put_cstr(&gaps, "false");
        r = count_with_gaps(s, &gaps, &later, e);
    }
    *owner = earlier != 0 ? OWNER_SAME : later != 0 ? OWNER_LATER : OWNER_UNKNOWN;
    return r;
}
