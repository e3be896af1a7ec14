/* parse: from a request to a batch of parsed events, the same for every dialect.
 *
 *   head (query, Content-Encoding) -> decode.c -> mask.c -> json_event_inspect
 *   -> the dialect's parser -> finish.c
 *
 * small.c decides where a small body is parsed. A large one goes to a worker, which sees the batch
 * and nothing else. Memory: a large body reserves four times its size beforehand; what decoding and
 * parsing really took is reserved when they are done, so that no more than one such request a
 * worker is ever unreserved, and that one is bounded by decoded_bytes_max. Not to be had: 503 or
 * 429, nothing stored.
 *
 * A body that ended early never gets here (the front: cases C52). */
#include "base/ensure.h"
#include "events/ingest/internal.h"
#include "events/ingest/mask.h"
#include "events/ingest/salvage.h"
#include "os/os.h"
#include "json/tolerant.h"

#define COMPRESSED_GROWTH 4
/* What parsing may allocate beside the table of events: columns are shorter than the text they come
 * from, but mending can make them three times as long. */
#define ARENA_SLACK  (64u << 10)
#define ARENA_GROWTH 4

/* SDKs drop a refused batch, so surplus commas between their events are forgiven. */
static int check_json(struct capture_batch *b, struct slice *json)
{
    struct slice text = b->decoded.json;
    int r = json_event_inspect(text, json, &b->decoded.is_sound, &b->e);
    if (r != ERR_INVALID_JSON || b->dialect == CAPTURE_NATIVE) {
        return r;
    }
    struct buf copy = {0};
    buf_put_slice(&copy, text);
    if (copy.failed) {
        r = err_set(&b->e, ERR_NO_MEMORY, "out of memory for a batch");
    } else if (salvage_commas(copy.ptr, copy.len) &&
               json_event_check(buf_slice(&copy), json, NULL) == 0) {
        decoded_free(&b->decoded);
        b->decoded = (struct decoded){.json = buf_slice(&copy), .owned = copy};
        return 0;
    }
    buf_free(&copy);
    return r;
}

static void name_wide_encoding(struct capture_batch *b)
{
    const char *name =
        salvage_wide_encoding(b->decoded.json.len > 0 ? b->decoded.json : b->how.body);
    if (name != NULL) {
        (void)err_set(&b->e, b->code, "the body is encoded as %s; send it as UTF-8", name);
    }
}

void capture_parse(struct capture_batch *b)
{
    struct slice json = {0};
    if (b->code == 0) {
        arena_init(&b->arena, b->decoded.json.len * ARENA_GROWTH + ARENA_SLACK);
        json = b->decoded.json;
        if (!b->import && b->dialect != CAPTURE_NATIVE) {
            /* The text is the request's own. A refused body is kept too, so this comes first. */
            mask_tokens((char *)(uintptr_t)json.ptr, json.len);
        }
        b->code = b->import ? 0 : check_json(b, &json);
    }
    if (b->code == ERR_JSON_DEPTH) {
        b->code = ERR_INVALID_JSON;
    }
    if (b->code == 0 || b->parse == unknown_endpoint_parse) {
        b->code = b->parse(b, json, &b->e);
    }
    if (b->code == ERR_INVALID_JSON || b->code == ERR_INVALID_ENCODING) {
        name_wide_encoding(b);
    }
    if (b->code != 0) {
        capture_salvage_key(b);
    }
}

static void decode_and_parse(void *ctx)
{
    struct capture_batch *b = ctx;
    b->code = decode_body(&b->how, &b->decoded, &b->e);
    capture_parse(b);
}

size_t capture_allocated_bytes(const struct capture_batch *b)
{
    return b->arena.used_bytes + b->decoded.owned.cap + b->cap * sizeof *b->event;
}

int capture_reserve(struct capture_batch *b, struct err *e)
{
    uint64_t used = capture_allocated_bytes(b);
    if (used > b->reserved_bytes) {
        if (!http_reserve(b->req, used - b->reserved_bytes)) {
            return err_set(e, ERR_OVERLOADED, "the server is busy; nothing was stored");
        }
        b->reserved_bytes = used;
    }
    return 0;
}

void capture_parsed(void *ctx, struct http_request *req)
{
    struct capture_batch *b = ctx;
    ensure(b->req == req);
    if (capture_reserve(b, &b->e) != 0) {
        b->code = ERR_OVERLOADED;
    }
    if (b->code != 0) {
        capture_answer(b, b->code, &b->e);
    } else {
        capture_finish(b);
    }
}

void capture_start_large(struct capture_batch *b)
{
    uint64_t more = (uint64_t)b->how.body.len * COMPRESSED_GROWTH;
    if (more > b->how.decoded_bytes_max) {
        more = b->how.decoded_bytes_max;
    }
    bool room = http_reserve(b->req, more);
    b->reserved_bytes = room ? more : 0;
    if (!room || !http_work(b->req, decode_and_parse, capture_parsed, b)) {
        (void)err_set(&b->e, ERR_OVERLOADED, "the server is busy; nothing was stored");
        capture_answer(b, ERR_OVERLOADED, &b->e);
    }
}

void capture_start(struct capture *c, struct http_request *req, const struct capture_kind *kind)
{
    struct capture_batch *b = arena_calloc(http_arena(req), 1, sizeof *b);
    if (b == NULL) {
        http_answer_error(req, ERR_OVERLOADED, "out of memory for this request", (struct slice){0});
        return;
    }
    b->c = c;
    b->req = req;
    b->dialect = kind->dialect;
    b->call = slice_cstr(kind->call);
    b->parse = kind->parse;
    b->import = kind->parse == import_parse;
    b->received_ms = (int64_t)os_clock_real_ms();
    b->how = (struct decode_request){.mode = kind->mode,
                                     .body = http_body(req),
                                     .decoded_bytes_max =
                                         kind->single && kind->dialect != CAPTURE_POSTHOG
                                             ? c->options.single_bytes_max
                                             : c->options.decoded_bytes_max};
    b->code = capture_read_head(b, &b->e);
    if (b->code != 0) {
        capture_answer(b, b->code, &b->e);
    } else if (capture_looks_small(&b->how)) {
        capture_start_small(b);
    } else {
        capture_start_large(b);
    }
}
