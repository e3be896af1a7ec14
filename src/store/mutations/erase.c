/* The SQLite side of erasing a user. */
#include "store/mutations/erase.h"

#include <stdlib.h>

#include "base/hash.h"
#include "store/mutations/suppression.h"
#include "store/persons/persons.h"
#include "store/restore/review.h"
#include "store/sql.h"
#include "json/field.h"
#include "json/read.h"

#define SCAN_ROWS_MAX 100000 /* a long read would hold up checkpoints */

static const char *const id_names[] = {"distinct_id", "$distinct_id", "userId", "anonymousId"};
#define ID_NAME_COUNT (sizeof id_names / sizeof *id_names)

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

static int compare_ids(const void *a, const void *b)
{
    return slice_cmp(*(const struct slice *)a, *(const struct slice *)b);
}

void erase_ids_sort(struct erase_ids *ids)
{
    qsort(ids->id, ids->count, sizeof *ids->id, compare_ids);
}

static bool has_id(const struct erase_ids *ids, struct slice text)
{
    char hex[2 * sizeof(struct uuid)];

    if (ids->hashed_in.len != 0 && text.len != 0) {
        const struct uuid hash = person_id_hash(ids->hashed_in, text);

        hex_encode(hex, hash.byte, sizeof hash.byte);
        text = slice_of(hex, sizeof hex);
    }
    return text.len != 0 && bsearch(&text, ids->id, ids->count, sizeof text, compare_ids) != NULL;
}

static bool is_user(struct slice value, const struct erase_ids *ids)
{
    struct slice inner;
    bool found = false;

    if (!json_string_raw(value, &inner)) {
        return json_type_of(value) == JSON_NUMBER && has_id(ids, value);
    }
    if (inner.len == 0 || memchr(inner.ptr, '\\', inner.len) == NULL) {
        return has_id(ids, inner);
    }
    if (ids->hashed_in.len != 0) {
        struct buf text = {0};

        json_unescape(inner, &text);
        found = has_id(ids, buf_slice(&text));
        buf_free(&text);
        return found;
    }
    for (size_t i = 0; i < ids->count && !found; i++) {
        found = json_string_is(inner, ids->id[i]);
    }
    return found;
}

static bool has_distinct_id(struct slice row, const struct erase_ids *ids)
{
    struct slice value;

    return json_member(row, SLICE("distinct_id"), &value) && is_user(value, ids);
}

/* The string or number that `text` starts with; empty if there is none or it is cut off. */
static struct slice leading_value(const char *text)
{
    size_t end = 1;

    if (text[0] != '"') {
        return slice_of(text, strspn(text, "0123456789+-.eE"));
    }
    while (text[end] != '\0' && text[end] != '"') {
        end += text[end] == '\\' && text[end + 1] != '\0' ? 2 : 1;
    }
    return slice_of(text, text[end] == '"' ? end + 1 : 0);
}

static bool starts_with_user(const char *text, const struct erase_ids *ids)
{
    for (size_t i = 0; i < ID_NAME_COUNT; i++) {
        size_t size = strlen(id_names[i]);

        if (strncmp(text, id_names[i], size) == 0 && text[size] == '"') {
            const char *rest = text + size + 1;

            return is_user(leading_value(rest + strspn(rest, ": \t\r\n")), ids);
        }
    }
    return false;
}

/* Whether the string that starts at text[at] is a whole value, and one of the ids. */
static bool is_value_of_user(const char *text, size_t at, const struct erase_ids *ids)
{
    size_t before = at;

    while (before > 0 && strchr(" \t\r\n", text[before - 1]) != NULL) {
        before--;
    }
    if (before == 0 || strchr(":[,", text[before - 1]) == NULL) {
        return false;
    }
    struct slice value = leading_value(text + at);
    const char *rest = text + at + value.len;
    return rest[strspn(rest, " \t\r\n")] != ':' && is_user(value, ids);
}

int erase_body_names_user(struct slice body, const struct erase_ids *ids, struct err *e)
{
    char *text = calloc(1, body.len + 1);
    size_t size = 0;
    bool found = false;

    if (text == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a refused request");
    }
    /* Without its NUL bytes, ASCII in UTF-16 or UTF-32 can be read too. */
    for (size_t i = 0; i < body.len; i++) {
        if (body.ptr[i] != '\0') {
            text[size++] = body.ptr[i];
        }
    }
    for (size_t i = 0; i < size && !found; i++) {
        found = text[i] == '"' &&
                (starts_with_user(text + i + 1, ids) || is_value_of_user(text, i, ids));
    }
    free(text);
    return found;
}

static int visit_rejected(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct erase_page *page = ctx;
    struct slice text = db_column(row, 1);
    int r = erase_body_names_user(text, &page->ids, e);

    return r < 0 ? r
                 : add_row(page, (struct erase_match){.id = sqlite3_column_int64(row, 0)}, r > 0);
}

int erase_find_rejected(struct sqlite3 *db, struct erase_page *page, struct err *e)
{
    return sql_each(
        db,
        "SELECT id, text FROM rejected WHERE project = ?1 AND id > ?2"
        " AND (?3 = 0 OR received_ms <= ?3) ORDER BY id",
        SQL_ARGS(SQL_INT(page->project), SQL_INT(page->after), SQL_INT(page->ids.until_ms)),
        visit_rejected, page, e);
}

static int visit_queued(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct erase_page *page = ctx;
    struct erase_match match = {.id = sqlite3_column_int64(row, 0),
                                .changed_ms = sqlite3_column_int64(row, 3)};
    int r = sql_column_uuid(row, 1, &match.uuid, e);

    match.remote.event_id = match.id; /* a held event's receipt may have been pruned */
    return r != 0 ? r : add_row(page, match, has_id(&page->ids, db_column(row, 2)));
}

