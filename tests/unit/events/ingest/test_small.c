/* Small requests on a server that lacks workers or memory. */
#include <stdatomic.h>

#include "os/os.h"
#include "tests/lib/hang.h"
#include "tests/unit/events/ingest/capture_kit.h"

#define REQUESTS 20

static atomic_uint queued, begun, released;

static void await(const atomic_uint *counter, unsigned value)
{
    for (unsigned ms = 0; *counter < value; ms++) {
        assert_true(ms < hang_ms());
        (void)os_poll(NULL, 0, 1);
    }
}

static void search(void *ctx)
{
    (void)ctx;
    begun++;
    await(&released, 1);
}

static void respond(void *ctx, struct http_request *req)
{
    (void)ctx;
    http_answer(req, 204, NULL, SLICE(""));
}

static void on_search(void *ctx, struct http_request *req)
{
    queued += http_work(req, search, respond, ctx);
}

static int start_search(struct kit *k)
{
    const struct slice request = SLICE("GET /search HTTP/1.0\r\n\r\n");
    int fd = kit_connect(k, true);

    kit_send(fd, request.ptr, request.len);
    return fd;
}

static void put_event(struct buf *out, const struct kit *k, int padding)
{
    buf_printf(out, "{\"api_key\":\"%s\",\"event\":\"e\",\"distinct_id\":\"u\",\"x\":\"%*s\"}",
               k->token, padding, "");
}

static void put_request(struct buf *out, const struct buf *body, bool last)
{
    buf_printf(out, "POST /e HTTP/1.1\r\nHost: a\r\n%sContent-Length: %zu\r\n\r\n",
               last ? "Connection: close\r\n" : "", body->len);
    buf_put_slice(out, buf_slice(body));
}

/* Plain JSON, some of it above the size from which workers prepare rows, and forms. */
static void send_pipelined(struct kit *k)
{
    struct buf all = {0}, body = {0};
    int fd = kit_connect(k, true);

    for (int i = 0; i < REQUESTS; i++) {
        buf_clear(&body);
        buf_put_cstr(&body, i % 2 == 1 ? "data=" : "");
        put_event(&body, k, i % 10 == 0 ? 20000 : 10);
        put_request(&all, &body, i == REQUESTS - 1);
    }
    kit_send(fd, all.ptr, all.len);
    assert_int_equal(kit_receive(k, fd), 200);
    buf_free(&all);
    buf_free(&body);
}

static void small_requests_need_no_worker(void **state)
{
    const struct http_route route = {
        .path = "/search", .methods = HTTP_GET, .auth = HTTP_AUTH_OPEN, .on_request = on_search};
    struct http_limits limits = http_limits_default;
    struct buf large = {0};

    (void)state;
    limits.workers = limits.work_queue_max = 1;
    struct kit *k = kit_new(&store_options_default, &OPTIONS, &limits, &route);
    int running = start_search(k);
    await(&begun, 1);
    send_pipelined(k);
    int waiting = start_search(k);
    await(&queued, 2);
    send_pipelined(k);
    put_event(&large, k, CAPTURE_INLINE_BYTES);
    assert_int_equal(kit_ask(k, true, "POST", "/e", "", buf_slice(&large)), 503);
    assert_int_equal(kit_queued(k), 2 * REQUESTS);
    released = 1;
    assert_int_equal(kit_receive(k, running), 204);
    assert_int_equal(kit_receive(k, waiting), 204);
    buf_free(&large);
    kit_free(k);
}

static void a_prepared_request_counts_against_the_budget_of_bodies(void **state)
{
    struct http_limits limits = http_limits_default;
    struct buf all = {0}, event = {0}, batch = {0};

    (void)state;
    limits.body_budget_bytes = 400000;
    struct kit *k = kit_new(&store_options_default, &OPTIONS, &limits, NULL);
    put_event(&event, k, 10);
    buf_printf(&batch, "[%.*s", (int)event.len, event.ptr);
    for (int i = 0; i < 1500; i++) {
        buf_put_cstr(&batch, ",0");
    }
    buf_put_char(&batch, ']');
    for (int i = 0; i < REQUESTS; i++) {
        put_request(&all, i == REQUESTS / 2 ? &batch : &event, i == REQUESTS - 1);
    }
    int fd = kit_connect(k, true);
    kit_send(fd, all.ptr, all.len);
    assert_int_equal(kit_receive(k, fd), 200);
    assert_has(k->body, "HTTP/1.1 503");
    assert_int_equal(kit_queued(k), REQUESTS - 1);
    buf_free(&all);
    buf_free(&event);
    buf_free(&batch);
    kit_free(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(small_requests_need_no_worker),
        cmocka_unit_test(a_prepared_request_counts_against_the_budget_of_bodies),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
