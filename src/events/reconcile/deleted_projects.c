/* Finds the rows of deleted projects, and deletes them again if they are certain to be theirs. */
#include "base/ensure.h"
#include "base/log.h"
#include "events/cleanup/deleter.h"
#include "events/reconcile/pass.h"
#include "events/schema/persons_schema.h"
#include "events/table/sessions/session_table.h"

static const struct problem_kind unadopted = REVIEW_KIND(adoption_remedy);
static const struct problem_kind uncertain = REVIEW_KIND(decision_remedy);

#define LOCATION(p) NAMED_INT(":location", clickhouse_location_hash((p)->s->target))

/* ---- finding ---- */

/* The result of the search for one page of projects. */
struct finding {
    struct pass *pass;
    struct sqlite3 *db;
    struct slice rows; /* a JSON array */
    int64_t after, last;
    bool has_all_days;
};

static int mark_gone(const struct finding *f, struct slice rows, int64_t after, int64_t last,
                     struct err *e)
{
    ensure(f->pass->adopted);
    return pass_each(f->db, "{{mark projects as seen gone}}",
                     SQL_ARGS(LOCATION(f->pass), NAMED_TEXT(":found", rows),
                              NAMED_INT(":after", after), NAMED_INT(":through", last)),
                     NULL, NULL, e);
}

static int judge_project(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    enum { PROJECT, NAME, CERTAIN, EVENTS, LAST_ID };
    const struct finding *f = ctx;
    struct pass *p = f->pass;
    int64_t project = sqlite3_column_int64(row, PROJECT);
    const char *name = (const char *)sqlite3_column_text(row, NAME);
    bool certain = sqlite3_column_int(row, CERTAIN) != 0;

    if (p->adopted && (certain || p->decision == DECISION_DELETE)) {
        int r = pass_each(f->db, "{{mark a project as returned}}",
                          SQL_ARGS(NAMED_INT(":project", project),
                                   NAMED_INT(":last_found_id", sqlite3_column_int64(row, LAST_ID))),
                          NULL, NULL, e);

        /* The same mark makes a project certain that the operator has decided on. */
        return r != 0 ? r : mark_gone(f, SLICE("[]"), project - 1, project, e);
    }
    if (p->adopted && p->decision == DECISION_KEEP) {
        return pass_each(f->db, "{{keep a project's events}}",
                         SQL_ARGS(NAMED_INT(":project", project)), NULL, NULL, e);
    }
    p->awaits_adoption |= certain;
    p->keeps_projects = true;
    problem_raise(
        certain ? &unadopted : &uncertain, name,
        "%lld events and any persons of the deleted project%s", sqlite3_column_int64(row, EVENTS),
        certain ? "" : "; it is uncertain whether they were left or recovered on purpose");
    return 0;
}

static int save_finding(void *ctx, struct store *s, struct err *e)
{
    struct finding *f = ctx;

    f->db = store_db(s);
    int r =
        pass_each(f->db, "{{projects with rows}}",
                  SQL_ARGS(LOCATION(f->pass), NAMED_TEXT(":found", f->rows)), judge_project, f, e);
    if (r == 0 && f->pass->adopted && f->has_all_days) {
        r = mark_gone(f, f->rows, f->after, f->last, e);
    }
    return r;
}

