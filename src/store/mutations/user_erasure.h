/* user_erasure: the stored job that erases one user (docs/guides/erase-a-user.md).
 *
 * user_erasure_ids holds the ids to search for, until ClickHouse has the tombstones. A root is an
 * id whose whole person is erased. erased_id_links leads from the hash of an id that was erased
 * alone to the person that it left. A finished erasure keeps its subject, the hash of the requested
 * id, only if it deleted events. Functions that take a store run inside a store job. */
#ifndef STORE_USER_ERASURE_H
#define STORE_USER_ERASURE_H

#include "store/mutations/erase.h"
#include "store/persons/persons.h"
#include "store/projects/control.h"

#define USER_ERASURES_OPEN_MAX 1000 /* of a project, that are not hidden yet */
#define ERASURE_REASON_MAX     1000

#define SCHEMA_USER_ERASURES                                                                     \
    "CREATE TABLE user_erasures(id INTEGER PRIMARY KEY AUTOINCREMENT, project INTEGER NOT NULL," \
    " subject BLOB NOT NULL, whole INTEGER NOT NULL, physical INTEGER NOT NULL,"                 \
    " actor TEXT NOT NULL, reason TEXT NOT NULL, requested_ms INTEGER NOT NULL,"                 \
    " finished_ms INTEGER NOT NULL DEFAULT 0, version INTEGER NOT NULL DEFAULT 0,"               \
    " step INTEGER NOT NULL DEFAULT 0, after INTEGER NOT NULL DEFAULT 0,"                        \
    " after_uuid BLOB NOT NULL DEFAULT (zeroblob(16)), revision INTEGER NOT NULL DEFAULT 0,"     \
    " blocked INTEGER NOT NULL DEFAULT 0, waiting TEXT NOT NULL DEFAULT '',"                     \
    " ids INTEGER NOT NULL DEFAULT 0, other_ids INTEGER NOT NULL DEFAULT 0,"                     \
    " rejected INTEGER NOT NULL DEFAULT 0, queued INTEGER NOT NULL DEFAULT 0,"                   \
    " delivered INTEGER NOT NULL DEFAULT 0, held INTEGER NOT NULL DEFAULT 0,"                    \
    " profiles INTEGER NOT NULL DEFAULT 0, refusals INTEGER NOT NULL DEFAULT 0,"                 \
    " reassigned INTEGER NOT NULL DEFAULT 0, places TEXT NOT NULL DEFAULT '[]') STRICT;"         \
    "CREATE INDEX user_erasures_project ON user_erasures(project, id);"                          \
    "CREATE INDEX user_erasures_open ON user_erasures(id) WHERE finished_ms = 0;"                \
    "CREATE TABLE user_erasure_ids(id INTEGER PRIMARY KEY, project INTEGER NOT NULL,"            \
    " erasure INTEGER NOT NULL, hash BLOB NOT NULL, distinct_id TEXT NOT NULL,"                  \
    " root INTEGER NOT NULL, search INTEGER NOT NULL, UNIQUE(erasure, hash)) STRICT;"            \
    "CREATE TABLE erased_id_links(project INTEGER NOT NULL, hash BLOB NOT NULL,"                 \
    " person INTEGER NOT NULL, PRIMARY KEY(project, hash, person)) STRICT, WITHOUT ROWID;"       \
    "CREATE TABLE erasure_filler(id INTEGER PRIMARY KEY, project INTEGER NOT NULL,"              \
    " zeros BLOB NOT NULL) STRICT;"

/* The values are stored. jobs/user_erasures.c runs the steps that hide the user, and
 * jobs/erasure_passes.c the others. */
enum erasure_step {
    /* These four search, and repeat for each group of ids. Events only move towards ClickHouse, so
     * searching it last misses none. The person is deleted after the last group. */
    ERASURE_REJECTED,  /* removes the user's entries from the list of rejected events */
    ERASURE_QUEUED,    /* deletes events in SQLite, including those held for webhooks */
    ERASURE_CORRECTED, /* deletes events whose pending correction names the user */
    ERASURE_DELIVERED, /* deletes the events that ClickHouse has */

    /* Waits until ClickHouse has those deletions and the person's. The data is then hidden. */
    ERASURE_TOMBSTONES,

    /* Only a physical erasure goes on to remove the bytes. */
    ERASURE_ROWS,       /* has ClickHouse rewrite its parts without the hidden rows */
    ERASURE_PARTS,      /* waits until the embedded engine's replaced parts are gone */
    ERASURE_FREE_PAGES, /* overwrites SQLite's free pages, by filling them with zeros */
    ERASURE_DATABASE,   /* frees those pages again, and empties the write-ahead log */

    ERASURE_DONE,

    /* Precedes ERASURE_DONE on an external ClickHouse: waits until its replaced parts are gone. */
    ERASURE_LIFETIME
};

