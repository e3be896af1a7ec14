/* The table saved_queries. */
#include "store/projects/saved_queries.h"

#include "store/projects/control.h"

static int not_found(struct err *e)
{
    return err_set(e, ERR_NOT_FOUND, "the project has no saved query of this name");
}

int saved_query_put(struct store *s, const struct saved_query *q, bool replace, struct err *e)
{
    enum { OTHERS, DIFFERS };
    int64_t found[2] = {0};
    int r = control_check_project(s, q->project, e);

    r = r != 0 ? r
               : sql_numbers(store_db(s),
                             "SELECT (SELECT count(*) FROM saved_queries WHERE project = ?1 AND"
                             " name != ?2), (SELECT count(*) FROM saved_queries WHERE project = ?1"
                             " AND name = ?2 AND text != ?3)",
                             SQL_ARGS(SQL_INT(q->project), SQL_TEXT(q->name), SQL_TEXT(q->sql)),
                             found, e);
    if (r != 0) {
        return r;
    }
    if (found[DIFFERS] != 0 && !replace) {
        return err_set(e, ERR_CONFLICT, "another query has this name; set replace to overwrite it");
    }
    if (found[OTHERS] >= SAVED_QUERIES_MAX) {
        return err_set(e, ERR_CONFLICT, "a project can have %d saved queries; delete one first",
                       SAVED_QUERIES_MAX);
    }
    return sql_run(
        store_db(s), "INSERT OR REPLACE INTO saved_queries VALUES(?1, ?2, ?3, ?4, 'sql')",
        SQL_ARGS(SQL_INT(q->project), SQL_TEXT(q->name), SQL_INT(q->updated_ms), SQL_TEXT(q->sql)),
        e);
}

int saved_query_remove(struct store *s, int64_t project, struct slice name, struct err *e)
{
    int r = sql_run(store_db(s), "DELETE FROM saved_queries WHERE project = ?1 AND name = ?2",
                    SQL_ARGS(SQL_INT(project), SQL_TEXT(name)), e);

    return r == 0 && sqlite3_changes(store_db(s)) == 0 ? not_found(e) : r;
}

int saved_query_each(struct sqlite3 *db, int64_t project, sql_row_fn *fn, void *ctx, struct err *e)
{
    return sql_each(db,
                    "SELECT name, updated_ms FROM saved_queries WHERE project = ?1 ORDER BY name",
                    SQL_ARGS(SQL_INT(project)), fn, ctx, e);
}

struct loading {
    struct saved_query *query;
    struct arena *arena;
    bool found;
};

static int load_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct loading *l = ctx;

    l->found = true;
    l->query->updated_ms = sqlite3_column_int64(row, 0);
    return sql_column_copy(row, 1, l->arena, &l->query->sql, e);
}

int saved_query_load(struct sqlite3 *db, struct saved_query *q, struct arena *arena, struct err *e)
{
    struct loading l = {.query = q, .arena = arena};
    int r =
        sql_each(db, "SELECT updated_ms, text FROM saved_queries WHERE project = ?1 AND name = ?2",
                 SQL_ARGS(SQL_INT(q->project), SQL_TEXT(q->name)), load_row, &l, e);

    return r == 0 && !l.found ? not_found(e) : r;
}
