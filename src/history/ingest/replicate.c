/* The group commit of a server with a store: freeze the group, wait until the node confirms it,
 * commit locally, respond.
 *
 * Nothing can be staged behind a frozen group. Requests that arrive meanwhile are parsed and wait
 * in order, within the body budget, to form the next group. Reads wait in the same queue, so that
 * they see the appends sent before them. */
#include "history/ingest/internal.h"
#include "history/journal/replica.h"

/* Lives in its request's arena. */
struct deferred {
    STAILQ_ENTRY(deferred) link;
    struct read read; /* a write has only read.req */
    struct journal_batch batch;
    struct slice retired; /* replaces the batch */
};

struct copier {
    char *to; /* NULL: only count */
    size_t bytes;
};

static void copy_text(struct copier *c, struct slice *text)
{
    if (c->to != NULL && text->len > 0) {
        text->ptr = memcpy(c->to + c->bytes, text->ptr, text->len);
    }
    c->bytes += text->len;
}

static void copy_texts(struct copier *c, struct deferred *d, struct journal_event *events)
{
    copy_text(c, &d->retired);
    copy_text(c, &d->batch.source);
    copy_text(c, &d->batch.batch_id);
    copy_text(c, &d->batch.precondition_stream);
    copy_text(c, &d->batch.predecessor);
    for (uint32_t i = 0; i < d->batch.count; i++) {
        copy_text(c, &events[i].stream);
        copy_text(c, &events[i].record_key);
        copy_text(c, &events[i].kind);
        copy_text(c, &events[i].occurred_at);
        copy_text(c, &events[i].payload);
    }
}

/* The parser's memory is reused, so a write that waits needs a copy. */
static struct deferred *copy_write(struct http_request *req, const struct journal_batch *batch,
                                   struct slice retired)
{
    size_t event_bytes = batch != NULL ? batch->count * sizeof *batch->events : 0;
    struct deferred *d = arena_calloc(http_arena(req), 1, sizeof *d + event_bytes);
    struct copier measured = {0};
    if (d == NULL) {
        return NULL;
    }
    struct journal_event *events = (struct journal_event *)(d + 1);
    *d = (struct deferred){.read.req = req, .retired = retired};
    if (batch != NULL) {
        d->batch = *batch;
        d->batch.events = memcpy(events, batch->events, event_bytes);
    }
    copy_texts(&measured, d, events);
    bool texts_reserved = http_body(req).len > INLINE_BODY_MAX; /* before it was parsed */
    if (!http_reserve(req, event_bytes + (texts_reserved ? 0 : measured.bytes))) {
        return NULL;
    }
    struct copier copier = {.to = arena_alloc(http_arena(req), measured.bytes)};
    copy_texts(&copier, d, events);
    return copier.to != NULL ? d : NULL;
}

/* Returns false if the journal is poisoned; the group's requests have then failed. */
static bool freeze(struct history *h)
{
    struct journal_span group;
    h->frozen = journal_freeze(h->journal, &group);
    if (h->frozen) {
        h->cluster.submit(h->cluster.node, &group);
    } else {
        history_commit(h);
    }
    return h->frozen;
}

/* Returns false if the write has to wait for the next group. */
static bool stage_now(struct history *h, struct http_request *req,
                      const struct journal_batch *batch, struct slice retired)
{
    while (!history_try_stage(h, req, batch, retired)) {
        if (freeze(h)) {
            return false;
        }
    }
    return true;
}

void replicate_write(struct history *h, struct http_request *req, const struct journal_batch *batch,
                     struct slice retired)
{
    if (!h->frozen && stage_now(h, req, batch, retired)) {
        return;
    }
    struct deferred *d = copy_write(req, batch, retired);
    if (d == NULL) {
        history_answer_failure(req, ERR_NO_MEMORY);
        return;
    }
    STAILQ_INSERT_TAIL(&h->deferred, d, link);
}

void replicate_defer_read(struct history *h, const struct read *read)
{
    struct deferred *d = arena_calloc(http_arena(read->req), 1, sizeof *d);
    if (d == NULL) {
        read->refuse(read->ctx, read->req);
        return;
    }
    d->read = *read;
    STAILQ_INSERT_TAIL(&h->deferred, d, link);
}

/* Stages deferred requests until the group is full, or fails all of the writes. */
static void drain(struct history *h, bool fail)
{
    while (!STAILQ_EMPTY(&h->deferred)) {
        struct deferred *first = STAILQ_FIRST(&h->deferred);
        struct deferred d = *first; /* a response frees the arena */
        STAILQ_REMOVE_HEAD(&h->deferred, link);
        if (d.read.work != NULL) {
            history_queue_read(h, &d.read);
        } else if (fail) {
            history_answer_failure(d.read.req, ERR_CLUSTER_UNAVAILABLE);
        } else if (!stage_now(h, d.read.req, d.retired.len > 0 ? NULL : &d.batch, d.retired)) {
            STAILQ_INSERT_HEAD(&h->deferred, first, link);
            return;
        }
    }
}

void history_abandon(struct history *h)
{
    history_release(h, ERR_CLUSTER_UNAVAILABLE);
    drain(h, true);
    erasures_abandon(h);
}

void replicate_turn(struct history *h)
{
    bool was_suspended = h->suspended;
    if (h->frozen && h->cluster.take_confirmation(h->cluster.node)) {
        h->frozen = false;
        history_commit(h);
        erasures_stage(h);
        drain(h, false);
    }
    if (!h->frozen && h->cluster.serving(h->cluster.node)) {
        erasures_stage(h);
    }
    if (!h->frozen && h->waiting_count > 0) {
        (void)freeze(h);
    }
    h->suspended = !h->cluster.serving(h->cluster.node);
    if (h->suspended) {
        history_abandon(h);
    }
    if (h->suspended && !was_suspended) {
        followers_look(h);
    }
}
