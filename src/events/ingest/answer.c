/* answer: what the client is told, in the words of its protocol (spec/capture.md A4, A8, B5).
 *
 * The words say what is on disk: a plain {"status":"Ok"} means that every event of the request was
 * new and is stored; when some were known before or are bad, the answer counts them and names the
 * bad ones (cases C13, C14, C16, C50). SDKs read the status alone: further members cost nothing.
 *
 * Statuses are chosen by what clients do with them: 4xx loses the events for good, so it is only
 * for what can never be taken; everything that may pass is 503 on PostHog's routes and 429 on
 * Segment's (client-wire.md 1), with a Retry-After. */
#include <stdatomic.h>

#include "auth/oauth.h"
#include "base/ensure.h"
#include "base/log.h"
#include "base/metrics.h"
#include "events/ingest/answer.h"
#include "events/ingest/internal.h"
#include "os/os.h"
#include "json/write.h"

/* Bad events named in an answer. */
#define NAMED_MAX 100

/* How long to stay away, in seconds: posthog-python waits as long as that, and has three tries. */
#define WAIT_FULL "30"
#define WAIT_RATE "10"
#define WAIT_BUSY "2"

#define FULL_SAID_NS       UINT64_C(60000000000)
#define UNKNOWN_KEY_LOG_NS UINT64_C(60000000000)

static enum metric requests_of(enum capture_dialect d)
{
    switch (d) {
    case CAPTURE_POSTHOG_V1:
        return METRIC_CAPTURE_POSTHOG_V1_REQUESTS;
    case CAPTURE_SEGMENT:
        return METRIC_CAPTURE_SEGMENT_REQUESTS;
    case CAPTURE_NATIVE:
        return METRIC_CAPTURE_NATIVE_REQUESTS;
    case CAPTURE_POSTHOG:
    default:
        return METRIC_CAPTURE_POSTHOG_REQUESTS;
    }
}

/* ---- refusals ---- */

static const char *wait_of(int code)
{
    switch (code) {
    case ERR_RATE_LIMITED:
        return WAIT_RATE;
    case ERR_QUEUE_FULL:
    case ERR_STORAGE_LIMIT:
    case ERR_NO_SPACE:
    case ERR_STORE_POISONED:
    case ERR_ENGINE_UNAVAILABLE:
        return WAIT_FULL;
    case ERR_STORE_BUSY:
    case ERR_OVERLOADED:
    case ERR_INTERNAL_ERROR:
        return WAIT_BUSY;
    default:
        return NULL;
    }
}

static atomic_int latest_refusal;

int capture_latest_refusal(void)
{
    return atomic_load(&latest_refusal);
}

void capture_refuse(struct http_request *req, enum capture_dialect dialect, int code,
                    const char *text, struct slice extra)
{
    const char *wait = wait_of(code);
    metric_add(requests_of(dialect), 1);
    atomic_store(&latest_refusal, code);
    metric_add(METRIC_CAPTURE_REFUSED, 1);
    if (wait != NULL) {
        http_add_header(req, "Retry-After", slice_cstr(wait));
    }
    if (dialect == CAPTURE_NATIVE) {
        oauth_add_error_headers(req, code);
    } else if (code == ERR_UNAUTHORIZED && dialect == CAPTURE_POSTHOG_V1) {
        http_add_header(req, "WWW-Authenticate", SLICE("Bearer"));
    }
    http_answer_error(req, code, text, extra);
}

/* SDKs drop the events without a word. This is not a problem in the status, because any client can
 * cause it. The key is not logged, since it may be a secret that was pasted by mistake. */
int capture_unknown_key(struct err *e)
{
    static _Atomic uint64_t next_log_ns;
    uint64_t now_ns = os_clock_mono_ns();

    metric_add(METRIC_CAPTURE_UNKNOWN_KEY, 1);
    if (now_ns >= next_log_ns) {
        next_log_ns = now_ns + UNKNOWN_KEY_LOG_NS;
        log_line(LOG_WARN, "capture",
                 "events are refused because their key belongs to no project; to keep a key from "
                 "PostHog or Segment, adopt it with `tallyman key create --token`");
    }
    return err_set(e, ERR_UNAUTHORIZED, "the key does not belong to any project");
}

/* Which budget is spent: counted always, said once a minute, since a full queue refuses all day. */
static void note_full(const struct capture_batch *b, const char *why)
{
    uint64_t now_ns = os_clock_mono_ns();
    metric_add(METRIC_CAPTURE_QUEUE_FULL, 1);
    if (b->c->full_said_ns == 0 || now_ns - b->c->full_said_ns >= FULL_SAID_NS) {
        b->c->full_said_ns = now_ns;
        log_line(LOG_WARN, "capture", "events are refused: %s", why);
    }
}

