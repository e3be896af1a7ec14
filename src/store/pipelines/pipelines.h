/* The table `pipelines`: what all kinds of pipeline have in common.
 *
 * Operations change the configuration and raise `version`. The pipeline's own thread moves
 * `cursor`, so progress is kept even if the configuration changed during a request. The only
 * exception is webhook_skip. */
#ifndef STORE_PIPELINES_H
#define STORE_PIPELINES_H

#include "store/sql.h"

#define PIPELINES_PER_PROJECT_MAX 64
#define PIPELINES_MAX             1024

#define PAUSED_BY_REQUEST      "requested"
#define PAUSED_RESTORED        "restored"
#define PAUSED_GRANT_REVOKED   "grant_revoked"
#define PAUSED_KEY_UNAVAILABLE "key_unavailable"

/* Resuming would send the data to whoever held the key. */
#define GRANT_REVOKED_ADVICE                                                                  \
    "the creator's key or grant was revoked; delete the pipeline unless you still trust its " \
    "destination"

/* Begins the error of a restored pipeline that was not running. The earlier reason follows.
 * It is a stored marker, so its text must never change. */
#define PAUSED_EARLIER "paused before the restore: "
/* An SQL expression on a row of pipelines: that reason, or NULL. */
#define PIPELINE_EARLIER_PAUSE                                                 \
    "iif(paused = '" PAUSED_RESTORED "' AND error GLOB '" PAUSED_EARLIER "*'," \
    " replace(error, '" PAUSED_EARLIER "', ''), NULL)"

/* For a row of `pipelines` with a grant_key. */
#define PIPELINE_GRANT_HOLDS                                          \
    "(SELECT revoked_ms IS NULL FROM keys WHERE keys.id = grant_key)" \
    " AND (source_key = 0 OR source_key IN (SELECT id FROM keys))"

struct pipeline {
    int64_t id, project, version, created_ms;
    int64_t grant_key;  /* the creator's row in `keys`; 0 for the Unix socket */
    int64_t source_key; /* a second grant that provides the source's scope, or 0 */
    int64_t attempts, failing_since_ms, next_attempt_ms, last_success_ms;
    const char *name;  /* the id that the API shows */
    const char *label; /* the API's `name`, or "" */
    const char *project_name, *kind, *source, *creator;
    const char *settings; /* a JSON object without secrets; the API shows its members */
    const char *cursor;   /* the kind defines it */
    const char *paused;   /* the reason, or "" */
    const char *error;    /* the latest failure, or "" */
};

/* The strings live in the arena. ERR_NOT_FOUND. */
int pipeline_load(struct sqlite3 *db, int64_t id, struct arena *arena, struct pipeline *out,
                  struct err *e) MUST_CHECK;
int pipeline_find(struct sqlite3 *db, int64_t project, struct slice name, struct arena *arena,
                  struct pipeline *out, struct err *e) MUST_CHECK;

/* ---- inside a store job ---- */
/* Adds a row from project, name and kind, and sets p->id. pipeline_save must follow.
 * ERR_CONFLICT: there are too many. */
int pipeline_insert(struct sqlite3 *db, struct pipeline *p, struct err *e) MUST_CHECK;
/* Writes an operation's changes to a row loaded in the same job, and ends any backoff. */
int pipeline_save(struct sqlite3 *db, const struct pipeline *p, struct err *e) MUST_CHECK;
/* Writes paused, error and the attempt counters, unless the version has changed. */
int pipeline_save_health(struct sqlite3 *db, const struct pipeline *p, struct err *e) MUST_CHECK;
int pipeline_delete(struct sqlite3 *db, int64_t id, struct err *e) MUST_CHECK;

#define SQL_CSTR(value) SQL_TEXT(slice_cstr(value))

#endif
