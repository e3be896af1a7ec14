/* Repeats what a ClickHouse that went back has undone. Deletions return to the outbox and erasures
 * to their own job, so the usual code sends them and reports their failures. In a table that is not
 * adopted, the same searches only count. */
#include <stdio.h>

#include "base/ensure.h"
#include "events/reconcile/pass.h"
#include "store/mutations/user_erasure.h"
#include "store/projects/event_retention.h"

#define PAGE_ROWS  800 /* they fit in one statement twice */
#define FOUND_ROWS 5000
#define POLL_MS    1000u

static const struct problem_kind unadopted = REVIEW_KIND(adoption_remedy);
static const struct problem_kind uncertain = REVIEW_KIND(decision_remedy);

/* The search of one project. */
struct repair {
    struct pass *pass;
    struct store *store;
    int64_t project, first_day, last_day;
    char name[PROJECT_NAME_MAX + 1];
    struct sql_list page;
    int64_t deleted, erased, uncertain, persons; /* that were found */
    struct {
        struct uuid hash;
        int64_t last_id, first_uncertain_id;
        bool has_returned;
    } user; /* whose rows are being read */
};

typedef int repair_fn(struct repair *t, struct err *e);

static int search(struct repair *t, const char *sql, struct err *e)
{
    struct buf name = {0};
    char hash[UUID_TEXT_LEN + 1] = "";

    statement_put_string(&name, slice_cstr(t->name));
    uuid_text(hash, &t->user.hash);
    int r = pass_send(t->pass, sql,
                      SQL_VALUES({"project", .text = &name}, {"page", .text = &t->page.text},
                                 {"first day", .sql = NUMBER_TEXT(t->first_day)},
                                 {"last day", .sql = NUMBER_TEXT(t->last_day)},
                                 {"after hash", .sql = hash},
                                 {"after ID", .sql = NUMBER_TEXT(t->user.last_id)},
                                 {"limit", .sql = NUMBER_TEXT(FOUND_ROWS)}),
                      e);
    buf_free(&name);
    return r;
}
#define RESULT_ARGS(t)                            \
    SQL_ARGS(NAMED_INT(":project", (t)->project), \
             NAMED_TEXT(":found", buf_slice(&(t)->pass->s->output)))

static int each_page(struct repair *t, const char *records, repair_fn *fn, struct err *e)
{
    int r;

    t->page.last = 0;
    do {
        r = pass_list(t->pass, records,
                      SQL_ARGS(NAMED_INT(":project", t->project), NAMED_INT(":after", t->page.last),
                               NAMED_INT(":limit", PAGE_ROWS)),
                      &t->page, e);
        r = r != 0 || t->page.count == 0 ? r : fn(t, e);
    } while (r == 0 && t->page.count == PAGE_ROWS);
    return r;
}

static int read_project(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct repair *t = ctx;

    (void)e;
    t->project = sqlite3_column_int64(row, 0);
    (void)snprintf(t->name, sizeof t->name, "%s", sqlite3_column_text(row, 1));
    t->first_day = sqlite3_column_int64(row, 2);
    t->last_day = sqlite3_column_int64(row, 3);
    return 1;
}

static int each_project(struct pass *p, const char *next, repair_fn *fn, struct err *e)
{
    int64_t after = 0;
    int r;

    do {
        struct repair t = {.pass = p};

        r = pass_each(p->job->db, next, SQL_ARGS(NAMED_INT(":after", after)), read_project, &t, e);
        r = r != 0 || t.project == 0 ? r : fn(&t, e);
        after = t.project;
        buf_free(&t.page.text);
    } while (r == 0 && after != 0);
    return r;
}

/* ---- deletions and corrections ---- */

/* mutation_resend skips a correction, and a deletion that is already queued. */
static int resend(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct repair *t = ctx;

    ensure(t->pass->adopted);
    int r = mutation_resend(t->store, sqlite3_column_int64(row, 0), e);
    t->pass->resent |= r > 0;
    return r < 0 ? r : 0;
}

