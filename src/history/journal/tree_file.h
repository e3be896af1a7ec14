/* The file index/tree, which has one record for each complete block of 256 events. It is derived
 * from the journal and is never synced. */
#ifndef JOURNAL_TREE_FILE_H
#define JOURNAL_TREE_FILE_H

#include "history/journal/line.h"
#include "history/journal/merkle.h"

#define TREE_FILE        "tree"
#define TREE_BLOCK_LEVEL 8
#define TREE_BLOCK       (1u << TREE_BLOCK_LEVEL)

struct tree_record {
    struct uuid last_id;
    struct merkle_hash hash;
    uint8_t crc[4]; /* CRC32C of the ids and hashes of all records so far, little-endian */
};
_Static_assert(sizeof(struct tree_record) == 52, "records are stored as they are in memory");

struct tree_block {
    unsigned count;
    struct uuid ids[TREE_BLOCK];
    struct merkle_hash leaves[TREE_BLOCK];
};

void tree_block_add(struct tree_block *b, const struct line *l);
/* `previous` is the record before, or a zeroed one at the start of the file. */
struct tree_record tree_record_of(const struct tree_block *full,
                                  const struct tree_record *previous);
bool tree_record_follows(const struct tree_record *record, const struct tree_record *previous);

static inline bool tree_record_equal(const struct tree_record *a, const struct tree_record *b)
{
    return memcmp(a, b, sizeof *a) == 0;
}

/* Compares the file with the events, which the caller passes in order. The comparison ends at the
 * first missing or damaged record, since a server cuts the file there. */
struct tree_comparison {
    int fd;      /* negative once it has ended */
    int failure; /* a negative errno if the file could not be read */
    uint64_t blocks;
    struct tree_record previous;
    struct tree_block block;
};
void tree_comparison_start(struct tree_comparison *c, const char *index_dir);
/* Returns false if the event completes a block whose intact record differs. */
bool tree_comparison_add(struct tree_comparison *c, const struct line *l);
void tree_comparison_stop(struct tree_comparison *c);

#endif
