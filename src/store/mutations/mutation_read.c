/* Reads the audit, the outbox, and the queued originals that mutations refer to. */
#include "base/metrics.h"
#include "store/mutations/mutation.h"
#include "store/queue/event_row.h"
#include "store/sql.h"

/* CROSS JOIN makes SQLite walk the bounded outbox, not the audit. */
#define FROM_OUTBOX " FROM mutation_outbox o CROSS JOIN mutation_audit a USING (revision)"
#define SELECT_MUTATION                                                                   \
    "SELECT a.revision, a.project, a.event_id, a.uuid, kind = 'deletion', actor, reason," \
    " state, error_code, accepted_ms, applied_ms"

int mutation_count(struct sqlite3 *db, int64_t project, struct mutation_counts *out, struct err *e)
{
    int64_t counts[2] = {0};
    int r = sql_numbers(
        db, "SELECT count(*), sum(state = 'rejected')" FROM_OUTBOX " WHERE ?1 IN (0, o.project)",
        SQL_ARGS(SQL_INT(project)), counts, e);

    *out = (struct mutation_counts){.pending = counts[0], .rejected = counts[1]};
    return r;
}

void mutation_update_metrics(struct sqlite3 *db)
{
    struct mutation_counts counts;
    struct err e;

    if (mutation_count(db, 0, &counts, &e) == 0) {
        metric_set(METRIC_MUTATIONS_PENDING, (uint64_t)counts.pending);
        metric_set(METRIC_MUTATIONS_REJECTED, (uint64_t)counts.rejected);
    }
}

struct visitor {
    mutation_fn *fn;
    void *ctx;
};

static int visit(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct visitor *visitor = ctx;
    struct mutation m = {.revision = sqlite3_column_int64(row, 0),
                         .project = sqlite3_column_int64(row, 1),
                         .event_id = sqlite3_column_int64(row, 2),
                         .deletion = sqlite3_column_int(row, 4) != 0,
                         .actor = db_column(row, 5),
                         .reason = db_column(row, 6),
                         .state = db_column(row, 7),
                         .error_code = sqlite3_column_int64(row, 8),
                         .accepted_ms = sqlite3_column_int64(row, 9),
                         .applied_ms = sqlite3_column_int64(row, 10),
                         .received_ms = sqlite3_column_int64(row, 11),
                         .payload = db_column(row, 12),
                         .route = (uint64_t)sqlite3_column_int64(row, 13)};
    int r = sql_column_uuid(row, 3, &m.uuid, e);

    return r != 0 ? r : visitor->fn(visitor->ctx, &m, e);
}

int mutation_each(struct sqlite3 *db, const struct mutation_filter *filter, mutation_fn *fn,
                  void *ctx, struct err *e)
{
    static const char of_outbox[] =
        SELECT_MUTATION ", received_ms, payload, route" FROM_OUTBOX
                        " WHERE ?1 IN (0, o.project) AND ?2 IN (x'', uuid)"
                        " AND o.revision > ?3 AND ?4 IN ('', state) ORDER BY o.revision";
    static const char of_event[] =
        SELECT_MUTATION ", 0, NULL, 0 FROM mutation_audit a WHERE project = ?1 AND uuid = ?2"
                        " AND revision > ?3 AND ?4 IN ('', state) ORDER BY revision";
    static const char of_project[] =
        SELECT_MUTATION ", 0, NULL, 0 FROM mutation_audit a WHERE project = ?1"
                        " AND revision > ?3 AND ?4 IN ('', state) ORDER BY revision";
    const char *of_audit = filter->uuid != NULL ? of_event : of_project;
    struct slice uuid = slice_of(filter->uuid, filter->uuid != NULL ? sizeof *filter->uuid : 0);
    struct visitor visitor = {fn, ctx};

    return sql_each(db, filter->outbox ? of_outbox : of_audit,
                    SQL_ARGS(SQL_INT(filter->project), SQL_BLOB(uuid),
                             SQL_INT(filter->after_revision), SQL_TEXT(filter->state)),
                    visit, &visitor, e);
}

struct copy {
    struct arena *arena;
    void *out;
};

static int copy_payload(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct copy *copy = ctx;

    return sql_column_copy(row, 0, copy->arena, copy->out, e);
}

int mutation_payload(struct sqlite3 *db, int64_t revision, struct arena *arena, struct slice *out,
                     struct err *e)
{
    *out = (struct slice){0};
    return sql_each(db, "SELECT payload FROM mutation_outbox WHERE revision = ?1",
                    SQL_ARGS(SQL_INT(revision)), copy_payload, &(struct copy){arena, out}, e);
}

static int copy_original(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct copy *copy = ctx;
    struct queue_row *out = copy->out;
    int r = event_row_read(row, copy->arena, &out->ev, e);

    if (r != 0) {
        return r == EVENT_ROW_DAMAGED ? 0 : r;
    }
    out->id = sqlite3_column_int64(row, 0);
    return sql_column_copy(row, sqlite3_column_count(row) - 1, copy->arena, &out->project, e);
}

int mutation_queued_original(struct sqlite3 *db, int64_t project, const struct uuid *uuid,
                             int64_t event_id, struct arena *arena, struct queue_row *out,
                             struct err *e)
{
    *out = (struct queue_row){.ev = {.project = project, .uuid = *uuid}};
    return sql_each(db,
                    "SELECT e.id, e.project, " EVENT_ROW_COLUMNS ", p.name"
                    " FROM events e JOIN projects p ON p.id = e.project"
                    " WHERE e.id = ?1 AND e.project = ?2 AND e.uuid = ?3",
                    SQL_ARGS(SQL_INT(event_id), SQL_INT(project), SQL_UUID(uuid)), copy_original,
                    &(struct copy){arena, out}, e);
}
