/* Proofs follow RFC 6962, section 2.1, and their verification RFC 9162, section 2.1. */
#include "history/journal/merkle.h"

#include "base/ensure.h"

struct merkle_hash merkle_leaf(const uint8_t entry[SHA256_LEN])
{
    uint8_t input[1 + SHA256_LEN] = {0};
    struct merkle_hash out;

    memcpy(input + 1, entry, SHA256_LEN);
    sha256_once(slice_of(input, sizeof input), out.b);
    return out;
}

struct merkle_hash merkle_parent(struct merkle_hash left, struct merkle_hash right)
{
    uint8_t input[1 + 2 * SHA256_LEN] = {1};
    struct merkle_hash out;

    memcpy(input + 1, left.b, SHA256_LEN);
    memcpy(input + 1 + SHA256_LEN, right.b, SHA256_LEN);
    sha256_once(slice_of(input, sizeof input), out.b);
    return out;
}

struct merkle_hash merkle_fold(const struct merkle_hash *hashes, unsigned level)
{
    struct merkle_hash stack[MERKLE_PATH_MAX];
    unsigned depth = 0;

    for (uint64_t i = 0; i < UINT64_C(1) << level; i++) {
        struct merkle_hash hash = hashes[i];
        for (uint64_t n = i; depth > 0 && n % 2 == 1; n /= 2) {
            hash = merkle_parent(stack[--depth], hash);
        }
        stack[depth++] = hash;
    }
    ensure(depth == 1);
    return stack[0];
}

static struct merkle_hash empty_root(void)
{
    struct merkle_hash out;

    sha256_once(SLICE(""), out.b);
    return out;
}

/* The hash of the node over leaves [from, to), built from complete subtrees, right to left. */
static int range_hash(const struct merkle_source *s, uint64_t from, uint64_t to,
                      struct merkle_hash *out, struct err *e)
{
    for (uint64_t end = to; end > from;) {
        unsigned level = (unsigned)__builtin_ctzll(end - from);
        uint64_t start = end - (UINT64_C(1) << level);
        struct merkle_hash part;
        int r = s->get(s->ctx, level, start >> level, &part, e);
        if (r != 0) {
            return r;
        }
        *out = end == to ? part : merkle_parent(part, *out);
        end = start;
    }
    return 0;
}

int merkle_root(const struct merkle_source *s, uint64_t size, struct merkle_hash *out,
                struct err *e)
{
    *out = empty_root();
    return range_hash(s, 0, size, out, e);
}

/* Descends towards the leaf and collects the siblings, lowest first. A consistency proof stops at
 * the first node that ends with the leaf, and includes that node unless it is the old root. */
static int descend(const struct merkle_source *s, uint64_t leaf, uint64_t size, bool consistency,
                   struct merkle_path *out, struct err *e)
{
    struct merkle_hash found[MERKLE_PATH_MAX];
    unsigned count = 0;
    uint64_t from = 0;
    uint64_t to = size;
    int r = 0;

    ensure(leaf < size && size <= MERKLE_SIZE_MAX);
    while (r == 0 && (consistency ? to != leaf + 1 : to - from > 1)) {
        uint64_t middle = from + (UINT64_C(1) << (63 - __builtin_clzll(to - from - 1)));
        if (leaf < middle) {
            r = range_hash(s, middle, to, &found[count++], e);
            to = middle;
        } else {
            r = range_hash(s, from, middle, &found[count++], e);
            from = middle;
        }
    }
    if (r == 0 && consistency && from > 0) {
        r = range_hash(s, from, to, &found[count++], e);
    }
    for (out->count = 0; r == 0 && count > 0;) {
        out->hashes[out->count++] = found[--count];
    }
    return r;
}

int merkle_prove_inclusion(const struct merkle_source *s, uint64_t index, uint64_t size,
                           struct merkle_path *out, struct err *e)
{
    return descend(s, index, size, false, out, e);
}

int merkle_prove_consistency(const struct merkle_source *s, uint64_t old, uint64_t size,
                             struct merkle_path *out, struct err *e)
{
    out->count = 0;
    return old == 0 ? 0 : descend(s, old - 1, size, true, out, e);
}

/* A position on the way to the root. `left` leaves out everything to the right of the start. */
struct ascent {
    uint64_t node, last;
    struct merkle_hash whole, left;
};

/* Returns false unless the hashes lead exactly to the root's level. */
static bool ascend(struct ascent *a, const struct merkle_path *path, unsigned first)
{
    for (unsigned i = first; i < path->count; i++) {
        if (a->last == 0) {
            return false;
        }
        if (a->node % 2 == 1 || a->node == a->last) {
            a->whole = merkle_parent(path->hashes[i], a->whole);
            a->left = merkle_parent(path->hashes[i], a->left);
            for (; a->node % 2 == 0; a->node /= 2) {
                a->last /= 2;
            }
        } else {
            a->whole = merkle_parent(a->whole, path->hashes[i]);
        }
        a->node /= 2;
        a->last /= 2;
    }
    return a->last == 0;
}

bool merkle_includes(uint64_t size, struct merkle_hash root, uint64_t index,
                     struct merkle_hash leaf, const struct merkle_path *path)
{
    struct ascent a = {index, size - 1, leaf, leaf};

    return index < size && ascend(&a, path, 0) && merkle_equal(a.whole, root);
}

bool merkle_extends(uint64_t size, struct merkle_hash root, uint64_t old,
                    struct merkle_hash old_root, const struct merkle_path *path)
{
    if (old == 0 || old == size) {
        return path->count == 0 && (old != size || merkle_equal(old_root, root)) &&
               (old != 0 || merkle_equal(old_root, empty_root()));
    }
    if (old > size || path->count == 0) {
        return false;
    }
    bool complete = (old & (old - 1)) == 0;
    struct merkle_hash start = complete ? old_root : path->hashes[0];
    struct ascent a = {old - 1, size - 1, start, start};
    for (; a.node % 2 == 1; a.node /= 2) {
        a.last /= 2;
    }
    return ascend(&a, path, complete ? 0 : 1) && merkle_equal(a.whole, root) &&
           merkle_equal(a.left, old_root);
}

static bool has_bit(uint64_t n, unsigned level)
{
    return (n >> level) % 2 == 1;
}

struct merkle_prefix merkle_prefix_before(uint64_t size, uint64_t index,
                                          const struct merkle_path *path)
{
    struct merkle_prefix p = {.size = index};
    unsigned used = 0;

    ensure(index < size && size <= MERKLE_SIZE_MAX);
    for (unsigned level = 0; index >> level != 0; level++) {
        if (has_bit(index, level)) {
            ensure(used < path->count);
            p.hashes[level] = path->hashes[used++];
        } else if (index >> level != (size - 1) >> level) {
            used++; /* a sibling on the right */
        }
    }
    return p;
}

void merkle_prefix_add(struct merkle_prefix *p, struct merkle_hash leaf)
{
    struct merkle_hash hash = leaf;
    unsigned level = 0;

    ensure(p->size < MERKLE_SIZE_MAX);
    for (; has_bit(p->size, level); level++) {
        hash = merkle_parent(p->hashes[level], hash);
    }
    p->hashes[level] = hash;
    p->size++;
}

bool merkle_prefix_equal(const struct merkle_prefix *a, const struct merkle_prefix *b)
{
    bool equal = a->size == b->size;

    for (unsigned level = 0; equal && level < MERKLE_PATH_MAX; level++) {
        equal = !has_bit(a->size, level) || merkle_equal(a->hashes[level], b->hashes[level]);
    }
    return equal;
}
