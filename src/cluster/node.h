/* node: this server's part in an instance. It starts as a standby, may become active once, and then
 * stays active until it ends.
 *
 * The node has a thread. While it is a standby, that thread is the journal's writer. Once it is
 * active, the event loop is, and passes each group through node_submit before it commits locally.
 * The disk therefore holds only what a replica has.
 *
 * If the instance captures events, a second thread does the same for tallyman.sqlite and the
 * queue's log. The node is active when it owns both logs, and ends if it loses either. Functions
 * are for the event loop, unless noted. */
#ifndef CLUSTER_NODE_H
#define CLUSTER_NODE_H

#include "cluster/queue_copy.h"
#include "history/journal/seal/eraser.h"

struct node;

/* Everything is borrowed until node_stop. */
struct node_options {
    const char *data;
    struct journal *journal;
    struct shared_log *log;
    struct queue_copy *queue; /* opened; NULL if the instance has only the history */
    uint64_t takeover_ms;
    const char *obstacle;    /* until the first node_set_obstacle */
    void (*wake)(void *ctx); /* on a node's thread: a write is confirmed, or its role changed */
    void *ctx;
};

enum node_role { NODE_STANDBY, NODE_ACTIVE, NODE_ENDED };

struct node_status {
    const char *instance;
    const char *state; /* "standby", "active" or "unavailable" */
    bool capture;
    char error[320]; /* why the last attempt failed, or "" */
};

/* The logs' connections pass to the node's threads. */
int node_start(const struct node_options *options, struct node **out, struct err *e) MUST_CHECK;
/* Hands the instance over and frees the node. Returns why it ended, if it did so by itself. */
int node_stop(struct node *n, struct err *e) MUST_CHECK;

enum node_role node_role(const struct node *n);
/* Active, with a write confirmed within half of takeover_ms. This limits stale reads and the time
 * that requests wait. The safety of writes depends on no clock. Any thread. */
bool node_serving(const struct node *n);
void node_get_status(struct node *n, struct node_status *out);
/* How far erasures have been applied to PostgreSQL. */
void node_get_erasures(struct node *n, struct erasure_progress *out);

/* Call it at least once a second. A node whose event loop has not called it for takeover_ms and two
 * seconds sends no heartbeats and claims nothing, until the next call. */
void node_note_progress(struct node *n);
/* The same before opening the store, which may take several times as long. */
void node_note_opening(struct node *n);
/* Why this node would refuse writes, as a string constant, or NULL. With an obstacle, a standby
 * lets other standbys go first, and an active node ends as soon as one of them could serve. */
void node_set_obstacle(struct node *n, const char *obstacle);

/* Replicates a frozen group, retrying until it is confirmed or the node ends. An empty group only
 * confirms that this node is still the owner. One at a time. */
void node_submit(struct node *n, const struct journal_span *group);
/* True, once, when the submitted group is confirmed. */
bool node_take_confirmation(struct node *n);

/* The same for the store, which may be opened once the node is active. NULL without capture. */
const struct store_log *node_store_log(const struct node *n);

#endif
