/* capture_load: PostHog batches into Tallyman, N connections (driver.h).
 *
 * One request is POST /batch with 50 events (capture.h), each with a uuid of its own number. Plain
 * requests are generated when they are sent. Compressed ones (--gzip LEVEL, zlib's levels;
 * Content-Encoding: gzip) are made before the clock starts, by two threads, at most --prepared of
 * them; when they run out the measured time ends early and the line says how long it was.
 *
 * --batch N sends fewer events in a request, and --batch M-N each of those sizes in turn. --browser
 * sends them as posthog-js does: gzipped, to its endpoint and with a browser's headers.
 *
 * Without --rate the loop is closed. With --rate EVENTS it is open: requests are due at even
 * distances, whatever the answers do, and latency counts from when a request was due.
 * --random-arrivals makes the distances those of independent visitors.
 *
 * Every answer is checked: 200, status Ok, 50 events accepted or known, none rejected; at the end
 * the accepted ones must be as many as the new numbers. (With --expect TEXT, for other servers: 200
 * and that text.) All that was sent is answered at the end, so with errors=0 the numbers from
 * --first on, acks_total times 50, are the acknowledged events. */
#include <getopt.h>
#include <pthread.h>
#include <zlib.h>

#include "base/slice.h"
#include "bench/tools/capture.h"
#include "bench/tools/driver.h"

#define BODY_MAX    (CAPTURE_BATCH * TRAFFIC_EVENT_MAX + 256u)
#define HEAD_MAX    1024u
#define REQUEST_MAX (BODY_MAX + 512u)
#define MAKERS      2u

struct request {
    char *ptr;
    size_t len;
};

struct capture_load {
    struct capture_ids ids;
    struct traffic traffic;
    const char *token;
    const char *expect;
    int level;       /* -1: plain */
    double identify; /* percent of the events */
    uint64_t visitors;
    uint64_t batch_min, batch_max; /* events in a request */
    bool browser;
    uint64_t prepared_max;
    uint64_t batch_next;      /* batches sent */
    uint64_t accepted;        /* as the answers say */
    char *body;               /* one buffer a connection */
    struct request *prepared; /* gzip */
    bool shown;
};

struct maker {
    pthread_t thread;
    struct capture_load *l;
    const struct driver *d;
    unsigned number;
};

static uint64_t batch_size(const struct capture_load *l, uint64_t batch)
{
    return l->batch_min + batch % (l->batch_max - l->batch_min + 1);
}

static uint64_t events_before(const struct capture_load *l, uint64_t batch)
{
    uint64_t sizes = l->batch_max - l->batch_min + 1, rest = batch % sizes;
    uint64_t above_min = batch / sizes * (sizes * (sizes - 1) / 2) + (rest * rest - rest) / 2;
    return batch * l->batch_min + above_min;
}

/* Returns the body's length. sent_at is the time of the last event, so the server's clock
 * correction moves the events to the present. */
static size_t put_body(const struct capture_load *l, uint64_t batch, char *out)
{
    char *at = traffic_put(out, "{\"api_key\":\"%s\",\"batch\":[", l->token);
    uint64_t g = l->ids.first + events_before(l, batch);
    for (unsigned i = 0; i < batch_size(l, batch); i++, g++) {
        at += capture_event_of(&l->traffic, &l->ids, capture_resolve(&l->ids, g), at).len;
        *at++ = ',';
    }
    at = traffic_put(at - 1, "],\"sent_at\":\"");
    at = traffic_put(traffic_put_time(at, traffic_time_ms(&l->traffic, g - 1)), "\"}");
    return (size_t)(at - out);
}

static size_t put_head(const struct driver *d, size_t body_len, bool gzip, char *out)
{
    int n =
        snprintf(out, 512,
                 "POST /batch HTTP/1.1\r\nHost: %s:%u\r\nContent-Type: application/json\r\n"
                 "%sContent-Length: %zu\r\n\r\n",
                 d->host, (unsigned)d->port, gzip ? "Content-Encoding: gzip\r\n" : "", body_len);
    ensure(n > 0);
    ensure(n < 512);
    return (size_t)n;
}

