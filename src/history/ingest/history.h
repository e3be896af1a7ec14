/* history: the history door, `/v1/events`, `/v1/streams`, `/v1/head` and `/v1/sources/retire`
 * (spec/history.md).
 *
 * Appends: a body is screened, canonicalized and validated whole (parse.h), on the loop thread when
 * it is small, on a worker when it is large; then the loop thread stages it in the journal. All
 * outcomes of a turn are released together after that turn's commit. Reads run on workers, and pull
 * their answer piece by piece. Followers at the end of the journal are told of a commit in its
 * turn (followers.h). All functions are for the loop thread. */
#ifndef INGEST_HISTORY_HISTORY_H
#define INGEST_HISTORY_HISTORY_H

#include <stdint.h>

#include "base/err.h"
#include "history/journal/journal.h"
#include "http/http.h"

#define HISTORY_BODY_MAX   (32u << 20)
#define HISTORY_RETIRE_MAX (1u << 20) /* body of a retirement */
#define HISTORY_ROUTES     7
#define HISTORY_READS_KEPT 8 /* of replays_max, for the Unix socket */

struct ed25519_key;
struct history;
struct journal_span;
struct node;
struct store;

/* What the group commit needs from a cluster's node; cluster/node.h describes each function. */
struct history_replication {
    struct node *node;
    void (*submit)(struct node *n, const struct journal_span *group);
    bool (*take_confirmation)(struct node *n);
    bool (*serving)(const struct node *n);
};

struct history_options {
    struct store **store; /* has the keys; points to NULL while it is not open */
    uint32_t replay_default_limit, replay_max_limit;
    uint32_t replays_max; /* reads under way, above HISTORY_READS_KEPT; more are answered 429 */
    const struct ed25519_key *head_key; /* borrowed; NULL: heads are not signed */
    const char *data, *instance; /* borrowed, for the origin of checkpoints; instance may be "" */
    uint32_t
        followers_max; /* HISTORY_READS_KEPT more on the Unix socket; the rest is answered 429 */
};

/* The journal is borrowed. NULL without memory. */
struct history *history_new(struct journal *j, const struct history_options *options);
/* The key that heads are signed with, when it was not there at first. */
void history_set_head_key(struct history *h, const struct ed25519_key *key);
/* From now on, each group is replicated through the node before it is committed. */
void history_set_node(struct history *h, struct history_replication replication);
/* Fails the requests that wait for the node. Their group may still be committed. */
void history_abandon(struct history *h);
/* After the HTTP server is gone. */
void history_free(struct history *h);
/* Fills HISTORY_ROUTES routes. */
void history_routes(struct history *h, struct http_route *out);
/* True if a small append has come since the last call. Reading more of them before history_turn
 * then costs less than a sync of their own. */
bool history_take_small_append(struct history *h);
/* The hooks of the server: commits what was staged in this turn and answers it. */
void history_turn(struct history *h);
/* Once a second or so: what followers are told after a time. */
void history_tick(struct history *h);
/* Long reads and followers end soon after this. */
void history_stopping(struct history *h);

#endif
