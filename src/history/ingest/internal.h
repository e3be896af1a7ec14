/* internal: state of the history door, shared by its own files only. */
#ifndef INGEST_HISTORY_INTERNAL_H
#define INGEST_HISTORY_INTERNAL_H

#include <stdatomic.h>
#include <sys/queue.h>

#include "base/buf.h"
#include "history/ingest/erase.h"
#include "history/ingest/followers.h"
#include "history/ingest/history.h"
#include "history/ingest/parse.h"
#include "history/journal/journal.h"
#include "history/journal/mark.h"
#include "history/journal/read.h"
#include "http/http.h"

#define HISTORY_DAMAGED \
    "the history is damaged; run `tallyman verify` on the server to locate the damage"

/* A decided append whose answer waits for the commit of its group. */
struct waiting {
    struct http_request *req;
    struct journal_result result;
    struct history_erasure *erasure; /* if set, it is finished instead of req */
};

/* A read whose snapshot must not be older than the appends that were asked for before it: it
 * starts when their group is committed. */
struct read {
    struct http_request *req;
    void (*work)(void *ctx);
    http_fn *done;
    http_fn *refuse; /* answers that too much is waiting, and frees ctx */
    void *ctx;
};

/* The query of GET /v1/events. */
struct history_params {
    struct arena arena;           /* holds the filters: a request's own ends with its head */
    struct journal_filter filter; /* canonical strings */
    bool has_after;
    struct uuid after;
    uint64_t limit;
    uint64_t last; /* 0: not asked for */
    bool follow;
};

struct history {
    struct journal *journal;
    struct tree *tree;
    struct mark mark;
    uint64_t mark_due_ns;
    struct history_options options;
    struct parse *parse; /* the loop thread's */
    bool small_append;   /* since history_take_small_append */
    struct buf extra, text;
    struct waiting *waiting;
    size_t waiting_count, waiting_cap;
    struct read *reads; /* replays_max of them */
    uint32_t reads_count;
    uint32_t replays; /* and pages of streams: under way */
    _Atomic bool stopping;
    struct followers followers;
    struct history_replication cluster;      /* its node is NULL without a store */
    bool frozen;                             /* the staged group waits for the node */
    bool suspended;                          /* the node may not serve */
    STAILQ_HEAD(, deferred) deferred;        /* behind the frozen group */
    STAILQ_HEAD(, history_erasure) erasures; /* checked, and not staged yet */
};

/* Up to this a body is parsed on the loop; the canonical form is at most GROWTH times the body: a
 * number of 4 bytes can become one of 21 ("1e20"), 5.25 times. */
#define INLINE_BODY_MAX  (64u << 10)
#define CANONICAL_SLACK  (64u << 10)
#define CANONICAL_GROWTH 6

/* Refusals name what the request named: kept in the request's arena while it waits. Canonical
 * strings with quotes. */
struct named {
    struct slice source, batch_id, stream, predecessor;
    const char *flaw; /* of a lineage marker; static */
    bool expect_none;
    struct uuid expected, predecessor_frontier;
};

/* append.c */
/* Query string and media type of both POST routes. */
void history_append_head(void *ctx, struct http_request *req);
/* What a failure of the journal means for the client. */
void history_answer_failure(struct http_request *req, int code);
/* A body that was refused by parse.h. */
void history_answer_refused(struct http_request *req, const struct err *e, const struct buf *extra);
/* A refusal with its context; a context that was cut off is no JSON. */
void history_answer_context(struct http_request *req, int code, const char *text,
                            const struct buf *context);
/* The writer stage of a batch, or with batch NULL of the retirement of a source. The answer waits
 * for the commit, unless nothing was decided. */
void history_stage(struct history *h, struct http_request *req, const struct journal_batch *batch,
                   struct slice retired);
void history_append_request(void *ctx, struct http_request *req);
/* Runs a read's work on a worker once nothing is staged any more, or refuses it when too many are
 * under way. */
void history_start_read(struct history *h, const struct read *r);
/* The same for a read that was admitted. */
void history_queue_read(struct history *h, const struct read *r);
/* Like history_stage, but returns false, having done nothing, if the group is full. */
bool history_try_stage(struct history *h, struct http_request *req,
                       const struct journal_batch *batch, struct slice retired);
/* Responds to the group's requests, with `code` unless it is 0, and starts the waiting reads. */
void history_release(struct history *h, int code);
void history_commit(struct history *h);
/* Makes room for one more entry in `waiting`. Returns false without memory. */
bool history_reserve_waiting(struct history *h) MUST_CHECK;

/* erase.c: stages queued erasures until the group is full. The group must not be frozen. */
void erasures_stage(struct history *h);
void erasures_abandon(struct history *h);
void erasure_finish(struct history_erasure *job, int code, const struct uuid *id);

/* replicate.c: what changes when there is a node. */
void replicate_write(struct history *h, struct http_request *req, const struct journal_batch *batch,
                     struct slice retired);
void replicate_defer_read(struct history *h, const struct read *read);
void replicate_turn(struct history *h);

/* params.c: 0, ERR_INVALID_REQUEST, ERR_INVALID_REPLAY_REQUEST or ERR_NO_MEMORY; p->arena is to be
 * freed in any case. */
int history_params_read(const struct history *h, struct http_request *req, struct history_params *p,
                        struct err *e) MUST_CHECK;
/* Returns ERR_INVALID_REQUEST, with a message that names the parameter. */
int history_unknown_parameter(struct slice name, struct err *e);
/* The Accept header names that type. */
bool history_accepts(const struct http_request *req, struct slice type);
/* retire.c */
void history_retire_request(void *ctx, struct http_request *req);
/* Outcomes of retirement and lineage. */
void history_answer_lifecycle(struct history *h, struct http_request *req,
                              const struct journal_result *r);

/* replay.c, streams.c and head.c */
void history_events_request(void *ctx, struct http_request *req);
void history_put_snapshot(struct buf *b, const struct journal_frontier *f); /* "snapshot":{…} */
void history_streams_request(void *ctx, struct http_request *req);
void history_head_request(void *ctx, struct http_request *req);
/* Gives a complete frontier that may be signed, and its epoch, which may be "". Blocks. */
int history_signable(struct history *h, struct journal_frontier *f, char epoch[EPOCH_LEN + 1],
                     struct err *e) MUST_CHECK;
/* Responds with the error of a request that needed a signature. */
void history_answer_unsigned(struct http_request *req, const struct err *e);
/* True if no event has this id, as after a rollback. Blocks. */
bool history_cursor_unknown(struct journal *j, const struct uuid *cursor);
/* Adds the response headers for such a cursor. */
void history_report_cursor(struct journal *j, struct http_request *req, const struct uuid *cursor);
/* proofs.c */
http_fn history_checkpoint_request, history_proof_request, history_consistency_request;

/* Copies the limit of the request's key (sources.h) into the arena. */
int history_allowed_sources(const struct history *h, const struct http_request *req,
                            struct arena *arena, struct slice *out, struct err *e) MUST_CHECK;
/* Answers with the code and text of e; paths and internals of codes that are not the client's fault
 * stay out. */
void history_answer_err(struct http_request *req, const struct err *e);
/* Appends `"name":"uuid"` or `"name":null`. */
void history_put_id(struct buf *b, const char *name, bool none, const struct uuid *id);
/* A positive decimal of at most max; false otherwise. */
bool history_parse_limit(struct slice s, uint64_t max, uint64_t *out);

#endif
