/* All of a backup predates the newer copy's decisions, so keys, persons and known events are
 * changed at once. An erasure can also have covered events that had expired by then, and that no
 * deletion names. So each project gets one more erasure, which searches for the ids' hashes. */
#include "store/restore/carried.h"

#include "os/file.h"
#include "os/os.h"
#include "store/mutations/suppression.h"
#include "store/mutations/user_erasure.h"
#include "store/projects/project_deletion.h"
#include "store/queue/imports.h"
#include "store/restore/fence.h"
#include "store/schema.h"

#define CACHE_KIB 4096
#define ACTOR     "restore"
#define REASON    "carried forward from a newer backup"

/* The row of a grant or an old key is deleted when it is revoked. But a key was never in the newer
 * copy if that has not issued its id, or gave it to another key. A restore undoes a project's
 * deletion, which removes all its keys, so those of its keys that are public stay. */
#define IS_REVOKED                                                                             \
    "revoked_ms IS NULL AND id <= (SELECT seq FROM newer.sqlite_sequence WHERE name = 'keys')" \
    " AND NOT EXISTS(SELECT 1 FROM newer.keys n WHERE n.id = k.id"                             \
    "  AND (n.hash <> k.hash OR n.revoked_ms IS NULL))"                                        \
    " AND (kind NOT IN ('capture', 'segment') OR project IN (SELECT project FROM newer.keys))"

/* Ids and names can be used again, so a project is known by its name and creation time. */
#define SUPPRESSIONS                                       \
    " FROM newer.suppressions n LEFT JOIN main.projects p" \
    " ON p.name = n.project_name AND p.created_ms = n.created_ms"
#define IS_NEW                                                                                \
    " NOT EXISTS(SELECT 1 FROM main.suppressions s WHERE s.project_name = n.project_name"     \
    "  AND s.hash = n.hash AND s.created_ms = n.created_ms AND s.until_ms >= n.until_ms"      \
    "  AND s.revision >= n.revision)"                                                         \
    " AND NOT EXISTS(SELECT 1 FROM main.mutation_audit a INDEXED BY mutation_heads"           \
    "  WHERE a.project = p.id AND a.uuid = n.hash AND (a.kind = 'deletion' OR a.revision >= " \
    "n.revision))"
#define IS_LIVE    "p.id IS NOT NULL AND p.id NOT IN (SELECT project FROM main.project_deletions)"
#define NEW(kind_) SUPPRESSIONS " WHERE n.kind " kind_ " AND " IS_LIVE " AND" IS_NEW
#define NEW_IDS    NEW(">= " SUPPRESSED_ID)

int store_prepare_newer(const char *path, uint64_t undo_from_ms, struct err *e)
{
    struct sqlite3 *db = NULL;
    const struct sql_arg *from = SQL_ARGS(SQL_INT((int64_t)undo_from_ms));
    int64_t version;
    int r = db_open(path, SQLITE_OPEN_READWRITE, CACHE_KIB, &db, e);

    r = r != 0 ? r : schema_open(db, &version, e);
    /* A trigger moves the rows to `suppressions`, as it did for deleted projects. */
    r = r != 0 ? r : db_exec(db, "DELETE FROM mutation_audit", e);
    r = r != 0 ? r
               : sql_run(db,
                         "DELETE FROM suppressions WHERE until_ms >= ?1 AND kind "
                         "<> " SUPPRESSED_CORRECTION,
                         from, e);
    r = r != 0 ? r
               : sql_run(db, "UPDATE person_ids SET deleted_us = 0 WHERE deleted_us >= ?1 * 1000",
                         from, e);
    r = r != 0
            ? r
            : sql_run(db, "UPDATE import_ranges SET undone_ms = 0 WHERE undone_ms >= ?1", from, e);
    sqlite3_close(db);
    return r;
}

