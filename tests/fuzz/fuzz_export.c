/* Reads any bytes as the file of `tallyman check`, whole and in small pieces. The corpus is signed
 * with the test key. Each input is also read as a recipe for an export of a small tree, whose
 * proofs are right but whose events may be any: exactly the complete run must verify. */
#include <stdio.h>

#include "base/ensure.h"
#include "history/journal/chain.h"
#include "history/proofs/log_export.h"
#include "history/proofs/log_file.h"

#define TREE_EVENTS 64

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct ed25519_key *key;
static struct note_verifier verifier;
static struct buf lines[TREE_EVENTS];
static struct merkle_hash leaves[TREE_EVENTS];

static void make_event(unsigned n)
{
    char id[UUID_TEXT_LEN + 1], content_hash[SHA256_HEX_LEN], event_hash[SHA256_HEX_LEN];
    uint8_t hash[SHA256_LEN];
    struct buf envelope = {0};
    const struct slice name = SLICE("\"x\"");

    (void)snprintf(id, sizeof id, "018f0000-0000-7000-8000-%012x", n);
    sha256_once(SLICE("1"), hash);
    hex_encode(content_hash, hash, SHA256_LEN);
    const struct chain_event event = {.batch_id = name,
                                      .kind = name,
                                      .record_key = name,
                                      .source = name,
                                      .stream = name,
                                      .content_hash = slice_of(content_hash, sizeof content_hash),
                                      .event_id = slice_cstr(id),
                                      .observed_at = SLICE("2024-04-21T09:26:58.000Z")};
    bool hashed = chain_event_hash(&event, &envelope, hash);
    ensure(hashed);
    hex_encode(event_hash, hash, SHA256_LEN);
    buf_printf(&lines[n], "%.*s,\"payload\":1,\"event_hash\":\"%.64s\"}\n", (int)envelope.len - 1,
               envelope.ptr, event_hash);
    leaves[n] = merkle_leaf(hash);
    buf_free(&envelope);
}

/* The key is PKCS#8 for a seed of zeros. */
static void set_up(void)
{
    struct buf pem = {0};
    uint8_t public_key[ED25519_PUBLIC_LEN];

    buf_printf(&pem, "-----BEGIN %s-----\nMC4CAQAwBQYDK2VwBCIEIA%s\n-----END %s-----\n",
               "PRIVATE KEY", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA", "PRIVATE KEY");
    key = ed25519_from_pem(buf_slice(&pem));
    ensure(key != NULL);
    buf_free(&pem);
    ed25519_public(key, public_key);
    verifier = note_verifier_of(public_key);
    for (unsigned n = 0; n < TREE_EVENTS; n++) {
        make_event(n);
    }
}

struct pieces {
    struct slice rest;
    size_t bytes_max;
};

static int64_t read_piece(void *ctx, void *bytes, size_t size)
{
    struct pieces *p = ctx;
    size_t n = size < p->bytes_max ? size : p->bytes_max;

    n = n < p->rest.len ? n : p->rest.len;
    if (n > 0) {
        memcpy(bytes, p->rest.ptr, n);
    }
    p->rest = slice_from(p->rest, n);
    return (int64_t)n;
}

/* Returns the number of events if it is an export that verifies, and otherwise 0. */
static uint64_t verified_events(struct slice input, size_t piece_bytes)
{
    struct pieces pieces = {input, piece_bytes};
    struct text_file *file = NULL;
    struct log_proof p = {0};
    struct log_period period = {.until = "2024-04-21T09:26:58.001Z"};
    struct err e = {0};
    int r = text_file_open(&file, -1, "input", &e);

    ensure(r == 0);
    text_file_set_source(file, read_piece, &pieces);
    r = log_file_read(file, "input", &verifier, &period, &p, &e);
    ensure(r == 0 || (r == ERR_CORRUPT && e.text[0] != '\0'));
    uint64_t events = r == 0 && p.kind == PROOF_EXPORT ? p.period.events : 0;
    ensure(events == 0 || (p.position + events <= p.size && p.period.absent_payloads <= events));
    ensure(events == 0 || (period.events <= events &&
                           (log_period_check(&period, &p, TIMEFMT_MS_END - 1, &e) != 0 ||
                            period.events < events)));
    ensure(p.period.absent.erased + p.period.absent.unaccounted <= p.period.absent_payloads);
    log_proof_free(&p);
    text_file_close(file);
    return events;
}

static int subtree(void *ctx, unsigned level, uint64_t index, struct merkle_hash *out,
                   struct err *e)
{
    (void)ctx;
    (void)e;
    *out = merkle_fold(leaves + (index << level), level);
    return 0;
}

static void put_proof(struct buf *out, enum log_export_proof end, uint64_t index, uint64_t size)
{
    const struct merkle_source source = {.get = subtree};
    struct log_proof p = {.kind = PROOF_INCLUSION, .size = size, .position = index};
    struct log_proof peeked = {0};
    struct buf text = {0};

    (void)snprintf(p.origin, sizeof p.origin, "%s", verifier.name);
    int r = merkle_root(&source, size, &p.root, NULL);
    r = r != 0 ? r : merkle_prove_inclusion(&source, index, size, &p.path, NULL);
    log_proof_put(&text, &p, key);
    r = r != 0 ? r : log_proof_peek(buf_slice(&text), PROOF_INCLUSION, &peeked, NULL);
    ensure(r == 0 && peeked.position == index && log_proof_same_checkpoint(&p, &peeked));
    log_export_put_proof(out, end, buf_slice(&text));
    buf_free(&text);
}

/* Three bytes choose the tree's size and both ends. Each further pair puts any event on a line, or
 * leaves the line out. */
static void try_recipe(const uint8_t *data, size_t size)
{
    unsigned tree = data[0] % TREE_EVENTS + 1u, first = data[1] % tree;
    unsigned count = data[2] % (tree - first) + 1;
    unsigned chosen[TREE_EVENTS + 1];
    unsigned written = 0;
    bool intact = true;
    struct buf text = {0};

    for (unsigned i = 0; i <= count; i++) {
        chosen[i] = i < count ? first + i : TREE_EVENTS;
    }
    for (size_t at = 3; at + 1 < size; at += 2) {
        chosen[data[at] % (count + 1)] = data[at + 1] % (TREE_EVENTS + 1u);
    }
    put_proof(&text, EXPORT_FIRST, first, tree);
    for (unsigned i = 0; i <= count; i++) {
        if (chosen[i] < TREE_EVENTS) {
            intact = intact && chosen[i] == first + written;
            written++;
            buf_put_slice(&text, buf_slice(&lines[chosen[i]]));
        }
    }
    put_proof(&text, EXPORT_LAST, first + count - 1, tree);
    uint64_t events = verified_events(buf_slice(&text), SIZE_MAX);
    ensure(events == (intact && written == count ? count : 0));
    buf_free(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct log_proof peeked;

    if (key == NULL) {
        set_up();
    }
    uint64_t whole = verified_events(slice_of(data, size), SIZE_MAX);
    uint64_t in_pieces = verified_events(slice_of(data, size), 1 + size % 97);
    ensure(whole == in_pieces);
    int r = log_proof_peek(slice_of(data, size), PROOF_INCLUSION, &peeked, NULL);
    ensure(r == ERR_CORRUPT || (r == 0 && peeked.position < peeked.size));
    r = log_proof_peek(slice_of(data, size), PROOF_CONSISTENCY, &peeked, NULL);
    ensure(r == ERR_CORRUPT || r == 0);
    if (size >= 3) {
        try_recipe(data, size);
    }
    return 0;
}
