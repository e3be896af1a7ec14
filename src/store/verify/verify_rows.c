/* verify_rows: the invariants that a row holds by itself or with the rows it names.
 *
 * Each table is walked in the order of its key, in slices of some thousand rows; a slice is one
 * statement and so one view of the database, in which a row and what it names belong together. The
 * next slice goes on behind the last key. A column of the statement is one question: NULL, or what
 * is wrong. Memory is one row. */
#include <stdio.h>

#include "base/ensure.h"
#include "base/hash.h"
#include "store/destination/settings.h"
#include "store/queue/delivered.h"
#include "store/queue/event_row.h"
#include "store/queue/imports.h"
#include "store/schema.h"
#include "store/schema_exports.h"
#include "store/schema_persons.h"
#include "store/verify/verify_erasures.h"
#include "store/verify/verify_internal.h"
#include "store/verify/verify_mutations.h"
#include "store/verify/verify_pipelines.h"

#define SLICE_ROWS   5000
#define PROBLEMS_MAX 6

struct walk {
    const char *what;
    int since, until; /* versions of the schema */
    int keys;         /* columns of the key: ?1, ?2; the number behind them is what a row counts */
    const char *sql;
    enum verify_kind kinds[PROBLEMS_MAX]; /* of the further columns */
    int problems;
};

/* ---- the questions ---- */

#define NO_PROJECT(row, name)                                                                \
    "CASE WHEN " row ".project NOT IN (SELECT id FROM projects) THEN " name \
    " || ': there is no project ' || " row ".project END"
#define BAD_UUID(row, name)                                                                  \
    "CASE WHEN length(" row ".uuid) <> 16 THEN " name " || ': its uuid has ' || length(" row \
    ".uuid) || ' bytes' END"
#define BAD_ID(id, name)                                                   \
    "CASE WHEN " id " < 1 THEN " name " || ': no id' WHEN " id             \
    " >= (SELECT value FROM meta WHERE name = 'next_event_id') THEN " name \
    " || ': the next id is ' || (SELECT value FROM meta WHERE name = 'next_event_id') END"
/* Most receipts are of delivered events, and the first comparison spares them the lookup. */
#define OTHER_EVENT(row, name) \
    "CASE WHEN " row ".event_id >= (SELECT min(id) FROM events) AND" \
    " EXISTS(SELECT 1 FROM events e WHERE e.id = " row ".event_id AND" \
    " (e.project <> " row ".project OR e.uuid <> " row ".uuid)) THEN " name     \
    " || ': the queued event with that id is different' END"

#define EVENT "'event ' || e.id"
#define IN_RECEIPTS                                                                   \
    "EXISTS(SELECT 1 FROM receipts r WHERE r.project = e.project AND r.uuid = e.uuid" \
    " AND r.event_id = e.id)"
#define IN_RECENT                                                        \
    "EXISTS(SELECT 1 FROM receipts_recent c WHERE c.event_id = e.id AND" \
    " c.project = e.project AND c.uuid = e.uuid)"
#define FROM_EVENTS " FROM events e WHERE e.id > ?1 ORDER BY e.id LIMIT ?3"

#define EVENTS                                                                                     \
    "SELECT e.id, 1, " NO_PROJECT("e", EVENT) ", " BAD_UUID(                                       \
        "e",                                                                                       \
        EVENT) ","                                                                                 \
               " CASE WHEN NOT " IN_RECENT " AND NOT " IN_RECEIPTS " THEN " EVENT                  \
               " || ': no receipt has its id' END, " BAD_ID(                                       \
                   "e.id",                                                                         \
                   EVENT) ","                                                                      \
                          " CASE WHEN ?4 AND NOT EXISTS(SELECT 1 FROM delivery_quarantine q WHERE" \
                          " q.event_id = e.id) AND NOT EXISTS(SELECT 1 FROM delivery_ready d "     \
                          "WHERE"                                                                  \
                          " d.project = e.project AND d.id = e.id) THEN " EVENT                    \
                          " || ': neither in delivery_ready nor quarantined' END" FROM_EVENTS

#define CHECKSUMS(table, name, layout)                                                            \
    "SELECT id, 0, iif((checksum IS NOT NULL OR text_bytes IS NOT NULL) AND"                      \
    " event_is_damaged(id, project, " EVENT_ROW_OLD_COLUMNS ", " layout "), '" name " ' || id ||" \
    " ': its checksum is wrong', NULL) FROM " table " WHERE id > ?1 ORDER BY id LIMIT ?3"
