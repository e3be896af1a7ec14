#include "history/journal/tree.h"
#include "history/proofs/log_proof.h"
#include "tests/unit/history/journal/journal_fixture.h"

#define LEAVES 70

static int from_leaves(void *ctx, unsigned level, uint64_t index, struct merkle_hash *out,
                       struct err *e)
{
    (void)e;
    *out = merkle_fold((const struct merkle_hash *)ctx + (index << level), level);
    return 0;
}

static void each_small_proof_verifies_only_at_its_position(void **state)
{
    struct merkle_hash leaves[LEAVES], roots[LEAVES + 1];
    const struct merkle_source s = {from_leaves, leaves};
    struct merkle_path path;

    (void)state;
    for (uint8_t i = 0; i < LEAVES; i++) {
        leaves[i] = merkle_leaf((uint8_t[SHA256_LEN]){i});
    }
    for (uint64_t size = 0; size <= LEAVES; size++) {
        assert_int_equal(merkle_root(&s, size, &roots[size], NULL), 0);
        for (uint64_t at = 0; at < size; at++) {
            assert_int_equal(merkle_prove_inclusion(&s, at, size, &path, NULL), 0);
            assert_true(merkle_includes(size, roots[size], at, leaves[at], &path));
            assert_false(merkle_includes(size, roots[size], at + 1, leaves[at], &path));
            assert_int_equal(merkle_prove_consistency(&s, at, size, &path, NULL), 0);
            assert_true(merkle_extends(size, roots[size], at, roots[at], &path));
            assert_false(merkle_extends(size, roots[size], at, roots[at + 1], &path));
            assert_true(at == 0 || !merkle_extends(size, roots[at], at, roots[at], &path));
            path.hashes[path.count++] = roots[size];
            assert_false(merkle_extends(size, roots[size], at, roots[at], &path));
        }
    }
}

/* A tree whose leaves are all zero. */
static int uniform(void *ctx, unsigned level, uint64_t index, struct merkle_hash *out,
                   struct err *e)
{
    (void)ctx;
    (void)index;
    (void)e;
    for (*out = (struct merkle_hash){{0}}; level > 0; level--) {
        *out = merkle_parent(*out, *out);
    }
    return 0;
}

/* Positions in the left half have the longest paths, and the size has the most digits. */
static void a_proof_is_under_2_kib_at_100_million_events(void **state)
{
    const struct merkle_source s = {uniform, NULL};
    struct log_proof p = {.kind = PROOF_INCLUSION, .size = 100000000, .position = 60000001};
    struct ed25519_key *key = ed25519_new();
    struct buf text = {0};

    (void)state;
    memset(p.origin, 'x', PROOF_ORIGIN_MAX - 1);
    assert_int_equal(merkle_root(&s, p.size, &p.root, NULL), 0);
    assert_int_equal(merkle_prove_inclusion(&s, p.position, p.size, &p.path, NULL), 0);
    assert_true(merkle_includes(p.size, p.root, p.position, (struct merkle_hash){{0}}, &p.path));
    assert_int_equal(p.path.count, 27);
    log_proof_put(&text, &p, key);
    assert_in_range(text.len, 1400, 2047);
    buf_clear(&text);
    p.kind = PROOF_CONSISTENCY;
    assert_int_equal(merkle_prove_consistency(&s, p.position, p.size, &p.path, NULL), 0);
    assert_int_equal(p.path.count, 28);
    log_proof_put(&text, &p, key);
    assert_in_range(text.len, 1400, 2047);
    buf_free(&text);
    ed25519_free(key);
}

static struct merkle_hash root_at(struct fx *f, uint64_t size)
{
    struct tree *t = tree_new(f->j);
    struct tree_proof proof;

    assert_int_equal(tree_prove(t, &(struct tree_query){.size = size}, &proof, &f->e), 0);
    tree_free(t);
    return proof.root;
}

static void staged_events_are_not_in_the_tree(void **state)
{
    struct fx f;
    struct tree_proof proof;

    (void)state;
    fx_start(&f, false);
    f.options.generation_bytes = 1u << 20;
    fx_open(&f);
    fx_put(&f, 0, 200, 10);
    fx_stage(&f, 1, 100, 10);
    struct tree *t = tree_new(f.j);
    assert_int_equal(tree_prove(t, &(struct tree_query){.size = 300}, &proof, &f.e), ERR_NOT_READY);
    fx_commit(&f);
    assert_int_equal(tree_prove(t, &(struct tree_query){.size = 300}, &proof, &f.e), 0);
    tree_free(t);
    assert_true(merkle_equal(proof.root, root_at(&f, 300)));
    fx_close(&f);
    fx_end(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_small_proof_verifies_only_at_its_position),
        cmocka_unit_test(a_proof_is_under_2_kib_at_100_million_events),
        cmocka_unit_test(staged_events_are_not_in_the_tree),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
