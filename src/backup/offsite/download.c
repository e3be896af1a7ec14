/* Reads a backup from the bucket as one stream of blocks, in the order of its list. The stream runs
 * ahead of its reader by a batch, so small files are downloaded in parallel too. */
#include <errno.h>

#include "backup/offsite/newest.h"
#include "backup/offsite/offsite.h"
#include "base/log.h"
#include "os/bulk.h"
#include "os/file.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/disk_reserve.h"
#include "term/output.h"

struct download {
    struct bucket *bucket;
    struct snapshot snapshot;
    struct backup_reader ahead;
    struct buf index; /* of the file that `ahead` returned last */
    size_t index_at;
    unsigned ready, taken;             /* blocks of the batch */
    struct offsite_file_reader singly; /* it has a bucket once a restore has met damage */
    struct progress progress;
    uint64_t bytes;
    bool engine_only;   /* the stream skips all other files */
    bool with_database; /* except this one */
    uint64_t wanted_bytes;
    char tree[BACKUP_FULL_MAX];
};

/* Includes the record of repairs, which lies beside the engine's directory. */
static bool is_wanted(const struct download *d, const struct backup_entry *entry)
{
    return slice_starts(slice_cstr(entry->path), SLICE("engine")) ||
           (d->with_database && strcmp(entry->path, STORE_FILE) == 0);
}

/* 1 if a block was added to the batch, 0 at the end of the list, or an error. */
static int request_next(struct download *d, struct err *e)
{
    struct backup_entry file;

    while (d->index_at == d->index.len) {
        int r = backup_reader_next(&d->ahead, &file, e);
        if (r != 1) {
            return r;
        }
        if (d->engine_only && !is_wanted(d, &file)) {
            continue;
        }
        d->index_at = 0;
        r = blocks_of_file(d->bucket, &file, &d->index, e);
        if (r != 0) {
            return r;
        }
    }
    const struct object_id id =
        object_id_of(d->bucket, OBJECT_BLOCK, (const uint8_t *)d->index.ptr + d->index_at);
    d->index_at += SHA256_LEN;
    (void)blocks_add(d->bucket, TRANSFER_GET, &id);
    return 1;
}

static int read_block(void *ctx, const struct backup_entry *file, uint64_t at, struct slice *out,
                      struct err *e)
{
    struct download *d = ctx;

    if (d->taken == d->ready) {
        int r = 1;
        while (r == 1 && d->bucket->batch_count < BATCH_TRANSFERS) {
            r = request_next(d, e);
        }
        d->taken = 0;
        d->ready = d->bucket->batch_count;
        r = r < 0 ? r : blocks_run(d->bucket, e);
        if (r != 0) {
            return r;
        }
    }
    *out = buf_slice(&d->bucket->batch[d->taken++].plain);
    return out->len == (file->size - at < BLOCK_BYTES ? file->size - at : BLOCK_BYTES)
               ? 0
               : err_set(e, ERR_CORRUPT, "a block of %.200s has the wrong size", file->path);
}

/* A batch spans files, so its error does not say which one is damaged. From the first such error
 * on, each file is read alone. */
static int read_for_restore(void *ctx, const struct backup_entry *file, uint64_t at,
                            struct slice *out, struct err *e)
{
    struct download *d = ctx;

    if (d->singly.bucket == nullptr) {
        int r = read_block(d, file, at, out, e);
        if (r != ERR_CORRUPT) {
            return r;
        }
        d->bucket->batch_count = 0;
        d->singly.bucket = d->bucket;
    }
    return offsite_file_read(&d->singly, file, at, out, e);
}

static int begin(struct download *d, uint64_t number, struct backup_about *about, struct err *e)
{
    int r = snapshot_get(d->bucket, number, &d->snapshot, e);

    d->ahead.fd = -1;
    r = r != 0 ? r : backup_reader_open_text(&d->ahead, d->snapshot.list, about, e);
    about->number = d->snapshot.number;
    return r;
}

