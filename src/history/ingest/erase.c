/* An erasure event joins the next group like an append, and is acknowledged after its commit. */
#include "history/ingest/erase.h"

#include "base/log.h"
#include "history/ingest/internal.h"

#define READ_AHEAD_BYTES (64u << 10)

/* Opening a reader costs a search and a decompression, so a nearby event is reached by reading on.
 * *reader is NULL or stands at an earlier event. It is NULL after a failure. */
static int move_to(struct journal *j, const struct uuid *id, struct journal_reader **reader,
                   struct line *l, struct err *e)
{
    if (*reader != NULL) {
        struct err ignored = {0}; /* the new reader reports whatever affects this event */
        for (size_t bytes = 0;
             bytes < READ_AHEAD_BYTES && journal_reader_next(*reader, l, 0, &ignored) == 1;
             bytes += l->replay_rest.len) {
            if (uuid_cmp(&l->id, id) == 0) {
                return 0;
            }
        }
        journal_reader_close(*reader);
    }
    int r = journal_reader_open_at(j, id, reader, l, e);
    *reader = r == 0 ? *reader : NULL;
    return r;
}

static void check_events(void *ctx, struct http_body *body)
{
    struct history_erasure *job = ctx;
    struct journal_reader *reader = NULL;

    (void)body;
    for (size_t i = 0; i < job->set.count && job->e.code == 0; i++) {
        struct line l;
        char id[UUID_TEXT_LEN];
        uuid_text(id, &job->set.ids[i]);
        job->e.code = move_to(job->h->journal, &job->set.ids[i], &reader, &l, &job->e);
        if (job->e.code == ERR_NOT_FOUND) {
            (void)err_set(&job->e, ERR_NOT_FOUND, "there is no event %.36s", id);
        } else if (job->e.code == 0 && !sources_include(job->allowed, line_inner(l.source))) {
            (void)err_set(&job->e, ERR_FORBIDDEN, "event %.36s is not in this key's sources", id);
        } else if (job->e.code == 0 && erasure_is_protected(&l)) {
            (void)err_set(&job->e, ERR_INVALID_REQUEST,
                          "event %.36s is a system event or a lineage marker, and cannot be erased",
                          id);
        }
    }
    if (reader != NULL) {
        journal_reader_close(reader);
    }
}

void erasure_finish(struct history_erasure *job, int code, const struct uuid *id)
{
    struct err *e = &job->e;

    if (code == ERR_NO_SPACE || code == ERR_NO_MEMORY || code == ERR_NOT_READY) {
        (void)err_set(e, ERR_OVERLOADED, "the history cannot be written now (%s); retry later",
                      err_name(code));
    } else if (code == ERR_WRITER_POISONED || code == ERR_CLUSTER_UNAVAILABLE) {
        (void)err_set(e, code, "the history is not accepting writes; send the same request again");
    } else if (code != 0 && err_status(code) >= 500) {
        log_line(LOG_ERROR, "history", "an erasure could not be recorded: %s", e->text);
        (void)err_set(e, ERR_INTERNAL_ERROR,
                      code == ERR_CORRUPT ? HISTORY_DAMAGED : "the history could not be read");
    }
    job->done(job->ctx, id, code != 0 ? e : NULL);
}

static void checked(void *ctx, struct http_request *carrier)
{
    struct history_erasure *job = ctx;

    if (job->e.code != 0) {
        erasure_finish(job, job->e.code, NULL);
        return;
    }
    STAILQ_INSERT_TAIL(&job->h->erasures, job, link);
    http_again(http_server_of(carrier));
}

void history_erase(struct history *h, struct http_request *carrier, struct history_erasure *job)
{
    job->h = h;
    if (!http_thread(carrier, check_events, checked, job)) {
        erasure_finish(job, err_set(&job->e, ERR_OVERLOADED, "the server is busy; retry later"),
                       NULL);
    }
}

static int stage(struct history *h, struct history_erasure *job)
{
    struct buf text = {0};
    struct journal_event event;
    struct journal_batch batch;
    struct journal_result result;
    int r = history_reserve_waiting(h) && erasure_make_batch(&job->set, &text, &event, &batch)
                ? journal_append(h->journal, &batch, &result, &job->e)
                : ERR_NO_MEMORY;

    buf_free(&text);
    if (r != 0) {
        return r;
    }
    if (result.outcome != JOURNAL_COMMITTED && result.outcome != JOURNAL_DUPLICATE) {
        return err_set(&job->e, ERR_CORRUPT, "its batch_id is taken by another batch");
    }
    h->waiting[h->waiting_count++] = (struct waiting){.result = result, .erasure = job};
    return 0;
}

void erasures_stage(struct history *h)
{
    while (!STAILQ_EMPTY(&h->erasures)) {
        struct history_erasure *job = STAILQ_FIRST(&h->erasures);
        int r = stage(h, job);
        if (r == ERR_GROUP_FULL) {
            return;
        }
        STAILQ_REMOVE_HEAD(&h->erasures, link);
        if (r != 0) {
            erasure_finish(job, r, NULL);
        }
    }
}

void erasures_abandon(struct history *h)
{
    while (!STAILQ_EMPTY(&h->erasures)) {
        struct history_erasure *job = STAILQ_FIRST(&h->erasures);
        STAILQ_REMOVE_HEAD(&h->erasures, link);
        erasure_finish(job, ERR_CLUSTER_UNAVAILABLE, NULL);
    }
}
