/* Records a request that was refused as a whole in its project's rejected list. SDKs drop such a
 * request and rarely report it, so the list is the only place where an operator can see the loss.
 *
 * Only permanent refusals are recorded: a client retries the others. The response promises nothing
 * about the record, so it does not wait for it and does not change if the record fails. */
#include <stdio.h>
#include <stdlib.h>

#include "events/ingest/internal.h"
#include "events/ingest/salvage.h"
#include "store/queue/rejected.h"

#define BODY_BYTES_MAX (1u << 20)
/* Some SDKs split and resend after a 413. Their bodies must not use up the list. */
#define OVERSIZED_BODY_BYTES_MAX 4096u
/* Limit on the records that wait for the store. From half of it on, they omit the body. */
#define WAITING_BYTES_MAX (32u << 20)

struct refusal {
    struct store_job job;
    struct queue_rejected entry;
    char reason[512];
    char body[];
};

/* Not in struct capture, because a job may outlive it. */
static _Thread_local size_t waiting_bytes;

struct slice capture_protocol_name(enum capture_dialect dialect)
{
    if (dialect == CAPTURE_NATIVE) {
        return SLICE("native");
    }
    return dialect == CAPTURE_SEGMENT ? SLICE("segment") : SLICE("posthog");
}

static int store_refusal(struct store_job *job, struct store *s, struct err *e)
{
    return queue_put_rejected(s, &((struct refusal *)job)->entry, e);
}

static void free_refusal(struct store_job *job, int code, const struct err *e)
{
    struct refusal *refusal = (struct refusal *)job;
    (void)code;
    (void)e;
    waiting_bytes -= sizeof *refusal + refusal->entry.text.len;
    free(refusal);
}

static struct slice body_of(const struct capture_batch *b)
{
    if (b->decoded.json.len > 0) {
        return b->decoded.json;
    }
    return b->how.query_data.len > 0 ? b->how.query_data : b->how.body;
}

void capture_salvage_key(struct capture_batch *b)
{
    static const char *const posthog[] = {"api_key", "token", "$token", NULL};
    static const char *const segment[] = {"writeKey", NULL};
    if (b->project != NULL || b->head_token.len > 0) {
        return;
    }
    for (const char *const *name = b->dialect == CAPTURE_SEGMENT ? segment : posthog;
         *name != NULL && b->token.len == 0; name++) {
        b->token = salvage_string(body_of(b), *name, b->salvaged_key, sizeof b->salvaged_key);
    }
}

static size_t bytes_to_keep(size_t len, unsigned status)
{
    size_t limit = status == 413 ? OVERSIZED_BODY_BYTES_MAX : BODY_BYTES_MAX;
    /* A 401 despite a valid key: the body also has events of another project. */
    if (status == 401 || waiting_bytes >= WAITING_BYTES_MAX / 2) {
        return 0;
    }
    return len < limit ? len : limit;
}

void capture_record_refusal(const struct capture_batch *b, int code, const char *reason)
{
    const struct project *project = b->project;
    struct slice key = b->head_token.len > 0 ? b->head_token : b->token;
    unsigned status = (unsigned)err_status(code);
    if (b->import || status < 400 || status >= 429 || b->c->store == NULL ||
        waiting_bytes >= WAITING_BYTES_MAX ||
        (project == NULL && capture_key(b->c, key, &project) == NULL)) {
        return;
    }
    struct slice body = body_of(b);
    /* Addresses cannot be removed reliably from a body that was not parsed. */
    bool personal = project->cookieless || capture_mentions_cookieless(body);
    size_t kept = personal ? 0 : bytes_to_keep(body.len, status);
    struct refusal *r = malloc(sizeof *r + kept);
    char note[80] = "";
    if (r == NULL) {
        return;
    }
    if (kept > 0) {
        memcpy(r->body, body.ptr, kept);
    }
    if (kept < body.len) {
        (void)snprintf(note, sizeof note, " (%zu of %zu bytes kept)", kept, body.len);
    }
    (void)snprintf(r->reason, sizeof r->reason, REJECTED_REQUEST_PREFIX "%.400s%s", reason, note);
    r->job = (struct store_job){.run = store_refusal, .done = free_refusal, .weight = STORE_SMALL};
    r->entry = (struct queue_rejected){.project = project->id,
                                       .received_ms = b->received_ms,
                                       .index = b->bad_index,
                                       .door = capture_protocol_name(b->dialect),
                                       .reason = slice_cstr(r->reason),
                                       .text = slice_of(r->body, kept)};
    waiting_bytes += sizeof *r + kept;
    store_submit(b->c->store, &r->job);
}