#define CHECKSUM_WALKS(table, name)                                                                \
    {table,                                                                                        \
     SCHEMA_EVENT_ROWS,                                                                            \
     SCHEMA_EVENT_LAYOUT - 1,                                                                      \
     1,                                                                                            \
     CHECKSUMS(table, name, "NULL"),                                                               \
     {K(DAMAGE)},                                                                                  \
     1},                                                                                           \
    {                                                                                              \
        table, SCHEMA_EVENT_LAYOUT, INT32_MAX, 1, CHECKSUMS(table, name, "layout"), {K(DAMAGE)}, 1 \
    }

#define RECEIPT "'receipt of event ' || r.event_id"
#define RECEIPTS                                                                                   \
    "SELECT r.project, r.uuid, 1, " NO_PROJECT("r", RECEIPT) ", " BAD_UUID(                        \
        "r", RECEIPT) ", " OTHER_EVENT("r",                                                        \
                                       RECEIPT) ", " BAD_ID("r.event_id",                          \
                                                            RECEIPT) " FROM receipts r WHERE "     \
                                                                     "(r.project, r.uuid) > (?1, " \
                                                                     "?2) ORDER BY r.project, "    \
                                                                     "r.uuid LIMIT ?3"

#define RECENT "'recent receipt of event ' || c.event_id"
#define RECENTS                                                                                    \
    "SELECT c.event_id, NOT EXISTS(SELECT 1 FROM receipts r WHERE r.project = c.project"           \
    " AND r.uuid = c.uuid), " NO_PROJECT("c", RECENT) ", " BAD_UUID("c", RECENT) ", " OTHER_EVENT( \
        "c",                                                                                       \
        RECENT) ", " BAD_ID("c.event_id",                                                          \
                            RECENT) ","                                                            \
                                    " CASE WHEN EXISTS(SELECT 1 FROM receipts r WHERE r.project "  \
                                    "= c.project AND"                                              \
                                    " r.uuid = c.uuid AND r.event_id <> c.event_id) THEN " RECENT  \
                                    " || ': an older receipt of the same uuid has another id' END" \
                                    " FROM receipts_recent c WHERE c.event_id > ?1 ORDER BY "      \
                                    "c.event_id LIMIT ?3"

#define READY                                                                          \
    "SELECT d.project, d.id, 0, CASE WHEN NOT EXISTS(SELECT 1 FROM events e WHERE"     \
    " e.id = d.id AND e.project = d.project) THEN 'delivery_ready: project ' ||"       \
    " d.project || ' has no event ' || d.id WHEN EXISTS(SELECT 1 FROM"                 \
    " delivery_quarantine q WHERE q.event_id = d.id) THEN 'delivery_ready: event ' ||" \
    " d.id || ' is quarantined' END FROM delivery_ready d"                             \
    " WHERE (d.project, d.id) > (?1, ?2) ORDER BY d.project, d.id LIMIT ?3"

#define QUARANTINE                                                                 \
    "SELECT q.event_id, 1, CASE WHEN NOT EXISTS(SELECT 1 FROM events e WHERE"      \
    " e.id = q.event_id AND e.project = q.project) THEN 'quarantine: project ' ||" \
    " q.project || ' has no event ' || q.event_id END"                             \
    " FROM delivery_quarantine q WHERE q.event_id > ?1 ORDER BY q.event_id LIMIT ?3"

#define REJECTED                   \
    "SELECT x.id, 1, " NO_PROJECT( \
        "x", "'rejected ' || x.id") " FROM rejected x WHERE x.id > ?1 ORDER BY x.id LIMIT ?3"

#define COOKIELESS                                                                           \
    "SELECT c.project, 0, " NO_PROJECT(                                                      \
        "c", "'cookieless mode'") " FROM cookieless_projects c WHERE project > ?1 ORDER BY " \
                                  "project LIMIT ?3"

#define ENRICHED                        \
    "SELECT c.project, 0, " NO_PROJECT( \
        "c",                            \
        "'enrichment'") " FROM enriched_projects c WHERE project > ?1 ORDER BY project LIMIT ?3"

#define TIME_ZONES                      \
    "SELECT c.project, 0, " NO_PROJECT( \
        "c",                            \
        "'time zone'") " FROM project_time_zones c WHERE project > ?1 ORDER BY project LIMIT ?3"