static int attach(struct sqlite3 *db, const char *newer, struct err *e)
{
    return sql_run(db, "ATTACH ?1 AS newer", SQL_ARGS(SQL_TEXT(slice_cstr(newer))), e);
}

/* ---- keys, in any version of the schema ---- */

/* A revoked token can have been adopted again, and then replaces its old row. */
#define IS_LATER_KEY                                                                       \
    " n.revoked_ms IS NULL AND NOT EXISTS(SELECT 1 FROM main.keys k WHERE k.hash = n.hash" \
    " AND (k.revoked_ms IS NULL OR k.created_ms >= n.created_ms))"

/* Apps already send the key that replaced a revoked one. A key keeps its id unless that was used
 * here. Secret keys stay behind, since a leaked key may have created them. */
static int add_public_keys(struct sqlite3 *db, struct carried *out, struct err *e)
{
    static const char sql[] =
        "REPLACE INTO main.keys(id, project, kind, name, hash, text, scopes, created_ms) SELECT"
        " iif(n.id > (SELECT seq FROM main.sqlite_sequence WHERE name = 'keys'), n.id, NULL), p.id,"
        " n.kind, n.name, n.hash, n.text, n.scopes, n.created_ms FROM newer.keys n"
        " JOIN newer.projects q ON q.id = n.project"
        " JOIN main.projects p ON p.name = q.name AND p.created_ms = q.created_ms"
        " WHERE n.kind IN ('capture', 'segment') AND p.id IN (SELECT project FROM main.keys)"
        " AND" IS_LATER_KEY " ORDER BY n.id DESC";
    int r = db_exec(db, sql, e);

    out->public_keys = sqlite3_changes64(db);
    return r != 0 ? r
                  : db_number(db, "SELECT count(*) FROM newer.keys n WHERE" IS_LATER_KEY, 0,
                              &out->lost_keys, e);
}

#define ALLOWS_ANYONE "iif(json_valid(settings), settings ->> 'require_key' IS 0, false)"

/* Anonymous uploads stay allowed only if the newer copy allows them too. A schema without the
 * column `settings` allows none. */
static int close_uploads(struct sqlite3 *db, struct err *e)
{
    static const char sql[] =
        "UPDATE main.artifact_projects SET settings = json_remove(settings, '$.require_key')"
        " WHERE " ALLOWS_ANYONE " AND project IN (SELECT p.id FROM newer.artifact_projects n"
        " JOIN newer.projects q ON q.id = n.project"
        " JOIN main.projects p ON p.name = q.name AND p.created_ms = q.created_ms"
        " WHERE NOT " ALLOWS_ANYONE ")";
    int64_t has_settings = 0;
    int r = db_number(
        db, "SELECT 1 FROM pragma_table_info('artifact_projects', 'main') WHERE name = 'settings'",
        0, &has_settings, e);

    return r != 0 || has_settings == 0 ? r : db_exec(db, sql, e);
}

/* A staging copy has the same head.key, but its requests were made for another database. */
static int check_same_clickhouse(struct sqlite3 *db, struct err *e)
{
    int64_t differs = 0;
    int r = db_number(db,
                      "SELECT 1 FROM main.meta m JOIN newer.meta n USING (name)"
                      " WHERE name = 'adopted_location' AND m.value <> n.value AND EXISTS"
                      "(SELECT 1 FROM newer.meta WHERE name GLOB 'gap_*'"
                      " AND value NOT IN (SELECT value FROM main.meta))",
                      0, &differs, e);

    return r != 0 || differs == 0
               ? r
               : err_set(e, ERR_REFUSED,
                         "it is of a restored copy with another ClickHouse database");
}

static int carry_keys(const char *path, const char *newer, struct carried *out, int64_t *more,
                      struct err *e)
{
    struct sqlite3 *db = NULL;
    int r = db_open(path, SQLITE_OPEN_READWRITE, CACHE_KIB, &db, e);

