/* The rows of a user's erasure, and its changes to persons. */
#include "store/mutations/user_erasure.h"

#include <stdio.h>

#include "base/ensure.h"
#include "os/os.h"
#include "store/mutations/suppression.h"
#include "store/persons/person_refusals.h"
#include "store/projects/project_deletion.h"
#include "store/queue/delivered.h"
#include "store/replication/node_state.h"
#include "store/restore/review.h"
#include "store/sql_parts.h"

/* The column `search`. */
#define UNSEARCHED "0"
#define IN_GROUP   "1"
#define SEARCHED   "2"
#define ROOTS_MAX  16

SQL_FILE(user_erasure_sql, "src/store/mutations/user_erasure.sql");

static const struct sql_value values[] = {
    {"unsearched", .sql = UNSEARCHED},
    {"in group", .sql = IN_GROUP},
    {"first physical step", .sql = STEP_ROWS},
    {"erased ID", .sql = SUPPRESSED_ID},
    {"restored", .sql = RESTORED_US},
    {"is live", .sql = PROJECT_IS_LIVE("project")},
    {"persons are suspect", .sql = PERSONS_ARE_SUSPECT},
    {0},
};
static const struct sql_scope parts = {user_erasure_sql, values, NULL};

#define SELECT_ERASURE                                                                            \
    "SELECT id, project, requested_ms, finished_ms, version, revision, after, replaced_s, ids,"   \
    " other_ids, rejected, queued, delivered, held, profiles, refusals, reassigned, step, whole," \
    " physical, blocked, (SELECT name FROM projects p WHERE p.id = x.project), waiting,"          \
    " actor, reason, after_uuid, places, subject = zeroblob(16) FROM user_erasures x"

/* ---- reading ---- */

struct visit {
    user_erasure_fn *fn;
    void *ctx;
};

static void copy_text(char *out, size_t size, struct slice text)
{
    (void)snprintf(out, size, "%.*s", (int)text.len, text.len != 0 ? text.ptr : "");
}

static int read_erasure(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct visit *visit = ctx;
    struct user_erasure x = {0};
    int64_t *const numbers[] = {&x.id,      &x.project,  &x.requested_ms, &x.finished_ms,
                                &x.version, &x.revision, &x.after,        &x.replaced_s};
    int column = 0;

    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        *numbers[i] = sqlite3_column_int64(row, column++);
    }
    for (size_t i = 0; i < ERASED_COUNTS; i++) {
        x.count[i] = sqlite3_column_int64(row, column++);
    }
    int64_t step = sqlite3_column_int64(row, column++);
    if (step < 0 || step > ERASURE_LIFETIME || (step == ERASURE_DONE) != (x.finished_ms != 0)) {
        return err_set(e, ERR_CORRUPT, STORE_FILE ": erasure %lld is damaged", (long long)x.id);
    }
    x.step = (enum erasure_step)step;
    x.whole = sqlite3_column_int(row, column++) != 0;
    x.physical = sqlite3_column_int(row, column++) != 0;
    x.blocked = sqlite3_column_int(row, column++) != 0;
    copy_text(x.project_name, sizeof x.project_name, db_column(row, column++));
    copy_text(x.waiting, sizeof x.waiting, db_column(row, column++));
    copy_text(x.actor, sizeof x.actor, db_column(row, column++));
    copy_text(x.reason, sizeof x.reason, db_column(row, column++));
    x.carried = sqlite3_column_int(row, column + 2) != 0;
    int r = sql_column_uuid(row, column, &x.after_uuid, e);
    return r != 0 ? r : visit->fn(visit->ctx, &x, db_column(row, column + 1), e);
}

int user_erasure_each(struct sqlite3 *db, int64_t project, int64_t first, user_erasure_fn *fn,
                      void *ctx, struct err *e)
{
    return sql_each(db, SELECT_ERASURE " WHERE project = ?1 AND id >= ?2 ORDER BY id",
                    SQL_ARGS(SQL_INT(project), SQL_INT(first)), read_erasure,
                    &(struct visit){fn, ctx}, e);
}

