/* Makes the property columns follow the table chosen_columns, and fills them. All progress is in
 * the columns' comments (property_schema.h), so each step can follow a crash or a restore.
 *
 * Slots are redefined only while nothing is being filled, so at most one backfill runs. */
#include <inttypes.h>

#include "base/ensure.h"
#include "base/log.h"
#include "base/problem.h"
#include "base/text.h"
#include "base/thread.h"
#include "events/query/property_sql.h"
#include "events/table/query_table_internal.h"
#include "os/os.h"
#include "store/projects/chosen_columns.h"
#include "store/projects/project_deletion.h"
#include "store/sql.h"
#include "json/field.h"

_Static_assert(CHOSEN_SLOTS == PROPERTY_SLOT_COUNT, "each slot needs a column");

#define STALLED_NS (UINT64_C(1800) * 1000000000)
#define STARTED    "started" /* the comment of PROPERTY_VERSION, once the backfill is submitted */
#define PARSE_ONCE COPY_SETTINGS(0) ", short_circuit_function_evaluation = 'disable'"
#define ALTER      "ALTER TABLE " TABLE_NAME " "

#define VERIFY_SQL_BYTES 65536 /* one more slot must stay below ClickHouse's 256 KiB */

static const struct problem_kind stalled = {
    "property_columns_stalled", "Property columns are not being filled",
    "Queries are correct but slower. Free disk space, or run `tallyman query-table rebuild`.",
    false};

/* One line of a comment. */
struct line {
    bool ready;
    struct slice project, key;
};

struct columns {
    struct buf comment[PROPERTY_COLUMN_COUNT];
    uint64_t version;
    bool started;
};

static bool next_line(struct slice *rest, struct line *line)
{
    struct slice text = text_take_until(rest, '\n');
    struct slice owner = text_take_until(&text, ' ');

    *line = (struct line){.ready = slice_starts(owner, SLICE(COLUMN_READY)),
                          .project = slice_from(owner, 1),
                          .key = text};
    return owner.len != 0 && text.len != 0;
}

static void put_line(struct buf *comment, bool ready, struct slice project, struct slice key)
{
    buf_printf(comment, "%s%s%.*s %.*s", comment->len != 0 ? "\n" : "",
               ready ? COLUMN_READY : COLUMN_FILLING, (int)project.len, project.ptr, (int)key.len,
               key.ptr);
}

static bool is_ready(const struct buf *comment, struct slice project, struct slice key)
{
    struct slice rest = buf_slice(comment);
    struct line line;

    while (next_line(&rest, &line)) {
        if (slice_eq(line.project, project) && slice_eq(line.key, key)) {
            return line.ready;
        }
    }
    return false;
}

static void read_columns(struct script *s, struct columns *c)
{
    (void)query_table_send(s, "{{property columns}}", NULL);
    for (struct slice rest = buf_slice(&s->output), row; statement_next_row(&rest, &row);) {
        struct slice comment = json_raw_or_empty(row, "comment");
        int64_t number = statement_number(row, "number");

        if (number >= PROPERTY_COLUMN_COUNT) {
            c->version = (uint64_t)statement_number(row, "version");
            c->started = comment.len != 0;
            continue;
        }
        json_unescape(comment, &c->comment[number]);
        if (c->comment[number].failed) {
            script_fail(s, "out of memory");
        }
    }
}

static void free_columns(struct columns *c)
{
    for (size_t i = 0; i < PROPERTY_COLUMN_COUNT; i++) {
        buf_free(&c->comment[i]);
    }
}

/* ---- defining slots ---- */

#define SLOT_KEY "transform(CAST(project, 'String'), {{projects}}, {{keys}}, '')"
/* This costs about a seventh of PROPERTY_MAP, which only slots with the same projects could share.
 * Slots that an earlier release defined keep that expression, whose values are the same. */
#define SLOT_VALUE "JSONExtractRaw(if(has({{projects}}, project), properties, ''), " SLOT_KEY ")"

/* Appends an array of the comment's keys, or of its projects. */
static void put_array(struct buf *sql, const struct buf *comment, bool keys)
{
    const char *separator = "[";
    struct line line;

    for (struct slice rest = buf_slice(comment); next_line(&rest, &line); separator = ", ") {
        buf_put_cstr(sql, separator);
        statement_put_string(sql, keys ? line.key : line.project);
    }
    buf_put_char(sql, ']');
}

