/* The console sessions that outlive a restart ("Keep me signed in"). Each stands for a service key,
 * and is known only by the hash of its secrets. Times are Unix milliseconds. */
#ifndef STORE_CONSOLE_SESSIONS_H
#define STORE_CONSOLE_SESSIONS_H

#include "base/hash.h"
#include "store/sql.h"

#define CONSOLE_SESSION_SECONDS  2592000 /* 30 days */
#define CONSOLE_SESSIONS_PER_KEY 100
#define CONSOLE_SESSIONS_VERSION 31 /* of the schema that added the table */

#define SCHEMA_CONSOLE_SESSIONS                                                      \
    "CREATE TABLE console_sessions(id INTEGER PRIMARY KEY AUTOINCREMENT,"            \
    " project INTEGER NOT NULL, key_id INTEGER NOT NULL, hash BLOB NOT NULL UNIQUE," \
    " created_ms INTEGER NOT NULL) STRICT;"

struct console_session {
    int64_t id, project, key;
    uint8_t hash[SHA256_LEN];
};

/* Inside a job. Also removes all expired sessions, and the key's oldest beyond its limit. */
int console_session_add(struct sqlite3 *db, const struct console_session *session, int64_t now_ms,
                        struct err *e) MUST_CHECK;
/* Fills in the unexpired session with session->hash; the ID is 0 if there is none. Its key may
 * have been revoked. */
int console_session_find(struct sqlite3 *db, struct console_session *session, int64_t now_ms,
                         struct err *e) MUST_CHECK;
int console_session_remove(struct sqlite3 *db, int64_t id, struct err *e) MUST_CHECK;
/* For a restored database of any schema version, which cannot know who has signed out since. */
int console_sessions_clear(struct sqlite3 *db, int64_t version, struct err *e) MUST_CHECK;

#endif
