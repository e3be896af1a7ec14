/* Judges the user agent that the site script or posthog-js has put into an event. The request's
 * header is never read: it can be that of a proxy or a backend.
 *
 * This runs at capture, because a cookieless event is stored without its user agent. */
#include "events/ingest/bots.h"

#include <pthread.h>
#include <regex.h>
#include <stdatomic.h>

#include "base/hash.h"
#include "events/ingest/posthog_fields.h"
#include "events/schema/bot_pattern.h"

/* These bound the time for which a request can hold the event loop, at about 0.2 ms for a match.
 * A browser's request has one user agent. What lies beyond them is not judged. */
constexpr size_t AGENT_BYTES_MAX = 512;
constexpr unsigned REQUEST_MATCHES_MAX = 32;

constexpr size_t VERDICT_COUNT = 4096;

static regex_t pattern;
static bool has_pattern;

/* A match takes much longer than a hash, and a site has few user agents. Each entry is the hash of
 * one, with the verdict in its lowest bit. */
static _Atomic uint64_t verdicts[VERDICT_COUNT];

static void compile_pattern(void)
{
    has_pattern = regcomp(&pattern, BOT_PATTERN, REG_EXTENDED | REG_ICASE | REG_NOSUB) == 0;
}

/* `escaped` is the inside of a JSON string. Without memory, nobody is a bot. */
static bool matches(struct slice escaped)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    struct buf agent = {};

    (void)pthread_once(&once, compile_pattern);
    json_unescape(escaped, &agent);
    agent.len = agent.len < AGENT_BYTES_MAX ? agent.len : AGENT_BYTES_MAX;
    buf_put_char(&agent, '\0');
    bool found = has_pattern && !agent.failed && regexec(&pattern, agent.ptr, 0, nullptr, 0) == 0;

    buf_free(&agent);
    return found;
}

/* The hash is cryptographic, so that no sender can have a browser's entry filled by a bot. */
static bool is_bot(struct slice value, unsigned *matches_left)
{
    uint8_t digest[SHA256_LEN];
    struct slice escaped;
    uint64_t hash;

    if (value.len == 0 || !json_string_raw(value, &escaped)) {
        return false;
    }
    sha256_once(escaped, digest);
    memcpy(&hash, digest, sizeof hash);
    _Atomic uint64_t *entry = &verdicts[hash % VERDICT_COUNT];
    uint64_t known = atomic_load_explicit(entry, memory_order_relaxed);

    if (known >> 1 != hash >> 1) {
        if (*matches_left == 0) {
            return false;
        }
        --*matches_left;
        known = (hash & ~UINT64_C(1)) | matches(escaped);
        atomic_store_explicit(entry, known, memory_order_relaxed);
    }
    return (known & 1) != 0;
}

/* A search finds the usual spelling without reading the other members. It can also find a nested
 * member, so is_from_bot reads the event before it says yes. */
static bool may_be_from_bot(struct slice text, unsigned *matches_left)
{
    const struct slice name = SLICE("\"$raw_user_agent\"");
    const char *at = memmem(text.ptr, text.len, name.ptr, name.len);

    if (at == nullptr) {
        return false;
    }
    struct slice rest = slice_from(text, (size_t)(at - text.ptr) + name.len);
    const char *end =
        slice_starts(rest, SLICE(":\"")) ? memchr(rest.ptr + 2, '"', rest.len - 2) : nullptr;

    return end == nullptr || end[-1] == '\\' ||
           is_bot(slice_of(rest.ptr + 1, (size_t)(end - rest.ptr)), matches_left);
}

/* posthog-js sends $browser_type if the site has chosen to keep the events of bots. */
static bool is_from_bot(const struct queue_event *q, unsigned *matches_left)
{
    enum { AGENT, BROWSER_TYPE, COUNT };
    const struct slice names[COUNT] = {SLICE("$raw_user_agent"), SLICE("$browser_type")};
    struct slice properties, values[COUNT] = {};

    if (!may_be_from_bot(q->text, matches_left) ||
        !json_member(q->text, SLICE("properties"), &properties) ||
        json_type_of(properties) != JSON_OBJECT) {
        return false;
    }
    posthog_find_members(properties, names, COUNT, values);
    return values[BROWSER_TYPE].len == 0 && is_bot(values[AGENT], matches_left);
}

/* False if out of memory. An event with a context of its own stays as it is. */
static bool mark(struct capture_batch *b, struct queue_event *q)
{
    const struct slice ending = SLICE(",\"context\":" BOT_CONTEXT "}");
    struct slice event = slice_trim(q->text);
    size_t length = event.len - 1 + ending.len;

    if (json_member(event, SLICE("context"), &(struct slice){}) ||
        length > b->c->options.event_bytes_max) {
        return true;
    }
    b->arena.limit_bytes = 0; /* this is bounded by one copy of each event */
    char *text = arena_alloc(&b->arena, length);

    if (text != nullptr) {
        memcpy(text, event.ptr, event.len - 1);
        memcpy(text + event.len - 1, ending.ptr, ending.len);
        q->text = slice_of(text, length);
    }
    return text != nullptr;
}

int bots_screen(struct capture_batch *b, struct err *e)
{
    unsigned matches_left = REQUEST_MATCHES_MAX;
    size_t kept = 0;

    if (b->import || b->dialect != CAPTURE_POSTHOG) {
        return 0;
    }
    for (size_t i = 0; i < b->count; i++) {
        struct capture_event *ev = &b->event[i];
        bool of_script = slice_eq(ev->ev.library, SLICE("tallyman.js"));
        bool from_bot = ev->outcome == CAPTURE_STORED &&
                        (of_script || slice_eq(ev->ev.library, SLICE("web"))) &&
                        is_from_bot(&ev->ev, &matches_left);

        if (from_bot && !of_script && !mark(b, &ev->ev)) {
            return err_set(e, ERR_OVERLOADED, "the server is busy; nothing was stored");
        }
        if (!(from_bot && of_script)) {
            b->event[kept++] = *ev;
        }
    }
    b->count = kept;
    return 0;
}
