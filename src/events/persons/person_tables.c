/* Brings the ClickHouse tables of persons in line with SQLite; person_tables.sql has an example.
 *
 * A fingerprint identifies those tables on all shards. The meta value persons_target is the
 * fingerprint of the tables that hold every unmarked row. It is saved last, so a crash starts over.
 * Changing that name or the fingerprint's arithmetic would make an upgrade resend all persons. */
#include "base/hash.h"
#include "base/log.h"
#include "events/persons/person_sender.h"
#include "events/schema/views.h"
#include "store/persons/persons.h"
#include "store/projects/project_deletion.h"
#include "store/sql_parts.h"
#include "json/read.h"

#define SLICE_ROWS          "2000"
#define DELETIONS_PER_SLICE 100
#define PERSON_TABLE_COUNT  2
#define TABLE_COUNT         (PERSON_TABLE_COUNT + 1) /* with the events table */

SQL_FILE(person_tables_sql, "src/events/persons/person_tables.sql");

static const struct sql_value values[] = {
    {"project is live", .sql = PROJECT_IS_LIVE("project")}, {"slice rows", .sql = SLICE_ROWS}, {0}};
static const struct sql_scope parts = {person_tables_sql, values, NULL};

#define CREATE_TABLE(name, definition) \
    "CREATE TABLE IF NOT EXISTS " EVENTS_DATABASE "." name definition,
#define CREATE_VIEW(name, select) "CREATE VIEW IF NOT EXISTS q." name " AS " select,

static const char *const create_tables[] = {PERSON_TABLES(CREATE_TABLE) NULL};
static const char *const create_events_view[] = {"CREATE DATABASE IF NOT EXISTS q",
                                                 CREATE_VIEW("events", EXTERNAL_EVENTS) NULL};
static const char *const create_views[] = {PERSON_VIEWS(CREATE_VIEW) NULL};

/* Appends to the script's SQL and sends it, whatever failed before. */
static int run(struct script *s, const char *sql, struct err *e)
{
    script_recover(s);
    derived_put_line(&s->sql, sql, s->target->embedded);
    return script_send(s) ? 0 : script_error(s, PERSON_TABLES_FAILED, e);
}

static int run_all(struct script *s, const char *const *sql, struct err *e)
{
    int r = 0;

    for (; r == 0 && *sql != NULL; sql++) {
        r = run(s, *sql, e);
    }
    return r;
}

/* Leaves the row in the script's output. */
static int describe_tables(struct person_sender *sender, struct err *e)
{
    struct script *s = sender->job->clickhouse;

    script_recover(s);
    sql_expand(&s->sql, "{{describe the tables}}", &parts);
    if (!script_send(s)) {
        return script_error(s, PERSON_TABLES_FAILED, e);
    }
    sender->links.is_sorted[shard_index(s->target)] = script_column(s, "sorted_links") != 0;
    return 0;
}

/* Creates this shard's tables if they are missing, and folds their identity into *fingerprint. */
static int find_tables(struct person_sender *sender, int64_t *fingerprint, struct err *e)
{
    struct script *s = sender->job->clickhouse;
    int r = describe_tables(sender, e);
    int64_t replicated = script_column(s, "replicated_tables");

    if (r == 0 && replicated != 0 && replicated != TABLE_COUNT) {
        r = err_set(e, ERR_ENGINE_UNAVAILABLE,
                    "create " PERSONS_TABLE " and " PERSON_IDS_TABLE
                    " as replicated tables if and only if " EVENTS_TABLE " is one");
    }
    if (r == 0 && script_column(s, "person_tables") != PERSON_TABLE_COUNT) {
        sender->has_views = false;
        r = run_all(s, create_tables, e);
        r = r != 0 ? r : describe_tables(sender, e);
    }
    if (r == 0 && script_column(s, "person_tables") != PERSON_TABLE_COUNT) {
        r = err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse does not list the person tables");
    }
    if (r == 0 &&
        link_table_migrate(&sender->links, sender->job, script_column(s, "copies") != 0)) {
        r = describe_tables(sender, e);
    }
    uint64_t of_shard = (uint64_t)script_column(s, "fingerprint");
    *fingerprint = (int64_t)(((uint64_t)*fingerprint * 31 + of_shard) & INT64_MAX);
    return r;
}

/* ---- deletions that only ClickHouse knows ---- */

struct deletions {
    struct slice rows;
    char project[256], hash[2 * sizeof(struct uuid) + 1]; /* of the last row */
};

