/* Reads the UUIDs that ClickHouse holds under the event ids that restores have skipped.
 *
 * They go into a Bloom filter, so that capture looks up only likely duplicates. The filter is in
 * memory and is read again at each start. It ignores projects; the lookup does not. */
#include "events/clickhouse/script.h"
#include "events/ingest/internal.h"
#include "events/schema/events_schema.h"
#include "store/restore/restored.h"

#define PAGE_ROWS     100000
#define ROW_BYTES_MAX 100

static int add_rows(struct gap_filter *g, struct slice rows, struct err *e)
{
    size_t count = 0;

    for (struct slice row; statement_next_row(&rows, &row); count++) {
        struct uuid uuid;
        int r = statement_uuid(row, "uuid", &uuid)
                    ? pruned_filter_add(&g->uuids, 0, &uuid, e)
                    : err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an invalid UUID");

        if (r != 0) {
            return r;
        }
        g->last_id = statement_number(row, "event_id");
    }
    g->complete = count < PAGE_ROWS;
    return 0;
}

int gap_filter_step(struct job *job, struct err *e)
{
    struct gap_filter *g = &job->env->capture->gaps;
    struct script *s = job->clickhouse;

    if (g->complete) {
        return 0;
    }
    s->output_bytes_max = (uint64_t)PAGE_ROWS * ROW_BYTES_MAX;
    s->skip_table_check = true;
    buf_put_cstr(&s->sql, "SELECT uuid, event_id FROM " TABLE_NAME " WHERE (0");
    int r = store_put_gaps(job->db, &s->sql, e);
    buf_printf(&s->sql, ") AND event_id > %lld ORDER BY event_id LIMIT %d SETTINGS final = 0",
               (long long)g->last_id, PAGE_ROWS);
    if (r == 0 && !script_send(s)) {
        r = script_error(s, "cannot read the UUIDs of events from after the backup: ", e);
    }
    r = r != 0 ? r : add_rows(g, buf_slice(&s->output), e);
    return r != 0 || g->complete ? r : JOB_AGAIN;
}

int capture_find_gaps(struct capture *c, bool *found, struct err *e)
{
    struct buf gaps = {0};
    int r = store_put_gaps(store_db(c->store), &gaps, e);

    *found = c->gaps.active = gaps.len != 0;
    buf_free(&gaps);
    return r;
}

bool gap_filter_maybe(const struct gap_filter *g, const struct uuid *uuid)
{
    return !g->complete || pruned_filter_maybe(&g->uuids, 0, uuid);
}
