/* delivered: what ClickHouse has confirmed, by project and UTC day of receipt, and what it has lost
 * since. docs/internals/reconciliation.md explains the columns. */
#ifndef STORE_DELIVERED_H
#define STORE_DELIVERED_H

#include "base/sql_file.h"
#include "store/projects/project_deletion.h"
#include "store/queue/queue.h"

#define DELIVERED_DAY_MS INT64_C(86400000)
#define DELIVERED_DAYS   65535 /* the range of ClickHouse's Date */

/* Day 0 has only the range of a project's event IDs from before this migration.
 * The error code -3 is MUTATION_ERROR_LOST. */
#define SCHEMA_DELIVERED                                                                        \
    "CREATE TABLE delivered_days(project INTEGER NOT NULL, day INTEGER NOT NULL,"               \
    " events INTEGER NOT NULL, revisions INTEGER NOT NULL, first_id INTEGER NOT NULL,"          \
    " last_id INTEGER NOT NULL, oldest_day INTEGER NOT NULL, changed INTEGER NOT NULL,"         \
    " suspect INTEGER NOT NULL DEFAULT 0, missing INTEGER NOT NULL DEFAULT 0,"                  \
    " lost_through INTEGER NOT NULL DEFAULT 0, removed INTEGER NOT NULL DEFAULT 0,"             \
    " removed_ms INTEGER NOT NULL DEFAULT 0, removed_through INTEGER NOT NULL DEFAULT 0,"       \
    " accepted_through INTEGER NOT NULL DEFAULT 0, PRIMARY KEY(project, day)) STRICT, WITHOUT " \
    "ROWID;"                                                                                    \
    "CREATE INDEX delivered_lost ON delivered_days(project) WHERE lost_through > 0;"            \
    "CREATE INDEX delivered_suspect ON delivered_days(project) WHERE suspect > 0;"              \
    "CREATE INDEX delivered_removed ON delivered_days(removed_ms) WHERE removed > 0;"           \
    "INSERT INTO delivered_days(project, day, events, revisions, first_id, last_id,"            \
    " oldest_day, changed) SELECT project, 0, 0, 0, 1, value - 1, 0, 0"                         \
    " FROM delivery_state, meta WHERE name = 'next_event_id';"                                  \
    "CREATE TABLE compared_days(day INTEGER PRIMARY KEY, parts INTEGER NOT NULL) STRICT;"       \
    "CREATE INDEX mutation_lost ON mutation_audit(project) WHERE error_code = -3;"              \
    "ALTER TABLE project_deletions ADD COLUMN purged_below INTEGER NOT NULL DEFAULT 0;"         \
    "ALTER TABLE project_deletions ADD COLUMN returned INTEGER NOT NULL DEFAULT 0;"

/* For a deletion from before it, release 0.4.0 could set purged_below above the first events of a
 * later project with the same name. */
#define SCHEMA_DELIVERED_COPIES                                                             \
    "ALTER TABLE delivered_days ADD COLUMN resent INTEGER NOT NULL DEFAULT 0;"              \
    "ALTER TABLE delivered_days ADD COLUMN copies INTEGER NOT NULL DEFAULT 0;"              \
    "UPDATE delivered_days SET resent = 1 WHERE lost_through > 0;"                          \
    "UPDATE project_deletions AS d SET purged_below = 0, returned = 0 WHERE purged_below >" \
    " (SELECT min(first_id) FROM delivered_days JOIN projects p ON p.id = project"          \
    "  WHERE p.name = d.name);"

#define VERIFY_DELIVERED                                                               \
    "SELECT project, 0, 'delivered events of project ' || project || ': ' || CASE"     \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'the project does not exist'" \
    " WHEN min(min(events, missing, day)) < 0 THEN 'a count is damaged' END"           \
    " FROM delivered_days WHERE project > ?1 GROUP BY project ORDER BY project LIMIT ?3"

/* An SQL condition on a row `d` of delivered_days: the project's retention may have deleted it. */
#define DAY_HAS_EXPIRED                                                  \
    "EXISTS(SELECT 1 FROM event_retention r WHERE r.project = d.project" \
    " AND d.day < expired_ms / 86400000 AND min(d.first_id, d.last_id) < below_id)"
/* An SQL condition on a row `a` of mutation_audit: no later mutation has replaced it. */
#define MUTATION_IS_NEWEST                                                         \
    "NOT EXISTS(SELECT 1 FROM mutation_audit n INDEXED BY mutation_heads"          \
    " WHERE n.project = a.project AND n.uuid = a.uuid AND n.revision > a.revision" \
    " AND n.state <> 'cancelled')"

/* An SQL condition: all persons must be sent again, and are not marked for that yet. */
#define PERSONS_ARE_SUSPECT \
    "EXISTS(SELECT 1 FROM meta CROSS JOIN person_ids WHERE name = 'persons_target' AND value = 0)"