static int copy_erasure(void *out, const struct user_erasure *x, struct slice places, struct err *e)
{
    (void)places;
    (void)e;
    *(struct user_erasure *)out = *x;
    return 1;
}

int user_erasure_read(struct sqlite3 *db, int64_t project, int64_t id, struct user_erasure *out,
                      struct err *e)
{
    return user_erasure_each(db, project, id, copy_erasure, out, e);
}

int user_erasure_next(struct sqlite3 *db, struct erasure_steps steps, int64_t after,
                      struct user_erasure *out, struct err *e)
{
    out->id = 0;
    return sql_each(db,
                    SELECT_ERASURE " WHERE finished_ms = 0 AND id > ?1 AND step BETWEEN ?2 AND ?3"
                                   " AND " PROJECT_IS_LIVE("project") " ORDER BY id",
                    SQL_ARGS(SQL_INT(after), SQL_INT(steps.first), SQL_INT(steps.last)),
                    read_erasure, &(struct visit){copy_erasure, out}, e);
}

struct subjects {
    const struct uuid *hashes;
    size_t count;
    bool *found;
};

static int mark_subject(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct subjects *wanted = ctx;
    struct uuid subject;
    int r = sql_column_uuid(row, 0, &subject, e);

    for (size_t i = 0; r == 0 && i < wanted->count; i++) {
        wanted->found[i] |= memcmp(&wanted->hashes[i], &subject, sizeof subject) == 0;
    }
    return r;
}

int user_erasure_mark_found(struct sqlite3 *db, int64_t project, const struct uuid *hashes,
                            size_t count, bool *found, struct err *e)
{
    return sql_each(db,
                    "SELECT subject FROM user_erasures"
                    " WHERE project = ?1 AND length(subject) <> 0 AND queued + delivered <> 0",
                    SQL_ARGS(SQL_INT(project)), mark_subject,
                    &(struct subjects){hashes, count, found}, e);
}

struct group {
    struct arena *arena;
    struct erase_ids *ids;
};

static int copy_id(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct group *g = ctx;

    ensure(g->ids->count < ERASE_IDS_MAX);
    return sql_column_copy(row, 0, g->arena, &g->ids->id[g->ids->count++], e);
}

/* An erasure is repeated if it is carried, or was requested before the latest restore.
 * The statements say why one takes the lowest bounds, and the other the highest. */
static int read_bounds(struct sqlite3 *db, const struct user_erasure *x, struct erase_ids *out,
                       struct err *e)
{
    enum { BELOW_ID, BELOW_REVISION, UNTIL_MS, COLUMNS };
    int64_t bounds[COLUMNS] = {0};
    const char *sql = x->carried ? "{{bounds if carried}}" : "{{bounds if restored}}";
    const struct sql_arg *args =
        SQL_ARGS(NAMED_INT(":erasure", x->id), NAMED_INT(":project", x->project));
    int r = sql_parts_numbers(db, &parts, sql, args, bounds, e);

    out->below_id = bounds[BELOW_ID];
    out->below_revision = bounds[BELOW_REVISION];
    out->until_ms = x->carried && bounds[UNTIL_MS] == 0 ? x->requested_ms : bounds[UNTIL_MS];
    return r;
}

int user_erasure_group(struct sqlite3 *db, const struct user_erasure *x, struct arena *arena,
                       struct erase_ids *out, struct err *e)
{
    out->count = 0;
    out->hashed_in = slice_cstr(x->carried ? x->project_name : "");
    int r = sql_each(db,
                     "SELECT distinct_id FROM user_erasure_ids WHERE erasure = ?1"
                     " AND search = " IN_GROUP " LIMIT ?2",
                     SQL_ARGS(SQL_INT(x->id), SQL_INT(ERASE_IDS_MAX)), copy_id,
                     &(struct group){arena, out}, e);
    erase_ids_sort(out);
    return r != 0 ? r : read_bounds(db, x, out, e);
}

