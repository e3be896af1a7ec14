/* State shared by tree.c, which builds the tree, and tree_proof.c, which reads it.
 *
 * Hashes have three homes. Those within a block come from the journal. Those of blocks come from
 * the file, a page of 256 records at a time. Those of pages and above are in memory. */
#ifndef JOURNAL_TREE_INTERNAL_H
#define JOURNAL_TREE_INTERNAL_H

#include <pthread.h>
#include <stdatomic.h>

#include "history/journal/read.h"
#include "history/journal/tree.h"
#include "history/journal/tree_file.h"
#include "os/file.h"

#define TREE_PAGE_LEVEL (2 * TREE_BLOCK_LEVEL)
#define TREE_PAGE       TREE_BLOCK /* records */

struct tree {
    struct journal *journal;
    char path[OS_PATH_BYTES];
    bool threads;
    atomic_bool stop;
    pthread_t thread;

    /* The builder's own. */
    bool loaded;
    uint64_t written; /* records in the file */

    /* Changed under the lock. Only the builder changes the fields from `blocks` on. */
    pthread_mutex_t lock;
    pthread_cond_t wake, progress;
    bool running, wanted;
    bool stale;       /* a proof found the file changed; the builder must load it again */
    uint64_t blocks;  /* that proofs may use */
    struct err error; /* of the builder's last attempt */
    struct tree_record page[TREE_PAGE]; /* the last page, until a record follows it */
    struct buf page_ends;               /* the last record of each complete page */
    struct buf nodes;                   /* hashes of pages and above, in post-order */
};

/* Waits until the tree has that many blocks. */
int tree_wait(struct tree *t, uint64_t blocks, struct err *e) MUST_CHECK;
/* Has the builder load the file again. Returns ERR_NOT_READY. */
int tree_mark_stale(struct tree *t, struct err *e) MUST_CHECK;
/* Reads the `count` events after the record, or the first ones if it is zeroed. Returns
 * ERR_NOT_FOUND if there are fewer. */
int tree_read_block(struct tree *t, const struct tree_record *previous, unsigned count,
                    struct tree_block *out, struct err *e) MUST_CHECK;
/* Under the lock: the hash of 2^height complete pages, and the record that precedes a page. */
struct merkle_hash tree_node(const struct tree *t, unsigned height, uint64_t index);
struct tree_record tree_before_page(const struct tree *t, uint64_t page);
/* The hash of 2^height adjacent records of a page. */
struct merkle_hash tree_fold_records(const struct tree_record *records, unsigned height);

#endif
