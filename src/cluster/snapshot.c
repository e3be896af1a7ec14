/* A snapshot holds only confirmed entries, so any complete one is valid. What it replaces is
 * deleted only after a replica has confirmed it. The advisory lock ends with its connection, so a
 * late statement of one uploader cannot run beside another. */
#include "cluster/snapshot.h"

#include <errno.h>
#include <stdlib.h>

#include "cluster/shared_log_sql.h"
#include "os/bulk.h"
#include "os/os.h"

#define CHUNK_BYTES (4u << 20)

static const char schema[] =
    "DO $$ BEGIN IF to_regclass('tm_snapshot') IS NULL THEN"
    " CREATE TABLE tm_snapshot (instance text PRIMARY KEY, entries bigint NOT NULL,"
    "  bytes bigint NOT NULL, sha256 bytea NOT NULL, taken timestamptz NOT NULL,"
    "  wanted bigint NOT NULL DEFAULT 0, origin bytea);"
    " CREATE TABLE tm_snapshot_chunk (instance text, entries bigint, start bigint,"
    "  body bytea NOT NULL, PRIMARY KEY (instance, entries, start));"
    " ALTER TABLE tm_snapshot_chunk ALTER body SET STORAGE EXTERNAL;"
    " END IF; END $$";

static int check_cancel(const atomic_bool *cancel, struct err *e)
{
    return atomic_load(cancel) ? err_set(e, ERR_NOT_READY, "the node is stopping") : 0;
}

/* Repeats a deletion that is limited so that it ends in time. */
static int delete_all(struct shared_log *log, const char *sql, const atomic_bool *cancel,
                      struct err *e)
{
    int r = 1;

    while (r > 0) {
        r = check_cancel(cancel, e);
        r = r != 0 ? r : RUN(log, e, sql, {0});
    }
    return r;
}

static int delete_unused_chunks(struct shared_log *log, const atomic_bool *cancel, struct err *e)
{
    return delete_all(log,
                      "DELETE FROM tm_snapshot_chunk WHERE ctid = ANY (ARRAY("
                      " SELECT ctid FROM tm_snapshot_chunk WHERE instance = $1 AND entries NOT IN"
                      " (SELECT entries FROM tm_snapshot WHERE instance = $1) LIMIT 16))"
                      " RETURNING 1",
                      cancel, e);
}

int snapshot_prepare(struct shared_log *log, struct err *e)
{
    int r = pg_run(&log->pg, schema, NULL, 0, e);

    return r != 0 ? r : RUN(log, e, "DELETE FROM tm_snapshot WHERE instance = $1", {0});
}

int snapshot_set_origin(struct shared_log *log, const uint8_t hash[SHA256_LEN], struct err *e)
{
    return RUN(log, e, "UPDATE tm_snapshot SET origin = $2 WHERE instance = $1",
               slice_of(hash, SHA256_LEN));
}

int snapshot_has_origin(struct shared_log *log, const uint8_t hash[SHA256_LEN], struct err *e)
{
    return RUN(log, e, "SELECT FROM tm_snapshot WHERE instance = $1 AND origin = $2",
               slice_of(hash, SHA256_LEN));
}

int snapshot_latest(struct shared_log *log, struct snapshot *out, struct err *e)
{
    struct pg *pg = &log->pg;
    int r = RUN(log, e,
                "SELECT entries, bytes, greatest(extract(epoch FROM now() - taken), 0)::bigint,"
                " sha256, (SELECT confirmed FROM tm_head WHERE instance = $1),"
                " wanted, (SELECT min(events) FROM tm_entry WHERE instance = $1) < entries"
                "  OR (SELECT min(entries) FROM tm_snapshot_chunk WHERE instance = $1) < entries,"
                " EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND granted"
                "  AND (classid, objid) = (hashtext('tallyman snapshot')::oid, hashtext($1)::oid))"
                " FROM tm_snapshot WHERE instance = $1 AND length(sha256) = 32",
                {0});

    if (r <= 0) {
        return r < 0 ? r
                     : err_set(e, ERR_CORRUPT, "tm_snapshot has no row for \"%s\"", log->instance);
    }
    *out = (struct snapshot){.entries = pg_number(pg, 0, 0),
                             .bytes = pg_number(pg, 0, 1),
                             .age_seconds = pg_number(pg, 0, 2),
                             .confirmed = pg_number(pg, 0, 4),
                             .wanted = pg_number(pg, 0, 5),
                             .unpruned = pg_number(pg, 0, 6) != 0,
                             .locked = pg_number(pg, 0, 7) != 0};
    memcpy(out->sha256, pg_bytes(pg, 0, 3).ptr, SHA256_LEN);
    return 0;
}

int snapshot_want(struct shared_log *log, uint64_t *entries, struct err *e)
{
    int r = pg_run(&log->pg, "SELECT WHERE to_regclass('tm_snapshot') IS NOT NULL", NULL, 0, e);

    if (r > 0) {
        r = RUN(log, e,
                "UPDATE tm_snapshot s SET wanted = h.events + 1 FROM tm_head h"
                " WHERE s.instance = $1 AND h.instance = $1 RETURNING wanted",
                {0});
    }
    if (r <= 0) {
        return r < 0 ? r
                     : err_set(e, ERR_NOT_FOUND,
                               "PostgreSQL has no log \"%s\"; only an instance that captures "
                               "events has snapshots",
                               log->instance);
    }
    *entries = pg_number(&log->pg, 0, 0);
    return 0;
}

int snapshot_log_bytes(struct shared_log *log, uint64_t *bytes, struct err *e)
{
    int r = RUN(log, e, "SELECT sum(octet_length(body)) FROM tm_entry WHERE instance = $1", {0});

    *bytes = r > 0 ? pg_number(&log->pg, 0, 0) : 0;
    return r < 0 ? r : 0;
}

