/* The blocks of a file are downloaded a batch at a time. */
#include "backup/offsite/newest.h"

#include <stdlib.h>
#include <sys/param.h>

int offsite_file_read(struct offsite_file_reader *reader, const struct backup_entry *file,
                      uint64_t at, struct slice *out, struct err *e)
{
    struct bucket *b = reader->bucket;
    uint64_t block = at / BLOCK_BYTES;
    bool begins = at == 0 || reader->end == 0;
    int r = begins ? blocks_of_file(b, file, &reader->index, e) : 0;

    if (r == 0 && (begins || block == reader->end)) {
        reader->first = block;
        reader->end = MIN(block + BATCH_TRANSFERS, blocks_in(file->size));
        for (uint64_t i = block; i < reader->end; i++) {
            const struct object_id id =
                object_id_of(b, OBJECT_BLOCK, (const uint8_t *)reader->index.ptr + i * SHA256_LEN);
            (void)blocks_add(b, TRANSFER_GET, &id);
        }
        r = blocks_run(b, e);
    }
    if (r != 0) {
        return r;
    }
    *out = buf_slice(&b->batch[block - reader->first].plain);
    return out->len == MIN(file->size - at, BLOCK_BYTES)
               ? 0
               : err_set(e, ERR_CORRUPT, "a block of %.200s has the wrong size", file->path);
}

static int read_block(void *ctx, const struct backup_entry *file, uint64_t at, struct slice *out,
                      struct err *e)
{
    return offsite_file_read(ctx, file, at, out, e);
}

static void seek(struct newest_backup *backup, uint64_t below)
{
    struct offsite_newest *n = (struct offsite_newest *)backup;
    struct snapshot_numbers all;

    backup->number = 0;
    backup->error = (struct err){};
    backup->error.code = snapshot_list(n->reader.bucket, &all, &backup->error);
    for (size_t i = 0; backup->error.code == 0 && backup->number == 0 && i < all.count; i++) {
        backup->number = all.items[i] < below && all.items[i] > backup->restored ? all.items[i] : 0;
    }
    free(all.items);
    if (backup->number != 0) {
        snapshot_free(&n->snapshot);
        backup->error.code =
            snapshot_get(n->reader.bucket, backup->number, &n->snapshot, &backup->error);
        backup->source.list = n->snapshot.list;
        backup->started_ms = n->snapshot.started_ms < TIMEFMT_MS_END ? n->snapshot.started_ms : 0;
    }
}

void offsite_newest_open(struct offsite_newest *n, struct bucket *b, uint64_t restored)
{
    *n = (struct offsite_newest){.reader.bucket = b};
    n->backup = (struct newest_backup){
        .restored = restored, .source = {.read = read_block, .ctx = &n->reader}, .seek = seek};
    if (restored != 0) {
        seek(&n->backup, UINT64_MAX);
    }
}

void offsite_newest_close(struct offsite_newest *n)
{
    snapshot_free(&n->snapshot);
    buf_free(&n->reader.index);
}
