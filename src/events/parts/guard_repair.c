/* Settles losses. Every step can be repeated, because an inserted row replaces an equal one, and
 * the loss stays in the inventory until the last step. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/parts/guard_internal.h"
#include "events/schema/persons_schema.h"
#include "events/table/duplicates.h"
#include "events/table/removal.h"
#include "events/table/sessions/session_table.h"
#include "os/os.h"
#include "store/mutations/suppression.h"
#include "store/projects/project_deletion.h"
#include "store/sql.h"

#define DELETIONS RECOVERY_DATABASE ".deletions"
#define ERASED    RECOVERY_DATABASE ".erased"
#define PROJECTS  RECOVERY_DATABASE ".projects"
#define COLUMNS   EVENTS_VIEW_COLUMNS ", is_deleted, raw, original"

#define PAGE_ROWS "2000"
/* A part is read in granules of up to this many rows, and a failed read is slow. */
#define GRANULE_ROWS 8192

struct repair {
    struct guard *guard;
    struct script script;
    struct sqlite3 *db;
    const char *complete; /* NULL: the operator accepts the loss */
    struct buf page;
    int64_t after;
};

static int result_of(const struct script *s, struct err *e)
{
    return script_error(s, "the engine failed: ", e);
}

static bool overlaps_loss(const struct part_inventory *v, const struct part *p, bool settled_only)
{
    FOR_EACH_PART (loss, &v->losses) {
        if (part_overlaps(loss, p) && (!settled_only || loss->state == PART_SOUND)) {
            return true;
        }
    }
    return false;
}

/* 1 if the engine uses the part although it is damaged, 0 if not, or an error. */
static int is_damaged(struct guard *g, const struct part *p, struct err *e)
{
    if (p->place != PLACE_LOCAL || !overlaps_loss(&g->inventory, p, false)) {
        return 0;
    }
    int r = part_check_files(g->inventory.data, p, CHECK_CONTENTS, &g->stopping, e);
    return r == ERR_CORRUPT ? 1 : r == ERR_NOT_FOUND ? 0 : r;
}

/* Removes what is left of the losses marked PART_SOUND. No erasure could reach it. */
static int remove_remains(struct guard *g, enum engine_table table, struct err *e)
{
    struct buf found = {0};
    int r = parts_list(g->inventory.data, table, &found, e);

    FOR_EACH_PART (p, &found) {
        if (r == 0 && p->place == PLACE_DETACHED && overlaps_loss(&g->inventory, p, true)) {
            r = part_remove(g->inventory.data, p, e);
        }
    }
    buf_free(&found);
    return r;
}

static int64_t count_rows(struct script *s, const struct part *p)
{
    return script_count(s,
                        "SELECT count() AS n FROM " EVENTS_DATABASE
                        ".%s WHERE _part = '%s' SETTINGS apply_deleted_mask = 0",
                        engine_table_names[p->table], p->name);
}

static bool engine_uses(struct script *s, const struct part *p)
{
    int64_t rows = count_rows(s, p);

    if (!s->failed) {
        return rows != 0;
    }
    s->failed = !guard_is_damage(s->result.code, SLICE("store/"));
    return !s->failed;
}

/* The engine goes on using a part whose directory was removed while it ran. After a restart, a new
 * part can get a lost one's name at any moment, so the directory is checked last. */
static bool has_vanished(struct guard *g, struct script *s, const struct part *loss)
{
    char local_dir[OS_PATH_BYTES], cold_dir[OS_PATH_BYTES];
    struct part p = *loss;

    p.place = PLACE_LOCAL;
    part_path(local_dir, g->inventory.data, &p);
    p.place = PLACE_COLD;
    part_path(cold_dir, g->inventory.data, &p);
    bool same_table =
        script_count(s,
                     "SELECT count() AS n FROM system.tables WHERE database = '" EVENTS_DATABASE
                     "' AND toString(uuid) = '%s'",
                     p.table_id) != 0;
    return same_table && engine_uses(s, &p) && path_is_missing(local_dir) &&
           path_is_missing(cold_dir);
}