int user_erasure_backlog(struct sqlite3 *db, const struct user_erasure *x,
                         struct erasure_backlog *out, struct err *e)
{
    enum { DELETIONS, REJECTED, COLUMNS };
    int64_t found[COLUMNS] = {0};
    int r = sql_numbers(db,
                        "SELECT count(*), sum(state = 'rejected') FROM mutation_outbox o"
                        " CROSS JOIN mutation_audit USING (revision)"
                        " WHERE o.project = ?1 AND revision <= ?2 AND kind = 'deletion'",
                        SQL_ARGS(SQL_INT(x->project), SQL_INT(x->revision)), found, e);

    *out = (struct erasure_backlog){.deletions = found[DELETIONS], .rejected = found[REJECTED]};
    if (r != 0 || out->deletions != 0 || x->step != ERASURE_TOMBSTONES) {
        return r;
    }
    return sql_parts_numbers(db, &parts, "{{has unsent person}}",
                             SQL_ARGS(NAMED_INT(":erasure", x->id),
                                      NAMED_INT(":project", x->project),
                                      NAMED_INT(":carried", x->carried)),
                             &out->persons, e);
}

/* ---- persons ---- */

static int find_left_person(struct store *s, int64_t project, const struct uuid *hash,
                            struct person *out, struct err *e)
{
    int64_t row = 0;
    int r = sql_numbers(store_db(s),
                        "SELECT max(p.id) FROM erased_id_links l CROSS JOIN persons p"
                        " WHERE l.project = ?1 AND hash = ?2 AND p.id = l.person AND id_count > 0",
                        SQL_ARGS(SQL_INT(project), SQL_UUID(hash)), &row, e);

    return r != 0 ? r : person_load(s, project, row, out, e);
}

int user_erasure_find_person(struct store *s, int64_t project, const struct uuid *hash,
                             struct person *out, struct err *e)
{
    int r = person_find(s, project, &(struct person_id){.hash = *hash}, out, e);

    return r != 0 || out->row != 0 ? r : find_left_person(s, project, hash, out, e);
}

int user_erasure_remove_id(struct store *s, int64_t project, const struct uuid *hash, struct err *e)
{
    struct person_id id = {.hash = *hash};
    struct person p = {0};
    int r = person_find(s, project, &id, &p, e);

    if (r == 0 && p.row == 0) {
        r = person_refusals_forget(s, hash, e);
    } else if (r == 0 && p.id_count == 1) {
        r = person_delete(s, &p, e);
    } else if (r == 0) {
        r = person_delete_id(s, &p, &id, e);
        r = r != 0 ? r
                   : sql_run(store_db(s), "REPLACE INTO erased_id_links VALUES(?1, ?2, ?3)",
                             SQL_ARGS(SQL_INT(project), SQL_UUID(hash), SQL_INT(p.row)), e);
    }
    profile_free(&p.profile);
    return r != 0 ? r : p.row != 0;
}

/* ---- the ids to search for ---- */

struct change {
    struct store *s;
    struct user_erasure *x;
    bool is_request;
};

/* The text is empty if only the hash is known. */
static int add_id(struct change *c, const struct uuid *hash, struct slice text, bool root,
                  struct err *e)
{
    int64_t known = 0;
    int r = sql_numbers(store_db(c->s),
                        "SELECT 1 FROM user_erasure_ids WHERE erasure = ?1 AND hash = ?2",
                        SQL_ARGS(SQL_INT(c->x->id), SQL_UUID(hash)), &known, e);

    /* Later steps must not extend the record to events that arrived after the request. */
    if (r == 0 && (c->is_request || known == 0)) {
        r = suppression_add_id(store_db(c->s), c->x->project, hash, c->x->physical, e);
    }
    const struct sql_arg *args =
        SQL_ARGS(NAMED_INT(":project", c->x->project), NAMED_INT(":erasure", c->x->id),
                 NAMED_INT(":root", root), NAMED_UUID(":hash", hash), NAMED_TEXT(":text", text));
    return r != 0 ? r : sql_parts_run(store_db(c->s), &parts, "{{add ID}}", args, e);
}

