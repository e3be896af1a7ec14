/* proof_size EVENTS: the largest proofs in a synthetic tree of that many events.
 *
 * A proof's size depends only on positions. All events therefore have the same hash, so that each
 * level of the tree is one hash. The origin is the longest possible. Every proof is verified. */
#include <stdio.h>
#include <stdlib.h>

#include "base/ensure.h"
#include "history/proofs/log_proof.h"

#define SAMPLES 2000

static int get(void *ctx, unsigned level, uint64_t index, struct merkle_hash *out, struct err *e)
{
    (void)index;
    (void)e;
    *out = ((const struct merkle_hash *)ctx)[level];
    return 0;
}

static size_t measure(const struct merkle_source *s, struct log_proof *p,
                      const struct ed25519_key *key)
{
    const struct merkle_hash *leaf = s->ctx;
    struct merkle_hash old;
    struct buf text = {0};
    bool valid = merkle_root(s, p->size, &p->root, NULL) == 0;

    if (p->kind == PROOF_INCLUSION) {
        valid = valid && merkle_prove_inclusion(s, p->position, p->size, &p->path, NULL) == 0 &&
                merkle_includes(p->size, p->root, p->position, *leaf, &p->path);
    } else {
        valid = valid && merkle_root(s, p->position, &old, NULL) == 0 &&
                merkle_prove_consistency(s, p->position, p->size, &p->path, NULL) == 0 &&
                merkle_extends(p->size, p->root, p->position, old, &p->path);
    }
    log_proof_put(&text, p, key);
    ensure(valid && !text.failed);
    size_t bytes = text.len;
    buf_free(&text);
    return bytes;
}

int main(int argc, char **argv)
{
    struct merkle_hash levels[MERKLE_PATH_MAX] = {merkle_leaf((uint8_t[SHA256_LEN]){0})};
    const struct merkle_source source = {get, levels};
    struct ed25519_key *key = ed25519_new();
    struct log_proof p = {0};
    size_t largest[PROOF_CONSISTENCY + 1] = {0};

    if (argc != 2 || !log_proof_read_number(slice_cstr(argv[1]), &p.size) || p.size < SAMPLES) {
        (void)fprintf(stderr, "usage: proof_size EVENTS, at least %d\n", SAMPLES);
        return 2;
    }
    for (unsigned i = 1; i < MERKLE_PATH_MAX; i++) {
        levels[i] = merkle_parent(levels[i - 1], levels[i - 1]);
    }
    memset(p.origin, 'x', NOTE_NAME_LEN + 1 + 64);
    for (uint64_t i = 0; i < SAMPLES; i++) {
        p.kind = i % 2 == 0 ? PROOF_INCLUSION : PROOF_CONSISTENCY;
        p.position = (p.size / SAMPLES * i) | 1;
        size_t bytes = measure(&source, &p, key);
        largest[p.kind] = bytes > largest[p.kind] ? bytes : largest[p.kind];
    }
    printf("events=%s inclusion_bytes=%zu consistency_bytes=%zu\n", argv[1],
           largest[PROOF_INCLUSION], largest[PROOF_CONSISTENCY]);
    ed25519_free(key);
    return 0;
}
