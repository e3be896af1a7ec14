/* Renamed databases are quoted, so a name may be a keyword or begin with a digit. */
#include "events/clickhouse/database_name.h"

#include <stdio.h>

#include "events/schema/sql.h"
#include "events/schema/views.h"

#define VIEW_NAME(name, select) name,
const char *const view_names[] = {"events", "raw_events", PERSON_VIEWS(VIEW_NAME) NULL};
const char *const property_view_names[] = {
    "events", "person_events", SESSION_PARTS_VIEW, EVENT_PARTS_VIEW, VISITS_VIEW, LINKS_VIEW, NULL};

bool database_is_valid(const char *database)
{
    size_t size = strspn(database, "abcdefghijklmnopqrstuvwxyz0123456789_");
    const char *last = strrchr(database, '_');

    return size >= 1 && size <= 64 && database[size] == '\0' && strcmp(database, "system") != 0 &&
           strcmp(last != NULL ? last + 1 : database, "q") != 0;
}

bool database_is_default(const char *database)
{
    return strcmp(database, EVENTS_DATABASE) == 0;
}

void database_of_views(const char *database, char out[DATABASE_NAME_BYTES])
{
    (void)snprintf(out, DATABASE_NAME_BYTES, database_is_default(database) ? "q" : "%s_q",
                   database);
}

static bool is_view(const struct sql_token *name)
{
    for (const char *const *view = view_names; *view != NULL; view++) {
        if (sql_is_name(name, *view)) {
            return true;
        }
    }
    return false;
}

/* Whether the word between `before` and `after` is in the position of a database. */
static bool names_database(const struct sql_token *before, struct sql_reader after, bool ours)
{
    struct sql_token dot = sql_next(&after);
    struct sql_token table = sql_next(&after);

    if (ours) {
        return sql_is_text(&dot, ".") || sql_is_word(before, "EXISTS");
    }
    return (sql_is_word(before, "FROM") || sql_is_word(before, "JOIN")) && sql_is_text(&dot, ".") &&
           (is_view(&table) || sql_is_name(&table, SESSION_PARTS_VIEW) ||
            sql_is_name(&table, EVENT_PARTS_VIEW) || sql_is_name(&table, VISITS_VIEW) ||
            sql_is_name(&table, LINKS_VIEW));
}

enum { TABLES, VIEWS, COLUMNS, DATABASES };

/* Which of our databases this token names, or DATABASES. */
static size_t database_of(const struct sql_token *t, bool ours)
{
    static const char *const names[DATABASES] = {EVENTS_DATABASE, "q", PROPERTY_DATABASE};
    bool quoted = t->kind == SQL_STRING || (t->kind == SQL_QUOTED && !ours);
    struct slice name = quoted ? slice_of(t->text.ptr + 1, t->text.len - 2) : t->text;
    size_t i = t->kind == SQL_QUOTED ? VIEWS : TABLES;

    while (i < DATABASES && !slice_eq(name, slice_cstr(names[i]))) {
        i++;
    }
    return i;
}

static void put_renamed(struct buf *out, struct slice sql, const char *database, bool ours,
                        bool local)
{
    struct sql_reader reader = {sql};
    struct sql_token before = {0};
    bool compared = false, in_list = false; /* within `database = x` or `database IN (x, y)` */
    char views[DATABASE_NAME_BYTES];
    size_t copied = 0;

    database_of_views(database, views);
    while (local || !database_is_default(database)) {
        struct sql_token t = sql_next(&reader);
        if (t.kind == SQL_END || t.kind == SQL_BROKEN) {
            break;
        }
        bool literal = t.kind == SQL_STRING;
        size_t which = database_of(&t, ours);
        if (which != DATABASES && (literal ? compared : names_database(&before, reader, ours))) {
            char quote = literal ? '\'' : '`';

            buf_put(out, sql.ptr + copied, (size_t)(t.text.ptr - sql.ptr) - copied);
            buf_printf(out, "%c%s%s%s%c", quote, which == TABLES ? database : views,
                       local && which != TABLES ? LOCAL_SUFFIX : "",
                       which == COLUMNS ? PROPERTY_SUFFIX : "", quote);
            copied = sql.len - reader.rest.len;
        }
        in_list = in_list ? literal || sql_is_text(&t, "(") || sql_is_text(&t, ",")
                          : sql_is_text(&before, "database") && sql_is_word(&t, "IN");
        compared = in_list || (sql_is_text(&before, "database") && sql_is_text(&t, "="));
        before = t;
    }
    buf_put_slice(out, slice_from(sql, copied));
}

void database_rename(struct buf *out, struct slice sql, const char *database, bool local)
{
    put_renamed(out, sql, database, true, local);
}

void database_rename_query(struct buf *out, struct slice sql, const char *database)
{
    put_renamed(out, sql, database, false, false);
}
