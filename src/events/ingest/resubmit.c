/* The content is parsed on a worker by its own protocol, and then takes capture's ordinary job.
 * Unlike in an SDK's batch, one invalid event fails the whole, so no new entry is ever made. */
#include "events/ingest/resubmit.h"

#include "events/ingest/internal.h"
#include "os/os.h"
#include "json/read.h"
#include "json/tolerant.h"

#define ARENA_BYTES(text_bytes) (4 * (text_bytes) + (64u << 10))

struct attempt {
    struct capture_batch batch;
    struct resubmission *request;
};

static struct resubmission *request_of(struct capture_batch *b)
{
    return ((struct attempt *)b)->request;
}

/* The path of a single call is not kept, so the event must name its type. */
static int parse_segment(struct capture_batch *b, struct slice json, struct err *e)
{
    struct slice value;

    if (json_type_of(json) == JSON_OBJECT && !json_member(json, SLICE("batch"), &value) &&
        !(json_member(json, SLICE("type"), &value) && json_string_raw(value, &b->call) &&
          b->call.len > 0)) {
        return err_set(e, ERR_INVALID_EVENT, "type is missing");
    }
    return segment_parse(b, json, e);
}

static void parse(void *ctx)
{
    struct capture_batch *b = ctx;
    struct slice json;

    b->code = json_event_check(request_of(b)->entry.text, &json, &b->e);
    b->code = b->code != 0 ? b->code : b->parse(b, json, &b->e);
    /* A 401 would be taken to be about the caller's own credential. */
    if (b->code == ERR_UNAUTHORIZED || b->code == ERR_JSON_DEPTH) {
        b->code = ERR_INVALID_EVENT;
    }
    if (b->code == 0 && b->count == 0) {
        b->code = err_set(&b->e, ERR_INVALID_EVENT, "the content has no events");
    }
}

/* The name shared by the project's valid keys of a kind. *name stays if there are none. */
static int only_key_name(const struct capture_batch *b, enum key_kind kind, struct slice *name,
                         struct err *e)
{
    const struct key *key;

    for (size_t i = 0; (key = control_key_at(b->c->control, b->project->id, i)) != NULL; i++) {
        if (key->kind != kind || key->revoked_ms != 0) {
            continue;
        }
        if (name->len > 0 && !slice_eq(*name, slice_cstr(key->name))) {
            return err_set(e, ERR_INVALID_REQUEST,
                           "source is needed: the project has several, such as %s and %s",
                           name->ptr, key->name);
        }
        *name = slice_cstr(key->name);
    }
    return 0;
}

/* An entry does not record its key. The source is part of a message id's identity, so an ambiguous
 * one is not guessed. */
static int choose_source(struct capture_batch *b, struct err *e)
{
    const struct project *owner = NULL;
    const struct key *key = b->token.len > 0 ? capture_key(b->c, b->token, &owner) : NULL;
    struct slice name = request_of(b)->source;
    int r = 0;

    if (key != NULL && owner->id != b->project->id) {
        return err_set(e, ERR_INVALID_EVENT, "the content has the token of another project");
    }
    if (name.len == 0 && key != NULL) {
        name = slice_cstr(key->name);
    } else if (name.len == 0 && b->dialect == CAPTURE_NATIVE) {
        name = request_of(b)->caller;
    } else if (name.len == 0 && b->dialect == CAPTURE_SEGMENT) {
        r = only_key_name(b, KEY_SEGMENT, &name, e);
    }
    r = name.len > 0 ? r : only_key_name(b, KEY_CAPTURE, &name, e);
    b->source = slice_of(arena_copy(&b->arena, name), name.len);
    return b->source.ptr != NULL ? r : err_set(e, ERR_NO_MEMORY, "out of memory for a source");
}

static void submit(void *ctx, struct http_request *carrier)
{
    struct capture_batch *b = ctx;

    (void)carrier;
    if (b->code == 0 && b->c->store != NULL) {
        b->code = choose_source(b, &b->e);
    }
    if (b->code != 0) {
        capture_answer(b, b->code, &b->e);
        return;
    }
    /* Event times were resolved against the first arrival. The receipt time must be the present,
     * because exports have moved past that arrival. */
    b->received_ms = (int64_t)os_clock_real_ms();
    b->historical = true;
    capture_finish(b);
}

static int before_store(struct capture_batch *b, struct store *s, struct err *e)
{
    for (const struct capture_event *ev = b->event; ev < b->event + b->count; ev++) {
        if (ev->outcome != CAPTURE_STORED) {
            return err_set(e, ERR_INVALID_EVENT, "event %u: %s", ev->index, ev->reason);
        }
    }
    return request_of(b)->before_store(request_of(b)->ctx, s, e);
}

static void finished(struct capture_batch *b, int code, const struct err *e)
{
    static const struct err lookup = {.text = "ClickHouse is needed to check for duplicates"};
    struct resubmission *r = request_of(b);

    for (size_t i = 0; i < b->count; i++) {
        r->duplicates += b->event[i].receipt.repeat;
    }
    r->accepted = b->count - r->duplicates;
    r->done(r->ctx, code, e != NULL ? e : &lookup);
}

int resubmit_start(struct capture *c, struct http_request *carrier, struct resubmission *r,
                   struct err *e)
{
    struct attempt *attempt = arena_alloc(http_arena(carrier), sizeof *attempt);

    if (attempt == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the request");
    }
    struct capture_batch *b = &attempt->batch;
    attempt->request = r;
    *b = (struct capture_batch){.c = c,
                                .req = carrier,
                                .project = &r->project,
                                .received_ms = r->entry.received_ms,
                                .dialect = CAPTURE_POSTHOG,
                                .parse = posthog_parse,
                                .before_store = before_store,
                                .finished = finished};
    if (slice_eq(r->entry.door, capture_protocol_name(CAPTURE_SEGMENT))) {
        b->dialect = CAPTURE_SEGMENT;
        b->parse = parse_segment;
    } else if (slice_eq(r->entry.door, capture_protocol_name(CAPTURE_NATIVE))) {
        b->dialect = CAPTURE_NATIVE;
        b->parse = native_parse;
    }
    b->reserved_bytes = ARENA_BYTES(r->entry.text.len);
    arena_init(&b->arena, b->reserved_bytes);
    return http_reserve(carrier, b->reserved_bytes) && http_work(carrier, parse, submit, b)
               ? 0
               : err_set(e, ERR_OVERLOADED, "the server is busy; nothing was stored");
}
