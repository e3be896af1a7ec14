/* Only the write connection has an index of the newest IDs (person_index.h), so a reader sorts
 * those itself. */
#include "store/persons/person_reader.h"

#include <stdlib.h>

#include "store/persons/person_index.h"
#include "json/read.h"
#include "json/writer.h"

struct recent_id {
    struct uuid hash;
    int64_t row;
};

static const char recent_sql[] =
    "SELECT hash, id FROM person_ids WHERE project = ?1 AND id > " PERSON_LAST_INDEXED;
// clang-format off
static const char lookup_sql[] =
    "SELECT p.uuid, p.profile, i.claim_rank > 0, p.identified = 3" /* ALIAS_ONLY in persons.c */
    " FROM (SELECT ?3 AS id UNION ALL"
    " SELECT id FROM person_id_index WHERE prefix = " PERSON_PREFIX("?2") ") candidate"
    " CROSS JOIN person_ids i ON i.id = candidate.id CROSS JOIN persons p ON p.id = i.person"
    " WHERE +i.project = ?1 AND i.hash = ?2 LIMIT 1";
// clang-format on

static int check_memory(const struct buf *b, struct err *e)
{
    return b->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a list of persons") : 0;
}

static int compare_ids(const void *a, const void *b)
{
    return uuid_cmp(&((const struct recent_id *)a)->hash, &((const struct recent_id *)b)->hash);
}

static int add_recent(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct recent_id id = {.row = sqlite3_column_int64(row, 1)};
    int r = sql_column_uuid(row, 0, &id.hash, e);

    buf_put(ctx, &id, sizeof id);
    return r != 0 ? r : check_memory(ctx, e);
}

int person_reader_open(struct person_reader *out, struct sqlite3 *db, int64_t project,
                       const char *const *names, struct err *e)
{
    *out = (struct person_reader){.project = project, .names = names};
    int r = sql_run(db, "BEGIN", NULL, e);

    r = r != 0 ? r
               : sql_each(db, recent_sql, SQL_ARGS(SQL_INT(project)), add_recent, &out->recent, e);
    if (r == 0 && out->recent.len != 0) {
        qsort(out->recent.ptr, out->recent.len / sizeof(struct recent_id), sizeof(struct recent_id),
              compare_ids);
    }
    return r != 0 ? r : db_prepare(db, lookup_sql, &out->lookup, e);
}

/* Most of a profile is the SDK's values, so only the wanted ones are decoded. */
static int read_person(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct person_reader *reader = ctx;
    struct json_iter stored = json_iter_object(db_column(row, 1));
    struct buf wanted = {0};

    reader->is_anonymous_id = sqlite3_column_int(row, 2) != 0;
    reader->alias_only = sqlite3_column_int(row, 3) != 0;
    jw_object(&wanted, NULL);
    for (struct slice name, value; json_next_member(&stored, &name, &value);) {
        for (const char *const *key = reader->names; *key != NULL; key++) {
            if (slice_eq(name, slice_cstr(*key))) {
                jw_raw(&wanted, *key, value);
            }
        }
    }
    jw_end_object(&wanted);
    int r = check_memory(&wanted, e);
    if (r == 0) {
        buf_clear(&reader->properties);
        profile_put_properties(&reader->properties, buf_slice(&wanted));
    }
    buf_free(&wanted);
    return r != 0 ? r : sql_column_uuid(row, 0, &reader->uuid, e);
}

int person_reader_find(struct person_reader *reader, const struct uuid *hash, struct err *e)
{
    const struct recent_id key = {.hash = *hash}, *recent = NULL;

    if (reader->recent.len != 0) {
        recent = bsearch(&key, reader->recent.ptr, reader->recent.len / sizeof key, sizeof key,
                         compare_ids);
    }
    reader->uuid = *hash;
    reader->is_anonymous_id = reader->alias_only = false;
    buf_clear(&reader->properties);
    buf_put_cstr(&reader->properties, "{}");
    int r = sql_each_prepared(reader->lookup,
                              SQL_ARGS(SQL_INT(reader->project), SQL_UUID(hash),
                                       SQL_INT(recent != NULL ? recent->row : 0)),
                              read_person, reader, e);
    return r != 0 ? r : check_memory(&reader->properties, e);
}

void person_reader_close(struct person_reader *reader)
{
    (void)sqlite3_finalize(reader->lookup);
    buf_free(&reader->properties);
    buf_free(&reader->recent);
}
