/* Cookieless mode: a visitor's distinct ID is a keyed hash of address, host and user agent.
 *
 * Invariant: the personal inputs are removed before the event is stored, whether it is accepted or
 * rejected. Everything downstream, `raw` included, is derived from the stored text. */
#include <openssl/hmac.h>

#include "base/hash.h"
#include "events/ingest/posthog_fields.h"
#include "events/ingest/redact.h"
#include "store/projects/cookieless.h"
#include "json/read.h"

#define ID_PREFIX     "cookieless_"
#define ID_HASH_BYTES ((size_t)16)

enum { INPUT_ADDRESS, INPUT_HOST, INPUT_AGENT, INPUT_EXTRA, INPUT_COUNT };

struct hasher {
    uint8_t key[COOKIELESS_KEY_BYTES];
    bool has_key;
    struct buf message;
};

void capture_read_client_address(struct capture_batch *b)
{
    const struct http_networks *proxies = &b->c->options.proxies;
    struct http_networks loopback;
    struct err e;

    if (b->c->control == NULL || !control_any_cookieless(b->c->control)) {
        return;
    }
    http_client_address(b->req, proxies, b->client_address);
    if (b->client_address[0] == '?') {
        b->client_address[0] = '\0';
    } else if (b->client_address[0] == '\0' &&
               http_networks_parse("127.0.0.0/8, ::1", &loopback, &e) == 0 &&
               http_peer_is(b->req, &loopback) &&
               (http_peer_is(b->req, proxies) ? http_names_client(b->req)
                                              : !http_was_forwarded(b->req))) {
        /* Not for a proxy that is untrusted or names no client: its visitors would share an ID. */
        memcpy(b->client_address, "127.0.0.1", sizeof "127.0.0.1");
    }
}

static void put_length(struct buf *out, size_t length)
{
    for (int shift = 24; shift >= 0; shift -= 8) {
        buf_put_char(out, (char)(length >> shift));
    }
}

/* Appends a JSON value, or the fallback if it is absent or "". False if both are empty. */
static bool put_input(struct buf *out, struct slice value, struct slice fallback)
{
    struct slice inner;

    if (value.len > 0 && json_string_raw(value, &inner)) {
        if (inner.len > 0) {
            put_length(out, json_string_len(inner));
            json_unescape(inner, out);
            return true;
        }
        value = inner;
    }
    value = value.len > 0 ? value : fallback;
    put_length(out, value.len);
    buf_put_slice(out, value);
    return value.len > 0;
}

/* Writes the message to hash. Returns NULL, or why the event is rejected. */
static const char *put_visitor(const struct capture_batch *b, const struct queue_event *q,
                               struct slice properties, struct buf *out)
{
    const struct slice names[INPUT_COUNT] = {SLICE("$ip"), SLICE("$host"), SLICE("$raw_user_agent"),
                                             SLICE("$cookieless_extra")};
    struct slice input[INPUT_COUNT] = {0}, none = {0}, agent;

    if (slice_eq(q->event, SLICE("$identify")) || slice_eq(q->event, SLICE("$create_alias")) ||
        slice_eq(q->event, SLICE("$merge_dangerously"))) {
        return "a cookieless event cannot identify or merge persons";
    }
    if (properties.len > 0) {
        posthog_find_members(properties, names, INPUT_COUNT, input);
    }
    /* With $ip, the sender is not the visitor, so its User-Agent says nothing about them. */
    if (input[INPUT_ADDRESS].len > 0 || b->client_address[0] == '\0' ||
        !http_header(b->req, "user-agent", &agent, NULL)) {
        agent = none;
    }
    buf_clear(out);
    (void)put_input(out, none, slice_cstr(b->project->name));
    if (!put_input(out, input[INPUT_ADDRESS], slice_cstr(b->client_address))) {
        return "a cookieless event needs the client's address: send $ip, or list the proxy in "
               "trusted_proxies and have it set X-Forwarded-For";
    }
    if (!put_input(out, input[INPUT_HOST], none)) {
        return "a cookieless event needs $host";
    }
    if (!put_input(out, input[INPUT_AGENT], agent)) {
        return "a cookieless event needs $raw_user_agent";
    }
    (void)put_input(out, input[INPUT_EXTRA], none);
    return NULL;
}

