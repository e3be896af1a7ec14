/* Sends the blocks and indexes of a backup that the bucket lacks. Objects arrive in any order,
 * because nothing refers to them until the snapshot is written. */
#include "backup/offsite/offsite.h"
#include "os/bulk.h"
#include "os/os.h"

#define READ_BACK_SHARES  32  /* each full run reads back one share of the stored objects */
#define SHARE_OBJECTS_MIN 256 /* a small bucket has fewer shares */

struct uploading {
    const struct offsite_upload *u;
    struct name_set listed; /* in a full run */
    struct buf block, index;
    struct progress progress;
    uint64_t bytes, shares;
};

static int note_listed(void *ctx, const struct object_id *id, struct err *e)
{
    int r = name_set_add(ctx, object_short_name(id), e);

    return r < 0 ? r : 0;
}

static int offer(struct uploading *w, enum object_kind kind, const uint8_t digest[SHA256_LEN],
                 struct slice plain, struct err *e)
{
    struct bucket *b = w->u->bucket;
    const struct object_id id = object_id_of(b, kind, digest);
    bool listed = name_set_has(&w->listed, object_short_name(&id));
    int r = name_set_add(w->u->used, object_short_name(&id), e);

    if (r != 1) {
        return r;
    }
    if (listed && id.name[0] % w->shares != w->u->full_runs % w->shares) {
        return 0;
    }
    b->repaired_objects += !listed && name_set_has(w->u->expected, object_short_name(&id));
    struct block_transfer *t = blocks_add(b, listed ? TRANSFER_REPAIR : TRANSFER_PUT, &id);
    buf_put_slice(&t->plain, plain);
    if (t->plain.failed) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a block");
    }
    return b->batch_count == BATCH_TRANSFERS ? blocks_run(b, e) : 0;
}

static int changed(const struct backup_entry *file, struct err *e)
{
    return err_set(e, ERR_CORRUPT, "%.200s changed after it was copied", file->path);
}

/* The file's SHA-256 is checked again, so that an index never describes other content. */
static int offer_blocks(struct uploading *w, const struct backup_entry *file, int fd, struct err *e)
{
    uint8_t digest[SHA256_LEN];
    struct sha256 whole;
    struct bulk reader = {0};
    bool has_index = file->size > BLOCK_BYTES;
    int r = 0;

    buf_clear(&w->index);
    sha256_start(&whole);
    for (uint64_t at = 0; at < file->size && r == 0; at += BLOCK_BYTES) {
        size_t n = file->size - at < BLOCK_BYTES ? (size_t)(file->size - at) : BLOCK_BYTES;
        int64_t got = bulk_read(&reader, fd, w->block.ptr, n, at);
        if (got != (int64_t)n) {
            return got < 0 ? err_os(e, (int)got, "read", file->path) : changed(file, e);
        }
        sha256_once(slice_of(w->block.ptr, n), digest);
        if (has_index) {
            sha256_add(&whole, w->block.ptr, n);
        }
        buf_put(&w->index, digest, sizeof digest);
        r = offer(w, OBJECT_BLOCK, digest, slice_of(w->block.ptr, n), e);
        progress_update(&w->progress, w->bytes + at);
    }
    if (has_index) { /* otherwise its one block has the same digest */
        sha256_end(&whole, digest);
    }
    if (r == 0 && w->index.failed) {
        r = err_set(e, ERR_NO_MEMORY, "%.200s is too large for an off-site backup", file->path);
    }
    return r == 0 && memcmp(digest, file->sha256, sizeof digest) != 0 ? changed(file, e) : r;
}

static int upload_file(struct uploading *w, const struct backup_entry *file, struct err *e)
{
    enum object_kind kind = file->size > BLOCK_BYTES ? OBJECT_INDEX : OBJECT_BLOCK;
    const struct object_id id = object_id_of(w->u->bucket, kind, file->sha256);
    char path[BACKUP_FULL_MAX];

    if (file->size == 0 || name_set_has(w->u->used, object_short_name(&id))) {
        return 0;
    }
    int r = backup_join(path, w->u->tree, file->path, e);
    if (r != 0) {
        return r;
    }
    int fd = os_open(path, O_RDONLY | O_NOFOLLOW, 0);
    if (fd < 0) {
        return err_os(e, fd, "open", path);
    }
    r = offer_blocks(w, file, fd, e);
    (void)os_close(fd);
    return r == 0 && kind == OBJECT_INDEX ? offer(w, kind, file->sha256, buf_slice(&w->index), e)
                                          : r;
}

static int upload_entry(void *ctx, const struct backup_entry *entry, struct err *e)
{
    struct uploading *w = ctx;
    int r = upload_file(w, entry, e);

    w->bytes += entry->size;
    return r;
}

int offsite_upload(const struct offsite_upload *u, struct slice list, struct err *e)
{
    struct uploading w = {.u = u};
    struct backup_about about;
    int r = buf_reserve(&w.block, BLOCK_BYTES) ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory");

    buf_init(&w.index, INDEX_BYTES_MAX);
    if (r == 0 && u->full) {
        r = blocks_list(u->bucket, note_listed, &w.listed, e);
    }
    w.shares = u->read_all ? 1 : 1 + w.listed.count / SHARE_OBJECTS_MIN;
    w.shares = w.shares < READ_BACK_SHARES ? w.shares : READ_BACK_SHARES;
    progress_start_silent(&w.progress, "upload", 0, 0);
    r = r != 0 ? r : backup_each_listed(list, &about, upload_entry, &w, e);
    r = r != 0 ? r : blocks_run(u->bucket, e);
    progress_end();
    name_set_free(&w.listed);
    buf_free(&w.block);
    buf_free(&w.index);
    return r;
}
