/* A session compares the rows that were touched with their present values, so what a savepoint or
 * a whole turn has undone leaves nothing in the patchset. It misses tables without a primary key,
 * of which there must be none. */
#define SQLITE_ENABLE_SESSION
#include "store/replication/turn_log.h"

#include <endian.h>

#include "base/ensure.h"
#include "store/internal.h"

#define READER_CACHE_KIB 2048
#define ENTRY_KEEP_BYTES (8u << 20)

/* Replaces the session with an empty one. */
static int renew_session(struct store *s, struct err *e)
{
    sqlite3_session *session = NULL;
    int rc = sqlite3session_create(s->db, "main", &session);

    rc = rc != SQLITE_OK ? rc : sqlite3session_attach(session, NULL);
    sqlite3_session *unused = rc == SQLITE_OK ? s->log.session : session;
    if (unused != NULL) {
        sqlite3session_delete(unused);
    }
    if (rc != SQLITE_OK) {
        return err_set(e, ERR_NO_MEMORY, "record changes: %s", sqlite3_errstr(rc));
    }
    s->log.session = session;
    return 0;
}

/* A read would see unconfirmed rows, and a write would be missing from the entry. */
static int forbid_while_waiting(unsigned event, void *store, void *statement, void *sql)
{
    (void)event;
    (void)statement;
    (void)sql;
    ensure(!((const struct store *)store)->log.waiting);
    return 0;
}

int turn_log_open(struct store *s, const char *path, struct err *e)
{
    if (s->options.log == NULL) {
        return node_state_drop(s->db, false, e);
    }
    int r = node_state_position(s->db, &s->log.position, e);
    if (r <= 0) {
        return r < 0 ? r : err_set(e, ERR_CORRUPT, STORE_FILE " has no position in the log");
    }
    buf_init(&s->log.entry, QUEUE_ENTRY_BYTES_MAX);
    (void)sqlite3_trace_v2(s->db, SQLITE_TRACE_STMT, forbid_while_waiting, s);
    r = db_open(path, SQLITE_OPEN_READONLY, READER_CACHE_KIB, &s->log.reader, e);
    return r != 0 ? r : renew_session(s, e);
}

void turn_log_undo(struct store *s)
{
    if (s->options.log != NULL) {
        (void)renew_session(s, &(struct err){0}); /* the old one is still correct */
    }
}

void turn_log_close(struct store *s)
{
    if (s->log.session != NULL) {
        sqlite3session_delete(s->log.session);
    }
    sqlite3_close(s->log.reader);
    buf_free(&s->log.entry);
}

static int append(void *ctx, const void *bytes, int size)
{
    struct buf *entry = ctx;

    buf_put(entry, bytes, (size_t)size);
    return entry->failed ? SQLITE_NOMEM : SQLITE_OK;
}

static int make_entry(struct store *s, struct err *e)
{
    struct buf *entry = &s->log.entry;
    uint32_t version = htobe32((uint32_t)s->schema_version);

    if (entry->cap > ENTRY_KEEP_BYTES) {
        buf_free(entry);
        buf_init(entry, QUEUE_ENTRY_BYTES_MAX);
    }
    buf_clear(entry);
    int rc = append(entry, &version, ENTRY_HEADER_BYTES);
    rc = rc != SQLITE_OK ? rc : sqlite3session_patchset_strm(s->log.session, append, entry);
    if (rc != SQLITE_OK) {
        return err_set(e, rc == SQLITE_NOMEM ? ERR_NO_MEMORY : ERR_IO, "make a log entry: %s",
                       sqlite3_errstr(rc));
    }
    return 0;
}

int turn_log_submit(struct store *s, struct err *e)
{
    const struct store_log *log = s->options.log;
    struct log_position end;

    if (log == NULL) {
        return 0;
    }
    int r = node_state_record(s->db, s->data, e);
    r = r != 0 ? r : make_entry(s, e);
    bool changed = r == 0 && s->log.entry.len > ENTRY_HEADER_BYTES;
    if (changed) {
        end = log_position_after(&s->log.position, buf_slice(&s->log.entry));
        r = node_state_set_position(s->db, &end, e);
    }
    r = r != 0 ? r : renew_session(s, e);
    if (r != 0 || !changed) {
        return r;
    }
    s->log.position = end;
    s->log.waiting = true;
    log->submit(log->ctx, buf_slice(&s->log.entry), &end);
    return 1;
}

static int touch(struct store_job *job, struct store *s, struct err *e)
{
    (void)job;
    return node_state_touch(s->db, e);
}

static void touched(struct store_job *job, int code, const struct err *e)
{
    (void)code; /* the next tick tries again */
    (void)e;
    ((struct turn_log *)job)->touch_queued = false;
}

void turn_log_tick(struct store *s)
{
    const struct store_log *log = s->options.log;

    if (log != NULL && !s->log.touch_queued &&
        s->log.position.entries < log->entries_wanted(log->ctx)) {
        s->log.touch =
            (struct store_job){.run = touch, .done = touched, .weight = STORE_BACKGROUND};
        s->log.touch_queued = true;
        store_submit(s, &s->log.touch);
    }
}