/* What went wrong inside is for the log; the client hears what to do. */
static void refuse(const struct capture_batch *b, int code, const struct err *e)
{
    const char *text = e != NULL ? e->text : "";
    char index[32];
    struct buf extra = {.ptr = index, .cap = sizeof index, .limit = sizeof index};
    if (b->import && (code == ERR_TOO_MANY_EVENTS || code == ERR_BODY_TOO_LARGE ||
                      code == ERR_MUTATION_PENDING)) {
        /* The command then sends fewer lines or waits, so this is no problem for the status. */
        http_answer_error(b->req, code, text, (struct slice){0});
        return;
    }
    switch (code) {
    case ERR_QUEUE_FULL:
        if (b->import) { /* being paced is normal, so it must not raise an alert */
            http_add_header(b->req, "Retry-After", SLICE(WAIT_BUSY));
            http_answer_error(b->req, code, text, (struct slice){0});
            return;
        }
        note_full(b, text);
        text = "the queue is full; nothing was stored";
        break;
    case ERR_RATE_LIMITED:
    case ERR_STORAGE_LIMIT:
        metric_add(METRIC_CAPTURE_LIMITED, 1);
        break;
    case ERR_LOW_SPACE:
    case ERR_NO_SPACE:
        code = ERR_NO_SPACE;
        text = "the server has no space left; nothing was stored";
        break;
    case ERR_STORE_POISONED:
        text = "the outcome is not known; retry the request after the server restarts";
        break;
    case ERR_ENGINE_UNAVAILABLE:
        text = "ClickHouse is unavailable for a duplicate check; nothing was stored";
        break;
    case ERR_NO_MEMORY:
    case ERR_OVERLOADED:
        code = ERR_OVERLOADED;
        text = "the server is busy; nothing was stored";
        break;
    case ERR_STORE_BUSY:
        text = "the server is busy; nothing was stored";
        break;
    default:
        if (err_status(code) >= 500 && code != ERR_ISSUER_UNAVAILABLE) {
            log_line(LOG_ERROR, "capture", "a request could not be stored: %s", text);
            code = ERR_INTERNAL_ERROR;
            text = "the events could not be stored";
        }
        break;
    }
    if (code == ERR_UNSUPPORTED_MEDIA_TYPE) {
        http_add_header(b->req, "Accept-Encoding", /* RFC 7694 */
                        slice_cstr(b->dialect == CAPTURE_POSTHOG_V1 ? "gzip, deflate, br, zstd"
                                                                    : "gzip, deflate"));
    }
    if (b->has_bad_index) {
        buf_printf(&extra, "\"index\":%u", b->bad_index);
    }
    if (b->parse == unknown_endpoint_parse) {
        unknown_endpoint_report(b->c, b->req, b->token);
    } else {
        capture_record_refusal(b, code, text);
    }
    capture_refuse(b->req, b->dialect, code, text, buf_slice(&extra));
}

/* ---- what was stored ---- */

struct tally {
    size_t accepted, duplicates, rejected, erased;
};

static struct tally count(const struct capture_batch *b)
{
    struct tally t = {.accepted = b->persons.changed,
                      .duplicates = b->persons.count - b->persons.changed - b->persons.erased,
                      .erased = b->persons.erased};
    for (size_t i = 0; i < b->count; i++) {
        if (b->event[i].outcome == CAPTURE_ERASED) {
            t.erased++;
        } else if (b->event[i].outcome != CAPTURE_STORED) {
            t.rejected++;
        } else if (b->event[i].receipt.repeat) {
            t.duplicates++;
        } else {
            t.accepted++;
        }
    }
    return t;
}

static void put_rejected(const struct capture_batch *b, struct buf *out)
{
    size_t named = 0;
    buf_put_cstr(out, ",\"errors\":[");
    for (size_t i = 0; i < b->count && (b->import || named < NAMED_MAX); i++) {
        const struct capture_event *ev = &b->event[i];
        if (ev->outcome == CAPTURE_STORED || ev->outcome == CAPTURE_ERASED) {
            continue;
        }
        buf_put_cstr(out, named == 0 ? "{\"index\":" : ",{\"index\":");
        buf_put_u64(out, ev->index);
        buf_put_cstr(out, ",\"reason\":");
        json_put_string(out, slice_cstr(ev->reason));
        buf_put_char(out, '}');
        named++;
    }
    buf_put_char(out, ']');
}