static int add_text(struct change *c, struct slice text, bool root, struct err *e)
{
    const struct uuid hash = person_id_hash(slice_cstr(c->x->project_name), text);

    return add_id(c, &hash, text, root, e);
}

static int add_member(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    return add_text(ctx, db_column(row, 0), false, e);
}

struct roots {
    size_t count;
    struct uuid hash[ROOTS_MAX];
};

static int copy_root(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct roots *roots = ctx;

    ensure(roots->count < ROOTS_MAX);
    return sql_column_uuid(row, 0, &roots->hash[roots->count++], e);
}

typedef int root_fn(struct change *c, const struct uuid *hash, struct err *e);

static int each_root(struct change *c, root_fn *fn, struct err *e)
{
    struct roots roots = {0};
    int r = sql_each(store_db(c->s),
                     "SELECT hash FROM user_erasure_ids WHERE erasure = ?1 AND root LIMIT ?2",
                     SQL_ARGS(SQL_INT(c->x->id), SQL_INT(ROOTS_MAX)), copy_root, &roots, e);

    for (size_t i = 0; r == 0 && i < roots.count; i++) {
        r = fn(c, &roots.hash[i], e);
    }
    return r;
}

/* An id that returned after it was erased alone has both a person and a link. */
static int add_persons_of(struct change *c, const struct uuid *hash, struct err *e)
{
    struct person own = {0}, left = {0};
    int r = person_find(c->s, c->x->project, &(struct person_id){.hash = *hash}, &own, e);

    r = r != 0 ? r : find_left_person(c->s, c->x->project, hash, &left, e);
    r = r != 0 || own.row == 0 ? r : person_each_id(c->s, &own, 0, -1, add_member, c, e);
    if (r == 0 && left.row != 0) {
        r = add_id(c, &left.uuid, SLICE(""), true, e);
        r = r != 0 ? r : person_each_id(c->s, &left, 0, -1, add_member, c, e);
    }
    profile_free(&own.profile);
    profile_free(&left.profile);
    return r;
}

/* Returns 1, or 0 if every id has been searched for. Ids that joined the person are added first. */
static int begin_group(struct change *c, struct err *e)
{
    struct sqlite3 *db = store_db(c->s);
    struct user_erasure *x = c->x;
    int r = x->whole ? each_root(c, add_persons_of, e) : 0;

    x->step = ERASURE_REJECTED;
    x->after = 0;
    x->after_uuid = (struct uuid){0};
    r = r != 0 ? r
               : sql_numbers(db,
                             "SELECT sum(distinct_id <> '') FROM user_erasure_ids"
                             " WHERE erasure = ?1",
                             SQL_ARGS(SQL_INT(x->id)), &x->count[ERASED_IDS], e);
    const struct sql_arg *args =
        SQL_ARGS(NAMED_INT(":erasure", x->id), NAMED_INT(":ids_max", ERASE_IDS_MAX),
                 NAMED_INT(":bytes_max", ERASE_BYTES_MAX));
    r = r != 0 ? r : sql_parts_run(db, &parts, "{{begin group}}", args, e);
    return r != 0 ? r : sqlite3_changes(db) != 0;
}

static int delete_person_of(struct change *c, const struct uuid *hash, struct err *e)
{
    struct person p = {0};
    int r = person_find(c->s, c->x->project, &(struct person_id){.hash = *hash}, &p, e);

    if (r == 0 && p.row != 0) {
        c->x->count[ERASED_PROFILES]++;
        r = person_delete(c->s, &p, e);
    }
    profile_free(&p.profile);
    return r;
}

static int remove_id(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct change *c = ctx;
    struct uuid hash;
    int r = sql_column_uuid(row, 0, &hash, e);

    int64_t recorded = 0; /* release 0.2.0 had no such records */
    r = r != 0 ? r
               : sql_numbers(store_db(c->s),
                             "SELECT 1 FROM suppressions WHERE project_name = ?1 AND hash = ?2",
                             SQL_ARGS(SQL_CSTR(c->x->project_name), SQL_UUID(&hash)), &recorded, e);
    if (r == 0 && recorded == 0) {
        r = suppression_add_id(store_db(c->s), c->x->project, &hash, c->x->physical, e);
    }
    r = r != 0 ? r : user_erasure_remove_id(c->s, c->x->project, &hash, e);
    c->x->count[ERASED_PROFILES] += r > 0;
    return r < 0 ? r : 0;
}

