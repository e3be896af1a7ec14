/* Signed notes (c2sp.org/signed-note) with Ed25519. A note is text that ends with a line feed, an
 * empty line, and one line for each signature. Any thread may call these functions. */
#ifndef BASE_NOTE_H
#define BASE_NOTE_H

#include "base/ed25519.h"
#include "base/err.h"

#define NOTE_NAME_LEN    25 /* "tallyman/" and 16 digits of the key's SHA-256 */
#define NOTE_KEY_ID_LEN  4
#define NOTE_RECEIPT_TAG "tallyman/receipt/v1\n" /* the first line of a signed file receipt */

struct note_verifier {
    char name[NOTE_NAME_LEN + 1];
    uint8_t id[NOTE_KEY_ID_LEN];
    uint8_t key[ED25519_PUBLIC_LEN];
};

struct note_verifier note_verifier_of(const uint8_t key[ED25519_PUBLIC_LEN]);
/* Writes or reads the verifier key, NAME+ID+KEY. */
void note_put_verifier(struct buf *out, const struct note_verifier *v);
bool note_read_verifier(struct slice text, struct note_verifier *out);

/* Signs the text in `out` from offset `start` on, and appends the signature. Sets out->failed if
 * there is no memory. */
void note_sign(struct buf *out, size_t start, const struct ed25519_key *key);
/* Returns the text if the verifier's key signed it, and otherwise ERR_CORRUPT. Signatures of other
 * keys are ignored. */
int note_open(struct slice note, const struct note_verifier *v, struct slice *text,
              struct err *e) MUST_CHECK;

#endif