static void drop_part(struct script *s, const struct part *p)
{
    char clause[sizeof p->name + 16];

    (void)snprintf(clause, sizeof clause, "DROP PART '%s'", p->name);
    (void)removal_run(s, &(struct removal){{.reason = REMOVAL_DAMAGE},
                                           REMOVE_PARTS,
                                           engine_table_names[p->table],
                                           .what = slice_cstr(clause)});
}

static void drop_vanished(struct guard *g, struct script *s, enum engine_table table)
{
    FOR_EACH_PART (loss, &g->inventory.losses) {
        if (loss->table == table && !loss_is_unknown(loss) && has_vanished(g, s, loss)) {
            drop_part(s, loss);
            (void)script_allow(s, CODE_NO_SUCH_PART);
        }
    }
}

/* ---- copies ---- */

static int refill(struct guard *g, struct script *s, enum engine_table table, struct err *e)
{
    const char *name = engine_table_names[table];
    int r = 0;

    if (table == ENGINE_SESSIONS) {
        session_table_clear(s);
        return result_of(s, e);
    }
    drop_vanished(g, s, table);
    FOR_EACH_PART (p, &g->inventory.parts) {
        r = r < 0 || p->table != table ? r : is_damaged(g, p, e);
        if (r == 1) {
            drop_part(s, p);
            r = 0;
        }
    }
    /* The comment is part of the table's identity, so the sender marks every row again. */
    script_run(s, "ALTER TABLE " EVENTS_DATABASE ".%s MODIFY COMMENT 'refilled at %" PRIu64 "'",
               name, os_clock_real_ms());
    g->persons_stale = true;
    job_wake(JOB_PERSONS);
    return r != 0 ? r : result_of(s, e);
}

static void set_states(struct part_inventory *v, enum engine_table table, enum part_state state)
{
    FOR_EACH_PART (loss, &v->losses) {
        loss->state = loss->table == table ? state : loss->state;
    }
}

static int repair_copy(struct guard *g, struct script *s, enum engine_table table, struct err *e)
{
    script_run(s, "SELECT 1 AS n"); /* a starting engine may still detach parts */
    int r = result_of(s, e);
    r = r != 0 ? r : inventory_survey(&g->inventory, false, e);
    r = r != 0 ? r : refill(g, s, table, e);
    r = r != 0 ? r : inventory_survey(&g->inventory, false, e);
    if (r != 0) {
        return r;
    }
    set_states(&g->inventory, table, PART_SOUND);
    r = remove_remains(g, table, e);
    inventory_drop_settled(&g->inventory);
    log_line(LOG_INFO, "guard", "%s is being filled again", engine_table_names[table]);
    return r;
}

int guard_repair_copies(struct guard *g, struct script *s, struct err *e)
{
    int r = 0;

    s->timeout_ms = SCRIPT_SLOW_MS;
    for (int table = ENGINE_EVENTS + 1; r == 0 && table < ENGINE_TABLES; table++) {
        if (inventory_count_losses(&g->inventory, (enum engine_table)table) != 0) {
            r = repair_copy(g, s, (enum engine_table)table, e);
        }
    }
    return r != 0 ? r : guard_commit(g, e);
}

/* ---- what must not come back ---- */

static const char projects_sql[] =
    "SELECT id, name, x'', iif(" PROJECT_ID_WAS_USED ", created_ms, 0),"
    " iif(" PROJECT_ID_WAS_USED ", (SELECT purged_below FROM project_deletions d"
    " WHERE d.name = projects.name), 0), 0"
    " FROM projects WHERE id > ?1 AND " PROJECT_IS_LIVE("id") " ORDER BY id LIMIT " PAGE_ROWS;