static int save_mutations(void *ctx, struct store *s, struct err *e)
{
    struct repair *t = ctx;
    int r = pass_each(store_db(s), "{{mark lost corrections}}", RESULT_ARGS(t), NULL, NULL, e);

    t->store = s;
    return r != 0 ? r : pass_each(store_db(s), "{{lost revisions}}", RESULT_ARGS(t), resend, t, e);
}

static int repeat_mutations(struct repair *t, struct err *e)
{
    int r = search(t, "{{find revisions}}", e);

    r = r != 0 ? r : worker_commit(t->pass->job->worker, save_mutations, t, e);
    job_wake(JOB_MUTATIONS);
    return r;
}

static int check_mutations(struct repair *t, struct err *e)
{
    int r = each_page(t, "{{applied mutations}}", repeat_mutations, e);

    return r != 0 ? r
                  : pass_commit(t->pass, "{{end the check of mutations}}",
                                SQL_ARGS(NAMED_INT(":project", t->project)), e);
}

/* ---- erased users ---- */

static int add_erasure(void *ctx, struct store *s, struct err *e)
{
    const struct repair *t = ctx;
    const struct sql_arg project = NAMED_INT(":project", t->project);
    const struct sql_arg hash = NAMED_UUID(":hash", &t->user.hash);

    ensure(t->pass->adopted && t->user.has_returned);
    int r = pass_each(store_db(s), "{{add an erasure}}",
                      SQL_ARGS(project, hash, NAMED_INT(":first_step", ERASURE_DELIVERED)), NULL,
                      NULL, e);

    return r != 0
               ? r
               : pass_each(store_db(s), "{{add its ID}}", SQL_ARGS(project, hash), NULL, NULL, e);
}

/* An erasure would also delete the user's uncertain events, so it waits for the decision. */
static int end_user(struct repair *t, struct err *e)
{
    struct pass *p = t->pass;
    bool is_uncertain = t->user.first_uncertain_id != 0;
    int r = 0;

    if (p->adopted && is_uncertain && p->decision == DECISION_KEEP) {
        r = pass_commit(p, "{{keep the user's events}}",
                        SQL_ARGS(NAMED_INT(":project", t->project),
                                 NAMED_UUID(":hash", &t->user.hash),
                                 NAMED_INT(":first_kept_id", t->user.first_uncertain_id)),
                        e);
        is_uncertain = false;
    }
    if (r == 0 && p->adopted && t->user.has_returned && !is_uncertain) {
        r = worker_commit(p->job->worker, add_erasure, t, e);
        job_wake(JOB_ERASURES);
    }
    memset(&t->user, 0, sizeof t->user);
    return r;
}

static int read_erased_row(struct repair *t, struct slice row, struct err *e)
{
    struct uuid hash, uuid;
    int64_t outdated = 0;

    if (!statement_uuid(row, "hash", &hash) || !statement_uuid(row, "uuid", &uuid)) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
    }
    if (uuid_cmp(&hash, &t->user.hash) != 0 && end_user(t, e) != 0) {
        return e->code;
    }
    t->user.hash = hash;
    t->user.last_id = statement_number(row, "event_id");
    int r = pass_each(t->pass->job->db, "{{is outdated}}",
                      SQL_ARGS(NAMED_INT(":project", t->project), NAMED_UUID(":uuid", &uuid),
                               NAMED_INT(":newest_found", statement_number(row, "newest"))),
                      pass_copy_numbers, &outdated, e);
    if (r != 0 || outdated != 0) {
        return r;
    }
    if (statement_number(row, "certain") != 0 || t->pass->decision == DECISION_DELETE) {
        t->user.has_returned = true;
        t->erased++;
    } else {
        t->uncertain += t->pass->decision == DECISION_NONE;
        if (t->user.first_uncertain_id == 0) {
            t->user.first_uncertain_id = t->user.last_id;
        }
    }
    return 0;
}

static int find_erased_users(struct repair *t, struct err *e)
{
    int r = 0;

    for (int count = FOUND_ROWS; r == 0 && count == FOUND_ROWS;) {
        r = search(t, "{{find erased users}}", e);
        struct slice rest = buf_slice(&t->pass->s->output), row;
        for (count = 0; r == 0 && statement_next_row(&rest, &row); count++) {
            r = read_erased_row(t, row, e);
        }
    }
    return r != 0 ? r : end_user(t, e);
}