int snapshot_lock(struct shared_log *log, struct err *e)
{
    return RUN(log, e,
               "SELECT WHERE pg_try_advisory_lock(hashtext('tallyman snapshot'), hashtext($1))",
               {0});
}

static int upload_chunks(struct shared_log *log, int fd, struct snapshot *s,
                         const atomic_bool *cancel, struct err *e)
{
    struct bulk reader = {0};
    char *chunk = malloc(CHUNK_BYTES);
    int r = chunk == NULL ? err_set(e, ERR_NO_MEMORY, "out of memory for a snapshot") : 0;
    struct sha256 hash;

    sha256_start(&hash);
    while (r == 0 && (r = check_cancel(cancel, e)) == 0) {
        int64_t size = bulk_read(&reader, fd, chunk, CHUNK_BYTES, s->bytes);
        if (size <= 0) {
            r = size < 0 ? err_os(e, (int)size, "read", "the snapshot") : 0;
            break;
        }
        sha256_add(&hash, chunk, (size_t)size);
        r = shared_log_compress(log, slice_of(chunk, (size_t)size), e);
        r = r != 0 ? r
                   : RUN(log, e, "INSERT INTO tm_snapshot_chunk VALUES ($1, $2, $3, $4)",
                         BIGINT(s->entries), BIGINT(s->bytes), buf_slice(&log->body));
        s->bytes += (uint64_t)size;
    }
    sha256_end(&hash, s->sha256);
    free(chunk);
    return r;
}

int snapshot_upload(struct shared_log *log, const char *path, uint64_t entries,
                    const atomic_bool *cancel, struct err *e)
{
    struct snapshot s = {.entries = entries};
    int fd = os_open(path, O_RDONLY, 0);

    if (fd < 0) {
        return err_os(e, fd, "open", path);
    }
    /* The commit of the latest snapshot may be unconfirmed, and the one before it still needed. */
    int r = pg_confirm(&log->pg, e);
    r = r != 0 ? r : delete_unused_chunks(log, cancel, e);
    r = r != 0 ? r : upload_chunks(log, fd, &s, cancel, e);
    (void)os_close(fd);
    if (r == 0) {
        r = RUN(log, e,
                "INSERT INTO tm_snapshot VALUES ($1, $2, $3, $4, now()) ON CONFLICT (instance)"
                " DO UPDATE SET entries = $2, bytes = $3, sha256 = $4, taken = now()",
                BIGINT(s.entries), BIGINT(s.bytes), BYTES(s.sha256));
    }
    return r != 0 ? r : pg_confirm(&log->pg, e);
}

/* The snapshot's own entry stays, for nodes that compare their position with it. */
int snapshot_prune(struct shared_log *log, const atomic_bool *cancel, struct err *e)
{
    int r = pg_confirm(&log->pg, e);

    r = r != 0 ? r
               : delete_all(log,
                            "DELETE FROM tm_entry WHERE ctid = ANY (ARRAY("
                            " SELECT ctid FROM tm_entry WHERE instance = $1 AND events <"
                            " (SELECT entries FROM tm_snapshot WHERE instance = $1)"
                            " ORDER BY events LIMIT 1000)) RETURNING 1",
                            cancel, e);
    return r != 0 ? r : delete_unused_chunks(log, cancel, e);
}

static int damaged(struct shared_log *log, const struct snapshot *s, struct err *e)
{
    struct snapshot latest = {0};
    int r = snapshot_latest(log, &latest, e);

    if (r != 0) {
        return r;
    }
    return latest.entries != s->entries
               ? err_set(e, ERR_NOT_READY, "a newer snapshot has replaced the one being loaded")
               : err_set(e, ERR_CORRUPT,
                         "the snapshot of \"%s\" in PostgreSQL is damaged" SNAPSHOT_REMEDY,
                         log->instance);
}

static int download_chunks(struct shared_log *log, const struct snapshot *s, int fd,
                           const atomic_bool *cancel, struct err *e)
{
    uint8_t sha256[SHA256_LEN];
    struct sha256 hash;

    sha256_start(&hash);
    for (uint64_t start = 0; start < s->bytes; start += log->body.len) {
        int r = check_cancel(cancel, e);
        r = r != 0 ? r
                   : RUN(log, e,
                         "SELECT body FROM tm_snapshot_chunk"
                         " WHERE instance = $1 AND entries = $2 AND start = $3",
                         BIGINT(s->entries), BIGINT(start));
        if (r >= 0) {
            r = r == 0 ? ERR_CORRUPT : shared_log_decompress(log, pg_bytes(&log->pg, 0, 0), e);
        }
        if (r != 0) {
            return r == ERR_CORRUPT ? damaged(log, s, e) : r;
        }
        sha256_add(&hash, log->body.ptr, log->body.len);
        r = os_pwrite_all(fd, log->body.ptr, log->body.len, start, &(size_t){0});
        if (r != 0) {
            return err_os(e, r, "write", "the snapshot");
        }
    }
    sha256_end(&hash, sha256);
    return memcmp(sha256, s->sha256, SHA256_LEN) == 0 ? 0 : damaged(log, s, e);
}

int snapshot_download(struct shared_log *log, const struct snapshot *snapshot, const char *path,
                      const atomic_bool *cancel, struct err *e)
{
    int fd = os_open(path, O_RDWR | O_CREAT | O_EXCL, 0600);

    if (fd < 0) {
        return err_os(e, fd, "create", path);
    }
    int r = download_chunks(log, snapshot, fd, cancel, e);
    int synced = r != 0 ? 0 : os_fsync(fd);
    (void)os_close(fd);
    return synced != 0 ? err_os(e, synced, "sync", path) : r;
}