/* An instance key's session has no project. */
#define CONSOLE_SESSIONS                                                                         \
    "SELECT c.id, 0, " NO_PROJECT("c",                                                           \
                                  "'console session'") " FROM console_sessions c WHERE id > ?1 " \
                                                       "AND project != 0 ORDER BY id LIMIT ?3"

#define EXCLUSIONS                                                                          \
    "SELECT c.project, 0, " NO_PROJECT(                                                     \
        "c", "'exclusions'") ", iif(json_valid(rules), NULL, "                              \
                             "'exclusions of project ' || c.project || ': not JSON') FROM " \
                             "report_exclusions c "                                         \
                             "WHERE project > ?1 ORDER BY project LIMIT ?3"

#define PAGE_GROUPS                                                                           \
    "SELECT c.project, 0, " NO_PROJECT(                                                       \
        "c", "'page groups'") ", iif(json_valid(patterns), NULL, "                            \
                              "'page groups of project ' || c.project || ': not JSON') FROM " \
                              "page_groups c "                                                \
                              "WHERE project > ?1 ORDER BY project LIMIT ?3"

#define SHARDS                                                                                     \
    "SELECT number, 0, iif(number = 1 OR first_event_id >= (SELECT first_event_id FROM shards p"   \
    " WHERE p.number = s.number - 1), NULL, 'shard ' || number || ': it does not follow another')" \
    " FROM shards s WHERE number > ?1 ORDER BY number LIMIT ?3"

#define STATE                                                                                      \
    "SELECT s.project, 0, " NO_PROJECT(                                                            \
        "s", "'delivery state'") " FROM delivery_state s WHERE s.project > ?1 ORDER BY s.project " \
                                 "LIMIT ?3"

#define DESTINATION "'artifact destination of project ' || a.project"
#define HOW_DELIVERED                                                                          \
    "SELECT a.project, 0, " NO_PROJECT(                                                        \
        "a",                                                                                   \
        DESTINATION) ", artifact_settings(a.project,"                                          \
                     " a.sink, a.directory, a.settings, (SELECT p.name FROM projects p WHERE " \
                     "p.id = a.project))"                                                      \
                     " FROM artifact_projects a WHERE a.project > ?1 ORDER BY a.project LIMIT ?3"

#define PROJECTS "SELECT p.id, 1 FROM projects p WHERE p.id > ?1 ORDER BY p.id LIMIT ?3"

#define DELETIONS                                                                               \
    "SELECT d.project, 0, 'deletion of project ' || d.project || CASE"                          \
    " WHEN (d.finished_ms IS NULL) <> (d.project IN (SELECT id FROM projects))"                 \
    " THEN ': its state disagrees with the projects table'"                                     \
    " WHEN EXISTS(SELECT 1 FROM keys k WHERE k.project = d.project) THEN ': it still has keys'" \
    " END FROM project_deletions d WHERE d.project > ?1 ORDER BY d.project LIMIT ?3"

/* Instance keys belong to no project. */
#define KEY_PROJECT                                                            \
    "iif(k.project = 0 AND k.kind IN ('service', 'grant'), NULL, " NO_PROJECT( \
        "k", "'key ' || k.id") ")"
#define KEYS                                                                                       \
    "SELECT k.id, 1, " KEY_PROJECT                                                                 \
    ", CASE WHEN length(k.hash) <> 32 THEN 'key ' || k.id || ': its hash has ' || length(k.hash) " \
    "|| ' bytes' WHEN k.kind = 'grant' THEN iif(k.text LIKE '_% _%', NULL,"                        \
    " 'grant ' || k.id || ': it has no issuer and subject')"                                       \
    " WHEN k.kind NOT IN ('capture', 'segment', 'service') THEN 'key ' || k.id || ': "             \
    "no such kind' WHEN (k.text IS NULL) <> (k.kind = 'service') THEN 'key ' || k.id || ': only "  \
    "public keys are kept in clear' WHEN k.text IS NOT NULL AND sha256(k.text) <> k.hash THEN "    \
    "'key ' || k.id || ': its hash does not match its text' END FROM keys k WHERE k.id > ?1 "      \
    "ORDER BY k.id LIMIT ?3"

#define K(kind) VERIFY_KIND_##kind

