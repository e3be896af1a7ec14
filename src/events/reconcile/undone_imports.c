/* Finds the rows of undone imports that ClickHouse has again, and returns them to their job. This
 * precedes the counts, in which they could make up for the corrected import's lost events. */
#include "base/log.h"
#include "events/reconcile/pass.h"
#include "store/queue/imports.h"

static int count_rows(struct pass *p, int64_t import, int64_t *rows, struct err *e)
{
    struct buf condition = {};
    int64_t through_id = 0;
    int r;

    do {
        r = imports_put_rows(p->job->db, import, &through_id, &condition, e);
        if (r == 0 && condition.len != 0) {
            r = pass_send(p, "{{count selected events}}", SQL_VALUES({"page", .text = &condition}),
                          e);
            *rows += script_column(p->s, "n");
        }
    } while (r == 0 && condition.len != 0);
    buf_free(&condition);
    return r;
}

int undone_imports_count(struct pass *p, int64_t project, int64_t *rows, struct err *e)
{
    struct imports_undo u = {};
    int r;

    do {
        r = imports_next_undone(p->job->db, u.id, &u, e);
        r = r != 0 || u.project != project ? r : count_rows(p, u.id, rows, e);
    } while (r == 0 && u.id != 0);
    return r;
}

static bool is_due(const struct pass *p, const struct imports_undo *u)
{
    bool due = p->recheck_all;

    for (int64_t day = u->first_day; !due && day <= u->last_day && day < DELIVERED_DAYS; day++) {
        due = day > 0 && p->days[day].due;
    }
    return due;
}

static int mark_returned(void *undo, struct store *s, struct err *e)
{
    return imports_advance(s, undo, e);
}

int undone_imports_find(struct pass *p, struct err *e)
{
    struct imports_undo u = {};
    int r;

    do {
        int64_t rows = 0;

        r = imports_next_undone(p->job->db, u.id, &u, e);
        if (r == 0 && u.step == IMPORTS_UNDONE && is_due(p, &u)) {
            r = count_rows(p, u.id, &rows, e);
        }
        if (r == 0 && rows != 0) {
            log_line(LOG_WARN, p->job->name,
                     "rows of the undone import %lld have returned, and are deleted again",
                     (long long)u.id);
            r = worker_commit(p->job->worker, mark_returned, &u, e);
            job_wake(JOB_DELETIONS);
        }
    } while (r == 0 && u.id != 0);
    return r;
}
