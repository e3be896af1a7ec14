/* The Merkle tree of RFC 6962: roots, inclusion and consistency proofs, and their verification.
 * Storage is the caller's concern. Sizes are at most MERKLE_SIZE_MAX. */
#ifndef JOURNAL_MERKLE_H
#define JOURNAL_MERKLE_H

#include "base/err.h"
#include "base/hash.h"

#define MERKLE_SIZE_MAX INT64_MAX
#define MERKLE_PATH_MAX 64

struct merkle_hash {
    uint8_t b[SHA256_LEN];
};

struct merkle_path {
    unsigned count;
    struct merkle_hash hashes[MERKLE_PATH_MAX];
};

/* `get` returns the hash of the complete subtree of 2^level leaves from leaf index * 2^level. */
struct merkle_source {
    int (*get)(void *ctx, unsigned level, uint64_t index, struct merkle_hash *out, struct err *e);
    void *ctx;
};

static inline bool merkle_equal(struct merkle_hash a, struct merkle_hash b)
{
    return memcmp(a.b, b.b, SHA256_LEN) == 0;
}

struct merkle_hash merkle_leaf(const uint8_t entry[SHA256_LEN]);
struct merkle_hash merkle_parent(struct merkle_hash left, struct merkle_hash right);
/* The hash of the subtree over 2^level adjacent subtrees of equal size. */
struct merkle_hash merkle_fold(const struct merkle_hash *hashes, unsigned level);

int merkle_root(const struct merkle_source *s, uint64_t size, struct merkle_hash *out,
                struct err *e) MUST_CHECK;
/* Requires index < size. */
int merkle_prove_inclusion(const struct merkle_source *s, uint64_t index, uint64_t size,
                           struct merkle_path *out, struct err *e) MUST_CHECK;
/* Requires old <= size. */
int merkle_prove_consistency(const struct merkle_source *s, uint64_t old, uint64_t size,
                             struct merkle_path *out, struct err *e) MUST_CHECK;

bool merkle_includes(uint64_t size, struct merkle_hash root, uint64_t index,
                     struct merkle_hash leaf, const struct merkle_path *path);
bool merkle_extends(uint64_t size, struct merkle_hash root, uint64_t old,
                    struct merkle_hash old_root, const struct merkle_path *path);

/* A tree's first `size` leaves, as the hashes of their complete subtrees: hashes[level] is valid if
 * that bit of `size` is set. */
struct merkle_prefix {
    uint64_t size;
    struct merkle_hash hashes[MERKLE_PATH_MAX];
};

/* The leaves before `index`, from a path that merkle_includes has accepted for this size. */
struct merkle_prefix merkle_prefix_before(uint64_t size, uint64_t index,
                                          const struct merkle_path *path);
void merkle_prefix_add(struct merkle_prefix *p, struct merkle_hash leaf);
bool merkle_prefix_equal(const struct merkle_prefix *a, const struct merkle_prefix *b);

#endif
