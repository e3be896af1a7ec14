/* The requests that `replay --proof` adds to a replay, and the first and last lines of its export.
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
/* Prints the last event's proof, but only if the number of printed events fits the two positions.
 * An export without this line never verifies. */
int replay_proof_end(struct client *client, const char *event_id, uint64_t printed,
                     const struct log_proof *first);

#endif
