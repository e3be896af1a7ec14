/* Records imports and reads the records. imports.sql has the statements. */
#include "store/queue/imports.h"

#include "base/ensure.h"
#include "store/internal.h"
#include "store/projects/project_deletion.h"
#include "store/sql_parts.h"

SQL_FILE(imports_sql, "src/store/queue/imports.sql");

static_assert(IMPORTS_QUEUE == 1 && IMPORTS_UNDONE == 4);
static const struct sql_value values[] = {
    {"first step", .sql = "1"},
    {"undone", .sql = "4"},
    {"is being undone", .sql = IMPORT_IS_BEING_UNDONE},
    {"deletes its rows", .sql = IMPORT_DELETES_ITS_ROWS},
    {"is live", .sql = PROJECT_IS_LIVE("project")},
    {},
};
const struct sql_scope imports_parts = {imports_sql, values, nullptr};

int64_t imports_persons_mark(const struct store *s)
{
    return s->person_version;
}

static int add_range(struct sqlite3 *db, int64_t id, const struct imports_batch *b, struct err *e)
{
    const struct sql_arg *args = SQL_ARGS(
        NAMED_INT(":import", id), NAMED_INT(":first_id", b->first_id),
        NAMED_INT(":last_id", b->first_id + b->events - 1), NAMED_INT(":now", b->received_ms));
    int r = sql_parts_run(db, &imports_parts, "{{extend the last range}}", args, e);

    return r != 0 || sqlite3_changes(db) > 0
               ? r
               : sql_parts_run(db, &imports_parts, "{{add a range}}", args, e);
}

int imports_record(struct store *s, const struct imports_batch *b, struct err *e)
{
    const struct sql_arg project = NAMED_INT(":project", b->project);
    const struct sql_arg token = NAMED_TEXT(":token", b->token);
    struct sqlite3 *db = store_db(s);
    int64_t id = 0;

    ensure(b->token.len > 0 && b->events >= 0);
    int r = sql_parts_numbers(db, &imports_parts, "{{find the open import}}",
                              SQL_ARGS(project, token), &id, e);
    if (r == 0 && id == 0) {
        r = sql_parts_numbers(
            db, &imports_parts, "{{begin}}",
            SQL_ARGS(project, token, NAMED_TEXT(":name", b->name), NAMED_TEXT(":source", b->source),
                     NAMED_TEXT(":actor", b->actor), NAMED_INT(":now", b->received_ms)),
            &id, e);
    }
    if (r == 0 && b->changed_persons) {
        r = sql_parts_run(db, &imports_parts, "{{note changed persons}}",
                          SQL_ARGS(NAMED_INT(":import", id)), e);
    }
    return r != 0 || b->events == 0 ? r : add_range(db, id, b, e);
}

int imports_finish(struct store *s, int64_t project, struct slice token, int64_t *id, struct err *e)
{
    *id = 0;
    return sql_parts_numbers(store_db(s), &imports_parts, "{{finish}}",
                             SQL_ARGS(NAMED_INT(":project", project), NAMED_TEXT(":token", token)),
                             id, e);
}

struct listing {
    imports_fn *fn;
    void *ctx;
};

static int read_row(void *ctx, struct sqlite3_stmt *row, struct err *)
{
    enum : uint8_t {
        ID,
        STARTED,
        EVENTS,
        UNDONE,
        NAME,
        SOURCE,
        ACTOR,
        BY,
        ERROR,
        STEP,
        PERSONS,
        END
    };
    const struct listing *listing = ctx;
    const struct imports_row import = {.id = sqlite3_column_int64(row, ID),
                                       .started_ms = sqlite3_column_int64(row, STARTED),
                                       .events = sqlite3_column_int64(row, EVENTS),
                                       .undone_ms = sqlite3_column_int64(row, UNDONE),
                                       .name = db_column(row, NAME),
                                       .source = db_column(row, SOURCE),
                                       .actor = db_column(row, ACTOR),
                                       .undone_by = db_column(row, BY),
                                       .error = db_column(row, ERROR),
                                       .step = (enum imports_step)sqlite3_column_int(row, STEP),
                                       .changed_persons = sqlite3_column_int(row, PERSONS) != 0,
                                       .finished = sqlite3_column_int(row, END) != 0};

    return !listing->fn(listing->ctx, &import);
}

int imports_list(struct sqlite3 *db, int64_t project, int64_t through_id, imports_fn *fn, void *ctx,
                 struct err *e)
{
    return sql_parts_each(
        db, &imports_parts, "{{list}}",
        SQL_ARGS(NAMED_INT(":project", project), NAMED_INT(":through", through_id)), read_row,
        &(struct listing){fn, ctx}, e);
}

int imports_count_deleted(struct sqlite3 *db, int64_t id, int64_t *count, struct err *e)
{
    return sql_parts_numbers(db, &imports_parts, "{{count deleted}}",
                             SQL_ARGS(NAMED_INT(":import", id)), count, e);
}

int imports_holds_receipts(struct sqlite3 *db, int64_t project, bool *out, struct err *e)
{
    int64_t found = 0;
    int r = sql_parts_numbers(db, &imports_parts, "{{holds receipts}}",
                              SQL_ARGS(NAMED_INT(":project", project)), &found, e);

    *out = found != 0;
    return r;
}

int imports_undone_with(struct sqlite3 *db, int64_t event_id, int64_t *id, enum imports_step *step,
                        struct err *e)
{
    int64_t found[2] = {};
    int r = sql_parts_numbers(db, &imports_parts, "{{undone with}}",
                              SQL_ARGS(NAMED_INT(":event_id", event_id)), found, e);

    *id = found[0];
    *step = (enum imports_step)found[1];
    return r;
}
