/* The export of a period (docs/reference/proofs.md): a line with the first event's inclusion proof,
 * consecutive events, the later erasures that name them, and a line with the last event's proof.
 * The verifier takes one line at a time, and keeps only the IDs of events without payloads. */
#ifndef INGEST_HISTORY_LOG_EXPORT_H
#define INGEST_HISTORY_LOG_EXPORT_H

#include "history/proofs/log_period.h"

/* A 32 MiB event can be over five times as long in canonical form. */
#define EVENT_LINE_BYTES_MAX (256u << 20)

enum log_export_proof { EXPORT_FIRST, EXPORT_LAST, EXPORT_CONSISTENCY };

/* Appends the line that holds a proof's text. The caller checks out->failed. */
void log_export_put_proof(struct buf *out, enum log_export_proof which, struct slice proof);
/* Whether the text begins with an object that has that proof. It need not be valid JSON. */
bool log_export_has_proof(struct slice text, enum log_export_proof which);

/* Set the first three fields and zero the rest. */
struct log_export {
    const struct note_verifier *verifier;
    struct log_proof *result;  /* zeroed; verified only once log_export_finish returns 0 */
    struct log_period *period; /* counts the events, or is NULL */
    enum { EXPORT_EMPTY, EXPORT_EVENTS, EXPORT_ERASURES, EXPORT_CLOSED } state;
    struct merkle_prefix leaves; /* of the whole tree, up to the last event read */
    struct log_proof later;      /* the consistency proof, once result->period.later_size is set */
    struct canon *canon;
    struct buf object, scratch;
};

/* Takes the next line that is not blank. Both return ERR_CORRUPT if the export is malformed or does
 * not verify. The first can also return ERR_NO_MEMORY. */
int log_export_take(struct log_export *x, struct slice line, struct err *e) MUST_CHECK;
int log_export_finish(const struct log_export *x, struct err *e) MUST_CHECK;
void log_export_free(struct log_export *x);

#endif
