/* Searches events_v2 for a group of distinct ids. */
#include "events/cleanup/erasure_search.h"

#include <stdio.h>

#include "base/text.h"
#include "events/parts/guard.h"
#include "events/schema/persons_schema.h"

#define POSTHOG_ID_CHARS 200 /* as in ingest/posthog_fields.h */
#define UNREADABLE       "delivered events cannot be read from ClickHouse: "
#define CURRENT          " FROM " TABLE_NAME " FINAL WHERE project = %s AND is_deleted = 0 AND "
#define MATCH_COLUMNS                                                                  \
    "uuid, event_id, revision, toUnixTimestamp64Milli(received_at) AS ms, " CHANGED_MS \
    " AS changed_ms"

constexpr size_t SHARED_BYTES_MAX = ERASE_BYTES_MAX * 2 / 3; /* it lists the IDs a third time */
constexpr int SHARED_ROWS_MAX = 40 * ERASE_PAGE_MAX;
constexpr uint64_t ROW_BYTES_MAX = 256;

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
    } else {
        /* The first condition lets ClickHouse use its index. It would turn `= ''` into a call of
         * empty(), which a Bloom filter cannot serve. */
        buf_put_cstr(sql, "(distinct_id IN ('') OR distinct_id IN ");
        statement_put_strings(sql, ids->id, ids->count);
        buf_put_cstr(sql, ") AND " USER_OF_ROW " IN ");
    }
    statement_put_strings(sql, ids->id, ids->count);
}

static int read_page(struct slice rows, bool sorted, struct erase_page *page, struct err *e)
{
    int r = 0;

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
    buf_printf(&s->sql, "SELECT " MATCH_COLUMNS CURRENT, script_quote(s, project));
    put_match(&s->sql, ids);
    int length =
        sorted ? snprintf(position, sizeof position, "%lld/", (long long)page->after - 1) : 0;
    uuid_text(position + length, after);
    statement_put_range(&s->sql, position, "");
    script_run(s, " ORDER BY %s LIMIT %d", SCAN_KEY(sorted), ERASE_PAGE_MAX);
    r = script_error(s, UNREADABLE, e);
    return r != 0 ? r : read_page(buf_slice(&s->output), sorted, page, e);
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

/* ---- several erasures at once ---- */

bool shared_search_add(struct shared_search *search, const struct erase_ids *ids)
{
    struct erase_ids *all = &search->ids;
    size_t bytes = search->bytes;

    if (ids->count == 0 || all->count + ids->count > ERASE_IDS_MAX) {
        return false;
    }
    for (size_t i = 0; i < ids->count; i++) {
        bytes += ids->id[i].len;
        for (size_t k = 0; k < all->count; k++) {
            if (slice_eq(all->id[k], ids->id[i])) {
                return false;
            }
        }
    }
    if (bytes > SHARED_BYTES_MAX) {
        return false;
    }
    for (size_t i = 0; i < ids->count; i++) {
        search->owner[all->count] = search->members;
        all->id[all->count++] = ids->id[i];
    }
    search->bytes = bytes;
    search->members++;
    return true;
}

bool shared_search_is_full(const struct shared_search *search)
{
    return search->ids.count > ERASE_IDS_MAX * 9 / 10 || search->bytes > SHARED_BYTES_MAX * 9 / 10;
}

/* member_of(id) is the position of the ID's member plus 1, or 0. */
static void put_members(struct buf *sql, const struct shared_search *search)
{
    buf_put_cstr(sql, "WITH text -> arrayElement([");
    for (size_t i = 0; i < search->ids.count; i++) {
        buf_printf(sql, "%s%zu", i != 0 ? "," : "", search->owner[i] + 1);
    }
    buf_put_cstr(sql, "], indexOf(array");
    statement_put_strings(sql, search->ids.id, search->ids.count);
    buf_put_cstr(sql, ", text)) AS member_of ");
}

static int read_member(const struct shared_search *search, struct slice row, size_t *member,
                       struct err *e)
{
    *member = (size_t)statement_number(row, "member") - 1;
    return *member < search->members
               ? 0
               : err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
}

static int count_all_reassigned(struct script *s, struct slice project,
                                struct shared_search *search, struct err *e)
{
    put_members(&s->sql, search);
    buf_printf(&s->sql,
               "SELECT member_of(" ORIGINAL_ID ") AS member, count() AS n" CURRENT ORIGINAL_ID
               " IN ",
               script_quote(s, project));
    statement_put_strings(&s->sql, search->ids.id, search->ids.count);
    script_run(s, " AND distinct_id != '' GROUP BY member, member_of(distinct_id) AS now"
                  " HAVING now != member");
    int r = script_error(s, UNREADABLE, e);
    for (struct slice rows = buf_slice(&s->output), row;
         r == 0 && statement_next_row(&rows, &row);) {
        size_t member;

        r = read_member(search, row, &member, e);
        if (r == 0) {
            search->reassigned[member] += statement_number(row, "n");
        }
    }
    return r;
}

static int split_rows(struct shared_search *search, struct err *e)
{
    size_t member = 0;
    int count = 0;

    for (struct slice rows = buf_slice(&search->output), row; statement_next_row(&rows, &row);
         count++) {
        if (read_member(search, row, &member, e) != 0) {
            return e->code;
        }
        const char *start = search->rows[member].len != 0 ? search->rows[member].ptr : row.ptr;
        search->rows[member] = slice_of(start, (size_t)(rows.ptr - start));
    }
    if (count == SHARED_ROWS_MAX) {
        search->members = member; /* its rows may be cut off */
    }
    return 0;
}

int shared_search_run(struct script *s, struct slice project, struct shared_search *search,
                      struct err *e)
{
    int r = erasure_check_possible(e);

    if (r != 0) {
        return r;
    }
    search->sorted = scans_by_time(s->target);
    (void)script_require_adopted(s);
    put_members(&s->sql, search);
    buf_printf(&s->sql, "SELECT member_of(" USER_OF_ROW ") AS member, " MATCH_COLUMNS CURRENT,
               script_quote(s, project));
    put_match(&s->sql, &search->ids);
    s->output_bytes_max = SHARED_ROWS_MAX * ROW_BYTES_MAX;
    script_run(s, " ORDER BY member, %s LIMIT %d BY member LIMIT %d", SCAN_KEY(search->sorted),
               ERASE_PAGE_MAX, SHARED_ROWS_MAX);
    s->output_bytes_max = 0;
    script_take_output(s, &search->output);
    r = script_error(s, UNREADABLE, e);
    r = r != 0 ? r : count_all_reassigned(s, project, search, e);
    return r != 0 ? r : split_rows(search, e);
}

int shared_search_page(const struct shared_search *search, size_t member, struct erase_page *page,
                       struct err *e)
{
    page->reassigned = search->reassigned[member];
    return read_page(search->rows[member], search->sorted, page, e);
}
