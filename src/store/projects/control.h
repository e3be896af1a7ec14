/* control: projects, their keys, and where their artifacts go, in tallyman.sqlite and, for the
 * loop, in memory.
 *
 * The memory copy (struct control) belongs to the loop thread; it is loaded at open and changed
 * only after the commit of the job that changed the tables (control_*_committed are called by the
 * job's `done`). A key is found by the SHA-256 of its text, so lookups leak no timing about
 * tokens. Public keys (capture, segment) are also kept in clear, because `project show` prints
 * them; service keys only as their hash.
 *
 * Names: a project id is [a-z0-9][a-z0-9_-]{0,62}; a key's name (for segment keys: the source)
 * [A-Za-z0-9_.-]{1,64}; titles at most 200 bytes of UTF-8 without control characters; what may be
 * said of artifacts: artifact/settings.h. */
#ifndef STORE_CONTROL_H
#define STORE_CONTROL_H

#include "base/slice.h"
#include "store/store.h"

/* X(symbol, text): what a service key may do (spec/capture-delivery.md, decisions). */
#define SCOPES(X)                             \
    X(EVENTS_WRITE, "events:write")           \
    X(EVENTS_READ, "events:read")             \
    X(EVENTS_EDIT, "events:edit")             \
    X(QUERY_READ, "query:read")               \
    X(REPORTS_READ, "reports:read")           \
    X(ARTIFACTS_READ, "artifacts:read")       \
    X(ARTIFACTS_WRITE, "artifacts:write")     \
    X(ARTIFACTS_RELEASE, "artifacts:release") \
    X(ARTIFACTS_DELETE, "artifacts:delete")   \
    X(PROJECTS_ADMIN, "projects:admin")       \
    X(PROJECT_MANAGE, "project:manage")       \
    X(REPORTS_WRITE, "reports:write")         \
    X(DELIVERIES_READ, "deliveries:read")     \
    X(HISTORY_READ, "history:read")           \
    X(HISTORY_WRITE, "history:write")         \
    X(HISTORY_ERASE, "history:erase")         \
    X(METRICS_READ, "metrics:read")           \
    X(INSTANCE_ADMIN, "instance:admin")

enum scope_index {
#define X(sym, text) SCOPE_INDEX_##sym,
    SCOPES(X)
#undef X
        SCOPE_COUNT
};
enum scope {
#define X(sym, text) SCOPE_##sym = 1 << SCOPE_INDEX_##sym,
    SCOPES(X)
#undef X
};
#define SCOPES_ALL ((1u << SCOPE_COUNT) - 1)
/* A key with only reports:read may be public, so it must not open what any other key does. */
#define SCOPES_BUT_REPORTS (SCOPES_ALL & ~(unsigned)SCOPE_REPORTS_READ)
/* The scopes that a key's sources limit. */
#define SCOPES_HISTORY (SCOPE_HISTORY_READ | SCOPE_HISTORY_WRITE | SCOPE_HISTORY_ERASE)
/* The only scopes that reach beyond one project. */
#define SCOPES_INSTANCE  (SCOPE_INSTANCE_ADMIN | SCOPES_HISTORY | SCOPE_METRICS_READ)
#define SCOPES_TEXT_SIZE 320
/* Joins the names of the scopes in out, and returns out. */
const char *scopes_text(unsigned scopes, const char *separator, char out[SCOPES_TEXT_SIZE]);
const char *scope_name(enum scope_index i);
/* 0, or ERR_INVALID_KEY for an unknown name. */
int scope_parse(struct slice text, unsigned *scopes, struct err *e) MUST_CHECK;

enum key_kind { KEY_CAPTURE, KEY_SEGMENT, KEY_SERVICE, KEY_GRANT /* see grants.h */ };
const char *key_kind_name(enum key_kind k); /* "capture", "segment", "service", "grant" */
bool control_is_key_name(struct slice name);

#define PROJECT_NONE      0 /* the project of an instance key */
#define PROJECT_NAME_MAX  63
#define PROJECT_ZONE_MAX  64
#define PROJECT_TITLE_MAX 200
#define KEY_NAME_MAX      64
#define KEY_TEXT_MAX      64 /* "tmc_" or "tms_" and 40 random characters, ASCII */

#define ARTIFACT_SINK_DIRECTORY "directory"
#define ARTIFACT_DIRECTORY_MAX  4000

/* Where and how the artifacts of a project are delivered; artifact/settings.h reads it. */
struct artifact_destination {
    struct slice sink;      /* empty: the project takes no artifacts */
    struct slice directory; /* empty: the sink has none */
    struct slice settings;  /* canonical JSON; empty: all at their defaults, as "{}" */
    bool checksum_optional; /* as settings say; filled by control */
    bool key_optional;      /* likewise; false if the settings cannot be read */
    bool upgrade_closed;    /* likewise */
    bool withhold_receipt;  /* likewise; receipt_after is "verified" */
};