static int remove_persons(struct change *c, struct err *e)
{
    struct sqlite3 *db = store_db(c->s);
    const struct sql_arg *args = SQL_ARGS(SQL_INT(c->x->id), SQL_INT(c->x->project));
    int r = c->x->whole ? each_root(c, delete_person_of, e) : 0;

    r = r != 0 ? r
               : sql_each(db, "SELECT hash FROM user_erasure_ids WHERE erasure = ?1",
                          SQL_ARGS(SQL_INT(c->x->id)), remove_id, c, e);
    r = r != 0 ? r
               : sql_run(db,
                         "DELETE FROM erased_id_links WHERE project = ?1"
                         " AND (SELECT id_count FROM persons WHERE id = person) = 0",
                         SQL_ARGS(SQL_INT(c->x->project)), e);
    return r != 0 ? r
                  : sql_numbers(db,
                                "SELECT sum(id_count) FROM persons WHERE id IN (SELECT person FROM"
                                " erased_id_links WHERE project = ?2 AND hash IN"
                                " (SELECT hash FROM user_erasure_ids WHERE erasure = ?1))",
                                args, &c->x->count[ERASED_OTHER_IDS], e);
}

/* ---- the job's row ---- */

static int note_revision(struct store *s, struct user_erasure *x, struct err *e)
{
    return db_number(store_db(s), "SELECT value FROM meta WHERE name = 'last_revision'", 0,
                     &x->revision, e);
}

int user_erasure_end_group(struct store *s, struct user_erasure *x, struct err *e)
{
    struct change c = {s, x, false};
    int r = sql_run(store_db(s),
                    "UPDATE user_erasure_ids SET search = " SEARCHED
                    " WHERE erasure = ?1 AND search = " IN_GROUP,
                    SQL_ARGS(SQL_INT(x->id)), e);

    r = r != 0 ? r : note_revision(s, x, e);
    r = r != 0 ? r : begin_group(&c, e);
    if (r != 0) {
        return r < 0 ? r : 0;
    }
    x->step = ERASURE_TOMBSTONES;
    return x->carried ? 0 : remove_persons(&c, e);
}

int user_erasure_save(struct store *s, const struct user_erasure *x, struct err *e)
{
    const struct sql_arg args[] = {
        NAMED_INT(":erasure", x->id),
        NAMED_INT(":version", x->version),
        NAMED_INT(":step", x->step),
        NAMED_INT(":after", x->after),
        NAMED_UUID(":after_uuid", &x->after_uuid),
        NAMED_INT(":revision", x->revision),
        NAMED_INT(":blocked", x->blocked),
        NAMED_TEXT(":waiting", slice_cstr(x->waiting)),
        NAMED_INT(":finished_ms", x->finished_ms),
        NAMED_INT(":ids", x->count[ERASED_IDS]),
        NAMED_INT(":other_ids", x->count[ERASED_OTHER_IDS]),
        NAMED_INT(":rejected", x->count[ERASED_REJECTED]),
        NAMED_INT(":queued", x->count[ERASED_QUEUED]),
        NAMED_INT(":delivered", x->count[ERASED_DELIVERED]),
        NAMED_INT(":held", x->count[ERASED_HELD]),
        NAMED_INT(":profiles", x->count[ERASED_PROFILES]),
        NAMED_INT(":refusals", x->count[ERASED_REFUSALS]),
        NAMED_INT(":reassigned", x->count[ERASED_REASSIGNED]),
        {0},
    };

    ensure((x->step == ERASURE_DONE) == (x->finished_ms != 0)); /* as read_erasure requires */
    int r = sql_parts_run(store_db(s), &parts, "{{save}}", args, e);
    return r == 0 && sqlite3_changes(store_db(s)) == 0
               ? err_set(e, ERR_GONE, "the erasure was started again, or its project deleted")
               : r;
}