    r = r != 0 ? r : attach(db, newer, e);
    r = r != 0 ? r : check_same_clickhouse(db, e);
    r = r != 0 ? r
               : db_exec(db, "DELETE FROM main.keys AS k WHERE kind = 'grant' AND " IS_REVOKED, e);
    r = r != 0 ? r
               : sql_run(db,
                         "UPDATE main.keys AS k SET revoked_ms = ifnull((SELECT revoked_ms FROM"
                         " newer.keys n WHERE n.id = k.id), ?1) WHERE " IS_REVOKED,
                         SQL_ARGS(SQL_INT((int64_t)os_clock_real_ms())), e);
    if (r == 0) {
        out->keys = sqlite3_total_changes64(db);
        r = add_public_keys(db, out, e);
    }
    r = r != 0 ? r : close_uploads(db, e);
    r = r != 0 ? r : pipelines_carry_pauses(db, e);
    if (r == 0) {
        (void)sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 0, NULL);
        r = db_number(db,
                      "SELECT EXISTS(SELECT 1 FROM newer.suppressions)"
                      " OR EXISTS(SELECT 1 FROM newer.import_ranges WHERE undone_ms > 0)"
                      " OR EXISTS(SELECT 1 FROM newer.page_groups)"
                      " OR EXISTS(SELECT 1 FROM newer.report_exclusions)"
                      " OR EXISTS(SELECT 1 FROM newer.person_ids WHERE deleted_us > 0)",
                      0, more, e);
    }
    sqlite3_close(db);
    return r;
}

/* ---- events and persons ---- */

struct carry {
    struct store_job job; /* first */
    struct store *s;
    struct carried *out;
    struct err *e;
};

static int delete_event(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct carry *c = ctx;
    struct mutation m = {.project = sqlite3_column_int64(row, 0),
                         .deletion = true,
                         .actor = SLICE(ACTOR),
                         .reason = SLICE(REASON)};
    struct event_head head;
    int r = sql_column_uuid(row, 1, &m.uuid, e);

    r = r != 0 ? r : mutation_head(c->s, m.project, &m.uuid, NULL, &head, e);
    head.pending = true; /* exempts it from the outbox's limit, since nothing can be sent now */
    c->out->events++;
    return r != 0 ? r : mutation_accept(c->s, &head, &m, e);
}

/* The row gives the time of the id's deletion, or 0 if it is known to be a new one. */
static int delete_person_id(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct carry *c = ctx;
    int64_t project = sqlite3_column_int64(row, 0), deleted_us = sqlite3_column_int64(row, 2);
    struct person_id id = {0};
    int r = sql_column_uuid(row, 1, &id.hash, e);

    r = r != 0 ? r : person_find_id(c->s, project, &id, e);
    if (r != 0 || (deleted_us != 0 && deleted_us <= id.deleted_us)) {
        return r;
    }
    r = user_erasure_remove_id(c->s, project, &id.hash, e);
    return r < 0 ? r : person_adopt_deletion(c->s, project, &id.hash, deleted_us, e);
}

/* A subject of zeros marks such an erasure (user_erasure.h). The ids of the newer copy's erasures
 * are not used again. */
static const char erasures_sql[] =
    "INSERT INTO main.user_erasures(id, project, subject, whole, physical, actor, reason,"
    " requested_ms, revision) SELECT row_number() OVER () + (SELECT ifnull(max(seq), 0) FROM"
    " (SELECT * FROM main.sqlite_sequence UNION SELECT * FROM newer.sqlite_sequence)"
    " WHERE name = 'user_erasures'), p.id, zeroblob(16), 0, max(n.kind) = " SUPPRESSED_PHYSICALLY
    ", '" ACTOR "', '" REASON "', min(n.until_ms),"
    " (SELECT value FROM main.meta WHERE name = 'last_revision')" NEW_IDS " GROUP BY p.id;"
    "INSERT INTO main.user_erasure_ids SELECT NULL, p.id, (SELECT max(id) FROM main.user_erasures x"
    " WHERE x.project = p.id), randomblob(16), lower(hex(n.hash)), 0, 0" NEW_IDS;