/* A missing object is not damage if the backup expired while it was being read. */
static int end(struct download *d, int r, struct err *e)
{
    struct snapshot again = {0};
    struct err why;

    if (r == ERR_CORRUPT &&
        snapshot_get(d->bucket, d->snapshot.number, &again, &why) == ERR_NOT_FOUND) {
        r = err_set(e, ERR_NOT_FOUND,
                    "the backup expired while it was being read; use a later one");
    }
    if (r == ERR_CORRUPT || (r == 0 && d->singly.bucket != nullptr)) {
        offsite_report_damage(d->bucket, d->snapshot.number);
    }
    d->bucket->batch_count = 0;
    snapshot_free(&again);
    snapshot_free(&d->snapshot);
    backup_reader_close(&d->ahead);
    buf_free(&d->index);
    buf_free(&d->singly.index);
    return r;
}

/* Lets the restored directory continue the bucket's backups. */
static int record_origin(void *ctx, const char *data, struct err *e)
{
    const struct download *d = ctx;
    struct offsite_state state;
    int r = offsite_state_open(&state, data, d->bucket, e);

    memcpy(state.last, d->snapshot.digest, SHA256_LEN);
    return r != 0 ? r : offsite_state_save(&state, e);
}

/* Lists up to 0.6.0 lack the start, but their snapshots have it. */
static void fill_start(uint64_t *started_ms, const struct snapshot *s)
{
    if (*started_ms == 0 && s->started_ms < TIMEFMT_MS_END) {
        *started_ms = s->started_ms;
    }
}

int offsite_restore(const struct offsite_target *from, uint64_t number, const char *data,
                    const struct restore_options *options, struct restore_result *out,
                    struct err *e)
{
    struct download d = {0};
    struct backup_about about;
    int r = bucket_open(&d.bucket, from, e);

    if (r != 0) {
        return r;
    }
    r = begin(&d, number, &about, e);
    if (r == 0) {
        char name[OFFSITE_NAME_BYTES];
        const struct restore_source source = {.name = name,
                                              .list = d.snapshot.list,
                                              .read = read_for_restore,
                                              .finish = record_origin,
                                              .ctx = &d};
        offsite_name(from, name);
        struct offsite_newest newest;
        offsite_newest_open(&newest, d.bucket, number);
        r = restore_run_from(&source, &newest.backup, data, options, out, e);
        fill_start(&out->about.started_ms, &d.snapshot);
        offsite_newest_close(&newest);
        out->about.number = about.number;
    }
    r = end(&d, r, e);
    bucket_close(d.bucket);
    return r;
}

static int verify_entry(void *ctx, const struct backup_entry *file, struct err *e)
{
    struct download *d = ctx;
    uint8_t digest[SHA256_LEN];
    struct sha256 hash;
    struct slice block = {0};

    sha256_start(&hash);
    for (uint64_t at = 0; at < file->size; at += block.len) {
        int r = read_block(d, file, at, &block, e);
        if (r != 0) {
            return r;
        }
        sha256_add(&hash, block.ptr, block.len);
        d->bytes += block.len;
        progress_update(&d->progress, d->bytes);
    }
    sha256_end(&hash, digest);
    return file->directory || memcmp(digest, file->sha256, sizeof digest) == 0
               ? 0
               : err_set(e, ERR_CORRUPT, "%.250s does not match its SHA-256", file->path);
}

int offsite_verify(struct bucket *b, uint64_t number, struct backup_about *about, struct err *e)
{
    struct download d = {.bucket = b};
    struct backup_about listed;
    int r = begin(&d, number, about, e);

    if (r == 0) {
        progress_start(&d.progress, "verify backup", PROGRESS_BYTES, about->bytes);
        r = backup_each_listed(d.snapshot.list, &listed, verify_entry, &d, e);
        progress_end();
    }
    return end(&d, r, e);
}

/* ---- the engine's files, for a recovery ---- */

static int add_size(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct download *d = ctx;

    (void)e;
    d->wanted_bytes += is_wanted(d, entry) && !entry->directory ? entry->size : 0;
    return 0;
}

