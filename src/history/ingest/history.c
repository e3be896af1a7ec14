/* The door's life, its routes, and what its files share. */
#include "history/ingest/history.h"

#include <stdlib.h>

#include "auth/caller.h"
#include "base/ensure.h"
#include "base/log.h"
#include "base/text.h"
#include "base/thread.h"
#include "history/ingest/internal.h"
#include "history/journal/event_id.h"
#include "history/journal/tree.h"
#include "os/os.h"
#include "json/write.h"

#define MARK_INTERVAL_NS (60 * NS_PER_S)

/* Also runs when nothing is signed, so that the next start notices a loss. */
static void update_mark(struct history *h)
{
    struct journal_frontier f;
    char epoch[EPOCH_LEN + 1];
    struct err e = {0};
    int r = history_signable(h, &f, epoch, &e);

    if (f.complete) {
        h->mark_due_ns = os_clock_mono_ns() + MARK_INTERVAL_NS;
        if (r != 0) {
            log_line(LOG_WARN, "history", "heads and checkpoints are not signed: %s", e.text);
        }
    }
}

struct history *history_new(struct journal *j, const struct history_options *options)
{
    struct history *h = calloc(1, sizeof *h);
    if (h == NULL) {
        return NULL;
    }
    h->journal = j;
    h->options = *options;
    h->mark = (struct mark){.data = options->data, .journal = j};
    mutex_init(&h->mark.lock);
    h->parse = parse_new();
    h->tree = tree_new(j);
    h->reads = calloc(options->replays_max, sizeof *h->reads);
    STAILQ_INIT(&h->deferred);
    STAILQ_INIT(&h->erasures);
    followers_init(h);
    if (h->parse == NULL || h->tree == NULL || h->reads == NULL) {
        history_free(h);
        return NULL;
    }
    update_mark(h);
    return h;
}

void history_set_head_key(struct history *h, const struct ed25519_key *key)
{
    ensure(h->options.head_key == NULL);
    h->options.head_key = key;
}

void history_set_node(struct history *h, struct history_replication replication)
{
    h->cluster = replication;
}

void history_free(struct history *h)
{
    h->waiting_count =
        0; /* staged after the last turn: nobody waits for it any more, and it was never written */
    ensure(h->reads_count == 0);
    ensure(h->replays == 0);
    update_mark(h);
    mutex_destroy(&h->mark.lock);
    followers_free(h);
    tree_free(h->tree);
    parse_free(h->parse);
    buf_free(&h->extra);
    buf_free(&h->text);
    free(h->waiting);
    free(h->reads);
    free(h);
}

/* /v1/events serves two methods with one route: each sees only its own. */
static void events_head(void *ctx, struct http_request *req)
{
    if (http_method(req) == HTTP_POST) {
        history_append_head(ctx, req);
    }
}

static void events_request(void *ctx, struct http_request *req)
{
    if (http_method(req) == HTTP_POST) {
        history_append_request(ctx, req);
    } else {
        history_events_request(ctx, req);
    }
}

static struct http_route read_route(struct history *h, const char *path, http_fn *on_request)
{
    return (struct http_route){.path = path,
                               .methods = HTTP_GET,
                               .auth = HTTP_AUTH_HISTORY,
                               .shape = HTTP_SHAPE_HISTORY,
                               .on_request = on_request,
                               .ctx = h};
}

void history_routes(struct history *h, struct http_route *out)
{
    out[0] = (struct http_route){.path = "/v1/events",
                                 .methods = HTTP_GET | HTTP_POST,
                                 .auth = HTTP_AUTH_HISTORY,
                                 .shape = HTTP_SHAPE_HISTORY,
                                 .body_max_bytes = HISTORY_BODY_MAX,
                                 .on_head = events_head,
                                 .on_request = events_request,
                                 .ctx = h};
    out[1] = read_route(h, "/v1/streams", history_streams_request);
    out[2] = read_route(h, "/v1/head", history_head_request);
    out[3] = (struct http_route){.path = "/v1/sources/retire",
                                 .methods = HTTP_POST,
                                 .auth = HTTP_AUTH_HISTORY,
                                 .shape = HTTP_SHAPE_HISTORY,
                                 .body_max_bytes = HISTORY_RETIRE_MAX,
                                 .on_head = history_append_head,
                                 .on_request = history_retire_request,
                                 .ctx = h};
    out[4] = read_route(h, "/v1/checkpoint", history_checkpoint_request);
    out[5] = read_route(h, "/v1/proofs/*", history_proof_request);
    out[6] = read_route(h, "/v1/consistency", history_consistency_request);
}

void history_stopping(struct history *h)
{
    atomic_store(&h->stopping, true);
    followers_look(h);
}

void history_tick(struct history *h)
{
    followers_tick(h);
    if (os_clock_mono_ns() >= h->mark_due_ns) {
        update_mark(h);
    }
}

/* Events beyond damage are not lost, and a failed read shows in the response itself. */
bool history_cursor_unknown(struct journal *j, const struct uuid *cursor)
{
    struct journal_status status;
    struct err ignored;

    journal_get_status(j, &status);
    int order = uuid_cmp(cursor, &status.frontier.last_id);
    if (order >= 0) {
        return order > 0 && !status.poisoned;
    }
    return journal_has_event(j, cursor, &ignored) == 0;
}

void history_report_cursor(struct journal *j, struct http_request *req, const struct uuid *cursor)
{
    struct journal_frontier now;
    struct event_id_parts id = event_id_split(cursor);
    /* An ID that was made from a time is padded with zeros or ones, which may equal the tag. */
    bool padded = (id.tag == 0 && id.group == 0) || id.group == EVENT_ID_GROUP_MAX;

    journal_get_frontier(j, &now);
    http_add_header(req, "Tallyman-Cursor", SLICE("unknown"));
    if (!now.empty && !padded && id.tag == event_id_split(&now.last_id).tag) {
        http_add_header(req, "Tallyman-Rolled-Back", SLICE("true"));
    }
}

int history_allowed_sources(const struct history *h, const struct http_request *req,
                            struct arena *arena, struct slice *out, struct err *e)
{
    int r = auth_request_sources(*h->options.store, req, out, e);

    if (r != 0 || out->ptr == NULL) {
        return r;
    }
    out->ptr = arena_copy(arena, *out);
    return out->ptr != NULL ? 0 : err_set(e, ERR_OVERLOADED, "out of memory for the key's sources");
}

void history_answer_err(struct http_request *req, const struct err *e)
{
    ensure(e->code < 0);
    bool clients = err_status(e->code) < 500;
    const char *failure =
        e->code == ERR_CORRUPT ? HISTORY_DAMAGED : "the history could not be read";
    if (!clients) {
        log_line(LOG_ERROR, "history", "a read failed: %s", e->text);
    }
    http_answer_error(req, clients ? e->code : ERR_INTERNAL_ERROR, clients ? e->text : failure,
                      (struct slice){0});
}

void history_put_id(struct buf *b, const char *name, bool none, const struct uuid *id)
{
    char text[UUID_TEXT_LEN];
    buf_put_char(b, '"');
    buf_put_cstr(b, name);
    if (none) {
        buf_put_cstr(b, "\":null");
        return;
    }
    uuid_text(text, id);
    buf_put_cstr(b, "\":\"");
    buf_put(b, text, sizeof text);
    buf_put_char(b, '"');
}

bool history_parse_limit(struct slice s, uint64_t max, uint64_t *out)
{
    return !slice_starts(s, SLICE("0")) && text_number(s, 18, out) && *out <= max;
}
