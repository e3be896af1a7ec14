/* Tables, triggers, migrations, and the backfill of what is derived.
 *
 * Version 1 holds the truth; version 2 adds what is derived from it and the recent receipts;
 * version 3 adds where the artifacts of a project go, version 4 how. A file is brought forward one
 * version a transaction, in which user_version rises too: after a power failure it is at one
 * version or the next, whole. The backfill is a transaction as well and is begun again.
 *
 * Answers: a newer version, a foreign or broken file, no space; all stop the start of the server
 * and change nothing. */
#include "store/schema.h"

#include "base/ensure.h"
#include "base/log.h"
#include "store/db.h"
#include "store/mutations/suppression.h"
#include "store/mutations/user_erasure.h"
#include "store/projects/chosen_columns.h"
#include "store/projects/console_sessions.h"
#include "store/projects/cookieless.h"
#include "store/projects/enrichment.h"
#include "store/projects/event_retention.h"
#include "store/projects/exclusions.h"
#include "store/projects/page_groups.h"
#include "store/projects/project_limits.h"
#include "store/projects/saved_queries.h"
#include "store/projects/time_zone.h"
#include "store/queue/delivered.h"
#include "store/queue/event_row.h"
#include "store/queue/imports.h"
#include "store/schema_exports.h"
#include "store/schema_persons.h"
#include "store/schema_pipelines.h"
#include "store/shard_layout.h"

/* STRICT: a column holds what its type says, whoever writes. */
static const char version_1[] =
    "CREATE TABLE meta(name TEXT PRIMARY KEY, value INTEGER NOT NULL) STRICT, WITHOUT ROWID;"
    "CREATE TABLE projects(id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE,"
    " title TEXT NOT NULL, created_ms INTEGER NOT NULL) STRICT;"
    "CREATE TABLE keys(id INTEGER PRIMARY KEY AUTOINCREMENT, project INTEGER NOT NULL,"
    " kind TEXT NOT NULL, name TEXT NOT NULL, hash BLOB NOT NULL UNIQUE, text TEXT,"
    " scopes TEXT NOT NULL, created_ms INTEGER NOT NULL, revoked_ms INTEGER) STRICT;"
    "CREATE INDEX keys_project ON keys(project, id);"
    "CREATE TABLE events(id INTEGER PRIMARY KEY, project INTEGER NOT NULL, uuid BLOB NOT NULL,"
    " received_ms INTEGER NOT NULL, timestamp_us INTEGER NOT NULL, timestamp_sent_us INTEGER,"
    " sent_at_ms INTEGER, time_note TEXT NOT NULL, type TEXT NOT NULL, event TEXT NOT NULL,"
    " distinct_id TEXT NOT NULL, anonymous_id TEXT NOT NULL, session_id TEXT NOT NULL,"
    " source TEXT NOT NULL, message_id TEXT NOT NULL, library TEXT NOT NULL,"
    " library_version TEXT NOT NULL, envelope BLOB NOT NULL, text BLOB NOT NULL) STRICT;"
    "CREATE TABLE receipts(project INTEGER NOT NULL, uuid BLOB NOT NULL,"
    " event_id INTEGER NOT NULL, PRIMARY KEY(project, uuid)) STRICT, WITHOUT ROWID;"
    "CREATE TABLE delivery_quarantine(event_id INTEGER PRIMARY KEY, project INTEGER NOT NULL,"
    " code INTEGER NOT NULL, quarantined_ms INTEGER NOT NULL) STRICT;"
    "CREATE INDEX delivery_quarantine_project ON delivery_quarantine(project, event_id);"
    "CREATE TABLE rejected(id INTEGER PRIMARY KEY AUTOINCREMENT, project INTEGER NOT NULL,"
    " received_ms INTEGER NOT NULL, position INTEGER NOT NULL, door TEXT NOT NULL,"
    " reason TEXT NOT NULL, text BLOB NOT NULL) STRICT;"
    "CREATE INDEX rejected_project ON rejected(project, id);"
    "CREATE TABLE delivery_cursor(one INTEGER PRIMARY KEY CHECK(one = 1),"
    " project INTEGER NOT NULL, after_id INTEGER NOT NULL) STRICT;"
    "CREATE TABLE delivery_state(project INTEGER PRIMARY KEY,"
    " last_success_ms INTEGER NOT NULL) STRICT;";

