/* Repeats what a ClickHouse that went back has undone. Deletions return to the outbox and erasures
 * to their own job, so the usual code sends them and reports their failures. */
#include "base/log.h"
#include "events/cleanup/deleter.h"
#include "events/query_table/session_table.h"
#include "events/reconcile/pass.h"
#include "events/schema/persons_schema.h"
#include "store/queue/mutation.h"

#define PAGE_ROWS 1500 /* they fit in one statement twice */
#define POLL_MS   1000u

/* The column `suspect` of delivered_days counts down. */
enum stage { STAGE_ERASURES = 1, STAGE_MUTATIONS };

struct repair {
    struct pass *pass;
    struct store *store;
    int64_t project;
    struct slice result; /* ClickHouse's only row */
};

/* ---- events and users ---- */

static int resend(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct repair *t = ctx;
    int r = mutation_resend(t->store, sqlite3_column_int64(row, 0), e);

    t->pass->resent |= r > 0;
    return r < 0 ? r : 0;
}

static int save_mutations(void *ctx, struct store *s, struct err *e)
{
    struct repair *t = ctx;
    const struct sql_arg *args = SQL_ARGS(SQL_TEXT(t->result));
    int r = pass_each(store_db(s), "{{mark lost corrections}}", args, NULL, NULL, e);

    t->store = s;
    return r != 0 ? r : pass_each(store_db(s), "{{lost revisions}}", args, resend, t, e);
}

static int add_erased_id(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct repair *t = ctx;
    const struct sql_arg *args = SQL_ARGS(SQL_INT(t->project), SQL_BLOB(db_column(row, 0)));
    int r = pass_each(store_db(t->store), "{{add an erasure}}", args, NULL, NULL, e);

    return r != 0 ? r : pass_each(store_db(t->store), "{{add its ID}}", args, NULL, NULL, e);
}

static int save_erasures(void *ctx, struct store *s, struct err *e)
{
    struct repair *t = ctx;

    t->store = s;
    return pass_each(store_db(s), "{{returned IDs}}",
                     SQL_ARGS(SQL_INT(t->project), SQL_TEXT(t->result)), add_erased_id, t, e);
}

/* A stage looks up pages of SQLite's records in ClickHouse, and saves each result. */
static const struct {
    const char *project, *page, *lookup;
    worker_job_fn *save;
    enum job_id job; /* that does the saved work */
} stages[] = {
    [STAGE_MUTATIONS] = {"{{project with suspect mutations}}", "{{applied mutations}}",
                         "{{find revisions}}", save_mutations, JOB_MUTATIONS},
    [STAGE_ERASURES] = {"{{project with suspect erasures}}", "{{erased IDs}}",
                        "{{find erased users}}", save_erasures, JOB_ERASURES},
};

static int repair_project(struct pass *p, enum stage stage, const struct sql_list *project,
                          struct err *e)
{
    struct repair t = {.pass = p, .project = project->last};
    struct sql_list page = {0};
    int r;

    do {
        r = pass_list(p, stages[stage].page,
                      SQL_ARGS(SQL_INT(t.project), SQL_INT(page.last), SQL_INT(PAGE_ROWS)), &page,
                      e);
        if (r == 0 && page.count != 0) {
            r = pass_send(
                p, stages[stage].lookup,
                SQL_VALUES({"rows", .text = &project->text}, {"page", .text = &page.text},
                           {"shard", .sql = spans_shards(p->s->target) ? "_shard_num" : "1"}),
                e);
            t.result = buf_slice(&p->s->output);
            r = r != 0 ? r : worker_commit(p->job->worker, stages[stage].save, &t, e);
            job_wake(stages[stage].job);
        }
    } while (r == 0 && page.count == PAGE_ROWS);
    buf_free(&page.text);
    return r != 0
               ? r
               : pass_commit(p, "{{end a stage}}", SQL_ARGS(SQL_INT(t.project), SQL_INT(stage)), e);
}

int repairs_repeat_deletions(struct pass *p, struct err *e)
{
    struct sql_list project = {0};
    int64_t waiting = 0;
    int r = 0;

    for (enum stage stage = STAGE_MUTATIONS; r == 0 && stage >= STAGE_ERASURES; stage--) {
        do {
            r = pass_list(p, stages[stage].project, NULL, &project, e);
            r = r != 0 || project.count == 0 ? r : repair_project(p, stage, &project, e);
        } while (r == 0 && project.count != 0);
    }
    buf_free(&project.text);
    if (r == 0) {
        r = db_number(p->job->db, "SELECT 1 FROM delivered_days WHERE suspect > 0", 0, &waiting, e);
    }
    if (waiting != 0) {
        (void)job_waits(p->job, POLL_MS, "deletions, erasures or persons must be sent first");
    }
    return r;
}

