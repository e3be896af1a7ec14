/* The state of `tallyman replay`, which its export with --proof shares. The functions report their
 * own errors, and return an exit code. */
#ifndef CLI_REPLAY_H
#define CLI_REPLAY_H

#include "base/uuid.h"
#include "cli/event_filter.h"
#include "client/client.h"
#include "history/proofs/log_absent.h"
#include "term/progress.h"

struct id {
    char text[UUID_TEXT_LEN + 1]; /* "" for none */
};

struct replay {
    struct event_filter filter;
    const char *after;
    uint64_t limit, last, size;
    bool has_limit, has_last, proof, neighbours;
    struct client_target target;
    struct client *client;
    struct progress progress;
    struct buf partial;       /* the beginning of a line whose end has not come yet */
    uint64_t printed;         /* events */
    struct id last_id;        /* of the last event received */
    struct id end;            /* frontier the first page saw */
    struct id printed_id;     /* of the last event printed */
    struct log_absent absent; /* with `proof`: the printed events whose payloads are erased */
    /* If set, events go here instead of to the output. It returns false to end the replay. */
    bool (*divert)(void *ctx, struct slice event);
    void *divert_ctx;
    bool diverted_enough; /* it has returned false */
    bool resumed;         /* a response broke off */
    uint64_t
        stuck_since_ns; /* when responses began to break off without an event; 0: they do not */
    /* of the current page */
    bool cursor_is_real; /* it asks for events after an ID that the server sent */
    bool begun;          /* some of its body has come */
    struct client_answer answer;
    bool ended; /* its last record has come */
    struct id next_after;
    struct id snapshot;
    bool damaged;       /* the server cannot read past last_id */
    struct err failure; /* why the sink stopped; code 0: it has not, or output failed */
};

/* Prints the selected events after last_id. */
int replay_all(struct replay *p);
/* For continuing after the first of the last N events. */
void replay_turn_last_into_limit(struct replay *p);
/* Notes an exported event in p->absent. Returns 0 or ERR_NO_MEMORY, and prints nothing. */
int replay_note_erasure(struct replay *p, struct slice event, struct err *e) MUST_CHECK;
/* Appends to `ids` the struct id of each erasure after the event `after` that p->absent needs. */
int replay_find_erasures(struct replay *p, struct id after, struct buf *ids);
/* Prints the selected events between their two proofs. */
int replay_export(struct replay *p);

#endif
