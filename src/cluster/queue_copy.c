/* Adoption changes the instance's format last, in the statement that creates the queue's head.
 * Until then the instance serves the history alone, and another attempt starts over. */
#include "cluster/queue_copy.h"

#include <errno.h>
#include <stdio.h>

#include "base/log.h"
#include "base/thread.h"
#include "cluster/snapshot.h"
#include "os/file.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define DOWNLOAD_FILE "snapshot.in"
#define UPLOAD_FILE   "snapshot.out"

void queue_copy_init(struct queue_copy *q, const char *data, const struct shared_log *history)
{
    *q = (struct queue_copy){.replica = {.data = data},
                             .log = shared_log_like(history),
                             .file_lock = PTHREAD_MUTEX_INITIALIZER};
    (void)snprintf(q->name, sizeof q->name, "%s/queue", history->instance);
    q->log.instance = q->name;
    q->log.is_queue = true;
}

void queue_copy_close(struct queue_copy *q)
{
    replica_close(&q->replica);
    shared_log_close(&q->log);
}

void queue_copy_lock(struct queue_copy *q)
{
    q->file_wanted = true;
    mutex_lock(&q->file_lock);
}

void queue_copy_unlock(struct queue_copy *q)
{
    q->file_wanted = false;
    mutex_unlock(&q->file_lock);
}

/* Removes a snapshot's file and any journal of it, and gives its path. */
static int clear_file(const struct queue_copy *q, const char *name, char path[OS_PATH_BYTES],
                      struct err *e)
{
    char journal[OS_PATH_BYTES + sizeof "-journal"];
    int r = path_join(path, q->replica.data, name, e);

    if (r != 0) {
        return r;
    }
    (void)snprintf(journal, sizeof journal, "%s-journal", path);
    (void)os_unlink(journal);
    r = os_unlink(path);
    return r == 0 || r == -ENOENT ? 0 : err_os(e, r, "remove", path);
}

/* A database without entries may be from an interrupted adoption, after which another directory was
 * adopted. Later ones are compared with the log. */
static int check_origin(struct queue_copy *q, struct err *e)
{
    int r = pg_connect(&q->log.pg, e);

    r = r != 0 ? r : snapshot_has_origin(&q->log, q->replica.position.hash, e);
    if (r == 0) {
        r = replica_check_replaceable(&q->replica, e);
        replica_close(&q->replica);
    }
    return r < 0 ? r : 0;
}

int queue_copy_open(struct queue_copy *q, struct err *e)
{
    char path[OS_PATH_BYTES];
    int r = clear_file(q, DOWNLOAD_FILE, path, e);

    r = r != 0 ? r : clear_file(q, UPLOAD_FILE, path, e);
    r = r != 0 ? r : replica_open(&q->replica, e);
    bool at_start = r == 0 && q->replica.db != NULL && q->replica.position.entries == 0;
    return at_start ? check_origin(q, e) : r;
}

static int load_snapshot(struct queue_copy *q, const atomic_bool *cancel, struct err *e)
{
    char path[OS_PATH_BYTES];
    struct snapshot s;
    int r = snapshot_latest(&q->log, &s, e);

    if (r != 0) {
        return r;
    }
    if (q->loaded && s.entries == q->loaded_entries) {
        return err_set(
            e, ERR_CORRUPT,
            "the log \"%s\" in PostgreSQL does not continue its snapshot" SNAPSHOT_REMEDY, q->name);
    }
    log_line(LOG_INFO, "cluster", "loading the snapshot at entry %llu (%llu MiB)",
             (unsigned long long)s.entries, (unsigned long long)(s.bytes >> 20));
    r = clear_file(q, DOWNLOAD_FILE, path, e);
    r = r != 0 ? r : snapshot_download(&q->log, &s, path, cancel, e);
    if (r == 0) {
        queue_copy_lock(q);
        r = replica_install(&q->replica, DOWNLOAD_FILE, e);
        queue_copy_unlock(q);
    }
    (void)clear_file(q, DOWNLOAD_FILE, path, &(struct err){0});
    if (r == 0 && (q->replica.db == NULL || q->replica.position.entries != s.entries)) {
        r = err_set(e, ERR_CORRUPT, "the snapshot of \"%s\" has another position", q->name);
    }
    if (r == 0) {
        q->outrun = false;
        q->loaded = true;
        q->loaded_entries = s.entries;
    }
    return r;
}

