/* Drops the embedded engine's parts in which every row has expired. A mutation would give each part
 * of the table a new name, so its cost grows with the site's age, and all days are recounted.
 *
 * A part never changes, so no concurrent insert or merge can add a row to one that was chosen. Like
 * a mutation, DROP PART leaves an empty part, so the guard sees no loss. */
#include <stdio.h>

#include "base/sql_file.h"
#include "events/cleanup/cleanup.h"
#include "events/parts/guard.h"
#include "events/parts/parts.h"
#include "events/schema/events_schema.h"
#include "events/table/query_table_internal.h"
#include "events/table/removal.h"
#include "store/disk_reserve.h"
#include "json/field.h"

SQL_FILE(expired_parts_sql, "src/events/cleanup/expired_parts.sql");

static void drop_part(struct script *s, struct slice row)
{
    struct part part = {};
    int64_t rows = statement_number(row, "rows");
    char name[sizeof part.name], clause[sizeof name + 16];

    if (!json_member_text(row, SLICE("name"), name, sizeof name) || !part_parse_name(name, &part)) {
        script_fail(s, "ClickHouse returned an unexpected row");
        return;
    }
    (void)snprintf(clause, sizeof clause, "DROP PART '%s'", name);
    disk_reserve_release();
    /* Otherwise the missing rows would look like an operator's change, and all sessions would be
     * compared. In this order, a concurrent look can cause that comparison, but not prevent it. */
    table_of(s)->events.inserted -= (uint64_t)rows;
    if (!removal_run(s, &(struct removal){{.reason = REMOVAL_RETENTION},
                                          REMOVE_PARTS,
                                          EVENTS_TABLE,
                                          slice_cstr(clause),
                                          .rows = rows})) {
        table_of(s)->events.inserted += (uint64_t)rows;
    }
}

void expired_parts_drop(struct job *job, const struct buf *expired)
{
    struct script *s = job->clickhouse;
    const struct sql_value values[] = {{"expired", .text = expired}, {}};
    struct buf parts = {};

    if (!s->target->embedded || job->env->tiered || !scans_by_time(s->target) ||
        guard_has_lost_events()) {
        return;
    }
    sql_expand(&s->sql, "{{parts to drop}}" READ_SETTINGS,
               &(struct sql_scope){expired_parts_sql, values, nullptr});
    (void)script_send(s);
    script_take_output(s, &parts);
    for (struct slice rows = buf_slice(&parts), row;
         !s->failed && statement_next_row(&rows, &row);) {
        drop_part(s, row);
    }
    buf_free(&parts);
    /* A part may have been merged meanwhile. The deleter meets any lasting failure again. */
    script_recover(s);
}
