/* The SQLite side of erasing a user. */
#include "store/erase.h"

#include "store/sql.h"
#include "json/read.h"

#define SCAN_ROWS_MAX 100000 /* a long read would hold up checkpoints */

/* Returns true when the page ends with this row. */
static bool add_row(struct erase_page *page, struct erase_match row, bool matches)
{
    if (matches) {
        page->matches[page->count++] = row;
    }
    page->after = row.id;
    page->scanned++;
    page->more = page->count == ERASE_PAGE_MAX || page->scanned == SCAN_ROWS_MAX;
    return page->more;
}

static bool is_user(struct slice value, struct slice distinct_id)
{
    struct slice inner;

    return json_string_raw(value, &inner)
               ? json_string_is(inner, distinct_id)
               : json_type_of(value) == JSON_NUMBER && slice_eq(value, distinct_id);
}

/* A rejected event was never given a distinct id, so look wherever a protocol can put one. */
static bool names_user(struct slice object, struct slice distinct_id, bool top_level)
{
    static const char *const names[] = {"distinct_id", "$distinct_id", "userId", "anonymousId"};
    size_t name_count = top_level ? sizeof names / sizeof *names : 1;
    struct json_iter it = json_iter_object(object);

    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        for (size_t i = 0; i < name_count; i++) {
            if (json_string_is(name, slice_cstr(names[i])) && is_user(value, distinct_id)) {
                return true;
            }
        }
        if (top_level && json_string_is(name, SLICE("properties")) &&
            names_user(value, distinct_id, false)) {
            return true;
        }
    }
    return false;
}

static int visit_rejected(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct erase_page *page = ctx;

    (void)e;
    return add_row(page, (struct erase_match){.id = sqlite3_column_int64(row, 0)},
                   names_user(db_column(row, 1), page->distinct_id, true));
}

int erase_find_rejected(struct sqlite3 *db, struct erase_page *page, struct err *e)
{
    return sql_each(db, "SELECT id, text FROM rejected WHERE project = ?1 AND id > ?2 ORDER BY id",
                    SQL_ARGS(SQL_INT(page->project), SQL_INT(page->after)), visit_rejected, page,
                    e);
}

static int visit_queued(void *page, struct sqlite3_stmt *row, struct err *e)
{
    struct erase_match match = {.id = sqlite3_column_int64(row, 0)};
    int r = sql_column_uuid(row, 1, &match.uuid, e);

    return r != 0 ? r : add_row(page, match, sqlite3_column_int(row, 2) != 0);
}

int erase_find_queued(struct sqlite3 *db, struct erase_page *page, struct err *e)
{
    return sql_each(
        db,
        "SELECT id, uuid, project = ?1 AND distinct_id = ?2 FROM events WHERE id > ?3 ORDER BY id",
        SQL_ARGS(SQL_INT(page->project), SQL_TEXT(page->distinct_id), SQL_INT(page->after)),
        visit_queued, page, e);
}

static int visit_mutation(void *ctx, const struct mutation *m, struct err *e)
{
    struct erase_page *page = ctx;

    (void)e;
    return add_row(page, (struct erase_match){.id = m->revision, .uuid = m->uuid},
                   !m->deletion && names_user(m->payload, page->distinct_id, false));
}

int erase_find_corrected(struct sqlite3 *db, struct erase_page *page, struct err *e)
{
    const struct mutation_filter filter = {
        .outbox = true, .project = page->project, .after_revision = page->after};

    return mutation_each(db, &filter, visit_mutation, page, e);
}

int erase_remove_rejected(struct store *s, int64_t project, int64_t id, struct err *e)
{
    int64_t bytes = -1;
    int r = sql_numbers(
        store_db(s), "DELETE FROM rejected WHERE project = ?1 AND id = ?2 RETURNING length(text)",
        SQL_ARGS(SQL_INT(project), SQL_INT(id)), &bytes, e);

    if (r != 0 || bytes < 0) {
        return r;
    }
    r = sql_run(store_db(s),
                "UPDATE project_counters SET rejected_kept = rejected_kept - 1,"
                " rejected_bytes = rejected_bytes - ?2 WHERE project = ?1",
                SQL_ARGS(SQL_INT(project), SQL_INT(bytes)), e);
    return r != 0 ? r : 1;
}