int erase_find_queued(struct sqlite3 *db, struct erase_page *page, struct err *e)
{
    return sql_each(
        db,
        "SELECT id, uuid, iif(project = ?1, distinct_id, ''), received_ms FROM events WHERE id > ?2"
        " UNION ALL SELECT id, uuid, iif(EXISTS(SELECT 1 FROM mutation_audit a"
        "  WHERE a.project = ?1 AND a.uuid = h.uuid AND a.state <> 'cancelled'), '', distinct_id)"
        ", received_ms FROM events_held h WHERE project = ?1 AND id > ?2 ORDER BY 1",
        SQL_ARGS(SQL_INT(page->project), SQL_INT(page->after)), visit_queued, page, e);
}

static int visit_mutation(void *ctx, const struct mutation *m, struct err *e)
{
    struct erase_page *page = ctx;
    const struct erase_match match = {
        m->revision, m->uuid, {.event_id = m->event_id, .revision = m->revision}, m->accepted_ms};

    (void)e;
    return add_row(page, match, !m->deletion && has_distinct_id(m->payload, &page->ids));
}

int erase_find_corrected(struct sqlite3 *db, struct erase_page *page, struct err *e)
{
    const struct mutation_filter filter = {
        .outbox = true, .project = page->project, .after_revision = page->after};

    return mutation_each(db, &filter, visit_mutation, page, e);
}

/* Returns 1 if the row came before the erasure that is being repeated, 0, or an error. */
static int came_first(struct store *s, const struct erase_ids *ids, const struct erase_match *match,
                      struct err *e)
{
    int64_t covered = 0;
    int r =
        sql_numbers(store_db(s),
                    "SELECT " ERASURE_COVERS
                    " FROM (SELECT ?1 AS below_id, ?2 AS below_revision, ?3 AS until_ms) erased,"
                    " (SELECT ?4 AS event_id, ?5 AS revision, ?6 AS changed_ms) event",
                    SQL_ARGS(SQL_INT(ids->below_id), SQL_INT(ids->below_revision),
                             SQL_INT(ids->until_ms), SQL_INT(match->remote.event_id),
                             SQL_INT(match->remote.revision), SQL_INT(match->changed_ms)),
                    &covered, e);

    return r != 0 ? r : covered != 0;
}

static int judge_pending(struct store *s, const struct erase_ids *ids, int64_t revision,
                         struct err *e)
{
    struct arena arena = {0};
    struct slice row;
    int r = mutation_payload(store_db(s), revision, &arena, &row, e);

    if (r == 0 && !has_distinct_id(row, ids) && json_raw_or_empty(row, "distinct_id").len != 0) {
        r = ERASE_BEING_REASSIGNED;
    }
    arena_free(&arena);
    return r;
}

/* The content of an applied correction is not kept. Once it is given up, the older row counts. */
static int judge_lost(struct store *s, int64_t revision, struct err *e)
{
    int64_t error = 0;
    int r = sql_numbers(store_db(s), "SELECT error_code FROM mutation_audit WHERE revision = ?1",
                        SQL_ARGS(SQL_INT(revision)), &error, e);

    if (r != 0 || error == MUTATION_ERROR_GIVEN_UP) {
        return r;
    }
    return err_set(e, ERR_CONFLICT,
                   "ClickHouse lacks revision %lld, which may give an event to another user; "
                   "repeat that correction, delete its event or accept the loss",
                   (long long)revision);
}

/* Restoring an older backup undoes later corrections, and records only that there were some. */
static int judge_undone(struct store *s, int64_t project, const struct uuid *uuid, int64_t revision,
                        struct err *e)
{
    char text[UUID_TEXT_LEN];
    int64_t undone = 0;
    int r =
        sql_numbers(store_db(s),
                    "SELECT 1 FROM suppressions WHERE (project_name, created_ms) ="
                    " (SELECT name, created_ms FROM projects WHERE id = ?1) AND hash = ?2"
                    " AND kind = " SUPPRESSED_CORRECTION " AND ?3 < min(revision, " RESTORED_US ")",
                    SQL_ARGS(SQL_INT(project), SQL_UUID(uuid), SQL_INT(revision)), &undone, e);

    if (r != 0 || undone == 0) {
        return r;
    }
    uuid_text(text, uuid);
    return err_set(e, ERR_CONFLICT,
                   "a restore undid a correction of event %.*s, which may give it to another user; "
                   "repeat that correction or delete the event",
                   UUID_TEXT_LEN, text);
}

int erase_judge(struct store *s, const struct erase_page *page, const struct erase_match *match,
                bool delivered, struct event_head *head, struct err *e)
{
    int r = page->ids.until_ms != 0 ? came_first(s, &page->ids, match, e) : 1;

    if (r <= 0) {
        return r < 0 ? r : ERASE_LEAVE;
    }
    r = mutation_head(s, page->project, &match->uuid, &match->remote, head, e);
    if (r == 0 && !head->deleted && page->ids.until_ms != 0) {
        r = judge_undone(s, page->project, &match->uuid, head->revision, e);
    }
    if (r != 0 || head->deleted || head->rejected || head->revision == match->remote.revision) {
        return r < 0 ? r : ERASE_DELETE;
    }
    /* A correction has replaced the row that matched. */
    if (head->pending) {
        return judge_pending(s, &page->ids, head->revision, e);
    }
    bool is_repeated = page->ids.hashed_in.len != 0, searched_later = !delivered && !head->queued;
    return is_repeated || searched_later ? ERASE_LEAVE : judge_lost(s, head->revision, e);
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