int queue_copy_prepare(struct queue_copy *q, const atomic_bool *cancel, struct err *e)
{
    if (q->replica.db != NULL && !q->outrun) {
        return replica_shrink(&q->replica, e);
    }
    int r = load_snapshot(q, cancel, e);
    return r != 0 ? r : 1;
}

int queue_copy_check(struct queue_copy *q, struct err *e)
{
    uint64_t now_ns = os_clock_mono_ns();

    if (q->check == NULL || now_ns < q->next_check_ns) {
        return 0;
    }
    q->next_check_ns = now_ns + UINT64_C(1000000000);
    return q->check(q->check_ctx, q->replica.db, e);
}

struct journal_position queue_copy_position(const struct queue_copy *q)
{
    struct journal_position at = {.events = q->replica.position.entries};

    memcpy(at.head, q->replica.position.hash, SHA256_LEN);
    return at;
}

int queue_copy_import(struct queue_copy *q, const struct journal_span *entry, struct err *e)
{
    struct log_position end = log_position_after(&q->replica.position, entry->lines);

    q->outrun = q->outrun || entry->end.events != end.entries;
    if (q->outrun) {
        return 0;
    }
    if (memcmp(entry->end.head, end.hash, SHA256_LEN) != 0) {
        return err_set(e, ERR_CORRUPT, "entry %llu of the queue's log is damaged" SNAPSHOT_REMEDY,
                       (unsigned long long)end.entries);
    }
    int r = replica_apply(&q->replica, entry->lines, e);
    q->outrun = r > 0;
    return r < 0 ? r : 0;
}

/* A copy must not take the space that the server needs. */
static int check_space(const char *data, struct err *e)
{
    char path[OS_PATH_BYTES];
    struct os_stat file = {0};
    int r = path_join(path, data, STORE_FILE, e);

    if (r == 0 && os_stat(path, &file) == 0) {
        r = disk_reserve_check(data, file.size, DISK_FOR_SNAPSHOT, e);
    }
    return r;
}

int queue_copy_upload(struct queue_copy *q, struct shared_log *log, uint64_t entries_min,
                      const atomic_bool *cancel, struct err *e)
{
    char path[OS_PATH_BYTES];
    struct log_position at = {0};
    int r = clear_file(q, UPLOAD_FILE, path, e);

    r = r != 0 ? r : check_space(q->replica.data, e);
    if (r == 0) {
        mutex_lock(&q->file_lock);
        r = replica_snapshot(q->replica.data, path, &q->file_wanted, &at, e);
        r = r < 0 && q->file_wanted ? 0 : r;
        mutex_unlock(&q->file_lock);
    }
    if (r > 0 && at.entries < entries_min) {
        r = 0;
    } else if (r > 0 && (r = snapshot_upload(log, path, at.entries, cancel, e)) == 0) {
        log_line(LOG_INFO, "cluster", "wrote a snapshot at entry %llu",
                 (unsigned long long)at.entries);
        r = 1;
    }
    (void)clear_file(q, UPLOAD_FILE, path, &(struct err){0});
    return r;
}

int queue_copy_adopt(struct queue_copy *q, struct shared_log *history, struct err *e)
{
    static const atomic_bool never;
    struct shared_head head;
    int r = shared_log_head(history, &head, e);

    if (r == 0 && head.capture) {
        r = queue_copy_open(q, e);
        if (r == ERR_REFUSED || (r == 0 && q->replica.db == NULL)) {
            return err_set(e, ERR_REFUSED,
                           "instance \"%s\" already captures events; choose another name, or join "
                           "it with `tallyman serve`",
                           history->instance);
        }
        return r != 0 ? r : pg_confirm(&history->pg, e); /* an earlier run finished */
    }
    r = r != 0 ? r : pg_connect(&q->log.pg, e);
    r = r != 0 ? r : snapshot_prepare(&q->log, e);
    r = r != 0 ? r : replica_begin(q->replica.data, e);
    r = r != 0 ? r : replica_open(&q->replica, e);
    r = r != 0 ? r : queue_copy_upload(q, &q->log, 0, &never, e);
    if (r <= 0) {
        return r < 0 ? r : err_set(e, ERR_INTERNAL_ERROR, "the first snapshot was not written");
    }
    struct journal_position start = queue_copy_position(q);
    r = snapshot_set_origin(&q->log, start.head, e);
    return r != 0 ? r : shared_log_add_queue(history, q->name, &start, e);
}
