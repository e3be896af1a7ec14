/* The blocks of a file are downloaded a batch at a time. */
#include "backup/offsite/newest.h"

static int read_block(void *ctx, const struct backup_entry *file, uint64_t at, struct slice *out,
                      struct err *e)
{
    struct offsite_newest *n = ctx;
    uint64_t block = at / BLOCK_BYTES;
    int r = at == 0 ? blocks_of_file(n->bucket, file, &n->index, e) : 0;

    if (r == 0 && block % BATCH_TRANSFERS == 0) {
        for (uint64_t i = block; i < block + BATCH_TRANSFERS && i < blocks_in(file->size); i++) {
            const struct object_id id = object_id_of(
                n->bucket, OBJECT_BLOCK, (const uint8_t *)n->index.ptr + i * SHA256_LEN);
            (void)blocks_add(n->bucket, TRANSFER_GET, &id);
        }
        r = blocks_run(n->bucket, e);
    }
    *out = buf_slice(&n->bucket->batch[block % BATCH_TRANSFERS].plain);
    if (r == 0 && out->len != (file->size - at < BLOCK_BYTES ? file->size - at : BLOCK_BYTES)) {
        r = err_set(e, ERR_CORRUPT, "a block of %.200s has the wrong size", file->path);
    }
    return r;
}

void offsite_newest_open(struct offsite_newest *n, struct bucket *b, uint64_t restored)
{
    *n = (struct offsite_newest){.bucket = b};
    if (restored == 0) {
        return;
    }
    struct err e = {0};
    if (snapshot_get(b, 0, &n->snapshot, &e) != 0) {
        n->backup.error = e;
    } else if (n->snapshot.number != restored) {
        n->backup.number = n->snapshot.number;
        n->backup.source =
            (struct restore_source){.list = n->snapshot.list, .read = read_block, .ctx = n};
    }
}

void offsite_newest_close(struct offsite_newest *n)
{
    snapshot_free(&n->snapshot);
    buf_free(&n->index);
}