/* The slot's value for a row: the property that the row's project has chosen. */
static void put_expression(struct buf *sql, const struct buf *comment)
{
    struct buf projects = {0}, keys = {0};
    const struct sql_value *values =
        SQL_VALUES({"projects", .text = &projects}, {"keys", .text = &keys});

    put_array(&projects, comment, false);
    put_array(&keys, comment, true);
    sql_expand(sql, comment->len == 0 ? "''" : SLOT_VALUE, &(struct sql_scope){.values = values});
    buf_free(&projects);
    buf_free(&keys);
}

struct redefinition {
    const struct columns *now;
    struct columns wanted;
};

static int add_choice(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct redefinition *r = ctx;
    int64_t slot = sqlite3_column_int64(row, 0);
    struct slice project = db_column(row, 1), key = db_column(row, 2);

    if (slot < 0 || slot >= PROPERTY_SLOT_COUNT || !property_key_is_valid(key)) {
        return err_set(e, ERR_CORRUPT, "the table chosen_columns has an invalid row");
    }
    put_line(&r->wanted.comment[slot], is_ready(&r->now->comment[slot], project, key), project,
             key);
    return r->wanted.comment[slot].failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

/* True if a slot has changed. Without `db`, all slots become empty. */
static bool redefine(struct script *s, struct sqlite3 *db, const struct columns *c)
{
    struct redefinition r = {.now = c};
    struct err e = {0};
    bool changed = false;

    if (db != NULL &&
        sql_each(db,
                 "SELECT slot, name, property FROM chosen_columns JOIN projects ON id = project"
                 " WHERE " PROJECT_IS_LIVE("id") " ORDER BY id",
                 NULL, add_choice, &r, &e) != 0) {
        script_fail(s, e.text);
    }
    for (unsigned i = 0; i < PROPERTY_SLOT_COUNT; i++) {
        const struct buf *comment = &r.wanted.comment[i];

        if (slice_eq(buf_slice(comment), buf_slice(&c->comment[i]))) {
            continue;
        }
        changed = true;
        buf_printf(&s->sql,
                   ALTER "COMMENT COLUMN " PROPERTY_VERSION " '', MODIFY COLUMN " PROPERTY_PREFIX
                         "%u " PROPERTY_TYPE " MATERIALIZED ",
                   i);
        put_expression(&s->sql, comment);
        script_run(s, " COMMENT %s", script_quote(s, buf_slice(comment)));
    }
    free_columns(&r.wanted);
    return changed;
}

/* ---- filling ---- */

struct backfill {
    bool column[PROPERTY_COLUMN_COUNT];
    bool usual;          /* some usual column is among them */
    struct buf projects; /* ", 'name'" for each project with a slot to fill */
};

static bool find_backfill(const struct columns *c, struct backfill *b)
{
    struct line line;

    for (size_t i = 0; i < PROPERTY_COLUMN_COUNT; i++) {
        for (struct slice rest = buf_slice(&c->comment[i]); next_line(&rest, &line);) {
            b->column[i] |= !line.ready;
            b->usual |= !line.ready && i >= PROPERTY_SLOT_COUNT;
            if (!line.ready && i < PROPERTY_SLOT_COUNT) {
                buf_put_cstr(&b->projects, ", ");
                statement_put_string(&b->projects, line.project);
            }
        }
    }
    return b->usual || b->projects.len != 0 || b->projects.failed;
}

/* Rows that were filled before the columns got this version. */
static uint64_t count_unfilled(struct script *s, const struct backfill *b, uint64_t version)
{
    return (uint64_t)script_count(s,
                                  "SELECT count() AS n FROM " TABLE_NAME " WHERE " PROPERTY_VERSION
                                  " != %" PRIu64 " AND (%d OR project IN (''%s))" READ_SETTINGS,
                                  version, b->usual, script_embed(s, &b->projects));
}

/* ClickHouse runs the mutation in the background, part by part, and resumes it after a restart. */
static void start(struct script *s, const struct backfill *b, uint64_t version)
{
    /* The lock waits for inserts that use the earlier definitions. */
    if (script_hold_inserts(s, TABLE_NAME)) {
        script_run(s, ALTER "MODIFY COLUMN " PROPERTY_VERSION " UInt64 MATERIALIZED %" PRIu64,
                   version);
        script_release_inserts(s);
    }
    if (count_unfilled(s, b, version) != 0) {
        buf_put_cstr(&s->sql, ALTER "MATERIALIZE COLUMN " PROPERTY_VERSION);
        for (unsigned i = 0; i < PROPERTY_COLUMN_COUNT; i++) {
            if (b->column[i]) {
                buf_printf(&s->sql, ", MATERIALIZE COLUMN " PROPERTY_PREFIX "%u", i);
            }
        }
        table_of(s)->own_mutation = true;
        script_run(s, " SETTINGS mutations_sync = 0");
    }
    script_run(s, ALTER "COMMENT COLUMN " PROPERTY_VERSION " '" STARTED "'");
}

/* Marks the keys of these columns, or with NULL of all, as ready or as being filled. */
static void mark(struct script *s, const struct columns *c, const bool *wanted, bool ready)
{
    struct buf comment = {0};
    struct line line;

    for (unsigned i = 0; i < PROPERTY_COLUMN_COUNT; i++) {
        if (c->comment[i].len != 0 && (wanted == NULL || wanted[i])) {
            for (struct slice rest = buf_slice(&c->comment[i]); next_line(&rest, &line);) {
                put_line(&comment, ready, line.project, line.key);
            }
            buf_printf(&s->sql, "%sCOMMENT COLUMN " PROPERTY_PREFIX "%u %s",
                       s->sql.len != 0 ? ", " : ALTER, i, script_quote(s, buf_slice(&comment)));
            s->sql.failed |= comment.failed;
            buf_free(&comment);
        }
        /* A slot's comment can be long, so each has its own statement. */
        if (s->sql.len != 0 && (i < PROPERTY_SLOT_COUNT || i + 1 == PROPERTY_COLUMN_COUNT)) {
            (void)script_send(s);
        }
    }
}

void query_table_reset_columns(struct script *s)
{
    struct columns c = {0};

    read_columns(s, &c);
    if (table_has_columns(table_of(s)) && !table_of(s)->replicated) {
        script_run(s, ALTER "COMMENT COLUMN " PROPERTY_VERSION " ''");
        mark(s, &c, NULL, false);
    }
    free_columns(&c);
}

static void fill(struct script *s, struct columns *c, const struct backfill *b)
{
    struct column_work *w = &table_of(s)->columns;
    uint64_t now_ns = os_clock_mono_ns();

    if (!c->started && hold_of(s->target, USE_SPACE) == HOLD_NONE) {
        start(s, b, ++c->version);
        c->started = true;
    }
    uint64_t unfilled = c->started ? count_unfilled(s, b, c->version) : UINT64_MAX;
    if (s->failed) {
        return;
    }
    if (unfilled != w->unfilled || unfilled == 0) {
        w->unfilled = unfilled;
        w->progress_ns = now_ns;
        problem_clear(&stalled, table_of(s)->subject);
    } else if (now_ns - w->progress_ns > STALLED_NS) {
        problem_raise(&stalled, table_of(s)->subject,
                      "the backfill has made no progress for 30 minutes");
    }
    if (unfilled == 0) {
        mark(s, c, b->column, true);
    }
}

/* ---- verifying ---- */

/* Appends " OR " and a condition for the rows in which a ready column is wrong. */
static void put_mismatch(struct buf *sql, unsigned column, const struct buf *comment)
{
    struct buf ready = {0};
    struct line line;

    for (struct slice rest = buf_slice(comment); next_line(&rest, &line);) {
        if (line.ready && column >= PROPERTY_SLOT_COUNT) {
            buf_printf(sql, " OR " PROPERTY_PREFIX "%u != " PROPERTY_OF("properties"), column);
            statement_put_string(sql, line.key);
            buf_put_cstr(sql, PROPERTY_END);
        } else if (line.ready) {
            put_line(&ready, true, line.project, line.key);
        }
    }
    if (ready.len != 0) {
        buf_put_cstr(sql, " OR (project IN ");
        put_array(sql, &ready, false);
        buf_printf(sql, " AND " PROPERTY_PREFIX "%u != ", column);
        put_expression(sql, &ready);
        buf_put_char(sql, ')');
    }
    sql->failed |= ready.failed;
    buf_free(&ready);
}

bool query_table_columns_differ(struct script *s)
{
    struct columns c = {0};
    bool differ = false;

    if (!table_has_columns(table_of(s))) {
        return false;
    }
    read_columns(s, &c);
    for (unsigned i = 0; i < PROPERTY_COLUMN_COUNT && !s->failed && !differ; i++) {
        if (s->sql.len == 0) {
            buf_put_cstr(&s->sql, "SELECT countIf(0");
        }
        put_mismatch(&s->sql, i, &c.comment[i]);
        /* Each statement parses all events, so it takes as many columns as fit. */
        if (s->sql.len > VERIFY_SQL_BYTES || i + 1 == PROPERTY_COLUMN_COUNT) {
            differ =
                script_count(s, ") AS n FROM " TABLE_NAME " WHERE is_deleted = 0" PARSE_ONCE) != 0;
        }
    }
    free_columns(&c);
    return differ;
}

/* ---- properties of slow queries ---- */

static int store_suggestions(void *ctx, struct store *store, struct err *e)
{
    const struct suggestions *list = ctx;

    for (size_t i = 0; i < list->count; i++) {
        struct err why = {0};
        int r = chosen_columns_add(store, list->item[i].project, slice_cstr(list->item[i].key),
                                   true, &why);

        if (r != 0 && r != ERR_CONFLICT && r != ERR_NOT_FOUND) {
            *e = why;
            return r;
        }
    }
    return 0;
}

static void suggest(struct query_table *t, int64_t project, const struct property_use *use)
{
    struct suggestions *list = &t->columns.suggestions;

    if (!query_table_has_slots(t) || t->state != TABLE_READY) {
        return;
    }
    mutex_lock(&t->columns.mutex);
    for (size_t i = 0; i < use->count && list->count < SUGGESTIONS_MAX; i++) {
        if (!property_key_is_usual(use->key[i])) {
            list->item[list->count].project = project;
            memcpy(list->item[list->count].key, use->key[i].ptr, use->key[i].len);
            list->item[list->count++].key[use->key[i].len] = '\0';
        }
    }
    bool waiting = list->count != 0;
    mutex_unlock(&t->columns.mutex);
    if (waiting) {
        job_wake(JOB_QUERY_TABLE);
    }
}

void query_table_note_slow_query(struct query_table *t, int64_t project, struct slice sql)
{
    struct property_use use;

    if (property_sql_scan(sql, &use)) {
        suggest(t, project, &use);
    }
}

void query_table_suggest_column(struct query_table *t, int64_t project, struct slice key)
{
    ensure(property_key_is_valid(key));
    suggest(t, project, &(struct property_use){.key = {key}, .count = 1});
}

void query_table_store_suggestions(struct query_table *t, struct worker *worker)
{
    struct err e = {0};

    mutex_lock(&t->columns.mutex);
    struct suggestions list = t->columns.suggestions;
    t->columns.suggestions.count = 0;
    mutex_unlock(&t->columns.mutex);
    /* The next slow query suggests them again. */
    if (list.count != 0 && !t->columns.sparse &&
        worker_commit(worker, store_suggestions, &list, &e) != 0) {
        log_line(LOG_WARN, "query-table", "cannot choose property columns: %s", e.text);
    }
}

/* ---- the step ---- */

bool query_table_update_columns(struct script *s, struct sqlite3 *db)
{
    struct columns c = {0};
    struct backfill b = {0};
    bool busy = false, external = !s->target->embedded && table_of(s)->enabled;

    if (s->failed || (external && !query_table_prepare_columns(s))) {
        return false;
    }
    read_columns(s, &c);
    if (db != NULL && find_backfill(&c, &b)) {
        busy = true;
        fill(s, &c, &b);
    } else if (!s->failed) {
        busy = redefine(s, db, &c);
    }
    table_of(s)->columns.rebuilding = b.usual;
    buf_free(&b.projects);
    free_columns(&c);
    busy = busy && !s->failed;
    if (external) {
        query_table_conclude_columns(s);
    }
    return busy;
}

bool query_table_has_columns(const struct query_table *t)
{
    return t != NULL && table_has_columns(t) &&
           (t->next == NULL || query_table_has_columns(t->next));
}

bool query_table_has_slots(const struct query_table *t)
{
    return t != NULL && t->enabled && t->state != TABLE_OFF && !t->columns.denied &&
           !t->replicated && (t->next == NULL || query_table_has_slots(t->next));
}