/* For statements. */
#define STEP_ROWS     "5"
#define STEP_LIFETIME "10"
_Static_assert(ERASURE_ROWS == 5 && ERASURE_LIFETIME == 10, "statements have these numbers");

/* A range, which includes both. */
struct erasure_steps {
    enum erasure_step first, last;
};

/* In the order of the columns. */
enum erasure_count {
    ERASED_IDS,
    ERASED_OTHER_IDS, /* these stay */
    ERASED_REJECTED,
    ERASED_QUEUED,
    ERASED_DELIVERED,
    ERASED_HELD,
    ERASED_PROFILES,
    ERASED_REFUSALS,
    ERASED_REASSIGNED, /* these stay */
    ERASED_COUNTS
};

struct user_erasure {
    int64_t id, project, requested_ms, finished_ms;
    int64_t version;        /* rises when the request is repeated */
    int64_t revision;       /* it waits for the project's deletions up to this one */
    int64_t after;          /* the position of the search in SQLite */
    struct uuid after_uuid; /* the position in ClickHouse */
    /* From ERASURE_FREE_PAGES on: when an external ClickHouse had replaced the parts, or 0. */
    int64_t replaced_s;
    int64_t count[ERASED_COUNTS];
    enum erasure_step step;
    bool whole, physical;
    /* A restore added it, with a subject of zeros. Its ids are hashes in hex, it covers only what
     * came before their first erasure, and the restore has changed the persons. */
    bool carried;
    bool blocked; /* it does not continue without an operator */
    char project_name[PROJECT_NAME_MAX + 1];
    char waiting[200]; /* for what, or "" */
    char actor[400], reason[ERASURE_REASON_MAX + 1];
};

/* ---- on any connection ---- */

/* Calls fn for the project's erasures from id `first` on, until it returns non-zero. `places` is
 * the report, a JSON array. */
typedef int user_erasure_fn(void *ctx, const struct user_erasure *x, struct slice places,
                            struct err *e);
int user_erasure_each(struct sqlite3 *db, int64_t project, int64_t first, user_erasure_fn *fn,
                      void *ctx, struct err *e) MUST_CHECK;
int user_erasure_read(struct sqlite3 *db, int64_t project, int64_t id, struct user_erasure *out,
                      struct err *e) MUST_CHECK;
/* The next unfinished erasure of a live project at these steps. out->id is 0 if there is none. */
int user_erasure_next(struct sqlite3 *db, struct erasure_steps steps, int64_t after,
                      struct user_erasure *out, struct err *e) MUST_CHECK;
/* Copies the ids that are being searched for. */
int user_erasure_group(struct sqlite3 *db, const struct user_erasure *x, struct arena *arena,
                       struct erase_ids *out, struct err *e) MUST_CHECK;

/* Sets found[i] if an erasure that was requested for the id with hashes[i] has deleted events. */
int user_erasure_mark_found(struct sqlite3 *db, int64_t project, const struct uuid *hashes,
                            size_t count, bool *found, struct err *e) MUST_CHECK;

struct erasure_backlog {
    int64_t deletions, rejected; /* the first includes the second */
    int64_t persons;             /* 1 if a row of the user's person is still to be sent */
};
int user_erasure_backlog(struct sqlite3 *db, const struct user_erasure *x,
                         struct erasure_backlog *out, struct err *e) MUST_CHECK;

/* ---- inside a store job ---- */

/* Stores the request in x, or starts an unfinished one with the same subject again, and sets x->id.
 * `person` is NULL or the hash of one more root. ERR_OVERLOADED: too many are not hidden. */
int user_erasure_request(struct store *s, struct user_erasure *x, const struct erase_ids *ids,
                         const struct uuid *person, struct err *e) MUST_CHECK;
/* ERR_GONE if the request was repeated, or its project deleted, since x was read. */
int user_erasure_save(struct store *s, const struct user_erasure *x, struct err *e) MUST_CHECK;
/* Ends the search for a group. Begins the next one, or deletes the person. Save x afterwards. */
int user_erasure_end_group(struct store *s, struct user_erasure *x, struct err *e) MUST_CHECK;
int user_erasure_forget_ids(struct store *s, const struct user_erasure *x,
                            struct err *e) MUST_CHECK;
int user_erasure_finish(struct store *s, struct user_erasure *x, struct slice places,
                        struct err *e) MUST_CHECK;

/* The person of an id, or else the one that it left. out->row is 0 if there is none. */
int user_erasure_find_person(struct store *s, int64_t project, const struct uuid *hash,
                             struct person *out, struct err *e) MUST_CHECK;
/* Erases one id and its person's profile. The other ids stay together, and the hash still leads to
 * them. Returns 1 if the id had a person, 0, or an error. */
int user_erasure_remove_id(struct store *s, int64_t project, const struct uuid *hash,
                           struct err *e) MUST_CHECK;

#endif