static int search_erasures(struct repair *t, struct err *e)
{
    int r = each_page(t, "{{erased IDs}}", find_erased_users, e);

    if (r == 0 && t->uncertain != 0) {
        problem_raise(
            &uncertain, t->name,
            "%lld events of users whom an earlier release erased; it is uncertain whether "
            "they came before the erasure",
            (long long)t->uncertain);
    }
    return r;
}

static int check_erasures(struct repair *t, struct err *e)
{
    int r = search_erasures(t, e);

    return r != 0 ? r
                  : pass_commit(t->pass, "{{end the check of erasures}}",
                                SQL_ARGS(NAMED_INT(":project", t->project),
                                         NAMED_INT(":uncertain_events", t->uncertain)),
                                e);
}

/* ---- a table that is not adopted ---- */

static int count_deleted(struct repair *t, struct err *e)
{
    int64_t count = 0;
    int r = search(t, "{{find revisions}}", e);

    if (r == 0) {
        r = pass_each(t->pass->job->db, "{{count waiting deletions}}", RESULT_ARGS(t),
                      pass_copy_numbers, &count, e);
    }
    t->deleted += count;
    return r;
}

/* Every shard has all persons. */
static int count_persons(struct repair *t, struct err *e)
{
    struct script *s = t->pass->s;

    FOR_EACH_SHARD (s, nth == 0) {
        if (search(t, "{{count deleted persons}}", e) != 0) {
            (void)script_allow(s, CODE_UNKNOWN_TABLE);
        }
        t->persons += script_column(s, "n");
    }
    return script_error(s, "", e);
}

static int survey_project(struct repair *t, struct err *e)
{
    int64_t expired = 0;
    int r = each_page(t, "{{deletions}}", count_deleted, e);

    r = r != 0 ? r : undone_imports_count(t->pass, t->project, &t->deleted, e);
    r = r != 0 ? r : search_erasures(t, e);
    r = r != 0 ? r : each_page(t, "{{deleted persons}}", count_persons, e);
    buf_clear(&t->page.text);
    r = r != 0 ? r : event_retention_put_expired(t->pass->job->db, t->project, &t->page.text, e);
    if (r == 0 && t->page.text.len != 0) {
        r = search(t, "{{count selected events}}", e);
        expired = script_column(t->pass->s, "n");
    }
    if (r == 0 && t->deleted + t->erased + expired + t->persons != 0) {
        t->pass->awaits_adoption = true;
        problem_raise(
            &unadopted, t->name,
            "%lld deleted or erased events, %lld expired events and %lld IDs of deleted persons",
            (long long)t->deleted + t->erased, (long long)expired, (long long)t->persons);
    }
    return r;
}

/* ---- all projects ---- */

int repairs_continue(struct pass *p, struct err *e)
{
    enum { UNCHECKED, IN_REVIEW, COLUMNS };
    int64_t days[COLUMNS] = {0};

    ensure(p->adopted);
    int r = each_project(p, "{{project with suspect mutations}}", check_mutations, e);
    r = r != 0 ? r : each_project(p, "{{project with suspect erasures}}", check_erasures, e);
    r = r != 0 ? r : pass_each(p->job->db, "{{unchecked days}}", NULL, pass_copy_numbers, days, e);
    if (days[UNCHECKED] != 0) {
        (void)job_waits(p->job, POLL_MS,
                        days[IN_REVIEW] != 0 ? "events need a review; see `tallyman status`"
                                             : "deletions, erasures or persons must be sent first");
    }
    return r;
}

int repairs_search(struct pass *p, struct err *e)
{
    uint64_t sweep = problem_sweep_begin();
    int r;

    if (p->adopted) {
        r = p->before.has_reviews ? pass_commit(p, "{{reopen reviews}}", NULL, e) : 0;
        r = r != 0 ? r : repairs_continue(p, e);
    } else {
        r = each_project(p, "{{any project}}", survey_project, e);
    }
    if (r == 0) {
        problem_sweep_end(sweep, &unadopted);
        problem_sweep_end(sweep, &uncertain);
    }
    return r;
}
