/* Each kind of problem is a query whose rows are a subject and a detail. ?1 is a project's name, or
 * empty for all projects. The queries read only unfinished work and small tables. */
#include "api/checks/checks.h"

#include "base/thread.h"
#include "events/parts/guard.h"
#include "files/package/delivery_index.h"
#include "files/package/delivery_reader.h"
#include "files/package/file_deletion.h"
#include "files/package/kept_copies.h"
#include "store/pipelines/pipelines.h"
#include "store/pipelines/unsent.h"
#include "store/projects/project_deletion.h"
#include "store/queue/delivered.h"
#include "store/refusals.h"
#include "store/sql.h"

enum database { QUEUE, FILES, DATABASES };

static const struct problem_kind files_unreadable = {
    .code = "file_index_unreadable",
    .title = "The state of file delivery cannot be read",
    .remedy = "Check the disk and the log. If `delivery.sqlite` is damaged, stop the server and "
              "move it away; it is rebuilt at the next start."};

struct check {
    struct problem_kind kind;
    enum database database;
    unsigned scopes; /* that see it in a project's status */
    const char *sql;
};

#define OF_PROJECTS(table)                                                           \
    " FROM " table " t JOIN projects p ON p.id = t.project WHERE ?1 IN ('', p.name)" \
    " AND " PROJECT_IS_LIVE("p.id")
/* A pipeline's error can quote its receiver, so only its ID and its name are given. */
#define PIPELINE_TITLE "t.kind || ' ' || t.name || iif(t.label = '', '', ' \"' || t.label || '\"')"
/* Of a webhook's errors, only the one that names a status is all the server's own text. */
#define WEBHOOK_CAUSE                                                                \
    "CASE WHEN error GLOB 'the receiver responded with status *' THEN '; ' || error" \
    " WHEN kind = 'webhook' AND attempts > 0 THEN '; no response from the receiver' ELSE '' END"
#define PIPELINES(condition, note)                                                           \
    "SELECT p.name, min(" PIPELINE_TITLE " || " note ") || iif(count(*) > 1,"                \
    " printf(', and %d more', count(*) - 1), '')" OF_PROJECTS("pipelines") " AND " condition \
                                                                           " GROUP BY p.name"
#define FILES_IN(packages, deliveries, more)                                                       \
    "SELECT t.project, printf('%d file%s%s%s', sum(member_count), iif(sum(member_count) = 1, '',"  \
    " 's'), " more ", iif(max(error) = '', '', ': ' || max(error))) FROM (SELECT project,"         \
    " package_id, build_error AS error FROM packages WHERE " packages " UNION ALL SELECT project," \
    " package_id, last_error FROM deliveries WHERE " deliveries ") t CROSS JOIN packages"          \
    " USING (package_id) WHERE ?1 IN ('', t.project) GROUP BY t.project"
/* While a destination fails, most of its files are not even tried. */
#define FILES_UNTRIED                                                                         \
    "(SELECT ', and ' || sum(p.member_count) || ' more waiting' FROM deliveries d CROSS JOIN" \
    " packages p USING (package_id) WHERE d.state = 'pending' AND d.project = t.project)"
/* The remedy depends on the error that the detail quotes. */
#define FILES_FAILING(error_is)                                                        \
    FILES_IN("state = 'building' AND build_error <> ''",                               \
             "state IN ('retry_wait', 'sending') AND last_error <> ''", FILES_UNTRIED) \
    " HAVING max(error) " error_is " '% space %'"