struct project {
    int64_t id;
    char name[PROJECT_NAME_MAX + 1]; /* the id that people and the API use */
    char title[PROJECT_TITLE_MAX + 1];
    int64_t created_ms;
    struct artifact_destination artifacts;
    bool cookieless, cookieless_visitor_day;
    bool enrich;
    char time_zone[PROJECT_ZONE_MAX + 1]; /* empty if none was set */
    char *exclude;                        /* as in exclusions.h, or NULL */
    const char *page_groups;              /* a JSON array that passes page_groups_check, or NULL */
};
struct key {
    int64_t id;
    int64_t project;
    enum key_kind kind;
    char name[KEY_NAME_MAX + 1];
    char text[KEY_TEXT_MAX + 1]; /* public kinds only; else "" */
    unsigned scopes;             /* service keys */
    char *sources;               /* of the history, separated by spaces; NULL for all */
    int64_t created_ms;
    int64_t revoked_ms; /* 0: valid */
};

struct control;
/* Part of the open store; valid as long as it. */
struct control *store_control(struct store *s);

/* Another thread may use the lookups below, and their results, while it holds this lock. */
void control_lock(struct control *c);
void control_unlock(struct control *c);

/* ---- loop thread, memory only ---- */
/* NULL: no such project (or key). Pointers are valid until the next turn. */
const struct project *control_project(const struct control *c, struct slice name);
const struct project *control_project_by_id(const struct control *c, int64_t id);
/* There is such a project and it has a destination for artifacts. */
bool control_takes_artifacts(const struct control *c, int64_t project);
/* An upload to it must declare its checksum: true unless the project says otherwise. */
bool control_requires_checksum(const struct control *c, int64_t project);
/* A valid (not revoked) key of any kind by its full text; *p (may be NULL) its project. */
const struct key *control_key(const struct control *c, struct slice text, const struct project **p);
/* Iterates the grants with a grant_identity, which control_key never finds. *cursor starts at 0. */
bool control_next_grant(const struct control *c, const uint8_t *identity, size_t *cursor,
                        const struct key **out);
/* All in order of creation: at(0), at(1), ... NULL at the end. */
const struct project *control_project_at(const struct control *c, size_t i);
const struct key *control_key_at(const struct control *c, int64_t project, size_t i);
const struct key *control_key_by_id(const struct control *c, int64_t project, int64_t id);

/* ---- inside a job's run; the memory copy follows by control_committed ---- */
/* ERR_NOT_FOUND unless the project exists in this transaction. */
int control_check_project(struct store *s, int64_t project, struct err *e) MUST_CHECK;
/* Makes a project with a capture token of its own. artifacts may be NULL; whether its directory is
 * there, and where its key file is, is the caller's to see. ERR_INVALID_PROJECT (e->text: which
 * rule), ERR_PROJECT_EXISTS, or a store error. */
int control_create_project(struct store *s, struct slice name, struct slice title,
                           const struct artifact_destination *artifacts, int64_t now_ms,
                           struct err *e) MUST_CHECK;
/* Changes the display name. ERR_NOT_FOUND, ERR_INVALID_PROJECT. */
int control_rename_project(struct store *s, int64_t project, struct slice title,
                           struct err *e) MUST_CHECK;
/* Changes how a project's artifacts are delivered as a JSON object says (settings_apply: members
 * that are not there stay); one that took none takes them from now on. What is packaged already
 * keeps its place. ERR_NOT_FOUND, ERR_INVALID_PROJECT (which rule), or a store error. */
int control_set_artifacts(struct store *s, int64_t project, struct slice changes,
                          struct err *e) MUST_CHECK;
/* Makes a key and gives its text, the only time that a service key's is seen. ERR_INVALID_KEY
 * (name, kind, scopes), ERR_NOT_FOUND (project). */
int control_create_key(struct store *s, int64_t project, enum key_kind kind, struct slice name,
                       unsigned scopes, int64_t now_ms, int64_t *id, char text[KEY_TEXT_MAX + 1],
                       struct err *e) MUST_CHECK;
/* Limits a key to sources of the history, in the job that creates it. */
int control_limit_key(struct store *s, int64_t key, struct slice sources, struct err *e) MUST_CHECK;
/* Makes a public key with a text that clients already have. It replaces a revoked public key with
 * that text. ERR_CONFLICT if any other key has it; otherwise as control_create_key. */
int control_adopt_key(struct store *s, int64_t project, enum key_kind kind, struct slice name,
                      struct slice token, int64_t now_ms, int64_t *id, struct err *e) MUST_CHECK;
/* ERR_NOT_FOUND: no such key of that project. Revoking twice is fine. The last valid capture key of
 * a project cannot be revoked (ERR_INVALID_KEY). */
int control_revoke_key(struct store *s, int64_t project, int64_t key, int64_t now_ms,
                       struct err *e) MUST_CHECK;
/* In the job's done, code 0: reads what changed into memory. ERR_NO_MEMORY, ERR_IO: the memory copy
 * is as before and is read again at the next tick. */
int control_committed(struct store *s, struct err *e) MUST_CHECK;

#endif