static const struct walk walks[] = {
    {"events",
     2,
     INT32_MAX,
     1,
     EVENTS,
     {K(PROJECT), K(IDENTITY), K(RECEIPT), K(NEXT_ID), K(READY)},
     5},
    CHECKSUM_WALKS("events", "event"),
    {"receipts", 1, INT32_MAX, 2, RECEIPTS, {K(PROJECT), K(IDENTITY), K(IDENTITY), K(NEXT_ID)}, 4},
    {"receipts",
     2,
     INT32_MAX,
     1,
     RECENTS,
     {K(PROJECT), K(IDENTITY), K(IDENTITY), K(NEXT_ID), K(IDENTITY)},
     5},
    {"delivery_ready", 2, INT32_MAX, 2, READY, {K(READY)}, 1},
    {"quarantine", 1, INT32_MAX, 1, QUARANTINE, {K(QUARANTINE)}, 1},
    {"rejected", 1, INT32_MAX, 1, REJECTED, {K(PROJECT)}, 1},
    {"delivery_state", 1, INT32_MAX, 1, STATE, {K(PROJECT)}, 1},
    {"delivered_days", 28, INT32_MAX, 1, VERIFY_DELIVERED, {K(PROJECT)}, 1},
    {"cookieless_projects", 11, INT32_MAX, 1, COOKIELESS, {K(PROJECT)}, 1},
    {"enriched_projects", 16, INT32_MAX, 1, ENRICHED, {K(PROJECT)}, 1},
    {"report_exclusions", 23, INT32_MAX, 1, EXCLUSIONS, {K(PROJECT), K(PROJECT)}, 2},
    {"page_groups", 30, INT32_MAX, 1, PAGE_GROUPS, {K(PROJECT), K(PROJECT)}, 2},
    {"project_time_zones", 27, INT32_MAX, 1, TIME_ZONES, {K(PROJECT)}, 1},
    {"console_sessions", 31, INT32_MAX, 1, CONSOLE_SESSIONS, {K(PROJECT)}, 1},
    {"imports", 36, INT32_MAX, 1, VERIFY_IMPORTS, {K(PROJECT)}, 1},
    {"import_ranges", 36, INT32_MAX, 1, VERIFY_IMPORT_RANGES, {K(NEXT_ID)}, 1},
    {"shards", 24, INT32_MAX, 1, SHARDS, {K(NEXT_ID)}, 1},
    {"mutation_audit", 5, INT32_MAX, 1, VERIFY_MUTATION_AUDIT, {K(MUTATION)}, 1},
    {"mutation_outbox", 5, INT32_MAX, 1, VERIFY_MUTATION_OUTBOX, {K(MUTATION)}, 1},
    {"pipelines", 7, INT32_MAX, 1, VERIFY_PIPELINES, {K(PIPELINE)}, 1},
    {"dead_letters", 7, INT32_MAX, 1, VERIFY_DEAD_LETTERS, {K(PIPELINE)}, 1},
    {"events_held",
     7,
     SCHEMA_EVENT_ROWS - 1,
     1,
     VERIFY_EVENTS_HELD("length(text) + length(envelope)"),
     {K(PIPELINE)},
     1},
    {"events_held",
     SCHEMA_EVENT_ROWS,
     INT32_MAX,
     1,
     VERIFY_EVENTS_HELD(EVENT_ROW_BYTES),
     {K(PIPELINE)},
     1},
    CHECKSUM_WALKS("events_held", "held event"),
    {"export_runs", 8, INT32_MAX, 1, VERIFY_EXPORT_RUNS, {K(PIPELINE)}, 1},
    {"deleted_exports", 8, INT32_MAX, 1, VERIFY_DELETED_EXPORTS, {K(PIPELINE)}, 1},
    {"persons", 10, INT32_MAX, 1, VERIFY_PERSONS, {K(PERSON)}, 1},
    {"person_ids", 10, INT32_MAX, 1, VERIFY_PERSON_IDS, {K(PERSON)}, 1},
    {"person_backlog", 13, INT32_MAX, 1, VERIFY_PERSON_BACKLOG, {K(PERSON)}, 1},
    {"person_refusals", 17, INT32_MAX, 1, VERIFY_PERSON_REFUSALS, {K(PERSON)}, 1},
    {"person_origins", 18, INT32_MAX, 2, VERIFY_PERSON_ORIGINS, {K(PERSON)}, 1},
    {"user_erasures", 21, INT32_MAX, 1, VERIFY_USER_ERASURES, {K(ERASURE)}, 1},
    {"user_erasure_ids", 21, INT32_MAX, 1, VERIFY_USER_ERASURE_IDS, {K(ERASURE)}, 1},
    {"erased_id_links", 21, INT32_MAX, 2, VERIFY_ERASED_ID_LINKS, {K(ERASURE)}, 1},
    {"erasure_filler", 21, INT32_MAX, 1, VERIFY_ERASURE_FILLER, {K(ERASURE)}, 1},
    {"suppressions", 22, INT32_MAX, 2, VERIFY_SUPPRESSIONS, {K(ERASURE)}, 1},
    {"projects", 1, INT32_MAX, 1, PROJECTS, {K(PROJECT)}, 0},
    {"keys", 1, INT32_MAX, 1, KEYS, {K(PROJECT), K(KEY)}, 2},
    {"project_deletions", 6, INT32_MAX, 1, DELETIONS, {K(PROJECT)}, 1},
    {"artifact_projects", 4, INT32_MAX, 1, HOW_DELIVERED, {K(PROJECT), K(DESTINATION)}, 2},
};