/* If the clock was set back, the newer copy's counters can be ahead of the restored ones. */
static const char suppressions_sql[] =
    "INSERT INTO main.suppressions SELECT n.project_name, n.hash, n.created_ms, n.kind,"
    " iif(n.kind < " SUPPRESSED_ID ", n.revision,"
    "  min(n.revision, (SELECT value - 1 FROM main.meta WHERE name = 'next_event_id'))), "
    "n.until_ms,"
    " min(n.below_revision, (SELECT value + 1 FROM main.meta WHERE name = "
    "'last_revision'))" SUPPRESSIONS " WHERE" IS_NEW SUPPRESSION_MERGE;

/* A shared link from before the backup still works, and must not show what was hidden since. */
#define CARRY_SETTING(table, column)                                               \
    "REPLACE INTO main." table " SELECT p.id, n." column " FROM newer." table " n" \
    " JOIN newer.projects q ON q.id = n.project"                                   \
    " JOIN main.projects p ON p.name = q.name AND p.created_ms = q.created_ms WHERE " IS_LIVE

static int carry_job(struct store_job *job, struct store *s, struct err *e)
{
    static const char persons_sql[] =
        "SELECT p.id, i.hash, i.deleted_us FROM newer.person_ids i CROSS JOIN newer.projects q"
        " CROSS JOIN main.projects p WHERE i.deleted_us > 0 AND q.id = i.project"
        " AND p.name = q.name AND p.created_ms = q.created_ms AND " IS_LIVE
        " UNION ALL SELECT p.id, n.hash, 0" NEW_IDS;
    struct carry *c = (struct carry *)job;
    struct sqlite3 *db = store_db(s);
    int r =
        sql_each(db, "SELECT p.id, n.hash" NEW("= " SUPPRESSED_DELETION), NULL, delete_event, c, e);

    r = r != 0 ? r : imports_carry(s, &c->out->events, e);
    r = r != 0 ? r : sql_each(db, persons_sql, NULL, delete_person_id, c, e);
    r = r != 0 ? r : db_exec(db, CARRY_SETTING("page_groups", "patterns"), e);
    r = r != 0 ? r : db_exec(db, CARRY_SETTING("report_exclusions", "rules"), e);
    r = r != 0 ? r : db_exec(db, erasures_sql, e);
    c->out->ids = sqlite3_changes64(db);
    r = r != 0 ? r
               : db_number(db, "SELECT count(*)" NEW("= " SUPPRESSED_CORRECTION), 0,
                           &c->out->corrections, e);
    return r != 0 ? r : db_exec(db, suppressions_sql, e);
}

static void carry_done(struct store_job *job, int code, const struct err *e)
{
    struct carry *c = (struct carry *)job;

    if (code != 0) {
        *c->e = *e;
    }
    c->e->code = code;
}

int store_carry_decisions(const char *data, const char *newer, struct carried *out, struct err *e)
{
    struct carry c = {.job = {.run = carry_job, .done = carry_done}, .out = out, .e = e};
    struct store_options options = store_options_default;
    char path[OS_PATH_BYTES];
    struct err closing = {0};
    int64_t more = 0;
    int r = path_join(path, data, STORE_FILE, e);

    r = r != 0 ? r : carry_keys(path, newer, out, &more, e);
    if (r != 0 || more == 0) {
        return r;
    }
    options.threads = false;
    r = store_open(data, &options, &c.s, e);
    r = r != 0 ? r : attach(store_db(c.s), newer, e);
    if (r == 0) {
        store_submit(c.s, &c.job);
        while (store_turn(c.s)) {
        }
        r = e->code;
    }
    int closed = store_close(c.s, r == 0 ? e : &closing);
    return r != 0 ? r : closed;
}
