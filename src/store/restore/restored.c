/* A restored server accepts events before it may reach ClickHouse, so it cannot ask for the highest
 * id there. Its counters jump to the current Unix time in microseconds instead. A counter that
 * started at 1, or at an earlier restore's time, is below that unless it averaged a million a
 * second. The values stay below 2^53 until the year 2255. */
#include "store/restore/restored.h"

#include <errno.h>
#include <stdio.h>

#include "os/os.h"
#include "store/projects/console_sessions.h"
#include "store/queue_mark.h"
#include "store/replication/node_state.h"
#include "store/restore/fence.h"
#include "store/restore/review.h"
#include "store/sql.h"
#include "store/verify/verify_internal.h"

#define PATH_BYTES 4400

int store_raise_counters(struct sqlite3 *db, struct err *e)
{
    int64_t now_us = (int64_t)os_clock_real_ms() * 1000;
    int r = sql_run(db,
                    "REPLACE INTO meta(name, value) SELECT 'gap_' || value, ?1 FROM meta"
                    " WHERE name = 'next_event_id' AND value < ?1",
                    SQL_ARGS(SQL_INT(now_us)), e);
    if (r != 0) {
        return r;
    }
    r = sql_run(db,
                "INSERT INTO meta(name, value)"
                " VALUES('next_event_id', ?1), ('last_revision', ?1), ('partial', 1),"
                " ('persons_floor', ?1)"
                " ON CONFLICT DO UPDATE SET value = max(value, excluded.value)",
                SQL_ARGS(SQL_INT(now_us)), e);
    return r != 0 ? r : db_exec(db, "DELETE FROM meta WHERE name = 'persons_target'", e);
}

static int mark_restored(struct sqlite3 *db, struct err *e)
{
    int64_t version;
    int r = db_number(db, "PRAGMA user_version", 0, &version, e);

    if (r != 0 || version == 0) {
        return r;
    }
    r = store_raise_counters(db, e);
    r = r != 0 ? r : console_sessions_clear(db, version, e);
    r = r != 0 ? r : node_state_forget_position(db, e);
    r = r != 0 ? r : review_begin(db, version, e);
    return r != 0 ? r : db_exec(db, "PRAGMA wal_checkpoint(TRUNCATE)", e);
}

/* An older schema may lack the table. */
static int count_mutations(struct sqlite3 *db, int64_t *count, struct err *e)
{
    int r =
        db_number(db, "SELECT 1 FROM sqlite_master WHERE name = 'mutation_outbox'", 0, count, e);

    return r != 0 || *count == 0
               ? r
               : db_number(db, "SELECT count(*) FROM mutation_outbox", 0, count, e);
}

/* A backup has no journal, so one that is here is from an interrupted restore. */
static int remove_journals(const char *data, struct err *e)
{
    static const char *const suffixes[] = {"-wal", "-shm", "-journal"};
    char path[PATH_BYTES];

    for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
        (void)snprintf(path, sizeof path, "%s/" STORE_FILE "%s", data, suffixes[i]);
        int r = os_unlink(path);
        if (r != 0 && r != -ENOENT) {
            return err_os(e, r, "remove", path);
        }
    }
    return 0;
}

int store_commit_restored(const char *data, int64_t *pending_mutations, struct err *e)
{
    char path[PATH_BYTES];
    struct os_stat st;
    struct sqlite3 *db = NULL;

    (void)snprintf(path, sizeof path, "%s/" STORE_FILE, data);
    int r = os_stat(path, &st);
    if (r != 0) {
        return r == -ENOENT ? 0 : err_os(e, r, "stat", path);
    }
    r = remove_journals(data, e);
    r = r != 0 ? r : queue_mark_remove(data, e); /* also of an interrupted restore */
    r = r != 0 ? r : db_open(path, SQLITE_OPEN_READWRITE, 1024, &db, e);
    if (r == 0) {
        /* Closing then removes the write-ahead log. */
        (void)sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 0, NULL);
        r = pipelines_fence(db, data, e);
        r = r != 0 ? r : mark_restored(db, e);
        r = r != 0 ? r : count_mutations(db, pending_mutations, e);
    }
    sqlite3_close(db);
    return r;
}

struct captured_counts store_count_captured(const char *data)
{
    char path[PATH_BYTES];
    struct sqlite3 *db = NULL;
    struct err ignored;
    int64_t n[3] = {0};

    (void)snprintf(path, sizeof path, "%s/" STORE_FILE, data);
    bool known = verify_open_read_only(path, STORE_FILE, &db, &ignored) == 0 &&
                 sql_numbers(db,
                             "SELECT sum(receipts), sum(pending_events),"
                             " EXISTS(SELECT 1 FROM delivery_state) FROM project_counters",
                             NULL, n, &ignored) == 0;
    sqlite3_close(db);
    return known ? (struct captured_counts){(uint64_t)n[0], (uint64_t)n[1], n[2] != 0}
                 : (struct captured_counts){0};
}

int store_is_partial(struct sqlite3 *db, bool *partial, struct err *e)
{
    int64_t value;
    int r = db_number(db, "SELECT value FROM meta WHERE name = 'partial'", 0, &value, e);

    *partial = value != 0;
    return r;
}

static int put_gap(void *condition, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    buf_printf(condition, " OR event_id >= %lld AND event_id < %lld", sqlite3_column_int64(row, 0),
               sqlite3_column_int64(row, 1));
    return 0;
}

int store_put_gaps(struct sqlite3 *db, struct buf *condition, struct err *e)
{
    int r = sql_each(
        db, "SELECT substr(name, 5), value FROM meta WHERE name GLOB 'gap_*' ORDER BY value", NULL,
        put_gap, condition, e);

    return r == 0 && condition->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a query") : r;
}
