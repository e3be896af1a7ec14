/* Reads any bytes as a proof file and as a verifier key. Each input is tried as it is, and also
 * with a valid signature over its last paragraph, so that the code behind the signature check is
 * reached. A refusal must have a message, and an accepted text must survive being written again. */
#include "base/ensure.h"
#include "history/proofs/log_proof.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* PKCS#8 for a seed of zeros. The corpus is signed with it. */
static struct ed25519_key *test_key(void)
{
    struct buf pem = {0};

    buf_printf(&pem,
               "-----BEGIN %s-----\nMC4CAQAwBQYDK2VwBCIEIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"
               "AA\n-----END %s-----\n",
               "PRIVATE KEY", "PRIVATE KEY");
    struct ed25519_key *key = ed25519_from_pem(buf_slice(&pem));
    ensure(key != NULL);
    buf_free(&pem);
    return key;
}

static void try(struct slice input, const struct ed25519_key *key, const struct note_verifier *v)
{
    struct log_proof p;
    struct err e = {0};
    int r = log_proof_open(input, v, &p, &e);

    ensure(r == 0 || (r == ERR_CORRUPT && e.text[0] != '\0'));
    if (r == 0 && (p.kind == PROOF_CHECKPOINT || p.kind == PROOF_CONSISTENCY)) {
        struct log_proof again;
        struct buf text = {0};
        log_proof_put(&text, &p, key);
        r = log_proof_open(buf_slice(&text), v, &again, &e);
        ensure(r == 0 && again.kind == p.kind && again.size == p.size);
        ensure(again.position == p.position && again.path.count == p.path.count);
        ensure(merkle_equal(again.root, p.root));
        (void)merkle_extends(p.size, p.root, p.position, p.root, &p.path);
        (void)merkle_includes(p.size, p.root, p.position, p.root, &p.path);
        log_proof_free(&again);
        buf_free(&text);
    }
    log_proof_free(&p);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct ed25519_key *key;
    uint8_t public_key[ED25519_PUBLIC_LEN];
    struct note_verifier v;
    struct buf signed_text = {0};
    size_t start = size;

    key = key != NULL ? key : test_key();
    (void)note_read_verifier(slice_of(data, size), &v);
    ed25519_public(key, public_key);
    v = note_verifier_of(public_key);
    try(slice_of(data, size), key, &v);
    while (start > 0 && !(start >= 2 && memcmp(data + start - 2, "\n\n", 2) == 0)) {
        start--;
    }
    if (size > 0) {
        buf_put(&signed_text, data, size);
        note_sign(&signed_text, start, key);
        try(buf_slice(&signed_text), key, &v);
        buf_free(&signed_text);
    }
    return 0;
}
