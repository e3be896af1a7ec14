/* The table suppressions. */
#include "store/mutations/suppression.h"

#include "os/os.h"

int suppression_add_id(struct sqlite3 *db, int64_t project, const struct uuid *hash, bool physical,
                       struct err *e)
{
    return sql_run(db,
                   "INSERT INTO suppressions SELECT name, ?2, created_ms, " SUPPRESSED_ID
                   " + ?3, (SELECT value FROM meta WHERE meta.name = 'next_event_id'), ?4,"
                   " 1 + ifnull((SELECT value FROM meta WHERE meta.name = 'last_revision'), 0)"
                   " FROM projects WHERE id = ?1" SUPPRESSION_MERGE,
                   SQL_ARGS(SQL_INT(project), SQL_UUID(hash), SQL_INT(physical),
                            SQL_INT((int64_t)os_clock_real_ms())),
                   e);
}

static int note_found(void *found, struct sqlite3_stmt *row, struct err *e)
{
    (void)row;
    (void)e;
    *(bool *)found = true;
    return 1;
}

int suppression_covers(struct sqlite3 *db, struct sqlite3_stmt **kept,
                       const struct returning_event *event, struct err *e)
{
    static const char sql[] =
        "SELECT 1 FROM (SELECT *, revision AS below_id FROM suppressions) AS erased,"
        " (SELECT ?6 AS revision, ?7 AS changed_ms, ?8 AS event_id) AS event"
        " WHERE project_name IN (?1, ?2) AND hash IN (?3, ?4, ?5)"
        " AND iif(kind >= " SUPPRESSED_ID ", " ERASURE_COVERS
        ", erased.revision > ?6 AND until_ms >= ?9)"
        " AND NOT (kind = " SUPPRESSED_CORRECTION " AND erased.revision = ?10)"
        " UNION ALL SELECT 1 FROM projects p CROSS JOIN mutation_audit a INDEXED BY mutation_heads"
        " WHERE p.name IN (?1, ?2) AND a.project = p.id AND uuid = ?5 AND revision > ?6"
        " AND (kind = 'deletion' OR state <> 'cancelled')"
        " UNION ALL SELECT 1 FROM (SELECT * FROM import_ranges WHERE first_id <= ?8"
        "  ORDER BY first_id DESC LIMIT 1)"
        " WHERE undone_ms > 0 AND ?8 <= last_id AND ?9 BETWEEN first_ms AND last_ms";
    bool found = false;
    int r = *kept != NULL ? 0 : db_prepare(db, sql, kept, e);

    r = r != 0 ? r
               : sql_each_prepared(
                     *kept,
                     SQL_ARGS(SQL_TEXT(event->project[0]), SQL_TEXT(event->project[1]),
                              SQL_UUID(&event->id_hash[0]), SQL_UUID(&event->id_hash[1]),
                              SQL_UUID(&event->uuid), SQL_INT(event->revision),
                              SQL_INT(event->changed_ms), SQL_INT(event->id),
                              SQL_INT(event->received_ms), SQL_INT(event->undone_revision)),
                     note_found, &found, e);
    return r != 0 ? r : found;
}

#define FIND_ERASURE(hash)                                                       \
    "SELECT until_ms FROM suppressions WHERE project_name = ?1 AND hash = " hash \
    " AND created_ms = (SELECT created_ms FROM projects WHERE id = ?3)"          \
    " AND kind >= " SUPPRESSED_ID " AND until_ms >= ?4"

int erased_ids_open(struct erased_ids *out, struct sqlite3 *db, int64_t project,
                    const char *project_name, struct err *e)
{
    static const char origin_sql[] =
        FIND_ERASURE("(SELECT i.hash FROM person_origins o CROSS JOIN person_ids i"
                     " WHERE o.project = ?3 AND o.origin = ?2 AND i.id = o.id)");
    int64_t any = 0;
    int r = sql_numbers(db, "SELECT 1 FROM suppressions WHERE project_name = ?1 LIMIT 1",
                        SQL_ARGS(SQL_TEXT(slice_cstr(project_name))), &any, e);

    *out = (struct erased_ids){.project = project, .project_name = project_name};
    if (r != 0 || any == 0) {
        return r;
    }
    r = db_prepare(db, FIND_ERASURE("?2"), &out->find, e);
    return r != 0 ? r : db_prepare(db, origin_sql, &out->find_origin, e);
}

void erased_ids_close(struct erased_ids *erased)
{
    sqlite3_finalize(erased->find);
    sqlite3_finalize(erased->find_origin);
}

static int read_time(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    *(int64_t *)ctx = sqlite3_column_int64(row, 0);
    return 0;
}

static int find_erasure(const struct erased_ids *erased, struct sqlite3_stmt *find,
                        const struct uuid *key, int64_t time_us, int64_t *erased_ms, struct err *e)
{
    *erased_ms = 0;
    return sql_each_prepared(find,
                             SQL_ARGS(SQL_TEXT(slice_cstr(erased->project_name)), SQL_UUID(key),
                                      SQL_INT(erased->project), SQL_INT(time_us / 1000)),
                             read_time, erased_ms, e);
}

int erased_ids_find(const struct erased_ids *erased, const struct uuid *hash, int64_t time_us,
                    int64_t *erased_ms, struct err *e)
{
    return find_erasure(erased, erased->find, hash, time_us, erased_ms, e);
}

int erased_ids_find_origin(const struct erased_ids *erased, const struct uuid *origin,
                           int64_t time_us, int64_t *erased_ms, struct err *e)
{
    return find_erasure(erased, erased->find_origin, origin, time_us, erased_ms, e);
}