static const char version_2[] =
    "CREATE TABLE receipts_recent(event_id INTEGER PRIMARY KEY, project INTEGER NOT NULL,"
    " uuid BLOB NOT NULL) STRICT;"
    "CREATE TABLE delivery_ready(project INTEGER NOT NULL, id INTEGER NOT NULL,"
    " PRIMARY KEY(project, id)) STRICT, WITHOUT ROWID;"
    "CREATE TABLE project_counters(project INTEGER PRIMARY KEY,"
    " pending_events INTEGER NOT NULL DEFAULT 0, pending_bytes INTEGER NOT NULL DEFAULT 0,"
    " quarantined INTEGER NOT NULL DEFAULT 0, receipts INTEGER NOT NULL DEFAULT 0,"
    " rejected INTEGER NOT NULL DEFAULT 0, rejected_kept INTEGER NOT NULL DEFAULT 0,"
    " rejected_bytes INTEGER NOT NULL DEFAULT 0) STRICT;"
    "CREATE TRIGGER events_added AFTER INSERT ON events BEGIN"
    " INSERT INTO delivery_ready(project, id) VALUES(new.project, new.id); END;"
    /* The event first, then its quarantine: the trigger below then finds no event to make ready. */
    "CREATE TRIGGER events_removed AFTER DELETE ON events BEGIN"
    " DELETE FROM delivery_ready WHERE project = old.project AND id = old.id;"
    " DELETE FROM delivery_quarantine WHERE event_id = old.id; END;"
    "CREATE TRIGGER quarantine_added AFTER INSERT ON delivery_quarantine BEGIN"
    " DELETE FROM delivery_ready WHERE project = new.project AND id = new.event_id;"
    " UPDATE project_counters SET quarantined = quarantined + 1 WHERE project = new.project; END;"
    "CREATE TRIGGER quarantine_removed AFTER DELETE ON delivery_quarantine BEGIN"
    " INSERT INTO delivery_ready(project, id)"
    " SELECT project, id FROM events WHERE id = old.event_id;"
    " UPDATE project_counters SET quarantined = quarantined - 1 WHERE project = old.project; END;";

static const char version_3[] =
    "CREATE TABLE artifact_projects(project INTEGER PRIMARY KEY, sink TEXT NOT NULL,"
    " directory TEXT NOT NULL) STRICT;";

/* {}: everything at its default, which is what version 3 did. */
static const char version_4[] =
    "ALTER TABLE artifact_projects ADD COLUMN settings TEXT NOT NULL DEFAULT '{}';";

/* Corrections and deletions (mutation.h). */
static const char version_5[] =
    "CREATE TABLE mutation_audit(revision INTEGER PRIMARY KEY, project INTEGER NOT NULL,"
    " uuid BLOB NOT NULL, event_id INTEGER NOT NULL, kind TEXT NOT NULL, actor TEXT NOT NULL,"
    " reason TEXT NOT NULL, state TEXT NOT NULL, error_code INTEGER,"
    " accepted_ms INTEGER NOT NULL, applied_ms INTEGER) STRICT;"
    "CREATE INDEX mutation_audit_project ON mutation_audit(project, revision);"
    "CREATE INDEX mutation_heads ON mutation_audit(project, uuid, revision);"
    "CREATE TABLE mutation_outbox(revision INTEGER PRIMARY KEY, project INTEGER NOT NULL,"
    " received_ms INTEGER, payload BLOB NOT NULL) STRICT;";