/* The losses of the project named ?1, or with '' of all. The columns are enum loss_column. */
#define DELIVERED_LOSSES                                                                        \
    "SELECT p.name, group_concat(detail, '; '), sum(events), sum(corrections), min(first_day)," \
    " max(last_day) FROM (SELECT project, sum(missing) AS events, 0 AS corrections,"            \
    "  min(day) AS first_day, max(day) AS last_day,"                                            \
    "  printf('ClickHouse lacks %d of the events that were received %s', sum(missing),"         \
    "   " DAYS_IN_WORDS ") AS detail FROM delivered_days d INDEXED BY delivered_lost"           \
    "  WHERE lost_through > 0 AND missing > 0 AND NOT " DAY_HAS_EXPIRED " GROUP BY project"     \
    " UNION ALL SELECT project, 0, count(*), NULL, NULL, printf('ClickHouse lacks %d of the"    \
    " corrections from revision %d on; `tallyman mutation list` marks them', count(*),"         \
    "  min(revision)) FROM mutation_audit a INDEXED BY mutation_lost"                           \
    "  WHERE error_code = -3 AND " MUTATION_IS_NEWEST " GROUP BY project) JOIN projects p"      \
    " ON p.id = project WHERE ?1 IN ('', p.name) AND " PROJECT_IS_LIVE("p.id") " GROUP BY p.name"
#define DAYS_IN_WORDS                                                     \
    "iif(count(*) = 1, 'on ', printf('on %d days from %s to ', count(*)," \
    " date(min(day) * 86400, 'unixepoch'))) || date(max(day) * 86400, 'unixepoch')"
#define MISSING_REMEDY                                                                             \
    "Resend or import the events, or insert them from a backup; `tallyman engine recover BACKUP` " \
    "reads one of the embedded engine. Repeat lost corrections. `tallyman engine accept-loss` "    \
    "gives up the rest. With your own ClickHouse, first check that the settings name the right "   \
    "database."
enum loss_column {
    LOSS_PROJECT,
    LOSS_DETAIL,
    LOSS_EVENTS,
    LOSS_CORRECTIONS,
    LOSS_FIRST,
    LOSS_LAST
};

/* For STORE_STATEMENTS. These names are parts of delivered.sql, which delivered_parts expands. */
#define DELIVERED_STATEMENTS(X)          \
    X(DELIVERED_ADD, "{{add to a day}}") \
    X(EVER_LOST, "{{ever lost}}")        \
    X(MAY_BE_LOST, "{{may be lost}}")
extern const struct sql_scope delivered_parts;

#define LOST_DAYS(project) \
    "delivered_days d INDEXED BY delivered_lost WHERE project = " project " AND lost_through > 0"

/* An addition to one row. oldest_day is of the earliest `timestamp`. */
struct delivered_day {
    int64_t day, events, revisions, first_id, last_id, oldest_day;
};

/* ---- on any connection ---- */

/* Describes the first loss of the project, or with "" of any. `out` is "" if there is none. */
#define LOSS_DETAIL_BYTES 300
int delivered_find_loss(struct sqlite3 *db, const char *project, char out[LOSS_DETAIL_BYTES],
                        struct err *e) MUST_CHECK;
/* The same for all projects of a data directory. An older or unreadable database has no loss. */
void delivered_read_loss(const char *data, char out[LOSS_DETAIL_BYTES]);
/* The day that lacks events and whose range has this event ID, or 0. */
int delivered_lost_day(struct sqlite3 *db, int64_t project, int64_t event_id, int64_t *day,
                       struct err *e) MUST_CHECK;

/* ---- inside a store job ---- */

/* Counts an event in *sum, after saving that if it is of another day. */
int delivered_count(struct store *s, int64_t project, struct delivered_day *sum, int64_t event_id,
                    int64_t received_ms, int64_t timestamp_us, struct err *e) MUST_CHECK;
int delivered_save(struct store *s, int64_t project, const struct delivered_day *sum,
                   struct err *e) MUST_CHECK;
/* Returns 1 if ClickHouse has ever lost events of the project, 0, or an error. */
int delivered_ever_lost(struct store *s, int64_t project, struct err *e) MUST_CHECK;
/* Sets *event_id to the ID in the event's receipt if ClickHouse may have lost the event, and it was
 * neither deleted nor erased. Otherwise it is 0. */
int delivered_may_be_lost(struct store *s, struct slice project, const struct queue_event *ev,
                          int64_t *event_id, struct err *e) MUST_CHECK;
/* Removes a lost event's receipt and its share of the loss, so that queue_put accepts it again. The
 * receipt must have been flushed. Does nothing if it has another event ID by now. */
int delivered_forget(struct store *s, const struct queue_event *ev, int64_t event_id,
                     struct err *e) MUST_CHECK;
/* Records that second copies are about to be deleted, so that they will not count as lost. `found`
 * is a JSON object whose array `counted` has the project's name, the day and the id of each. */
int delivered_expect_removal(struct store *s, struct slice found, struct err *e) MUST_CHECK;
int delivered_accept_losses(struct store *s, struct err *e) MUST_CHECK;

#endif