static int adopt_slice(void *ctx, struct store *s, struct err *e)
{
    struct deletions *d = ctx;
    struct slice row;
    int r = 0;

    for (int i = 0; r == 0 && i < DELETIONS_PER_SLICE && statement_next_row(&d->rows, &row); i++) {
        struct uuid hash;
        int64_t project = 0;

        if (!json_member_text(row, SLICE("project"), d->project, sizeof d->project) ||
            !json_member_text(row, SLICE("hash"), d->hash, sizeof d->hash) ||
            !hex_decode(hash.byte, slice_cstr(d->hash), sizeof hash.byte)) {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
        }
        r = sql_numbers(store_db(s),
                        "SELECT id FROM projects WHERE name = ?1 AND " PROJECT_IS_LIVE("id"),
                        SQL_ARGS(SQL_TEXT(slice_cstr(d->project))), &project, e);
        if (r == 0 && project != 0) {
            r = person_adopt_deletion(s, project, &hash, statement_number(row, "deleted"), e);
        }
    }
    return r == 0 && d->rows.len != 0 ? STORE_AGAIN : r;
}

static int adopt_deletions(struct person_sender *sender, struct err *e)
{
    struct deletions d = {0};
    struct script *s = sender->job->clickhouse;
    int r;

    do {
        script_run(s,
                   "SELECT project, replaceAll(toString(id_hash), '-', '') AS hash,"
                   " max(deleted_us) AS deleted FROM " EVENTS_DATABASE "." PERSON_IDS_TABLE
                   " WHERE deleted_us > 0 AND (project, hash) > (%s, '%s') GROUP BY project, hash"
                   " ORDER BY project, hash LIMIT " SLICE_ROWS " SETTINGS final = 0",
                   script_quote(s, slice_cstr(d.project)), d.hash);
        r = script_error(s, PERSON_TABLES_FAILED, e);
        d.rows = buf_slice(&s->output);
        if (d.rows.len != 0) {
            r = worker_commit(sender->job->worker, adopt_slice, &d, e);
        }
    } while (r == 0 && s->output.len != 0);
    return r;
}

/* ---- sending everything again ---- */

/* The columns of `last rows`. */
enum { LAST_PERSON, LAST_ID, LAST_COLUMNS };

struct resend {
    int64_t fingerprint;
    int64_t person, id;         /* the last rows that were marked */
    int64_t last[LAST_COLUMNS]; /* later rows are marked when they are added */
    bool more;
};

static int advance(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct resend *at = ctx;
    int64_t person = sqlite3_column_int64(row, 0), id = sqlite3_column_int64(row, 1);

    (void)e;
    at->more = true;
    at->person = person > at->person ? person : at->person;
    at->id = id > at->id ? id : at->id;
    return 0;
}

static int mark_slice(void *ctx, struct store *s, struct err *e)
{
    struct resend *at = ctx;

    at->more = false;
    int r = sql_parts_each(store_db(s), &parts, "{{mark a slice}}",
                           SQL_ARGS(NAMED_INT(":after_person", at->person),
                                    NAMED_INT(":last_person", at->last[LAST_PERSON]),
                                    NAMED_INT(":after_id", at->id),
                                    NAMED_INT(":last_id", at->last[LAST_ID])),
                           advance, at, e);
    if (r != 0 || at->more) {
        return r;
    }
    return sql_run(store_db(s), "REPLACE INTO meta(name, value) VALUES('persons_target', ?1)",
                   SQL_ARGS(SQL_INT(at->fingerprint)), e);
}

int person_tables_check(struct person_sender *sender, struct err *e)
{
    struct script *s = sender->job->clickhouse;
    struct resend resend = {.more = true};
    int64_t known = 0;
    int r = db_number(sender->job->db, "SELECT value FROM meta WHERE name = 'persons_target'", 0,
                      &known, e);

    sender->adopted = true;
    FOR_EACH_SHARD (s, r == 0) {
        r = find_tables(sender, &resend.fingerprint, e);
        sender->adopted = sender->adopted && script_is_adopted(s);
    }
    /* Deleted persons are not sent to tables that are not adopted. Those get another
     * fingerprint, so that adopting them sends all persons again. */
    if (!sender->adopted) {
        resend.fingerprint ^= 1;
    }
    if (r == 0 && !s->target->embedded && s->target->shards == NULL && !sender->has_views) {
        /* Event delivery may not have created these yet, or an operator may own them. */
        (void)run_all(s, create_events_view, e);
        sender->has_views = run_all(s, create_views, e) == 0;
        if (!sender->has_views && !sender->warned) {
            sender->warned = true;
            log_line(LOG_WARN, "persons", "the views may be missing: %s", e->text);
        }
        script_recover(s);
    }
    if (r != 0 || resend.fingerprint == known) {
        return r;
    }
    r = link_table_unsettle(sender->job, e);
    FOR_EACH_SHARD (s, r == 0 && sender->adopted) {
        r = adopt_deletions(sender, e);
    }
    r = r != 0 ? r
               : sql_parts_numbers(sender->job->db, &parts, "{{last rows}}", NULL, resend.last, e);
    while (r == 0 && resend.more) {
        r = worker_commit(sender->job->worker, mark_slice, &resend, e);
    }
    return r;
}