static const char deletions_sql[] =
    "SELECT a.revision, p.name, a.uuid, a.accepted_ms, 0, 0"
    " FROM mutation_audit a CROSS JOIN projects p"
    " WHERE a.revision > ?1 AND p.id = a.project AND a.kind = 'deletion'"
    " AND a.state <> 'cancelled' ORDER BY a.revision LIMIT " PAGE_ROWS;
/* No deletion names an erased user's events that had expired before. */
static const char erased_sql[] =
    "SELECT row_number() OVER (ORDER BY project_name, hash, created_ms), project_name, hash,"
    " until_ms, revision, below_revision FROM suppressions WHERE kind >= " SUPPRESSED_ID
    " ORDER BY 1 LIMIT " PAGE_ROWS " OFFSET ?1";

static int add_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct repair *t = ctx;
    struct uuid uuid = {0};

    t->after = sqlite3_column_int64(row, 0);
    buf_printf(&t->page, "(%" PRId64 ",", t->after);
    statement_put_string(&t->page, db_column(row, 1));
    buf_put_char(&t->page, ',');
    int r = db_column(row, 2).len == 0 ? 0 : sql_column_uuid(row, 2, &uuid, e);
    statement_put_uuid(&t->page, &uuid);
    buf_printf(&t->page, ",%lld,%lld,%lld),", sqlite3_column_int64(row, 3),
               sqlite3_column_int64(row, 4), sqlite3_column_int64(row, 5));
    return r;
}

static int load_table(struct repair *t, const char *table, const char *sql, struct err *e)
{
    int r = 0;

    script_run(&t->script, "DROP TABLE IF EXISTS %s SYNC", table);
    script_run(&t->script,
               "CREATE TABLE %s (id UInt64, project String, uuid UUID, ms Int64, "
               "below_id Int64, below_revision Int64) "
               "ENGINE = MergeTree ORDER BY (project, uuid)",
               table);
    t->after = 0;
    do {
        buf_clear(&t->page);
        r = sql_each(t->db, sql, SQL_ARGS(SQL_INT(t->after)), add_row, t, e);
        r = r == 0 && t->page.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : r;
        if (r == 0 && t->page.len != 0) {
            script_run(&t->script, "INSERT INTO %s VALUES %.*s", table, (int)t->page.len - 1,
                       t->page.ptr);
        }
    } while (r == 0 && t->page.len != 0 && !t->script.failed);
    return r;
}

/* Only an event's newest row says whose it is. */
// clang-format off
#define ERASED_EVENTS                                                                            \
    "SELECT project, uuid FROM (SELECT project, uuid, event_id, revision,"                       \
    " " CHANGED_MS " AS changed_ms, " ID_HASH("project", USER_OF_ROW) " AS hash"                 \
    " FROM " STAGED " FINAL) AS event JOIN (SELECT project, below_id, below_revision,"           \
    " ms AS until_ms, unhex(replaceAll(toString(uuid), '-', '')) AS hash FROM " ERASED ")"       \
    " AS erased USING (project, hash) WHERE " ERASURE_COVERS
// clang-format on

/* A backup from before a migration has whole months, of which only the lost days may return. The
 * partition of an unknown loss is no number. */
static void insert_staged(struct repair *t)
{
    buf_put_cstr(&t->script.sql, "INSERT INTO " TABLE_NAME " (" COLUMNS ") WITH [1");
    FOR_EACH_PART (loss, &t->guard->inventory.losses) {
        if (loss->table == ENGINE_EVENTS) {
            buf_printf(&t->script.sql, ",%lu", strtoul(loss->partition, NULL, 10));
        }
    }
    script_run(
        &t->script,
        "] AS lost SELECT " COLUMNS " FROM " STAGED
        " AS e JOIN (SELECT project AS live, ms, below_id FROM " PROJECTS ") AS p ON project = live"
        " WHERE (0 IN lost OR toYYYYMM(received_at) IN lost OR toYYYYMMDD(received_at) IN lost)"
        " AND if(below_id > 0 AND event_id > 0, event_id >= below_id,"
        " toUnixTimestamp64Milli(received_at) >= ms) AND (is_deleted = 1 OR"
        " (project, uuid) NOT IN (SELECT project, uuid FROM " DELETIONS
        ") AND (project, uuid) NOT IN (" ERASED_EVENTS "))" COPY_SETTINGS(0));
}

