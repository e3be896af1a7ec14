/* Checks each restored project until its rows in ClickHouse are known to be its own. */
#include <stdio.h>

#include "base/problem.h"
#include "events/cleanup/cleanup.h"
#include "events/clickhouse/foreign_rows.h"
#include "events/clickhouse/script.h"
#include "store/projects/project_deletion.h"
#include "store/restore/review.h"

static const struct problem_kind name_reused = {
    .code = "project_id_reused",
    .title = "ClickHouse holds a later project's events under a restored project's ID",
    .remedy = "Restore a newer backup, or run `tallyman project delete ID --abandon-events` and "
              "create the project again. If the events are this project's own, run "
              "`tallyman sinks adopt`."};

struct candidate {
    int64_t id;
    char name[PROJECT_NAME_MAX + 1];
    bool has_witness;
};

static int read_candidate(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct candidate *c = ctx;
    struct slice name = db_column(row, 1);

    (void)e;
    c->id = sqlite3_column_int64(row, 0);
    (void)snprintf(c->name, sizeof c->name, "%.*s", (int)name.len, name.len > 0 ? name.ptr : "");
    c->has_witness = sqlite3_column_int(row, 2) != 0;
    return 1;
}

static int drop_witness(void *candidate, struct store *s, struct err *e)
{
    return review_drop_witness(store_db(s), ((struct candidate *)candidate)->id, e);
}

static int check_project(struct job *job, struct candidate *c, struct err *e)
{
    const struct script *s = job->clickhouse;
    const struct foreign_search search = {s->target, job->db, s->cancel, c->id, c->name};
    enum row_owner owner = OWNER_UNKNOWN;
    int r = c->has_witness ? foreign_rows_owner(&search, &owner, e) : 0;

    if (r != 0) {
        return r;
    }
    if (owner == OWNER_LATER) {
        problem_raise(&name_reused, c->name,
                      "ClickHouse has events of %s from after the backup and none from before it, "
                      "so it was probably deleted and created again. Its queries are refused",
                      c->name);
    } else {
        problem_clear(&name_reused, c->name);
    }
    /* Until deliveries are resumed, the original server may still be running. */
    if (owner != OWNER_SAME || hold_of(s->target, USE_WRITE) != HOLD_NONE) {
        return 0;
    }
    return worker_commit(job->worker, drop_witness, c, e);
}

int reused_names_check(struct job *job, struct err *e)
{
    struct candidate c = {0};
    int r;

    do {
        int64_t after = c.id;

        c.id = 0;
        r = sql_each(
            job->db,
            "SELECT id, name, " PROJECT_IS_LIVE(
                "id") " AND EXISTS"
                      "(SELECT 1 FROM meta WHERE meta.name = 'witness_' || p.id)"
                      " FROM projects p WHERE id > ?1"
                      " AND id <= (SELECT value FROM meta WHERE meta.name = 'restored_project')"
                      " ORDER BY id",
            SQL_ARGS(SQL_INT(after)), read_candidate, &c, e);
        r = r != 0 || c.id == 0 ? r : check_project(job, &c, e);
    } while (r == 0 && c.id != 0);
    return r;
}

void reused_names_forget(const char *name)
{
    problem_clear(&name_reused, name);
}
