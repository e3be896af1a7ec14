/* The SQL statements and reports that a project keeps by name. */
#ifndef STORE_SAVED_QUERIES_H
#define STORE_SAVED_QUERIES_H

#include "store/sql.h"
#include "store/store.h"

#define SAVED_QUERIES_MAX      200 /* of one project */
#define SAVED_QUERY_NAME_BYTES 100
#define SAVED_QUERY_SQL_BYTES  (64 << 10)
/* The list of all reports with their requests fits one MCP result. */
#define SAVED_REPORTS_MAX  50
#define SAVED_REPORT_BYTES 4096

#define SCHEMA_SAVED_QUERIES                                                   \
    "CREATE TABLE saved_queries(project INTEGER NOT NULL, name TEXT NOT NULL," \
    " updated_ms INTEGER NOT NULL, sql TEXT NOT NULL, PRIMARY KEY(project, name)) STRICT;"

/* Reports have their own names, so that callers who know only SQL cannot collide with them. */
#define SCHEMA_SAVED_REPORTS                                                             \
    "CREATE TABLE old_queries AS SELECT * FROM saved_queries; DROP TABLE saved_queries;" \
    "CREATE TABLE saved_queries(project INTEGER NOT NULL, name TEXT NOT NULL,"           \
    " updated_ms INTEGER NOT NULL, text TEXT NOT NULL, kind TEXT NOT NULL,"              \
    " PRIMARY KEY(project, name, kind)) STRICT;"                                         \
    "INSERT INTO saved_queries SELECT *, 'sql' FROM old_queries; DROP TABLE old_queries;"

struct saved_query {
    int64_t project, updated_ms;
    bool is_report;
    struct slice name;
    struct slice kind, text; /* "sql" and a statement, or an analysis and {"measure","request"} */
};

/* Inside a job. ERR_CONFLICT at the limit, or if the name has other text and `replace` is false. */
int saved_query_put(struct store *s, const struct saved_query *q, bool replace,
                    struct err *e) MUST_CHECK;
int saved_query_remove(struct store *s, const struct saved_query *q, struct err *e) MUST_CHECK;
/* Rows are (name, updated_ms, kind, text), by name. */
int saved_query_each(struct sqlite3 *db, int64_t project, bool reports, sql_row_fn *fn, void *ctx,
                     struct err *e) MUST_CHECK;
/* Fills in the query that has the project, name and is_report of q, or returns ERR_NOT_FOUND. */
int saved_query_load(struct sqlite3 *db, struct saved_query *q, struct arena *arena,
                     struct err *e) MUST_CHECK;

#endif