/* A lost part may have held the tombstones of events whose originals have survived. */
static void insert_tombstones(struct repair *t)
{
    script_run(&t->script,
               "INSERT INTO " TABLE_NAME " (project, uuid, revision, is_deleted, event_id, "
               "received_at, timestamp, corrected_at) SELECT project, uuid, id, 1, event_id, "
               "received_at, received_at AS time, fromUnixTimestamp64Milli(ms, 'UTC') FROM (SELECT "
               "project, uuid, received_at, max(event_id) AS event_id, max(revision) AS newest "
               "FROM " TABLE_NAME " WHERE (project, uuid) IN (SELECT project, uuid FROM " DELETIONS
               ") GROUP BY ALL) AS e JOIN " DELETIONS
               " AS d USING (project, uuid) WHERE newest < id" COPY_SETTINGS(0));
}

/* ---- damaged parts ---- */

/* Inserts the readable rows of a range again. True if that is all of them. Only a failure to read
 * counts as damage; any other, such as a full disk, stops the repair before the part is dropped. */
static bool salvage(struct script *s, const struct part *p, int64_t first, int64_t end)
{
    if (s->failed) {
        return false;
    }
    if (script_run(s,
                   "INSERT INTO " TABLE_NAME " (" COLUMNS ") SELECT " COLUMNS " FROM " TABLE_NAME
                   " WHERE _part = '%s' AND _part_offset >= %" PRId64
                   " AND _part_offset < %" PRId64 COPY_SETTINGS(0),
                   p->name, first, end)) {
        return true;
    }
    s->failed = !guard_is_damage(s->result.code, SLICE("store/"));
    if (end - first <= GRANULE_ROWS) {
        return false;
    }
    int64_t middle = first + (end - first + GRANULE_ROWS - 1) / GRANULE_ROWS / 2 * GRANULE_ROWS;
    bool lower = salvage(s, p, first, middle), upper = salvage(s, p, middle, end);
    return lower && upper;
}

static bool is_restored(const struct repair *t, const struct part *loss)
{
    char key[sizeof loss->table_id + sizeof loss->name + 4];

    (void)snprintf(key, sizeof key, " %s/%s ", loss->table_id, loss->name);
    return t->complete != NULL && strstr(t->complete, key) != NULL;
}

static struct part *find_loss(const struct part_inventory *v, const struct part *p)
{
    FOR_EACH_PART (loss, &v->losses) {
        if (part_contains(loss, p)) {
            return loss;
        }
    }
    return NULL;
}

/* Takes a damaged part out of use, after saving the rows that the backup lacks. */
static void retire_part(struct repair *t, const struct part *p, struct buf *salvaged)
{
    const struct part *loss = find_loss(&t->guard->inventory, p);
    struct script *s = &t->script;

    if (loss == NULL || !is_restored(t, loss)) {
        if (salvage(s, p, 0, count_rows(s, p)) && loss != NULL && part_contains(p, loss)) {
            parts_add(salvaged, p);
        }
    }
    drop_part(s, p);
}

/* ---- events ---- */

