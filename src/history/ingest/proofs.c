/* GET /v1/checkpoint, /v1/proofs/{event_id} and /v1/consistency. They run on a worker like any
 * read, so the default size covers every append that was acknowledged before the request. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "history/ingest/internal.h"
#include "history/journal/tree.h"
#include "history/proofs/log_proof.h"
#include "json/write.h"

struct job {
    struct history *h;
    const struct ed25519_key *key;
    struct log_proof proof;
    struct uuid event;
    struct slice allowed; /* the key's sources, for an event's proof */
    bool has_size, has_old, json;
    struct buf text, body;
    struct err e;
    int code;
};

static void set_origin(struct job *job, const char *epoch)
{
    const char *instance = job->h->options.instance;
    const char *suffix = instance[0] != '\0' ? instance : epoch;
    uint8_t key[ED25519_PUBLIC_LEN];

    ed25519_public(job->key, key);
    struct note_verifier v = note_verifier_of(key);
    (void)snprintf(job->proof.origin, sizeof job->proof.origin, "%s%s%s", v.name,
                   suffix[0] != '\0' ? "/" : "", suffix);
}

static int set_origin_and_size(struct job *job, struct err *e)
{
    struct log_proof *p = &job->proof;
    struct journal_frontier f;
    char epoch[EPOCH_LEN + 1];
    int r = history_signable(job->h, &f, epoch, e);

    if (r != 0) {
        return r;
    }
    set_origin(job, epoch);
    p->size = job->has_size ? p->size : f.events;
    if (p->size > f.events) {
        return err_set(e, ERR_INVALID_REQUEST, "size is larger than the event count, %" PRIu64,
                       f.events);
    }
    if (p->position > p->size) {
        return err_set(e, ERR_INVALID_REQUEST, "old is larger than the size, %" PRIu64, p->size);
    }
    return 0;
}

static int put_json(struct job *job, struct err *e)
{
    struct journal_reader *reader;
    struct line l;
    int r = journal_reader_open_at(job->h->journal, &job->event, &reader, &l, e);

    if (r != 0) {
        return r;
    }
    buf_put_cstr(&job->body, "{\"event\":");
    line_put_event(&job->body, &l);
    buf_put_cstr(&job->body, ",\"proof\":");
    json_put_string(&job->body, buf_slice(&job->text));
    buf_put_cstr(&job->body, "}\n");
    journal_reader_close(reader);
    return 0;
}

static int check_source(const struct job *job, struct err *e)
{
    struct journal_reader *reader;
    struct line l;
    int r = journal_reader_open_at(job->h->journal, &job->event, &reader, &l, e);

    if (r != 0) {
        return r;
    }
    bool shown = sources_show(job->allowed, line_inner(l.source), line_inner(l.stream));
    journal_reader_close(reader);
    return shown ? 0 : err_set(e, ERR_FORBIDDEN, "the event is not in this key's sources");
}

static int prove(struct job *job, struct err *e)
{
    struct log_proof *p = &job->proof;
    struct tree_proof found = {0};
    int r = set_origin_and_size(job, e);
    const struct tree_query query = {.size = p->size,
                                     .event = p->kind == PROOF_INCLUSION ? &job->event : NULL,
                                     .old = p->position};

    if (r == 0 && job->allowed.ptr != NULL) {
        r = check_source(job, e);
    }
    r = r != 0 ? r : tree_prove(job->h->tree, &query, &found, e);
    if (r != 0) {
        return r;
    }
    p->root = found.root;
    p->path = found.path;
    p->position = p->kind == PROOF_INCLUSION ? found.index : p->position;
    log_proof_put(&job->text, p, job->key);
    r = job->json ? put_json(job, e) : 0;
    if (r == 0 && (job->text.failed || job->body.failed)) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for a proof");
    }
    return r;
}

static void work(void *ctx)
{
    struct job *job = ctx;

    job->code = prove(job, &job->e);
}

static void job_free(struct job *job)
{
    job->h->replays--;
    buf_free(&job->text);
    buf_free(&job->body);
    free(job);
}

static void done(void *ctx, struct http_request *req)
{
    struct job *job = ctx;

    if (job->code == 0 && job->json) {
        http_answer(req, 200, "application/json", buf_slice(&job->body));
    } else if (job->code == 0) {
        http_answer(req, 200, "text/plain; charset=utf-8", buf_slice(&job->text));
    } else {
        job->e.code = job->code;
        history_answer_unsigned(req, &job->e);
    }
    job_free(job);
}

static void refuse(void *ctx, struct http_request *req)
{
    http_answer_error(req, ERR_OVERLOADED, "too many reads are in progress", (struct slice){0});
    job_free(ctx);
}

static int read_request(struct job *job, struct http_request *req, struct err *e)
{
    struct log_proof *p = &job->proof;
    struct http_pairs pairs = {http_query(req)};
    struct slice name, value;
    int r;

    while ((r = http_next_pair(&pairs, http_arena(req), &name, &value)) == 1) {
        bool old = p->kind == PROOF_CONSISTENCY && slice_eq(name, SLICE("old"));
        bool *seen = old ? &job->has_old : &job->has_size;
        if (!old && !slice_eq(name, SLICE("size"))) {
            return history_unknown_parameter(name, e);
        }
        if (*seen) {
            return err_set(e, ERR_INVALID_REQUEST, "%.*s is given twice", (int)name.len, name.ptr);
        }
        *seen = true;
        if (!log_proof_read_number(value, old ? &p->position : &p->size)) {
            return err_set(e, ERR_INVALID_REQUEST, "%s must be a number of events",
                           old ? "old" : "size");
        }
    }
    if (r < 0) {
        return err_set(e, r, "the query string is malformed");
    }
    if (p->kind == PROOF_CONSISTENCY && !job->has_old) {
        return err_set(e, ERR_INVALID_REQUEST, "old is required");
    }
    if (p->kind == PROOF_INCLUSION && !uuid7_parse(http_path_part(req, 0), &job->event)) {
        return err_set(e, ERR_INVALID_REQUEST, "the event id must be a UUIDv7 in canonical form");
    }
    job->json = p->kind == PROOF_INCLUSION && history_accepts(req, SLICE("application/json"));
    return 0;
}

static void start(struct history *h, struct http_request *req, enum log_proof_kind kind)
{
    struct job *job = calloc(1, sizeof *job);

    if (job == NULL) {
        http_answer_error(req, ERR_OVERLOADED, "out of memory for a proof", (struct slice){0});
        return;
    }
    h->replays++;
    job->h = h;
    job->key = h->options.head_key;
    job->proof.kind = kind;
    job->code = read_request(job, req, &job->e);
    if (job->code == 0 && kind == PROOF_INCLUSION) {
        job->code = history_allowed_sources(h, req, http_arena(req), &job->allowed, &job->e);
    }
    if (job->code == 0 && job->key == NULL) {
        job->code = err_set(&job->e, ERR_REFUSED, "head.key cannot be used; see the server's log");
    }
    if (job->code != 0) {
        done(job, req);
    } else {
        history_start_read(h, &(struct read){req, work, done, refuse, job});
    }
}

void history_checkpoint_request(void *ctx, struct http_request *req)
{
    start(ctx, req, PROOF_CHECKPOINT);
}

void history_proof_request(void *ctx, struct http_request *req)
{
    start(ctx, req, PROOF_INCLUSION);
}

void history_consistency_request(void *ctx, struct http_request *req)
{
    start(ctx, req, PROOF_CONSISTENCY);
}