static size_t put_browser_head(const struct driver *d, size_t body_len, char *out)
{
    int n = snprintf(out, HEAD_MAX,
                     "POST /i/v0/e/ HTTP/1.1\r\nHost: %s:%u\r\nConnection: keep-alive\r\n"
                     "Content-Length: %zu\r\nContent-Type: text/plain\r\nAccept: */*\r\n"
                     "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36"
                     " (KHTML, like Gecko) Chrome/156.0.0.0 Safari/537.36\r\n"
                     "Origin: https://shop.example\r\nReferer: https://shop.example/\r\n"
                     "Sec-Fetch-Site: same-site\r\nSec-Fetch-Mode: cors\r\n"
                     "Sec-Fetch-Dest: empty\r\nAccept-Encoding: gzip, deflate, br, zstd\r\n"
                     "Accept-Language: en-US,en;q=0.9\r\n\r\n",
                     d->host, (unsigned)d->port, body_len);
    ensure(n > 0);
    ensure((unsigned)n < HEAD_MAX);
    return (size_t)n;
}

static void make_request(struct maker *m, z_stream *z, uint64_t batch, char *plain, char *packed)
{
    const struct capture_load *l = m->l;
    size_t plain_len = put_body(l, batch, plain);
    if (deflateReset(z) != Z_OK) {
        die("deflateReset");
    }
    z->next_in = (Bytef *)plain;
    z->avail_in = (uInt)plain_len;
    z->next_out = (Bytef *)packed;
    z->avail_out = REQUEST_MAX;
    if (deflate(z, Z_FINISH) != Z_STREAM_END) {
        die("a body grows when it is compressed");
    }
    size_t packed_len = REQUEST_MAX - z->avail_out;
    struct request *r = &m->l->prepared[batch];
    r->ptr = must_alloc(packed_len + HEAD_MAX);
    size_t head_len = l->browser ? put_browser_head(m->d, packed_len, r->ptr)
                                 : put_head(m->d, packed_len, true, r->ptr);
    memcpy(r->ptr + head_len, packed, packed_len);
    r->len = head_len + packed_len;
}

static void *make_requests(void *arg)
{
    struct maker *m = arg;
    char *plain = must_alloc(REQUEST_MAX);
    char *packed = must_alloc(REQUEST_MAX);
    z_stream z = {0};
    if (deflateInit2(&z, m->l->level, Z_DEFLATED, 31, 8, Z_DEFAULT_STRATEGY) != Z_OK) {
        die("deflateInit2");
    }
    for (uint64_t i = m->number; i < m->l->prepared_max; i += MAKERS) {
        make_request(m, &z, i, plain, packed);
    }
    (void)deflateEnd(&z);
    free(plain);
    free(packed);
    return NULL;
}

static void build_packed(struct capture_load *l, const struct driver *d)
{
    struct maker m[MAKERS];
    l->prepared = must_alloc(l->prepared_max * sizeof *l->prepared);
    for (unsigned i = 0; i < MAKERS; i++) {
        m[i] = (struct maker){.l = l, .d = d, .number = i};
        if (pthread_create(&m[i].thread, NULL, make_requests, &m[i]) != 0) {
            die("pthread_create");
        }
    }
    for (unsigned i = 0; i < MAKERS; i++) {
        (void)pthread_join(m[i].thread, NULL);
    }
}

static void load_prepare(struct driver *d, struct driver_conn *c)
{
    struct capture_load *l = d->protocol;
    c->seq = l->batch_next++;
    if (l->level >= 0) {
        const struct request *r = &l->prepared[c->seq];
        c->iov[0] = (struct iovec){.iov_base = r->ptr, .iov_len = r->len};
        c->iov_count = 1;
        if (l->batch_next == l->prepared_max) {
            driver_end_now(d);            /* this was the last one */
            d->due_ns = d->measure_to_ns; /* an open loop may have further ones overdue */
        }
        return;
    }
    char *body = l->body + (size_t)c->index * BODY_MAX;
    size_t len = put_body(l, c->seq, body);
    c->iov[0] = (struct iovec){.iov_base = c->head, .iov_len = put_head(d, len, false, c->head)};
    c->iov[1] = (struct iovec){.iov_base = body, .iov_len = len};
    c->iov_count = 2;
}