/* {"status":"Ok"} or {"success":true}, and more only when not every event was new and good. */
static void put_counts(const struct capture_batch *b, const char *head, struct buf *out)
{
    struct tally t = count(b);
    buf_put_cstr(out, head);
    if (t.duplicates != 0 || t.rejected != 0 || b->count == 0 || b->import) {
        buf_put_cstr(out, ",\"accepted\":");
        buf_put_u64(out, t.accepted);
        buf_put_cstr(out, ",\"duplicates\":");
        buf_put_u64(out, t.duplicates);
        buf_put_cstr(out, ",\"rejected\":");
        buf_put_u64(out, t.rejected);
    }
    if (b->import) {
        buf_printf(out, ",\"erased\":%zu%s", t.erased, b->dry_run ? ",\"dry_run\":true" : "");
    }
    if (t.rejected != 0) {
        put_rejected(b, out);
    }
    buf_put_char(out, '}');
}

/* A UUID that is left out counts as delivered, so every event of the request is here. */
static void put_results(const struct capture_batch *b, struct buf *out)
{
    buf_put_cstr(out, "{\"results\":{");
    for (size_t i = 0; i < b->count; i++) {
        const struct capture_event *ev = &b->event[i];
        buf_put_cstr(out, i == 0 ? "" : ",");
        json_put_string(out, ev->given_uuid);
        if (ev->outcome == CAPTURE_STORED) {
            buf_put_cstr(out, ":{\"result\":\"ok\"");
        } else {
            buf_put_cstr(out, ":{\"result\":\"drop\",\"details\":");
            json_put_string(out, slice_cstr(ev->reason));
        }
        if (ev->copies > 1) {
            buf_printf(out, ",\"duplicates_dropped\":%u", ev->copies - 1);
        }
        buf_put_char(out, '}');
    }
    buf_put_cstr(out, "}}");
}

static void put_receipts(const struct capture_batch *b, struct buf *out)
{
    struct tally t = count(b);
    buf_put_cstr(out, "{\"events\":[");
    for (size_t i = 0; i < b->count; i++) {
        const struct capture_event *ev = &b->event[i];
        char uuid[UUID_TEXT_LEN];
        ensure(ev->outcome == CAPTURE_STORED);
        uuid_text(uuid, &ev->ev.uuid);
        buf_printf(out,
                   "%s{\"index\":%u,\"status\":\"%s\",\"event_id\":\"%lld\",\"uuid\":\"%.*s\"}",
                   i == 0 ? "" : ",", ev->index, ev->receipt.repeat ? "duplicate" : "accepted",
                   (long long)ev->receipt.event_id, UUID_TEXT_LEN, uuid);
    }
    buf_put_cstr(out, "],\"accepted\":");
    buf_put_u64(out, t.accepted);
    buf_put_cstr(out, ",\"duplicates\":");
    buf_put_u64(out, t.duplicates);
    buf_put_char(out, '}');
}

static void put_success(const struct capture_batch *b, struct buf *out)
{
    switch (b->import ? CAPTURE_POSTHOG : b->dialect) {
    case CAPTURE_POSTHOG_V1:
        put_results(b, out);
        return;
    case CAPTURE_SEGMENT:
        put_counts(b, "{\"success\":true", out);
        return;
    case CAPTURE_NATIVE:
        put_receipts(b, out);
        return;
    case CAPTURE_POSTHOG:
    default:
        put_counts(b, "{\"status\":\"Ok\"", out);
        return;
    }
}

static void answer_success(struct capture_batch *b)
{
    struct buf out = {0};
    metric_add(requests_of(b->dialect), 1);
    if (b->beacon) {
        http_answer(b->req, 204, NULL, (struct slice){0});
        return;
    }
    put_success(b, &out);
    if (out.failed) {
        /* All is stored; a client that asks again gets the same receipts. */
        http_add_header(b->req, "Retry-After", SLICE(WAIT_BUSY));
        http_answer_error(b->req, ERR_OVERLOADED,
                          "out of memory for the response; retry the request", (struct slice){0});
    } else {
        http_answer(b->req, 200, "application/json", buf_slice(&out));
    }
    buf_free(&out);
}

void capture_answer(struct capture_batch *b, int code, const struct err *e)
{
    ensure(code <= 0);
    capture_end_small(b);
    if (b->finished != NULL) {
        b->finished(b, code, e);
    } else if (code == 0) {
        answer_success(b);
    } else {
        refuse(b, code, e);
    }
    /* The batch is in the request's arena, which is there until the end of the turn. */
    capture_release(b);
}