// clang-format off
static const struct check checks[] = {
    {{"engine_events_lost", "Delivered events are missing or damaged", MISSING_REMEDY, true},
     QUEUE,
     SCOPES_ALL,
     DELIVERED_LOSSES},
    {{"events_removed", "A mutation, a TTL or a dropped partition has removed events",
      "If that was not intended, insert them from a backup. This warning ends after a day.", false},
     QUEUE,
     SCOPES_ALL,
     "SELECT p.name, printf('%d of the events that were received %s', sum(removed), " DAYS_IN_WORDS
     ")" OF_PROJECTS("delivered_days") " AND removed > 0 AND removed_ms > (unixepoch() - 86400) * "
                                       "1000 GROUP BY +p.name"},
    {{"events_quarantined", "Events are in quarantine",
      "`tallyman quarantine list PROJECT` shows why. Fix the cause and run `tallyman quarantine "
      "retry PROJECT --all`, or correct or delete them.",
      false},
     QUEUE,
     SCOPES_ALL,
     "SELECT p.name, printf('%d event%s', quarantined, iif(quarantined = 1, '', 's'))" OF_PROJECTS(
         "project_counters") " AND quarantined > 0"},
    {{"size_limit_near", "A project is close to its size limit, where events are refused",
      "Raise it with `tallyman limit set ID --stored-size SIZE`. " REMEDY_DELETE_EVENTS
      " After an erasure, set the size again to measure it.",
      false},
     QUEUE,
     SCOPES_ALL,
     "SELECT p.name, printf('%,d of %,d bytes', stored_bytes, stored_bytes_max)" OF_PROJECTS(
         "project_limits") " AND stored_bytes_max BETWEEN 1 AND 1.25 * stored_bytes"},
    {{"person_rebuild_unfinished", "A rebuild of persons has not finished",
      "Unless it is still running, run `tallyman person rebuild PROJECT` again. It continues where "
      "it stopped.",
      false},
     QUEUE,
     SCOPES_ALL,
     "SELECT p.name, 'profiles and identities are incomplete until it has'" OF_PROJECTS(
         "person_rebuilds")},
    {{"deletion_failing", "A project's deletion is held up",
      "Fix the cause given here. The deletion then continues by itself.", false},
     QUEUE,
     0,
     "SELECT name, error FROM project_deletions WHERE ?1 = '' AND finished_ms IS NULL"
     " AND error <> '' AND instr(error, '" DELETION_HELD "') <> 1"},
    {{"pipeline_failing", "A webhook or export cannot deliver",
      "`tallyman pipeline show PROJECT ID` has the error. Fix its cause; delivery is "
      "retried.",
      false},
     QUEUE,
     SCOPES_PIPELINE_STATUS,
     PIPELINES("paused = '' AND error <> ''",
               "printf(' (failed attempts: %d%s)', attempts, " WEBHOOK_CAUSE ")")},
    {{"pipeline_halted", "A webhook or export has paused itself",
      "`tallyman pipeline show PROJECT ID` has the cause. If it is `grant_revoked`, run `tallyman "
      "pipeline delete PROJECT ID` unless you still trust the destination: resuming sends it "
      "everything since the revocation. Fix any other cause, then run `tallyman pipeline resume "
      "PROJECT ID`. After a restore, add `--reviewed`, and for an export `--adopt`.",
      false},
     QUEUE,
     SCOPES_PIPELINE_STATUS,
     PIPELINES("ifnull(" PIPELINE_EARLIER_PAUSE ", paused) NOT IN ('', '" PAUSED_BY_REQUEST "')",
               "printf(' (%s%s)', paused, ', and before that ' || " PIPELINE_EARLIER_PAUSE ")")},
    {{"dead_letters", "A webhook has items that its receiver refused",
      "See `tallyman dead-letters list PROJECT ID`. Fix the receiver and retry them, or discard "
      "them.",
      false},
     QUEUE,
     SCOPES_PIPELINE_STATUS,
     PIPELINES("EXISTS(SELECT 1 FROM dead_letters WHERE pipeline = t.id)", "''")},
    {{"event_retention_held", "An event retention is waiting for an export",
      "Let the export finish; `tallyman pipeline show PROJECT ID` says what delays it. Or run "
      "`tallyman pipeline delete PROJECT ID`, and the events are deleted without being exported.",
      false},
     QUEUE,
     SCOPES_PIPELINE_STATUS,
     "SELECT p.name, group_concat(printf('export %s has yet to write the events from %s on',"
     " t.name, date(" EXPORT_FIRST_DAY " * 86400, 'unixepoch')), '; ')"
     OF_PROJECTS("(SELECT * FROM event_retention CROSS JOIN pipelines USING (project))")
     " AND t.kind = 's3' AND days > 0 AND " EXPORT_FIRST_DAY " < unixepoch() / 86400 - days"
     " GROUP BY p.name"},
    {{"event_retention_held", "A webhook's backlog keeps events that have expired",
      "If you still trust its destination, resume or repair the webhook, which then sends them. Or "
      "run `tallyman pipeline delete PROJECT ID`, and they are deleted without being sent.",
      false},
     QUEUE,
     SCOPES_PIPELINE_STATUS,
     "SELECT p.name, group_concat(printf('webhook %s has yet to send expired events', t.name),"
     " '; ')"
     OF_PROJECTS("(SELECT * FROM event_retention CROSS JOIN pipelines USING (project))")
     " AND " WEBHOOK_HOLDS_EXPIRED " GROUP BY p.name"},
    {{"webhook_events_expired", "Events expired before a webhook could send or replay them",
      "If the receiver needs them, lengthen the retention, recover them from a backup and replay "
      "them. This warning ends a day after the webhook has passed them.",
      false},
     QUEUE,
     SCOPES_PIPELINE_STATUS,
     "SELECT p.name, group_concat(detail, '; ')"
     OF_PROJECTS("(SELECT project, printf('webhook %s may miss events that were received %s',"
                 " name, " DAYS_IN_WORDS ") AS detail FROM (" EXPIRED_WEBHOOK_DAYS ")"
                 " JOIN pipelines ON id = pipeline GROUP BY id)")
     " GROUP BY p.name"},
    {{"files_parked", "Files are parked, and are not retried",
      "Fix the cause that `tallyman park list` shows for each, then run `tallyman park retry "
      "--all`.",
      false},
     FILES,
     SCOPES_FILE_STATUS,
     FILES_IN("state = 'blocked'", "state = 'parked'", "''")},
    {{"files_failing", "Files cannot be delivered",
      "Fix the cause given here; delivery is retried. `tallyman deliveries` lists the files.",
      false},
     FILES,
     SCOPES_FILE_STATUS,
     FILES_FAILING("NOT LIKE")},
    {{"files_failing", "Files cannot be delivered",
      "Fix the cause given here; delivery is retried. `tallyman deliveries` lists the files. "
      "If the data disk lacks space, free the amount named plus `disk.file_reserve_bytes` for the "
      "other waiting files, or run `tallyman project set PROJECT "
      "--packager identity --directory DIR` with a directory on another disk (omit `--directory` "
      "if the destination is elsewhere already). Then run `tallyman park retry --all --waiting`.",
      false},
     FILES,
     SCOPES_FILE_STATUS,
     FILES_FAILING("LIKE")},
    {{"files_late", "Sent files are not visible at the destination",
      "Check whether the destination is still processing them. `tallyman deliveries --state sent` "
      "lists the files.",
      false},
     FILES,
     SCOPES_FILE_STATUS,
     FILES_IN("0", "state = 'sent' AND late <> 0", "''")},
    {{"files_held", "File delivery is on hold",
      "Fix the cause given here. Delivery is retried when the hold ends.", false},
     FILES,
     SCOPES_FILE_STATUS,
     "SELECT iif(scope = 'project', key, '') AS project, min(text) FROM holds"
     " WHERE ?1 IN ('', project) AND until_ms > 1000 * unixepoch() AND NOT EXISTS(SELECT 1"
     " FROM deliveries WHERE state IN ('retry_wait', 'sending') AND last_error = text)"
     " GROUP BY project UNION ALL SELECT '', 'all ' || n || ' holds are in use, so other failing'"
     " || ' destinations are attempted once for each file; see tallyman deliveries'"
     " FROM (SELECT count(*) AS n FROM holds WHERE until_ms > 1000 * unixepoch())"
     " WHERE ?1 = '' AND n >= 64"},
};
// clang-format on
_Static_assert(DELIVERY_HOLDS_MAX == 64, "the query of files_held has this limit");
#define CHECKS (sizeof checks / sizeof *checks)