/* Two recent receipts of one identity; the table has no index that would tell. Sorted in memory:
 * only as long as the table is as small as it is kept. */
#define TWINS_MAX INT64_C(1000000)
#define TWINS                                                                         \
    "SELECT min(event_id), max(event_id) FROM receipts_recent GROUP BY project, uuid" \
    " HAVING count(*) > 1"

/* ---- walking ---- */

static uint64_t *counter_of(struct verify_run *v, const char *what)
{
    struct store_verify_result *r = v->result;
    switch (what[0]) {
    case 'e':
        return &r->events;
    case 'q':
        return &r->quarantined;
    case 'p':
        return &r->projects;
    case 'k':
        return &r->keys;
    default:
        return what[2] == 'j' ? &r->rejected : &r->receipts;
    }
}

static void row(struct verify_run *v, const struct walk *w, sqlite3_stmt *st)
{
    *counter_of(v, w->what) += (uint64_t)sqlite3_column_int64(st, w->keys);
    for (int i = 0; i < w->problems; i++) {
        int column = w->keys + 1 + i;
        if (sqlite3_column_type(st, column) != SQLITE_NULL) {
            const unsigned char *text = sqlite3_column_text(st, column);
            verify_tell(v, w->kinds[i], "%s", text != NULL ? (const char *)text : w->what);
        }
    }
}

/* One slice. *last keeps the last row's key, owned; *rows how many there were. */
static int slice(struct verify_run *v, const struct walk *w, sqlite3_stmt *st,
                 struct sqlite3_value *last[2], int *rows)
{
    int rc;
    *rows = 0;
    for (int i = 0; i < w->keys && last[i] != NULL; i++) {
        if (sqlite3_bind_value(st, i + 1, last[i]) != SQLITE_OK) {
            return verify_failed(v, w->what);
        }
    }
    while ((rc = sqlite3_step(st)) == SQLITE_ROW) {
        row(v, w, st);
        if (++*rows < SLICE_ROWS) {
            continue;
        }
        for (int i = 0; i < w->keys; i++) {
            sqlite3_value_free(last[i]);
            last[i] = sqlite3_value_dup(sqlite3_column_value(st, i));
            if (last[i] == NULL) {
                (void)sqlite3_reset(st);
                return err_set(v->e, ERR_NO_MEMORY, "out of memory for a key of %s", w->what);
            }
        }
    }
    int r = rc == SQLITE_DONE ? 0 : verify_failed(v, w->what);
    if (rc != SQLITE_DONE) {
        *rows = 0; /* where it would go on is not known */
    }
    (void)sqlite3_reset(st);
    return r;
}

static int walk(struct verify_run *v, const struct walk *w)
{
    sqlite3_stmt *st = NULL;
    struct sqlite3_value *last[2] = {NULL, NULL};
    int rows = SLICE_ROWS;
    int rc = sqlite3_prepare_v2(v->db, w->sql, -1, &st, NULL);
    if (rc != SQLITE_OK) {
        return verify_failed(v, w->what);
    }
    (void)sqlite3_bind_int64(st, 1, INT64_MIN);
    if (w->keys == 2) {
        (void)sqlite3_bind_int64(st, 2, INT64_MIN);
    }
    (void)sqlite3_bind_int64(st, 3, SLICE_ROWS);
    if (sqlite3_bind_parameter_count(st) >= 4) {
        (void)sqlite3_bind_int(st, 4, v->derived);
    }
    int r = 0;
    while (r == 0 && rows == SLICE_ROWS) {
        r = slice(v, w, st, last, &rows);
    }
    (void)sqlite3_finalize(st);
    sqlite3_value_free(last[0]);
    sqlite3_value_free(last[1]);
    return r;
}