/* Project deletion and bounded receipt mode. */
static const char version_6[] =
    "CREATE TABLE project_deletions(project INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE,"
    " step TEXT NOT NULL, error TEXT NOT NULL, requested_ms INTEGER NOT NULL,"
    " finished_ms INTEGER) STRICT;"
    "CREATE TABLE receipts_pruned(project INTEGER PRIMARY KEY, receipts INTEGER NOT NULL) STRICT;"
    "CREATE TABLE receipt_filter(block INTEGER PRIMARY KEY, crc INTEGER NOT NULL,"
    " bits BLOB NOT NULL) STRICT;";

/* See queue/event_row.h. Existing rows are not rewritten, so this needs neither time nor space. 40
 * is QUARANTINE_DAMAGED. */
static const char event_rows[] =
    "ALTER TABLE events ADD COLUMN text_bytes INTEGER;"
    "ALTER TABLE events ADD COLUMN checksum INTEGER;"
    "ALTER TABLE events_held ADD COLUMN text_bytes INTEGER;"
    "ALTER TABLE events_held ADD COLUMN checksum INTEGER;"
    "CREATE INDEX quarantine_damaged ON delivery_quarantine(code) WHERE code = 40;";

/* queue_put.c removes an event's other rows by ranges of ids, which a trigger cannot. */
static const char event_layout[] = "ALTER TABLE events ADD COLUMN layout INTEGER;"
                                   "ALTER TABLE events_held ADD COLUMN layout INTEGER;"
                                   "DROP TRIGGER IF EXISTS events_removed;";

/* No table changes. It keeps out earlier releases, which misread an events_v2 in time order. */
static const char one_events_table[] = "";

static const char removal_bounds[] =
    SCHEMA_SUPPRESSION_BOUNDS SCHEMA_DELIVERED_COPIES SCHEMA_RETENTION_BOUNDS;
static const char kept_reports[] = SCHEMA_SAVED_REPORTS SCHEMA_PAGE_GROUPS;

/* The sources of the history that a key is limited to, separated by spaces; NULL for all. */
static const char key_sources[] = "ALTER TABLE keys ADD COLUMN sources TEXT;";

/* Uploads need a key unless require_key is false. The member that marks the projects which this
 * closes is the last of the canonical text (destination/settings.h). */
static const char closed_uploads[] =
    "UPDATE artifact_projects SET settings = substr(settings, 1, length(settings) - 1)"
    " || iif(settings = '{}', '', ',') || '\"upgrade_closed\":true}'"
    " WHERE iif(json_valid(settings), settings ->> 'require_key' IS NULL, false);";

/* No table changes. It keeps out earlier releases, which know neither the sign bit of an event's
 * layout nor the links of daily IDs. */
static const char events_stored_once[] = "";

/* Beside the expiry of links, three values get their own columns. A deletion's files_after was a
 * row of `meta`. An erasure's `after` also marked a pass at step 5, and was a time from step 7. */
static const char own_columns[] = SCHEMA_LINK_EXPIRY
    "ALTER TABLE project_deletions ADD COLUMN files_after INTEGER NOT NULL DEFAULT -1;"
    "UPDATE project_deletions SET files_after = m.value FROM meta m"
    " WHERE m.name = 'files_after_' || project;"
    "DELETE FROM meta WHERE name GLOB 'files_after_*';"
    "ALTER TABLE user_erasures ADD COLUMN in_pass INTEGER NOT NULL DEFAULT 0;"
    "ALTER TABLE user_erasures ADD COLUMN replaced_s INTEGER NOT NULL DEFAULT 0;"
    "UPDATE user_erasures SET in_pass = (step = 5 AND after = -1),"
    " replaced_s = iif(step >= 7, after, 0), after = 0 WHERE step >= 4 AND after <> 0;";