/* A number of the answer's; a large one when it is not there. */
static uint64_t said(struct slice body, const char *name)
{
    const char *at = memmem(body.ptr, body.len, name, strlen(name));
    return at != NULL ? strtoull(at + strlen(name), NULL, 10) : UINT32_MAX;
}

static bool good_answer(struct capture_load *l, struct slice body, uint64_t events)
{
    static const char ok[] = "{\"status\":\"Ok\"";
    if (l->expect != NULL) {
        return memmem(body.ptr, body.len, l->expect, strlen(l->expect)) != NULL;
    }
    if (body.len < sizeof ok || memcmp(body.ptr, ok, sizeof ok - 1) != 0) {
        return false;
    }
    if (body.len == sizeof ok && body.ptr[body.len - 1] == '}') {
        l->accepted += events; /* all new: no counts */
        return true;
    }
    uint64_t accepted = said(body, "\"accepted\":");
    if (accepted + said(body, "\"duplicates\":") != events || said(body, "\"rejected\":") != 0) {
        return false;
    }
    l->accepted += accepted;
    return true;
}

static enum driver_verdict load_consume(struct driver *d, struct driver_conn *c)
{
    struct capture_load *l = d->protocol;
    const char *end = memmem(c->in, c->in_len, "\r\n\r\n", 4);
    if (end == NULL) {
        return DRIVER_MORE;
    }
    size_t head_len = (size_t)(end + 4 - c->in);
    const char *length = memmem(c->in, head_len, "ontent-Length: ", 15);
    if (length == NULL) {
        length = memmem(c->in, head_len, "ontent-length: ", 15);
    }
    if (length == NULL || c->in_len < 12) {
        return DRIVER_BROKEN;
    }
    size_t body_len = strtoul(length + 15, NULL, 10);
    if (body_len > sizeof c->in - head_len || head_len + body_len < c->in_len) {
        return DRIVER_BROKEN;
    }
    if (head_len + body_len > c->in_len) {
        return DRIVER_MORE;
    }
    if (memcmp(c->in, "HTTP/1.1 200", 12) == 0 &&
        good_answer(l, slice_of(end + 4, body_len), batch_size(l, c->seq))) {
        return DRIVER_GOOD;
    }
    if (!l->shown) {
        l->shown = true;
        fprintf(stderr, "bench: refused: %.12s %.*s\n", c->in,
                (int)(body_len < 400 ? body_len : 400), end + 4);
    }
    return DRIVER_REFUSED;
}

__attribute__((noreturn)) static void usage(void)
{
    fprintf(stderr, "usage: capture_load --port N --token TEXT --uuid random|v7 --prefilled N "
                    "--first EVENT [--host IPV4] [--conns N] [--gzip LEVEL|-1 for the default] "
                    "[--prepared N] [--rate EVENTS] [--seconds S] [--warmup S] [--expect TEXT] "
                    "[--identify PERCENT] [--visitors N] [--batch 1..50[-1..50]] [--browser] "
                    "[--random-arrivals]\n");
    exit(2);
}

static bool take_batch(struct capture_load *l, const char *text)
{
    char *end;
    l->batch_min = strtoull(text, &end, 10);
    l->batch_max = *end == '-' ? strtoull(end + 1, NULL, 10) : l->batch_min;
    return l->batch_min > 0 && l->batch_min <= l->batch_max && l->batch_max <= CAPTURE_BATCH;
}

