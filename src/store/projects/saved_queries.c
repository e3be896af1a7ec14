/* The table saved_queries. */
#include "store/projects/saved_queries.h"

#include "store/projects/control.h"

#define IN_LIST " FROM saved_queries WHERE project = ?1 AND (kind != 'sql') = ?2"
#define BY_NAME IN_LIST " AND name = ?3"
#define KEY(q)  SQL_INT((q)->project), SQL_INT((q)->is_report), SQL_TEXT((q)->name)

static const char *noun_of(const struct saved_query *q)
{
    return q->is_report ? "report" : "query";
}

static int not_found(const struct saved_query *q, struct err *e)
{
    return err_set(e, ERR_NOT_FOUND, "the project has no saved %s \"%.*s\"", noun_of(q),
                   (int)q->name.len, q->name.ptr);
}

int saved_query_put(struct store *s, const struct saved_query *q, bool replace, struct err *e)
{
    enum { OTHERS, DIFFERS };
    int64_t found[2] = {0};
    int most = q->is_report ? SAVED_REPORTS_MAX : SAVED_QUERIES_MAX;
    int r = control_check_project(s, q->project, e);

    r = r != 0 ? r
               : sql_numbers(store_db(s),
                             "SELECT (SELECT count(*)" IN_LIST " AND name != ?3),"
                             " (SELECT count(*)" BY_NAME " AND (kind, text) != (?4, ?5))",
                             SQL_ARGS(KEY(q), SQL_TEXT(q->kind), SQL_TEXT(q->text)), found, e);
    if (r != 0) {
        return r;
    }
    if (found[DIFFERS] != 0 && !replace) {
        return err_set(e, ERR_CONFLICT, "a saved %s has this name; set replace to overwrite it",
                       noun_of(q));
    }
    if (found[OTHERS] >= most) {
        return err_set(e, ERR_CONFLICT, "a project can have %d saved %s; delete one first", most,
                       q->is_report ? "reports" : "queries");
    }
    r = sql_run(store_db(s), "DELETE" BY_NAME, SQL_ARGS(KEY(q)), e);
    return r != 0 ? r
                  : sql_run(store_db(s), "INSERT INTO saved_queries VALUES(?1, ?2, ?3, ?4, ?5)",
                            SQL_ARGS(SQL_INT(q->project), SQL_TEXT(q->name), SQL_INT(q->updated_ms),
                                     SQL_TEXT(q->text), SQL_TEXT(q->kind)),
                            e);
}

int saved_query_remove(struct store *s, const struct saved_query *q, struct err *e)
{
    int r = sql_run(store_db(s), "DELETE" BY_NAME, SQL_ARGS(KEY(q)), e);

    return r == 0 && sqlite3_changes(store_db(s)) == 0 ? not_found(q, e) : r;
}

/* A damaged request is null, so that the other reports can still be listed. */
int saved_query_each(struct sqlite3 *db, int64_t project, bool reports, sql_row_fn *fn, void *ctx,
                     struct err *e)
{
    return sql_each(
        db,
        "SELECT name, updated_ms, kind, iif(?2 AND json_valid(text), text, 'null')" IN_LIST
        " ORDER BY name",
        SQL_ARGS(SQL_INT(project), SQL_INT(reports)), fn, ctx, e);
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
    int r = sql_column_copy(row, 1, l->arena, &l->query->text, e);
    return r != 0 ? r : sql_column_copy(row, 2, l->arena, &l->query->kind, e);
}

int saved_query_load(struct sqlite3 *db, struct saved_query *q, struct arena *arena, struct err *e)
{
    struct loading l = {.query = q, .arena = arena};
    int r =
        sql_each(db, "SELECT updated_ms, text, kind" BY_NAME, SQL_ARGS(KEY(q)), load_row, &l, e);

    return r == 0 && !l.found ? not_found(q, e) : r;
}
