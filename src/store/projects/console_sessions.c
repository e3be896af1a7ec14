/* The table console_sessions. */
#include "store/projects/console_sessions.h"

/* A session that began while the clock was far ahead must not last until that date. */
#define CLOCK_SLACK_MS 3600000
#define IS_VALID       "created_ms BETWEEN ?1 AND ?2"
#define VALID_RANGE(now_ms) \
    SQL_INT((now_ms) - (CONSOLE_SESSION_SECONDS * 1000LL)), SQL_INT((now_ms) + CLOCK_SLACK_MS)

int console_session_add(struct sqlite3 *db, const struct console_session *session, int64_t now_ms,
                        struct err *e)
{
    int r = sql_run(
        db,
        "DELETE FROM console_sessions WHERE NOT (" IS_VALID ") OR id IN (SELECT id"
        " FROM console_sessions WHERE key_id = ?3 ORDER BY id DESC LIMIT -1 OFFSET ?4)",
        SQL_ARGS(VALID_RANGE(now_ms), SQL_INT(session->key), SQL_INT(CONSOLE_SESSIONS_PER_KEY - 1)),
        e);

    if (r != 0) {
        return r;
    }
    return sql_run(
        db,
        "INSERT INTO console_sessions(project, key_id, hash, created_ms) VALUES(?1, ?2, ?3, ?4)",
        SQL_ARGS(SQL_INT(session->project), SQL_INT(session->key),
                 SQL_BLOB(slice_of(session->hash, SHA256_LEN)), SQL_INT(now_ms)),
        e);
}

int console_session_find(struct sqlite3 *db, struct console_session *session, int64_t now_ms,
                         struct err *e)
{
    int64_t row[3] = {0};
    int r = sql_numbers(
        db, "SELECT id, project, key_id FROM console_sessions WHERE hash = ?3 AND " IS_VALID,
        SQL_ARGS(VALID_RANGE(now_ms), SQL_BLOB(slice_of(session->hash, SHA256_LEN))), row, e);

    session->id = row[0];
    session->project = row[1];
    session->key = row[2];
    return r;
}

int console_session_remove(struct sqlite3 *db, int64_t id, struct err *e)
{
    return sql_run(db, "DELETE FROM console_sessions WHERE id = ?1", SQL_ARGS(SQL_INT(id)), e);
}

int console_sessions_clear(struct sqlite3 *db, int64_t version, struct err *e)
{
    return version < CONSOLE_SESSIONS_VERSION ? 0 : db_exec(db, "DELETE FROM console_sessions", e);
}