/* ---- the rest ---- */

int verify_number(struct verify_run *v, const char *sql, int64_t *out)
{
    sqlite3_stmt *st = NULL;
    *out = 0;
    int rc = sqlite3_prepare_v2(v->db, sql, -1, &st, NULL);
    rc = rc == SQLITE_OK ? sqlite3_step(st) : rc;
    if (rc == SQLITE_ROW) {
        *out = sqlite3_column_int64(st, 0);
    }
    int r = rc == SQLITE_ROW || rc == SQLITE_DONE ? 0 : verify_failed(v, sql);
    (void)sqlite3_finalize(st);
    return r;
}

static int check_twins(struct verify_run *v)
{
    sqlite3_stmt *st = NULL;
    int64_t count;
    int r = verify_number(v, "SELECT count(*) FROM receipts_recent", &count);
    if (r != 0) {
        return r;
    }
    if (count > TWINS_MAX) {
        v->result->partial = true;
        return 0;
    }
    verify_limit_begin(v);
    int rc = sqlite3_prepare_v2(v->db, TWINS, -1, &st, NULL);
    while (rc == SQLITE_OK || rc == SQLITE_ROW) {
        rc = sqlite3_step(st);
        if (rc == SQLITE_ROW) {
            verify_tell(
                v, VERIFY_KIND_IDENTITY, "recent receipts of events %lld and %lld: the same uuid",
                (long long)sqlite3_column_int64(st, 0), (long long)sqlite3_column_int64(st, 1));
        }
    }
    r = rc == SQLITE_DONE ? 0 : verify_failed(v, "recent receipts");
    (void)sqlite3_finalize(st);
    verify_limit_end(v);
    return r;
}

static void sql_sha256(sqlite3_context *ctx, int argc, sqlite3_value **argv)
{
    uint8_t hash[SHA256_LEN];
    ensure(argc == 1);
    const void *bytes = sqlite3_value_blob(argv[0]);
    int n = sqlite3_value_bytes(argv[0]);
    sha256_once(slice_of(bytes != NULL ? bytes : "", (size_t)n), hash);
    sqlite3_result_blob(ctx, hash, sizeof hash, SQLITE_TRANSIENT);
}

static struct slice text_of(sqlite3_value *v)
{
    const void *text = sqlite3_value_text(v);
    return slice_of(text != NULL ? text : "", (size_t)sqlite3_value_bytes(v));
}

/* artifact_settings(project, sink, directory, settings, name): NULL, or which rule they break. */
static void sql_settings(sqlite3_context *ctx, int argc, sqlite3_value **argv)
{
    struct artifact_sink to;
    struct err why = {0};
    char told[400];
    ensure(argc == 5);
    int r = settings_read(text_of(argv[1]), text_of(argv[2]), text_of(argv[3]), &to, &why);
    if (r == 0) {
        r = settings_check(&to, text_of(argv[4]), &why);
    }
    if (r == ERR_NO_MEMORY) {
        sqlite3_result_error_nomem(ctx);
    } else if (r < 0) {
        (void)snprintf(told, sizeof told, "artifact destination of project %lld: %s",
                       (long long)sqlite3_value_int64(argv[0]), why.text);
        sqlite3_result_text(ctx, told, -1, SQLITE_TRANSIENT);
    }
}

int verify_rows(struct verify_run *v)
{
    int64_t next = 0;
    const int flags = SQLITE_UTF8 | SQLITE_DETERMINISTIC | SQLITE_DIRECTONLY;
    int rc =
        sqlite3_create_function_v2(v->db, "sha256", 1, flags, NULL, sql_sha256, NULL, NULL, NULL);
    if (rc == SQLITE_OK) {
        rc = sqlite3_create_function_v2(v->db, "artifact_settings", 5, flags, NULL, sql_settings,
                                        NULL, NULL, NULL);
    }
    rc = rc != SQLITE_OK ? rc : event_row_add_functions(v->db);
    if (rc != SQLITE_OK) {
        return store_err(v->e, v->db, "add a function");
    }
    int r = verify_number(v, "SELECT value FROM meta WHERE name = 'next_event_id'", &next);
    v->derived = next != 0;
    for (size_t i = 0; r == 0 && i < sizeof walks / sizeof *walks; i++) {
        if (v->version >= walks[i].since && v->version <= walks[i].until) {
            r = walk(v, &walks[i]);
        }
    }
    return r == 0 ? check_twins(v) : r;
}