static int write_rows(struct repair *t, struct buf *salvaged, struct err *e)
{
    struct guard *g = t->guard;
    struct script *s = &t->script;

    script_run(s, "CREATE DATABASE IF NOT EXISTS " RECOVERY_DATABASE " ENGINE = Atomic");
    int r = result_of(s, e);
    r = r != 0 ? r : inventory_survey(&g->inventory, false, e); /* the engine has started by now */
    r = r != 0 ? r : load_table(t, PROJECTS, projects_sql, e);
    r = r != 0 ? r : load_table(t, DELETIONS, deletions_sql, e);
    r = r != 0 ? r : load_table(t, ERASED, erased_sql, e);
    if (r == 0 && t->complete != NULL) {
        insert_staged(t);
    }
    FOR_EACH_PART (p, &g->inventory.parts) {
        r = r != 0 || p->table != ENGINE_EVENTS ? r : is_damaged(g, p, e);
        if (r == 1) {
            retire_part(t, p, salvaged);
            r = 0;
        }
    }
    if (r == 0) {
        drop_vanished(g, s, ENGINE_EVENTS);
        insert_tombstones(t);
    }
    /* In time order, no merge replaces a row with a revision under another receipt time. */
    if (r == 0 && scans_by_time(g->target)) {
        duplicates_remove_revised(s, t->db);
    }
    script_run(s, "DROP DATABASE " RECOVERY_DATABASE " SYNC");
    return r != 0 ? r : result_of(s, e);
}

/* Opens every part that the engine uses, which its files alone do not show. */
static int check_readable(struct script *s, struct err *e)
{
    script_run(s, "SELECT sum(is_deleted) AS n FROM " TABLE_NAME READ_SETTINGS);
    return script_error(s, "the events cannot be read; restart the server and repeat this: ", e);
}

static int settle(struct repair *t, const struct buf *salvaged, struct err *e)
{
    struct part_inventory *v = &t->guard->inventory;
    bool open = false, given_up = false;
    struct buf before = {0};

    buf_put_slice(&before, buf_slice(&v->losses));
    if (before.failed) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    FOR_EACH_PART (loss, &v->losses) {
        if (loss->table == ENGINE_EVENTS) {
            bool whole = is_restored(t, loss) || parts_cover(salvaged, loss);

            given_up = given_up || !whole;
            loss->state = whole || t->complete == NULL ? PART_SOUND : PART_MISSING;
            open = open || loss->state != PART_SOUND;
        }
    }
    int r =
        open ? 0
             : inventory_commit_repair(v->data, given_up ? REPAIR_ACCEPTED : REPAIR_RECOVERED, e);
    r = r != 0 ? r : remove_remains(t->guard, ENGINE_EVENTS, e);
    buf_free(r == 0 ? &before : &v->losses);
    v->losses = r == 0 ? v->losses : before;
    inventory_drop_settled(v);
    return r != 0 ? r : guard_commit(t->guard, e);
}

static int repair_events(struct guard *g, void *ctx, struct err *e)
{
    struct repair *t = ctx;
    struct buf salvaged = {0};

    if (inventory_count_losses(&g->inventory, ENGINE_EVENTS) == 0) {
        return 0;
    }
    t->guard = g;
    t->script =
        (struct script){.target = g->target, .cancel = &g->stopping, .timeout_ms = SCRIPT_SLOW_MS};
    int r = guard_begin_recovery(e);
    if (r == 0) {
        r = write_rows(t, &salvaged, e);
        guard_recovering = false;
    }
    r = r != 0 ? r : check_readable(&t->script, e);
    /* Once the loss is settled, a dropped part would look like the operator's own deletion. */
    r = r != 0 ? r : reconcile_now(RECONCILE_CHANGES, &g->stopping, e);
    r = r != 0 ? r : refill(g, &t->script, ENGINE_SESSIONS, e);
    r = r != 0 ? r : inventory_survey(&g->inventory, false, e);
    r = r != 0 ? r : settle(t, &salvaged, e);
    buf_free(&salvaged);
    buf_free(&t->page);
    script_end(&t->script);
    return r;
}

int guard_settle(struct sqlite3 *db, const char *complete, struct guard_report *out, struct err *e)
{
    struct repair t = {.db = db, .complete = complete};

    return guard_request(repair_events, &t, out, e);
}
