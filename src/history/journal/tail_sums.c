/* tail_sums: the last checksum covers a partial block and is extended by each commit. */
#include "history/journal/tail_sums.h"

#include <stdlib.h>

#include "base/ensure.h"
#include "base/hash.h"
#include "base/thread.h"
#include "history/journal/bytes.h"

struct tail_sums {
    pthread_mutex_t lock;
    uint32_t *crcs;
    uint64_t capacity; /* in blocks; used only by the thread that adds */
    uint64_t bytes;
};

struct tail_sums *tail_sums_new(void)
{
    struct tail_sums *s = calloc(1, sizeof *s);
    if (s != NULL) {
        mutex_init(&s->lock);
    }
    return s;
}

void tail_sums_free(struct tail_sums *s)
{
    if (s != NULL) {
        mutex_destroy(&s->lock);
        free(s->crcs);
        free(s);
    }
}

int tail_sums_reserve(struct tail_sums *s, uint64_t total, struct err *e)
{
    uint64_t blocks = total / BYTES_CRC_BLOCK + 1;
    if (blocks <= s->capacity) {
        return 0;
    }
    mutex_lock(&s->lock);
    uint32_t *crcs = realloc(s->crcs, 2 * blocks * sizeof *crcs);
    if (crcs != NULL) {
        s->crcs = crcs;
        s->capacity = 2 * blocks;
    }
    mutex_unlock(&s->lock);
    return crcs != NULL ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for the tail's checksums");
}

void tail_sums_add(struct tail_sums *s, struct slice committed)
{
    mutex_lock(&s->lock);
    while (committed.len > 0) {
        uint64_t block = s->bytes / BYTES_CRC_BLOCK;
        size_t used = (size_t)(s->bytes % BYTES_CRC_BLOCK);
        size_t n = committed.len < BYTES_CRC_BLOCK - used ? committed.len : BYTES_CRC_BLOCK - used;
        ensure(block < s->capacity);
        s->crcs[block] = crc32c(used == 0 ? 0 : s->crcs[block], committed.ptr, n);
        s->bytes += n;
        committed = slice_from(committed, n);
    }
    mutex_unlock(&s->lock);
}

uint64_t tail_sums_get(struct tail_sums *s, uint64_t block, uint32_t *crc)
{
    mutex_lock(&s->lock);
    uint64_t bytes = s->bytes;
    *crc = block * BYTES_CRC_BLOCK < bytes ? s->crcs[block] : 0;
    mutex_unlock(&s->lock);
    return bytes;
}
