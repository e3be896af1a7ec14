/* Writes and verifies the texts of checkpoints and proofs (docs/reference/proofs.md). Nothing here
 * needs a server or a data directory. */
#ifndef INGEST_HISTORY_LOG_PROOF_H
#define INGEST_HISTORY_LOG_PROOF_H

#include "base/note.h"
#include "base/timefmt.h"
#include "base/uuid.h"
#include "history/journal/merkle.h"
#include "history/proofs/log_absent.h"

#define PROOF_TEXT_MAX   (64u << 10) /* without the event */
#define PROOF_ORIGIN_MAX 128

enum log_proof_kind {
    PROOF_CHECKPOINT,
    PROOF_INCLUSION,
    PROOF_CONSISTENCY,
    PROOF_RECEIPT,
    PROOF_EXPORT
};

/* An event that matches its hashes. */
struct log_event {
    struct merkle_hash leaf;
    char id[UUID_TEXT_LEN + 1], observed_at[TIMEFMT_MS_LEN + 1];
    struct uuid uuid;
    bool has_payload;
    bool omits_payload;           /* it has no such field, like a neighbour */
    bool was_null;                /* its content_hash is that of null; set only without a payload */
    bool is_erasure;              /* by its source and stream */
    struct slice source, payload; /* JSON, borrowed from the event's text */
};

struct log_proof {
    enum log_proof_kind kind;
    char origin[PROOF_ORIGIN_MAX];
    uint64_t size;
    struct merkle_hash root;
    uint64_t position; /* the event's index, or the old size */
    struct merkle_path path;
    /* Set by log_proof_open. */
    struct buf subject; /* the event as canonical JSON, or the receipt */
    bool has_payload;   /* of an export: every event has its payload */
    /* Only of an export, whose first event is at `position`. */
    struct {
        uint64_t events, absent_payloads;
        struct log_event first, last;
        struct log_absent absent; /* without neighbours and nulls */
        uint64_t later_size;      /* of the checkpoint that later erasures needed, or 0 */
    } period;
};

/* Appends and signs a checkpoint or a proof. The caller checks out->failed. */
void log_proof_put(struct buf *out, const struct log_proof *p, const struct ed25519_key *key);

/* Reads a checkpoint, an event with its proof, a consistency response or a signed receipt. It
 * verifies the signature, and an event's hashes and inclusion. Returns ERR_CORRUPT if the input is
 * malformed or does not verify, or ERR_NO_MEMORY. Call log_proof_free in every case. */
int log_proof_open(struct slice input, const struct note_verifier *v, struct log_proof *out,
                   struct err *e) MUST_CHECK;
void log_proof_free(struct log_proof *p);

/* Reads an inclusion or consistency proof from the canonical JSON string in `field`, and verifies
 * its signature. Errors and clean-up are those of log_proof_open. */
int log_proof_open_field(struct slice field, enum log_proof_kind kind,
                         const struct note_verifier *v, struct log_proof *out,
                         struct err *e) MUST_CHECK;
/* Reads the position and checkpoint of such a proof's text, and verifies nothing. */
int log_proof_peek(struct slice text, enum log_proof_kind kind, struct log_proof *out,
                   struct err *e) MUST_CHECK;
bool log_proof_same_checkpoint(const struct log_proof *a, const struct log_proof *b);

/* Recomputes the hashes of an event in canonical JSON. `scratch` is reused between calls. Returns
 * ERR_CORRUPT or ERR_NO_MEMORY. */
int log_event_open(struct slice object, struct buf *scratch, struct log_event *out,
                   struct err *e) MUST_CHECK;

/* Returns 0 if p's tree begins with old's, and ERR_CORRUPT if it does not. Returns ERR_USAGE if p
 * lacks the consistency proof that would decide it. */
int log_proof_extends(const struct log_proof *p, const struct log_proof *old,
                      struct err *e) MUST_CHECK;

/* A decimal size or index without leading zeros. */
bool log_proof_read_number(struct slice text, uint64_t *out);

#endif