/* Nothing is synced, since an interrupted recovery downloads again. */
static int fetch_entry(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct download *d = ctx;
    char path[BACKUP_FULL_MAX];
    struct slice block = {0};
    struct bulk writer = {0};
    int r = backup_join(path, d->tree, entry->path, e);

    if (r != 0 || !is_wanted(d, entry)) {
        return r;
    }
    int fd = entry->directory ? os_mkdir_exist_ok(path, 0700)
                              : os_open(path, O_WRONLY | O_CREAT | O_EXCL, 0600);
    if (fd < 0 || entry->directory) {
        return fd < 0 ? err_os(e, fd, "create", path) : 0;
    }
    for (uint64_t at = 0; r == 0 && at < entry->size; at += block.len) {
        r = read_block(d, entry, at, &block, e);
        int written = r != 0 ? 0 : bulk_write(&writer, fd, block.ptr, block.len, at, NULL);
        r = written < 0 ? err_os(e, written, "write", path) : r;
        d->bytes += block.len;
        progress_update(&d->progress, d->bytes);
    }
    int closed = os_close(fd);
    return r == 0 && closed < 0 ? err_os(e, closed, "write", path) : r;
}

static int fetch_engine(struct download *d, const char *dir, const char *tree, struct err *e)
{
    struct backup_about listed;
    int r = backup_each_listed(d->snapshot.list, &listed, add_size, d, e);
    uint64_t bytes = d->wanted_bytes;

    r = r != 0 ? r : backup_join(d->tree, dir, tree, e);
    if (r != 0) {
        return r;
    }
    r = os_mkdir_exist_ok(dir, 0700);
    r = r != 0 ? r : os_mkdir_exist_ok(d->tree, 0700);
    if (r < 0) {
        return err_os(e, r, "create", d->tree);
    }
    r = disk_reserve_check(dir, bytes, DISK_FOR_DOWNLOAD, e);
    if (r != 0) {
        return r;
    }
    progress_start(&d->progress, "download", PROGRESS_BYTES, bytes);
    r = backup_each_listed(d->snapshot.list, &listed, fetch_entry, d, e);
    progress_end();
    return r != 0 ? r : os_replace_in(dir, BACKUP_LIST, d->snapshot.list, e);
}

/* Locks out backups and other recoveries, and removes what an interrupted recovery left. */
static int claim(struct offsite_fetch *f, const char *data, bool wait, struct err *e)
{
    char parent[BACKUP_FULL_MAX];
    int r = backup_join(parent, data, OFFSITE_DIR, e);

    if (r != 0) {
        return r;
    }
    os_create_files_as_owner_of(data);
    r = os_mkdir_exist_ok(parent, 0700);
    f->lock = r != 0 ? r : os_open(parent, O_RDONLY | O_DIRECTORY, 0);
    r = f->lock < 0 ? f->lock : os_flock(f->lock, LOCK_EX | LOCK_NB);
    if (r == -EWOULDBLOCK && wait) {
        output_error("engine", "waiting for the off-site backup or recovery that is running");
        r = os_flock(f->lock, LOCK_EX);
    }
    if (r < 0) {
        return err_os(e, r, "lock", parent);
    }
    r = backup_join(f->dir, parent, "recovery", e);
    return r != 0 ? r : backup_remove(f->dir, e);
}

int offsite_fetch_engine(struct offsite_fetch *out, const struct offsite_target *from,
                         uint64_t number, const char *data, bool with_database, struct err *e)
{
    struct download d = {.engine_only = true, .with_database = with_database};
    struct backup_about about;

    *out = (struct offsite_fetch){.lock = -1};
    int r = bucket_open(&d.bucket, from, e);
    if (r != 0) {
        return r;
    }
    r = begin(&d, number, &about, e);
    r = r != 0 ? r : claim(out, data, true, e);
    r = r != 0 ? r : fetch_engine(&d, out->dir, about.tree, e);
    out->number = d.snapshot.number;
    r = end(&d, r, e);
    bucket_close(d.bucket);
    return r;
}

void offsite_fetch_end(struct offsite_fetch *f)
{
    struct err e;

    if (f->dir[0] != '\0' && backup_remove(f->dir, &e) != 0) {
        log_line(LOG_WARN, "backup", "the downloaded files remain: %s", e.text);
    }
    if (f->lock >= 0) {
        (void)os_close(f->lock);
    }
}

void offsite_fetch_sweep(const char *data)
{
    struct offsite_fetch f = {.lock = -1};
    struct err ignored; /* the next run tries again */

    ignored.code = claim(&f, data, false, &ignored);
    offsite_fetch_end(&f);
}