/* Problems that other modules raise with a project as their subject. */
static const struct {
    const char *code_prefix;
    unsigned scopes;
} raised_elsewhere[] = {{"project_", SCOPES_ALL},
                        {"capture_refused", SCOPES_ALL},
                        {"event_refused", SCOPES_ALL},
                        {"event_retention_held", SCOPES_ALL},
                        {"rejected_list_full", SCOPES_ALL},
                        {"file_", SCOPES_FILE_STATUS},
                        {"uploads_no_space", SCOPES_FILE_STATUS}};

struct visit {
    const struct problem_kind *kind;
    checks_problem_fn *fn;
    void *ctx;
    unsigned scopes;
};

static int visit_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct visit *v = ctx;
    struct problem p = {.kind = v->kind};

    (void)e;
    delivery_reader_take(p.subject, sizeof p.subject, db_column(row, 0));
    delivery_reader_take(p.detail, sizeof p.detail, db_column(row, 1));
    v->fn(v->ctx, &p);
    return 0;
}

/* A NULL database has no problems. */
static int run_check(const struct check *c, struct sqlite3 *db, const char *project,
                     checks_problem_fn *fn, void *ctx, struct err *e)
{
    return db == NULL ? 0
                      : sql_each(db, c->sql, SQL_ARGS(SQL_TEXT(slice_cstr(project))), visit_row,
                                 &(struct visit){.kind = &c->kind, .fn = fn, .ctx = ctx}, e);
}