static int search_page(struct pass *p, const struct sql_list *page, int64_t after,
                       int64_t first_day, struct err *e)
{
    const struct sql_value *values =
        SQL_VALUES({"page", .text = &page->text}, {"first day", .sql = NUMBER_TEXT(first_day)});
    struct script *s = p->s;
    struct buf found = {0};
    int r = 0;

    buf_put_char(&found, '[');
    FOR_EACH_SHARD (s, r == 0) {
        r = pass_send(p, "{{events of deleted projects}} UNION ALL {{persons of deleted projects}}",
                      values, e);
        if (r != 0 &&
            (script_allow(s, CODE_UNKNOWN_TABLE) || script_allow(s, CODE_ACCESS_DENIED))) {
            r = pass_send(p, "{{events of deleted projects}}", values, e);
        }
        for (struct slice rest = buf_slice(&s->output), row; statement_next_row(&rest, &row);) {
            buf_put_cstr(&found, found.len == 1 ? "" : ",");
            buf_put_slice(&found, row);
        }
    }
    buf_put_char(&found, ']');
    struct finding finding = {p, NULL, buf_slice(&found), after, page->last, first_day == 0};
    r = r != 0 ? r : worker_commit(p->job->worker, save_finding, &finding, e);
    buf_free(&found);
    return r;
}

int deleted_projects_find(struct pass *p, int64_t first_day, struct err *e)
{
    uint64_t sweep = problem_sweep_begin();
    struct sql_list page = {0};
    int r;

    do {
        int64_t after = page.last;

        r = pass_list(p, "{{deleted projects}}",
                      SQL_ARGS(NAMED_INT(":after", after), NAMED_INT(":first_day", first_day),
                               NAMED_INT(":also_unfinished", !p->adopted)),
                      &page, e);
        r = r != 0 || page.count == 0 ? r : search_page(p, &page, after, first_day, e);
    } while (r == 0 && page.count != 0);
    buf_free(&page.text);
    if (r == 0) {
        problem_sweep_end(sweep, &unadopted);
        problem_sweep_end(sweep, &uncertain);
    }
    return r;
}

/* ---- deleting ---- */

struct purge {
    int64_t project, below_id, finished_ms;
    struct buf condition;
};

static int read_purge(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct purge *t = ctx;

    (void)e;
    t->project = sqlite3_column_int64(row, 0);
    buf_put_cstr(&t->condition, "project = ");
    statement_put_string(&t->condition, db_column(row, 1));
    t->below_id = sqlite3_column_int64(row, 2);
    t->finished_ms = sqlite3_column_int64(row, 3);
    return 1;
}

/* A later project can have the same name. Its persons' versions are above finished_ms. */
static int keep_later_rows(void *ctx, const char *table, struct buf *condition, struct err *e)
{
    const struct purge *t = ctx;

    (void)e;
    if (strcmp(table, PERSONS_TABLE) == 0 || strcmp(table, PERSON_IDS_TABLE) == 0) {
        buf_printf(condition, " AND version < %lld", (long long)t->finished_ms * 1000);
    } else {
        buf_printf(condition, " AND event_id > 0 AND event_id < %lld", (long long)t->below_id);
    }
    return 0;
}

int deleted_projects_purge(struct pass *p, struct err *e)
{
    static const char *const tables[] = {EVENT_TABLES, PERSONS_TABLE, PERSON_IDS_TABLE, NULL};
    struct purge t = {0};
    int r = pass_each(p->job->db, "{{returned project}}", SQL_ARGS(LOCATION(p)), read_purge, &t, e);

    if (r == 0 && t.project != 0) {
        const struct deletion deletion = {
            {REMOVAL_PROJECT, t.project}, tables, &t.condition, keep_later_rows, .ctx = &t};

        ensure(p->adopted && t.below_id > 0); /* a later project's events are out of reach */
        p->s->use = USE_DELETE;
        r = deleter_run(p->job, &deletion, e);
    }
    buf_free(&t.condition);
    if (r != 0 || t.project == 0) {
        return r;
    }
    FOR_EACH_SHARD (p->s, !p->s->failed) {
        session_table_clear(p->s);
    }
    r = script_error(p->s, "", e);
    if (r == 0) {
        log_line(LOG_WARN, p->job->name,
                 "a deleted project's rows had returned, and are deleted again");
        r = pass_commit(p, "UPDATE project_deletions SET returned = 0 WHERE project = ?1",
                        SQL_ARGS(SQL_INT(t.project)), e);
    }
    return r != 0 ? r : JOB_AGAIN;
}
