/* Searches events_v2 for a group of distinct ids. */
#include "events/cleanup/erasure_search.h"

#include <stdio.h>

#include "base/text.h"
#include "events/parts/guard.h"
#include "events/schema/persons_schema.h"

#define POSTHOG_ID_CHARS 200 /* as in ingest/posthog_fields.h */
#define UNREADABLE       "delivered events cannot be read from ClickHouse: "
#define CURRENT          " FROM " TABLE_NAME " FINAL WHERE project = %s AND is_deleted = 0 AND "

void erasure_set_id(struct erase_ids *ids, struct slice text)
{
    struct slice prefix = text_shorten_chars(text, POSTHOG_ID_CHARS);

    ids->count = 0;
    if (prefix.len < text.len) {
        ids->id[ids->count++] = prefix;
    }
    ids->id[ids->count++] = text; /* after its prefix, so they are sorted */
}

int erasure_check_possible(struct err *e)
{
    return guard_has_lost_events()
               ? err_set(e, ERR_CONFLICT,
                         "the erasure is incomplete, because delivered events are missing or "
                         "damaged; repeat it once the problem in tallyman status is settled")
               : 0;
}

static void put_match(struct buf *sql, const struct erase_ids *ids)
{
    if (ids->hashed_in.len != 0) {
        buf_put_cstr(sql, "lower(hex(" ID_HASH("project", USER_OF_ROW) ")) IN ");
    } else { /* the first condition lets ClickHouse use its index */
        buf_put_cstr(sql, "(distinct_id = '' OR distinct_id IN ");
        statement_put_strings(sql, ids->id, ids->count);
        buf_put_cstr(sql, ") AND " USER_OF_ROW " IN ");
    }
    statement_put_strings(sql, ids->id, ids->count);
}

int erasure_find_delivered(struct script *s, struct slice project, const struct uuid *after,
                           struct erase_page *page, struct err *e)
{
    const struct erase_ids *ids = &page->ids;
    bool sorted = page->after != 0 || (uuid_is_zero(after) && scans_by_time(s->target));
    char position[POSITION_BYTES] = "";
    int r = erasure_check_possible(e);

    if (r != 0) {
        return r;
    }
    (void)script_require_adopted(s);
    buf_printf(
        &s->sql,
        "SELECT uuid, event_id, revision, toUnixTimestamp64Milli(received_at) AS ms, " CHANGED_MS
        " AS changed_ms" CURRENT,
        script_quote(s, project));
    put_match(&s->sql, ids);
    int length =
        sorted ? snprintf(position, sizeof position, "%lld/", (long long)page->after - 1) : 0;
    uuid_text(position + length, after);
    statement_put_range(&s->sql, position, "");
    script_run(s, " ORDER BY %s LIMIT %d", SCAN_KEY(sorted), ERASE_PAGE_MAX);
    r = script_error(s, UNREADABLE, e);
    struct slice rows = buf_slice(&s->output);
    for (struct slice row; r == 0 && !page->more && statement_next_row(&rows, &row);) {
        struct erase_match *match = &page->matches[page->count++];

        page->after = match->id = sorted ? statement_number(row, "ms") + 1 : 0;
        match->changed_ms = statement_number(row, "changed_ms");
        match->remote = (struct event_head){.event_id = statement_number(row, "event_id"),
                                            .revision = statement_number(row, "revision")};
        if (!statement_uuid(row, "uuid", &match->uuid)) {
            r = err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
        }
        page->more = page->count == ERASE_PAGE_MAX;
    }
    return r;
}

int erasure_count_reassigned(struct script *s, struct slice project, const struct erase_ids *ids,
                             int64_t *count, struct err *e)
{
    buf_printf(&s->sql, "SELECT count() AS n" CURRENT ORIGINAL_ID " IN ", script_quote(s, project));
    statement_put_strings(&s->sql, ids->id, ids->count);
    buf_put_cstr(&s->sql, " AND distinct_id NOT IN ");
    statement_put_strings(&s->sql, ids->id, ids->count);
    *count += script_count(s, " AND distinct_id != ''");
    return script_error(s, UNREADABLE, e);
}
