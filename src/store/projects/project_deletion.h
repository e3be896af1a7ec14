/* project_deletion: the SQLite side of deleting a project.
 *
 * A row in project_deletions hides the project. Its row in `projects` stays until the clean-up has
 * finished, which reserves its name. Background work must therefore select projects with
 * PROJECT_IS_LIVE, or call control_check_project in its commit. Internal ids are never reused. */
#ifndef STORE_PROJECT_DELETION_H
#define STORE_PROJECT_DELETION_H

#include "store/projects/control.h"

#define PROJECT_IS_LIVE(id) id " NOT IN (SELECT project FROM project_deletions)"
#define DELETION_FIRST_STEP "uploads"
#define DELETION_DISCARD    "discard" /* a decision for review_decide */
/* Starts the error of a step that waits for the operator. */
/* It is a stored marker, so its text must never change. */
#define DELETION_HELD "needs review: "

struct project_deletion {
    int64_t project; /* 0: there is none */
    char name[PROJECT_NAME_MAX + 1];
    char step[32];   /* the first one that has not finished */
    char error[200]; /* why that step last failed, or "" */
    bool finished, has_files, has_delivered;
    bool restored, reviewed, abandons_events; /* review.h */
    bool discards_files; /* it deletes local copies without a check; decided as in review.h */
    /* It deletes the files accepted after this Unix time, which its first step sets.
     * -1: none, because it has finished or a release before 0.12.0 began it. */
    int64_t files_after;
    int64_t receipts_below;        /* for receipts_flush */
    int64_t marks_cleared_through; /* a version in identity_dirty; reload after a failed job */
};

/* The latest deletion of a name, and the first unfinished one after a project id. */
int project_deletion_find(struct sqlite3 *db, struct slice name, struct project_deletion *out,
                          struct err *e) MUST_CHECK;
int project_deletion_next(struct sqlite3 *db, int64_t after, struct project_deletion *out,
                          struct err *e) MUST_CHECK;
static inline bool project_deletion_is_held(const char *error)
{
    return slice_starts(slice_cstr(error), SLICE(DELETION_HELD));
}
/* Whether a deletion takes care of this table. */
bool project_deletion_covers(const char *table);

/* ---- inside a job ---- */
/* Hides the project and removes its keys. Does nothing if it is already hidden. */
int project_deletion_begin(struct store *s, int64_t project, struct err *e) MUST_CHECK;
/* Stores step, error and files_after. */
int project_deletion_save(struct store *s, struct project_deletion *d, struct err *e) MUST_CHECK;
/* These remove one slice, and return STORE_AGAIN until nothing is left. The first removes what
 * waits for delivery. The second removes everything else but the files' settings. */
int project_deletion_clear_queue(struct store *s, struct project_deletion *d,
                                 struct err *e) MUST_CHECK;
int project_deletion_clear_tables(struct store *s, struct project_deletion *d,
                                  struct err *e) MUST_CHECK;
/* Removes those settings too, and frees the project's name. */
int project_deletion_finish(struct store *s, struct project_deletion *d, struct err *e) MUST_CHECK;

#endif