static bool take(int o, struct driver *d, struct capture_load *l)
{
    switch (o) {
    case 'p':
        d->port = (uint16_t)strtoul(optarg, NULL, 10);
        return true;
    case 'H':
        d->host = optarg;
        return true;
    case 'c':
        d->conns = (uint32_t)strtoul(optarg, NULL, 10);
        return true;
    case 't':
        l->token = optarg;
        return true;
    case 'u':
        return capture_kind(optarg, &l->ids.v7);
    case 'f':
        l->ids.first = strtoull(optarg, NULL, 10);
        return true;
    case 'n':
        l->ids.prefilled = strtoull(optarg, NULL, 10);
        return true;
    case 'g':
        l->level = (int)strtol(optarg, NULL, 10);
        l->level = l->level < 0 ? 6 : l->level; /* what zlib calls its default */
        return l->level <= 9;
    case 'P':
        l->prepared_max = strtoull(optarg, NULL, 10);
        return true;
    case 'r':
        d->rate = strtod(optarg, NULL);
        return true;
    case 's':
        d->seconds = strtod(optarg, NULL);
        return true;
    case 'w':
        d->warmup_s = strtod(optarg, NULL);
        return true;
    case 'i':
        l->identify = strtod(optarg, NULL);
        return l->identify >= 0 && l->identify <= 100;
    case 'U':
        l->visitors = strtoull(optarg, NULL, 10);
        return l->visitors > 0 && l->visitors <= TRAFFIC_COUNT_MAX / 20;
    case 'b':
        return take_batch(l, optarg);
    case 'R':
        d->random_arrivals = true;
        return true;
    case 'B':
        l->browser = true;
        l->level = 6;
        return true;
    case 'e':
        l->expect = optarg;
        return true;
    default:
        return false;
    }
}

static void parse(int argc, char **argv, struct driver *d, struct capture_load *l)
{
    static const struct option options[] = {
        {"port", required_argument, NULL, 'p'},
        {"host", required_argument, NULL, 'H'},
        {"conns", required_argument, NULL, 'c'},
        {"token", required_argument, NULL, 't'},
        {"uuid", required_argument, NULL, 'u'},
        {"first", required_argument, NULL, 'f'},
        {"prefilled", required_argument, NULL, 'n'},
        {"gzip", required_argument, NULL, 'g'},
        {"prepared", required_argument, NULL, 'P'},
        {"rate", required_argument, NULL, 'r'},
        {"seconds", required_argument, NULL, 's'},
        {"warmup", required_argument, NULL, 'w'},
        {"expect", required_argument, NULL, 'e'},
        {"identify", required_argument, NULL, 'i'},
        {"visitors", required_argument, NULL, 'U'},
        {"batch", required_argument, NULL, 'b'},
        {"browser", no_argument, NULL, 'B'},
        {"random-arrivals", no_argument, NULL, 'R'},
        {NULL, 0, NULL, 0},
    };
    for (int o = getopt_long(argc, argv, "", options, NULL); o != -1;
         o = getopt_long(argc, argv, "", options, NULL)) {
        if (!take(o, d, l)) {
            usage();
        }
    }
    if (optind != argc || d->port == 0 || d->conns == 0 || d->conns > DRIVER_CONNS_MAX ||
        !(d->seconds > 0) || d->rate < 0 || l->token == NULL || strlen(l->token) > 64 ||
        l->ids.first < l->ids.prefilled || l->prepared_max < d->conns) {
        usage();
    }
    l->ids.distance = capture_distance(d->conns);
}

int main(int argc, char **argv)
{
    static struct capture_load l = {.level = -1,
                                    .batch_min = CAPTURE_BATCH,
                                    .batch_max = CAPTURE_BATCH,
                                    .prepared_max = 10000,
                                    .visitors = CAPTURE_VISITORS};
    static struct driver d = {.host = "127.0.0.1",
                              .conns = 64,
                              .seconds = 8,
                              .warmup_s = 2,
                              .prepare = load_prepare,
                              .consume = load_consume,
                              .protocol = &l};
    parse(argc, argv, &d, &l);
    if ((l.batch_min + l.batch_max) % 2 != 0) {
        die("the sizes of --batch must have a whole mean");
    }
    d.events_per_batch = (l.batch_min + l.batch_max) / 2;
    d.rate /= (double)d.events_per_batch;
    l.traffic = capture_traffic(l.visitors, l.identify / 100);
    if (l.level < 0) {
        l.body = must_alloc((size_t)d.conns * BODY_MAX);
    } else {
        build_packed(&l, &d);
    }
    driver_run(&d);
    uint64_t sent = events_before(&l, l.batch_next);
    uint64_t want = capture_distinct(&l.ids, l.ids.first + sent);
    if (l.expect == NULL && d.result.errors == 0 && l.accepted != want) {
        die("%" PRIu64 " events were new, %" PRIu64 " answered as accepted", want, l.accepted);
    }
    printf("accepted=%" PRIu64 " sent=%" PRIu64 "\n", l.accepted, sent);
    return 0;
}
