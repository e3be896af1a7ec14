/* The requests that `replay --proof` adds to a replay, and the lines of its export with proofs.
 * Each function reports its own errors and returns an exit code. */
#ifndef CLI_REPLAY_PROOF_H
#define CLI_REPLAY_PROOF_H

#include "client/client.h"
#include "history/proofs/log_proof.h"

/* Refuses a key that can read only some sources. The key must be able to read the history. */
int replay_proof_check_access(struct client *client);
/* Prints the first event's proof, and returns it in *first. A size of 0 is the latest. */
int replay_proof_begin(struct client *client, const char *event_id, uint64_t size,
                       struct log_proof *first);
/* Prints an erasure event with its proof under the checkpoint of *size events, at first the
 * export's own. If that does not cover the event, *size becomes the latest size, and a consistency
 * proof is printed first. */
int replay_proof_erasure(struct client *client, const char *event_id, const struct log_proof *first,
                         uint64_t *size);
/* Prints the last event's proof, but only if the number of printed events fits the two positions.
 * An export without this line never verifies. */
int replay_proof_end(struct client *client, const char *event_id, uint64_t printed,
                     const struct log_proof *first);

#endif
