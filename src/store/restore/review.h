/* review: what a restored database must not assume about a project's destinations.
 *
 * The original server may still use the external ClickHouse and the buckets, and may have given a
 * project's name to another project since the backup. The state is kept in `meta`, because a
 * restore does not migrate the database. */
#ifndef STORE_REVIEW_H
#define STORE_REVIEW_H

#include "store/pipelines/pipelines.h"
#include "store/sql.h"

/* An SQL expression: the time of the latest restore in microseconds, or 0. */
#define RESTORED_US "ifnull((SELECT value FROM meta WHERE name = 'persons_floor'), 0)"
/* An SQL condition: the project came from a backup. Release 20aeac3 recorded only the time. */
#define PROJECT_IS_RESTORED(id)                                                    \
    "coalesce(" id " <= (SELECT value FROM meta WHERE name = 'restored_project')," \
    " (SELECT created_ms FROM projects WHERE projects.id = " id ") * 1000 <= " RESTORED_US ", 0)"
/* An SQL condition on a row of pipelines: it may have sent more than this database records. */
#define PIPELINE_IS_RESTORED \
    "(paused = '" PAUSED_RESTORED "' OR created_ms * 1000 <= " RESTORED_US ")"
/* For rows of pipelines and deleted_exports: restored, and not known to have reached a bucket. */
#define PIPELINE_IS_UNVERIFIED                                              \
    "last_success_ms = 0 AND id NOT IN (SELECT pipeline FROM export_runs) " \
    "AND " PIPELINE_IS_RESTORED
#define EXPORT_IS_UNVERIFIED(id) \
    "EXISTS(SELECT 1 FROM meta WHERE meta.name = 'unverified_' || " id ")"
/* SQL conditions: the operator has made this decision since the latest restore. */
#define REVIEW_HAS(decision, id) \
    "EXISTS(SELECT 1 FROM meta WHERE name = 'review_" decision "_' || " id ")"
#define REVIEW_DELETE    "delete"    /* of a project: delete at every destination */
#define REVIEW_ABANDON   "abandon"   /* of a project: leave its rows in an external ClickHouse */
#define REVIEW_EXPORT    "export"    /* of a deleted pipeline: it was not paused as restored */
#define REVIEW_RETENTION "retention" /* of a project: its event retention may delete */
/* An SQL condition: the project was given the events of another one, which can predate it. */
#define PROJECT_HAS_RECOVERED(id) \
    "EXISTS(SELECT 1 FROM meta WHERE meta.name = 'recovered_' || " id ")"
/* For a row of deleted_exports, or of pipelines that is paused as restored. */
#define EXPORT_NEEDS_REVIEW(project, id)                     \
    "(" PROJECT_IS_RESTORED(project) " AND NOT " REVIEW_HAS( \
        REVIEW_DELETE, project) " AND NOT " REVIEW_HAS(REVIEW_EXPORT, id) ")"

/* For a restore: withdraws all decisions, and records each project's witness. */
int review_begin(struct sqlite3 *db, int64_t schema_version, struct err *e) MUST_CHECK;
/* A witness is the id of the newest event that a project had delivered at the time of the backup.
 * It is 0 if there was none, or once the project's rows are known to be its own. */
int review_witness(struct sqlite3 *db, int64_t project, int64_t *event_id,
                   struct err *e) MUST_CHECK;

/* ---- inside a job ---- */
/* Takes REVIEW_DELETE or REVIEW_ABANDON. Does nothing unless the project is being deleted. */
int review_decide(struct sqlite3 *db, int64_t project, const char *decision,
                  struct err *e) MUST_CHECK;
/* Call before deleting one pipeline, or all of a project. The other id is 0. */
int review_carry_exports(struct sqlite3 *db, int64_t project, int64_t pipeline,
                         struct err *e) MUST_CHECK;
/* Records that ClickHouse holds events of the project for which it has no receipts. */
int review_note_recovered(struct sqlite3 *db, int64_t project, struct err *e) MUST_CHECK;
/* Project 0 stands for all. */
int review_drop_witness(struct sqlite3 *db, int64_t project, struct err *e) MUST_CHECK;
/* Removes everything about a project. */
int review_end(struct sqlite3 *db, int64_t project, struct err *e) MUST_CHECK;

#endif
