/* part: the files of the ledger (docs/reference/artifact-format.md).
 *
 * A chain is the folder of one project's parts. A part is a header line and one line per file, in
 * small zstd frames, so that a look-up decompresses only one of them. */
#ifndef ARTIFACT_LEDGER_PART_H
#define ARTIFACT_LEDGER_PART_H

#include "files/package/proof.h"

#define LEDGER_FOLDER        "ledger"
#define LEDGER_PENDING       "pending.jsonl.zst" /* the next part, until it is verified */
#define LEDGER_PROOF_TAIL    ".proof.json"
#define LEDGER_PATH_SIZE     4800
#define LEDGER_NAME_SIZE     64
#define LEDGER_CHECKSUM_SIZE (sizeof "blake3:" + BLAKE3_HEX_LEN)

struct ledger_part {
    char name[LEDGER_NAME_SIZE];
    char checksum[LEDGER_CHECKSUM_SIZE];
    char previous[LEDGER_CHECKSUM_SIZE]; /* empty in the first part */
    int64_t sequence, created_ms, records;
    struct delivery_digests digests;
    struct buf bytes; /* compressed; the caller frees it, also after an error */
};

struct ledger_record {
    char object_id[UPLOAD_ID_LEN + 1];
    char package_id[DELIVERY_PACKAGE_LEN + 1];
    int64_t frame_offset, frame_size;
    struct slice json;
};
typedef int ledger_record_fn(void *ctx, const struct ledger_record *record, struct err *e);

/* DATA/ledger/CHAIN/NAME. Returns out. */
const char *ledger_path(char out[LEDGER_PATH_SIZE], const char *data, const char *chain,
                        const char *name);
/* False for a stray file in the ledger's folder. */
bool ledger_is_chain(const char *data, const char *name);
/* Writes a file of the chain atomically and durably. */
int ledger_write_file(const char *data, const char *chain, const char *name,
                      const struct buf *bytes, struct err *e) MUST_CHECK;
int ledger_sync_chain(const char *data, const char *chain, struct err *e) MUST_CHECK;

/* Appends whole lines as frames. A failure sets out->failed. */
void ledger_compress(struct slice lines, struct buf *out);
/* Checks part->bytes and fills in the other members. ERR_CORRUPT. */
int ledger_part_parse(struct ledger_part *part, struct err *e) MUST_CHECK;
/* Reads and parses a file. ERR_NOT_FOUND, ERR_CORRUPT. */
int ledger_part_read(const char *path, struct ledger_part *part, struct err *e) MUST_CHECK;
/* Calls fn for each record in a part or a single frame, until it returns other than 0. */
int ledger_each_record(struct slice frames, ledger_record_fn *fn, void *ctx,
                       struct err *e) MUST_CHECK;

/* ---- proofs: written once the destination has confirmed a part's checksum ---- */
/* Appends the member "storage": the directory or bucket. Responses leave it out. */
void ledger_put_storage(struct buf *b, const struct delivery_place *to);
int ledger_proof_write(const char *data, const char *chain, const struct ledger_part *part,
                       const struct delivery_plan *plan, struct err *e) MUST_CHECK;
/* ERR_NOT_FOUND, ERR_CORRUPT. Free *proof in every case. */
int ledger_proof_read(const char *data, const char *chain, int64_t sequence, struct buf *proof,
                      struct err *e) MUST_CHECK;
/* Reads the part that a proof names. Returns 1 if it is still called LEDGER_PENDING, otherwise 0.
 * ERR_CORRUPT if it is missing or different. */
int ledger_part_read_proven(const char *data, const char *chain, struct slice proof,
                            struct ledger_part *part, struct err *e) MUST_CHECK;

#endif