static const char *const steps[SCHEMA_VERSION] = {version_1,
                                                  version_2,
                                                  version_3,
                                                  version_4,
                                                  version_5,
                                                  version_6,
                                                  SCHEMA_PIPELINES,
                                                  SCHEMA_EXPORTS,
                                                  SCHEMA_SOURCE_KEY,
                                                  SCHEMA_PERSONS,
                                                  SCHEMA_COOKIELESS,
                                                  event_rows,
                                                  SCHEMA_PERSON_BACKLOG,
                                                  SCHEMA_CHOSEN_COLUMNS,
                                                  SCHEMA_WEBHOOK_FAILURES,
                                                  SCHEMA_ENRICHMENT SCHEMA_COOKIELESS_DAY,
                                                  SCHEMA_PERSON_CLAIMS,
                                                  SCHEMA_PERSON_ORIGINS,
                                                  SCHEMA_PROJECT_LIMITS SCHEMA_EVENT_RETENTION,
                                                  SCHEMA_SAVED_QUERIES,
                                                  SCHEMA_USER_ERASURES,
                                                  SCHEMA_SUPPRESSIONS,
                                                  SCHEMA_EXCLUSIONS,
                                                  SCHEMA_SHARDS,
                                                  event_layout,
                                                  one_events_table,
                                                  SCHEMA_TIME_ZONES,
                                                  SCHEMA_DELIVERED,
                                                  removal_bounds,
                                                  kept_reports,
                                                  SCHEMA_CONSOLE_SESSIONS,
                                                  key_sources,
                                                  SCHEMA_ENRICHMENT_FROM_ZONE,
                                                  closed_uploads,
                                                  events_stored_once,
                                                  SCHEMA_IMPORTS,
                                                  own_columns};

int schema_apply(struct sqlite3 *db, const char *const *scripts, int64_t count, int application_id,
                 int64_t version, struct err *e)
{
    char set[96];
    int r = db_exec(db, "BEGIN IMMEDIATE", e);

    for (int64_t i = 0; r == 0 && i < count; i++) {
        r = db_exec(db, scripts[i], e);
    }
    if (r == 0) {
        sqlite3_snprintf((int)sizeof set, set, "PRAGMA application_id=%d; PRAGMA user_version=%d",
                         application_id, (int)version);
        r = db_exec(db, set, e);
    }
    if (r == 0) {
        r = db_exec(db, "COMMIT", e);
    }
    return r;
}

int schema_check_file(struct sqlite3 *db, const char *file, int application_id, int latest,
                      int64_t *version, struct err *e)
{
    int64_t application, tables;
    int r = db_number(db, "PRAGMA user_version", 0, version, e);

    if (r == 0) {
        r = db_number(db, "PRAGMA application_id", 0, &application, e);
    }
    if (r == 0) {
        r = db_number(db, "SELECT count(*) FROM sqlite_master", 0, &tables, e);
    }
    if (r < 0) {
        return r;
    }
    if (tables == 0 ? application != 0 || *version != 0 : application != application_id) {
        return err_set(e, ERR_UNSUPPORTED, "%s is another program's database", file);
    }
    if (*version < 0 || *version > latest) {
        return err_set(e, ERR_UNSUPPORTED,
                       "%s has schema version %lld; this program supports up to %d", file,
                       (long long)*version, latest);
    }
    return 0;
}

int schema_check(struct sqlite3 *db, int64_t *version, struct err *e)
{
    return schema_check_file(db, STORE_FILE, SCHEMA_APPLICATION_ID, SCHEMA_VERSION, version, e);
}

int schema_migrate(struct sqlite3 *db, int64_t *version, int64_t last, struct err *e)
{
    bool old = *version > 0;
    int r = 0;

    while (r == 0 && *version < last) {
        int64_t to = old ? *version + 1 : last;

        if (old) {
            log_line(LOG_INFO, "store", "migrating %s from schema version %lld to %lld", STORE_FILE,
                     (long long)*version, (long long)*version + 1);
        }
        ensure(*version >= 0 && to <= SCHEMA_VERSION);
        r = schema_apply(db, steps + *version, to - *version, SCHEMA_APPLICATION_ID, to, e);
        *version = to;
    }
    return r;
}

int schema_open(struct sqlite3 *db, int64_t *version, struct err *e)
{
    int r = schema_check(db, version, e);

    return r != 0 ? r : schema_migrate(db, version, SCHEMA_VERSION, e);
}

/* ---- what is derived ---- */

