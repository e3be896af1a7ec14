/* Records of index/tree. Their CRCs are chained, so records of two files cannot be mixed. */
#include "history/journal/tree_file.h"

#include <endian.h>
#include <errno.h>

#include "os/file.h"
#include "os/os.h"

void tree_block_add(struct tree_block *b, const struct line *l)
{
    uint8_t entry[SHA256_LEN];
    bool valid = hex_decode(entry, l->event_hash, SHA256_LEN);

    ensure(valid && b->count < TREE_BLOCK);
    b->ids[b->count] = l->id;
    b->leaves[b->count++] = merkle_leaf(entry);
}

static void set_crc(struct tree_record *record, const struct tree_record *previous)
{
    uint32_t crc;

    memcpy(&crc, previous->crc, sizeof crc);
    crc = htole32(crc32c(le32toh(crc), record, offsetof(struct tree_record, crc)));
    memcpy(record->crc, &crc, sizeof crc);
}

struct tree_record tree_record_of(const struct tree_block *full, const struct tree_record *previous)
{
    struct tree_record record = {.last_id = full->ids[TREE_BLOCK - 1],
                                 .hash = merkle_fold(full->leaves, TREE_BLOCK_LEVEL)};

    set_crc(&record, previous);
    return record;
}

bool tree_record_follows(const struct tree_record *record, const struct tree_record *previous)
{
    struct tree_record expected = *record;

    set_crc(&expected, previous);
    return tree_record_equal(record, &expected);
}

void tree_comparison_start(struct tree_comparison *c, const char *index_dir)
{
    char path[OS_PATH_BYTES];

    *c = (struct tree_comparison){.fd = -1};
    if (path_join(path, index_dir, TREE_FILE, NULL) == 0) {
        c->fd = os_open(path, O_RDONLY | O_NONBLOCK, 0);
        c->failure = c->fd < 0 && c->fd != -ENOENT && c->fd != -ENOTDIR ? c->fd : 0;
    }
}

bool tree_comparison_add(struct tree_comparison *c, const struct line *l)
{
    struct tree_record stored;

    if (c->fd < 0) {
        return true;
    }
    tree_block_add(&c->block, l);
    if (c->block.count < TREE_BLOCK) {
        return true;
    }
    struct tree_record expected = tree_record_of(&c->block, &c->previous);
    int64_t size = os_pread_full(c->fd, &stored, sizeof stored, c->blocks++ * sizeof stored);
    bool intact = size == (int64_t)sizeof stored && tree_record_follows(&stored, &c->previous);
    c->failure = size < 0 ? (int)size : 0;
    if (!intact) {
        tree_comparison_stop(c);
    }
    c->block.count = 0;
    c->previous = expected;
    return !intact || tree_record_equal(&stored, &expected);
}

void tree_comparison_stop(struct tree_comparison *c)
{
    if (c->fd >= 0) {
        (void)os_close(c->fd);
    }
    c->fd = -1;
}