int repairs_remove_replaced(struct pass *p, int64_t project, int64_t day, struct err *e)
{
    struct script *s = p->s;
    struct sql_list rows = {0};
    struct buf found = {0};
    int r =
        pass_list(p, "{{rows of a lost day}}", SQL_ARGS(SQL_INT(project), SQL_INT(day)), &rows, e);

    if (r == 0 && rows.count != 0) {
        r = pass_send(p, "{{find replaced events}}",
                      SQL_VALUES({"rows", .text = &rows.text}, {"day", .sql = NUMBER_TEXT(day)}),
                      e);
        script_take_output(s, &found);
    }
    s->use = USE_DELETE;
    FOR_EACH_SHARD (s, found.len != 0 && r >= 0) {
        duplicates_delete(s, buf_slice(&found));
        r = s->failed ? script_error(s, "", e) : 1;
    }
    s->use = USE_READ;
    buf_free(&rows.text);
    buf_free(&found);
    return r;
}

/* ---- deleted projects ---- */

static int check_projects(struct pass *p, const struct sql_list *page, int64_t after,
                          int64_t first_day, struct err *e)
{
    const struct sql_value *values =
        SQL_VALUES({"page", .text = &page->text}, {"day", .sql = NUMBER_TEXT(first_day)});
    struct script *s = p->s;
    struct buf found = {0};
    int r = 0;

    buf_put_cstr(&found, "[0");
    FOR_EACH_SHARD (s, r == 0) {
        r = pass_send(p, "{{events of deleted projects}} UNION ALL {{persons of deleted projects}}",
                      values, e);
        if (r != 0 &&
            (script_allow(s, CODE_UNKNOWN_TABLE) || script_allow(s, CODE_ACCESS_DENIED))) {
            r = pass_send(p, "{{events of deleted projects}}", values, e);
        }
        for (struct slice rest = buf_slice(&s->output), row; statement_next_row(&rest, &row);) {
            buf_printf(&found, ",%lld", (long long)statement_number(row, "id"));
        }
    }
    buf_put_char(&found, ']');
    const struct sql_arg *args = SQL_ARGS(SQL_INT(after), SQL_INT(first_day), SQL_INT(page->last),
                                          SQL_TEXT(buf_slice(&found)));
    r = r != 0 ? r : pass_commit(p, "{{mark deleted projects}}", args, e);
    r = r != 0 ? r : pass_commit(p, "{{mark those from before a restore}}", args, e);
    buf_free(&found);
    return r;
}

int repairs_find_projects(struct pass *p, int64_t first_day, struct err *e)
{
    struct sql_list page = {0};
    int r;

    do {
        int64_t after = page.last;

        r = pass_list(p, "{{deleted projects}}", SQL_ARGS(SQL_INT(after), SQL_INT(first_day)),
                      &page, e);
        r = r != 0 || page.count == 0 ? r : check_projects(p, &page, after, first_day, e);
    } while (r == 0 && page.count != 0);
    buf_free(&page.text);
    return r;
}

/* A later project can have the same ID. */
static int keep_later_rows(void *ctx, const char *table, struct buf *condition, struct err *e)
{
    const struct repair *t = ctx;
    bool persons = strcmp(table, PERSONS_TABLE) == 0 || strcmp(table, PERSON_IDS_TABLE) == 0;
    struct sql_list rows = {0};
    int r = pass_list(t->pass, "{{rows of a deleted project}}",
                      SQL_ARGS(SQL_INT(t->project), SQL_INT(persons)), &rows, e);

    buf_put_cstr(condition, " AND ");
    buf_put_slice(condition, rows.count != 0 ? buf_slice(&rows.text) : SLICE("0"));
    condition->failed |= rows.text.failed;
    buf_free(&rows.text);
    return r;
}

int repairs_purge_project(struct pass *p, struct err *e)
{
    static const char *const tables[] = {EVENT_TABLES, PERSONS_TABLE, PERSON_IDS_TABLE, NULL};
    struct sql_list project = {0};
    int r = pass_list(p, "{{returned project}}", NULL, &project, e);
    struct repair t = {.pass = p, .project = project.last};

    if (r == 0 && project.count != 0) {
        p->s->use = USE_DELETE;
        r = deleter_run(p->job,
                        &(struct deletion){tables, &project.text, keep_later_rows, .ctx = &t}, e);
    }
    buf_free(&project.text);
    if (r != 0 || project.count == 0) {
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