/* *db is NULL until the delivery process has created or upgraded its database. */
static int open_files(const char *data, struct sqlite3 **db, struct err *e)
{
    int64_t version = 0;

    return delivery_reader_begin(data, db, &version, e);
}

static void raise_found(void *ctx, const struct problem *p)
{
    (void)ctx;
    problem_raise(p->kind, p->subject, "%s", p->detail);
}

void checks_stored(const char *data)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    struct store_reader *reader = NULL;
    struct sqlite3 *db[DATABASES] = {0};
    bool readable[DATABASES];
    struct err e = {0};

    mutex_lock(&lock);
    readable[QUEUE] = store_reader_open(data, &reader, &e) == 0;
    db[QUEUE] = readable[QUEUE] ? store_reader_db(reader) : NULL;
    readable[FILES] = open_files(data, &db[FILES], &e) == 0;
    if (readable[FILES]) {
        problem_clear(&files_unreadable, NULL);
    } else if (e.code != ERR_STORE_BUSY) {
        problem_raise(&files_unreadable, "", "%s", e.text);
    }
    uint64_t sweep = problem_sweep_begin();
    for (const struct check *c = checks; c < checks + CHECKS; c++) {
        /* The guard lists a lost part, and its events are no second problem. */
        bool listed = guard_has_lost_events() && strcmp(c->kind.code, "engine_events_lost") == 0;

        if (listed || (readable[c->database] &&
                       run_check(c, db[c->database], "", raise_found, NULL, &e) == 0)) {
            problem_sweep_end(sweep, &c->kind);
        }
    }
    sqlite3_close(db[FILES]);
    store_reader_close(reader);
    file_deletion_report(data);
    mutex_unlock(&lock);
    kept_copies_report(data);
}

static void visit_raised(void *ctx, const struct problem *p)
{
    const struct visit *v = ctx;

    /* A stored check can have the same code, and has been listed according to its own scopes. */
    for (const struct check *c = checks; c < checks + CHECKS; c++) {
        if (p->kind == &c->kind) {
            return;
        }
    }
    for (size_t i = 0; i < sizeof raised_elsewhere / sizeof *raised_elsewhere; i++) {
        if ((raised_elsewhere[i].scopes & v->scopes) != 0 &&
            slice_starts(slice_cstr(p->kind->code), slice_cstr(raised_elsewhere[i].code_prefix))) {
            v->fn(v->ctx, p);
        }
    }
}

/* A full disk is no project's own problem, but explains why its events do not arrive. */
static void visit_full_disk(void *ctx, const struct problem *p)
{
    const struct visit *v = ctx;

    if (strcmp(p->kind->code, "disk_full") == 0) {
        v->fn(v->ctx, p);
    }
}

int checks_project(const char *data, struct sqlite3 *db, const char *project, unsigned scopes,
                   checks_problem_fn *fn, void *ctx, struct err *e)
{
    struct sqlite3 *databases[DATABASES] = {[QUEUE] = db};
    int r = 0;

    problem_each("", visit_full_disk, &(struct visit){.fn = fn, .ctx = ctx});
    /* The status of events must not depend on the files' index, which has its own problem. */
    if ((scopes & SCOPES_FILE_STATUS) != 0) {
        (void)open_files(data, &databases[FILES], &(struct err){0});
    }
    for (const struct check *c = checks; r == 0 && c < checks + CHECKS; c++) {
        if ((c->scopes & scopes) != 0) {
            r = run_check(c, databases[c->database], project, fn, ctx, e);
            r = c->database == FILES ? 0 : r;
        }
    }
    sqlite3_close(databases[FILES]);
    problem_each(project, visit_raised, &(struct visit){.fn = fn, .ctx = ctx, .scopes = scopes});
    return r;
}