static int assign_id(struct capture_batch *b, struct store *s, struct hasher *h,
                     struct queue_event *q, struct err *e)
{
    const struct slice prefix = SLICE(ID_PREFIX);
    uint8_t mac[SHA256_LEN];
    int r = h->has_key ? 0 : cookieless_daily_key(s, b->received_ms, h->key, e);

    if (r != 0) {
        return r;
    }
    h->has_key = true;
    char *id = arena_alloc(&b->arena, prefix.len + 2 * ID_HASH_BYTES);
    if (id == NULL || h->message.failed ||
        HMAC(EVP_sha256(), h->key, sizeof h->key, (const uint8_t *)h->message.ptr, h->message.len,
             mac, NULL) == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a cookieless ID");
    }
    memcpy(id, prefix.ptr, prefix.len);
    hex_encode(id + prefix.len, mac, ID_HASH_BYTES);
    q->distinct_id = slice_of(id, prefix.len + 2 * ID_HASH_BYTES);
    return 0;
}

static int remove_inputs(struct capture_batch *b, struct capture_event *ev, struct err *e)
{
    const struct slice names[] = {SLICE("$ip"), SLICE("$raw_user_agent"),
                                  SLICE("$cookieless_extra"), SLICE("$initial_ip"),
                                  SLICE("$initial_raw_user_agent")};
    const size_t count = sizeof names / sizeof *names;
    char *text = arena_alloc(&b->arena, ev->ev.text.len);

    if (text == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a cookieless event");
    }
    ev->ev.text = redact_members(ev->ev.text, names, count, text);
    /* An invalid event may hold them in another form, such as JSON inside a string. */
    for (size_t i = 0; i < count && ev->outcome != CAPTURE_STORED; i++) {
        if (memmem(text, ev->ev.text.len, names[i].ptr, names[i].len) != NULL) {
            ev->ev.text.len = 0;
        }
    }
    return 0;
}

static int anonymize(struct capture_batch *b, struct store *s, struct hasher *h,
                     struct capture_event *ev, struct err *e)
{
    struct posthog_object o;
    int r = 0;

    if (ev->outcome != CAPTURE_STORED) {
        return b->import ? 0 : remove_inputs(b, ev, e); /* its flag may be the invalid part */
    }
    posthog_read(ev->ev.text, &o);
    if (!slice_eq(o.property[PROPERTY_COOKIELESS_MODE], SLICE("true")) &&
        !slice_eq(o.option[OPTION_COOKIELESS_MODE], SLICE("true"))) {
        return 0;
    }
    if (!b->import) { /* an imported event keeps the ID of its own day */
        const char *invalid = put_visitor(b, &ev->ev, o.member[MEMBER_PROPERTIES], &h->message);

        if (invalid != NULL) {
            capture_reject(b, ev, invalid);
        } else {
            r = assign_id(b, s, h, &ev->ev, e);
        }
    }
    return r != 0 ? r : remove_inputs(b, ev, e);
}

int capture_apply_cookieless(struct capture_batch *b, struct store *s, struct err *e)
{
    bool posthog = b->dialect == CAPTURE_POSTHOG || b->dialect == CAPTURE_POSTHOG_V1;
    struct hasher h = {0};
    int r = 0;

    if (!b->project->cookieless || !(posthog || b->import)) {
        return 0;
    }
    b->arena.limit_bytes = 0; /* what follows is bounded by one copy and one ID for each event */
    for (size_t i = 0; r == 0 && i < b->count; i++) {
        r = anonymize(b, s, &h, &b->event[i], e);
    }
    explicit_bzero(h.key, sizeof h.key);
    buf_free(&h.message);
    return r;
}