/* Adds a row, or has an unfinished one search again. Either way, x is then read from it. */
static int open_row(struct store *s, struct user_erasure *x, const struct uuid *subject,
                    struct err *e)
{
    struct sqlite3 *db = store_db(s);
    enum { UNFINISHED, SAME_REQUEST, COLUMNS };
    int64_t found[COLUMNS] = {0};
    const struct sql_arg project = NAMED_INT(":project", x->project);
    const struct sql_arg user = NAMED_UUID(":subject", subject);
    const struct sql_arg whole = NAMED_INT(":whole", x->whole);
    int r = sql_parts_numbers(db, &parts, "{{count unfinished}}", SQL_ARGS(project, user, whole),
                              found, e);

    if (r == 0 && found[SAME_REQUEST] == 0 && found[UNFINISHED] >= USER_ERASURES_OPEN_MAX) {
        return err_set(e, ERR_OVERLOADED, "%d erasures have yet to hide their users; retry later",
                       USER_ERASURES_OPEN_MAX);
    }
    const struct sql_arg *row =
        SQL_ARGS(project, user, whole, NAMED_INT(":same_request", found[SAME_REQUEST]),
                 NAMED_INT(":physical", x->physical), NAMED_TEXT(":actor", slice_cstr(x->actor)),
                 NAMED_TEXT(":reason", slice_cstr(x->reason)),
                 NAMED_INT(":now", (int64_t)os_clock_real_ms()));
    r = r != 0 ? r : sql_parts_numbers(db, &parts, "{{open}}", row, &x->id, e);
    r = r != 0
            ? r
            : sql_run(db, "UPDATE user_erasure_ids SET search = " UNSEARCHED " WHERE erasure = ?1",
                      SQL_ARGS(SQL_INT(x->id)), e);
    return r != 0 ? r : user_erasure_read(db, x->project, x->id, x, e);
}

int user_erasure_request(struct store *s, struct user_erasure *x, const struct erase_ids *ids,
                         const struct uuid *person, struct err *e)
{
    const struct uuid subject =
        ids->count == 0 ? *person
                        : person_id_hash(slice_cstr(x->project_name), ids->id[ids->count - 1]);
    struct change c = {s, x, true};
    int r = open_row(s, x, &subject, e);

    for (size_t i = 0; r == 0 && i < ids->count; i++) {
        r = add_text(&c, ids->id[i], true, e);
    }
    r = r != 0 || person == NULL ? r : add_id(&c, person, SLICE(""), true, e);
    r = r != 0 ? r : mutation_retry_deletions(s, x->project, e);
    r = r != 0 ? r : note_revision(s, x, e);
    r = r != 0 ? r : begin_group(&c, e);
    if (r == 0) {
        x->step = ERASURE_TOMBSTONES; /* the person was erased before */
    }
    return r < 0 ? r : user_erasure_save(s, x, e);
}

int user_erasure_forget_ids(struct store *s, const struct user_erasure *x, struct err *e)
{
    return sql_run(store_db(s), "DELETE FROM user_erasure_ids WHERE erasure = ?1",
                   SQL_ARGS(SQL_INT(x->id)), e);
}

int user_erasure_finish(struct store *s, struct user_erasure *x, struct slice places, struct err *e)
{
    bool keeps_subject = !x->carried && x->count[ERASED_QUEUED] + x->count[ERASED_DELIVERED] != 0;
    int r = user_erasure_forget_ids(s, x, e);

    r = r != 0 ? r : node_state_note_erasure(store_db(s), e);
    x->step = ERASURE_DONE;
    x->finished_ms = (int64_t)os_clock_real_ms();
    return r != 0 ? r
                  : sql_run(store_db(s),
                            "UPDATE user_erasures SET subject = iif(?3, subject, x''), places = ?2"
                            " WHERE id = ?1",
                            SQL_ARGS(SQL_INT(x->id), SQL_TEXT(places), SQL_INT(keeps_subject)), e);
}