static int fill_ready(struct sqlite3 *db, struct err *e)
{
    int64_t needed;
    int r = db_number(db,
                      "SELECT EXISTS(SELECT 1 FROM events) AND"
                      " NOT EXISTS(SELECT 1 FROM delivery_ready)",
                      0, &needed, e);
    if (r < 0 || needed == 0) {
        return r;
    }
    r = db_exec(db,
                "INSERT INTO delivery_ready(project, id) SELECT project, id FROM events"
                " WHERE id NOT IN (SELECT event_id FROM delivery_quarantine)",
                e);
    if (r == 0 && sqlite3_changes64(db) > 0) {
        log_line(LOG_INFO, "store", "delivery_ready was empty: filled with %lld events",
                 (long long)sqlite3_changes64(db));
    }
    return r;
}

static int fill_counters(struct sqlite3 *db, struct err *e)
{
    int64_t missing;
    int r = db_number(db,
                      "SELECT count(*) FROM projects WHERE id NOT IN"
                      " (SELECT project FROM project_counters)",
                      0, &missing, e);
    if (r < 0 || missing == 0) {
        return r;
    }
    log_line(LOG_INFO, "store", "rebuilding the missing counters of %lld projects",
             (long long)missing);
    return db_exec(
        db,
        "INSERT INTO project_counters(project, pending_events, pending_bytes, quarantined,"
        " receipts, rejected, rejected_kept, rejected_bytes)"
        " SELECT p.id, ifnull(q.n, 0), ifnull(q.bytes, 0), ifnull(s.n, 0),"
        " ifnull(r.n, 0) + ifnull((SELECT receipts FROM receipts_pruned WHERE project = p.id), 0),"
        " ifnull(x.n, 0), ifnull(x.n, 0), ifnull(x.bytes, 0) FROM projects p"
        " LEFT JOIN (SELECT project, count(*) n, sum(" EVENT_ROW_BYTES ") bytes"
        " FROM events GROUP BY project) q ON q.project = p.id"
        " LEFT JOIN (SELECT project, count(*) n FROM delivery_quarantine GROUP BY project) s"
        " ON s.project = p.id"
        " LEFT JOIN (SELECT project, count(*) n FROM (SELECT project, uuid FROM receipts UNION"
        " SELECT project, uuid FROM receipts_recent) GROUP BY project) r ON r.project = p.id"
        " LEFT JOIN (SELECT project, count(*) n, sum(length(text)) bytes FROM rejected"
        " GROUP BY project) x ON x.project = p.id"
        " WHERE p.id NOT IN (SELECT project FROM project_counters)",
        e);
}

static int fill_next_id(struct sqlite3 *db, struct err *e)
{
    int64_t next, last;
    int r = db_number(db, "SELECT value FROM meta WHERE name = 'next_event_id'", 0, &next, e);

    if (r == 0 && next == 0) {
        r = db_exec(db,
                    "INSERT INTO meta(name, value) SELECT 'next_event_id', 1 + max("
                    " (SELECT ifnull(max(id), 0) FROM events),"
                    " (SELECT ifnull(max(event_id), 0) FROM receipts_recent),"
                    " (SELECT ifnull(max(event_id), 0) FROM receipts))",
                    e);
        return r;
    }
    if (r == 0) {
        r = db_number(db,
                      "SELECT max((SELECT ifnull(max(id), 0) FROM events),"
                      " (SELECT ifnull(max(event_id), 0) FROM receipts_recent))",
                      0, &last, e);
    }
    if (r == 0 && last >= next) {
        return err_set(e, ERR_CORRUPT, "%s: event %lld exists, but the next id is %lld", STORE_FILE,
                       (long long)last, (long long)next);
    }
    return r;
}

int schema_backfill(struct sqlite3 *db, struct err *e)
{
    int r = db_exec(db, "BEGIN IMMEDIATE", e);

    if (r < 0) {
        return r;
    }
    r = fill_ready(db, e);
    if (r == 0) {
        r = fill_counters(db, e);
    }
    if (r == 0) {
        r = fill_next_id(db, e);
    }
    if (r == 0) {
        r = db_exec(db, "COMMIT", e);
    }
    return r;
}
