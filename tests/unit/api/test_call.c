/* The dispatcher's phases and validation, through an operation that exists only here. */
#include "api/api.h"

static size_t test_routes(struct manage *m, struct http_route *out);
#define manage_routes test_routes
#include "tests/unit/api/manage_kit.h"
#undef manage_routes

#define ROUTE "PUT /api/v1/projects/demo/things/7"

static struct kit kit;
static sem_t working, proceed;
static atomic_uint writes;

static int work(struct call *call, struct err *e)
{
    (void)e;
    if (call_input(call, "wait")->number != 0) {
        ensure(sem_post(&working) == 0 && sem_wait(&proceed) == 0);
    }
    jw_id(call->out, "revision", call_input(call, "revision")->number);
    return 0;
}

static int write_slice(struct call *call, struct err *e)
{
    int64_t *slices = call->state;

    writes++;
    if (call_input(call, "revision")->number == 1) {
        jw_id(call->details, "current_revision", 2);
        return err_set(e, ERR_REVISION_CONFLICT, "stale");
    }
    return ++*slices < call_input(call, "slices")->number ? STORE_AGAIN : 0;
}

static int reply(struct call *call, struct err *e)
{
    (void)e;
    jw_id(call->out, "slices", *(int64_t *)call->state);
    call->status = call_input(call, "note")->null ? 204 : 202;
    return 0;
}

static const struct field input[] = {
    PATH_FIELD(ID, "thing_id", ""),
    QUERY_FIELD(INT, "slices", "", .fallback = "1"),
    FIELD(ID, "revision", "", .fallback = "0"),
    FIELD(BOOL, "wait", "", .fallback = "false"),
    FIELD(INT, "count", "", .optional = true),
    FIELD(TIME, "at", "", .optional = true),
    FIELD(TEXT, "note", "", .optional = true, .nullable = true, .max = 3),
    {0}};
static const struct operation put_thing = {.id = "put-thing",
                                           .summary = "",
                                           .method = HTTP_PUT,
                                           .path = PROJECT_PATH "/things/{thing_id}",
                                           .status = 202,
                                           .other_status = 204,
                                           .access = ACCESS_PROJECT,
                                           .scopes = SCOPE_EVENTS_EDIT,
                                           .effect = EFFECT_WRITE,
                                           .flags = OPERATION_BACKGROUND | OPERATION_SLOW_WORK,
                                           .input = input,
                                           .state_size = sizeof(int64_t),
                                           .work = work,
                                           .write = write_slice,
                                           .reply = reply};

static size_t test_routes(struct manage *m, struct http_route *out)
{
    static struct operation_route route = {.op = &put_thing};
    size_t count = manage_routes(m, out);

    ensure(count < MANAGE_ROUTES_MAX);
    route.m = m;
    out[count] = operation_http_route(&route);
    return count + 1;
}

static void test_responds_after_the_last_slice(void **state)
{
    (void)state;
    expect(&kit, "", ROUTE "?slices=5", "", 202, "{\"revision\":\"0\",\"slices\":\"5\"}");
    expect(&kit, "", ROUTE, "{\"note\":null}", 204, "No Content");
}

static void test_an_error_has_its_details_and_no_output(void **state)
{
    (void)state;
    expect(&kit, "", ROUTE, "{\"revision\":1}", 409,
           "{\"error\":\"revision_conflict\",\"message\":\"stale\",\"current_revision\":\"2\"}");
}

static void test_validation(void **state)
{
    static const char *const invalid[][2] = {{"{\"revision\":\"9223372036854775808\"}", "revision"},
                                             {"{\"revision\":9007199254740993}", "revision"},
                                             {"{\"revision\":\" 2\"}", "revision"},
                                             {"{\"revision\":null}", "revision"},
                                             {"{\"count\":\"2\"}", "count"},
                                             {"{\"count\":1.5}", "count"},
                                             {"{\"wait\":\"true\"}", "wait"},
                                             {"{\"at\":\"2026-02-30T00:00:00Z\"}", "at must"},
                                             {"{\"note\":\"four\"}", "note"},
                                             {"{\"id\":\"other\"}", "unknown member"}};

    (void)state;
    for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++) {
        expect(&kit, "", ROUTE, invalid[i][0], 400, invalid[i][1]);
    }
    expect(&kit, "", ROUTE, "{\"revision\":\"9223372036854775807\"}", 202, "9223372036854775807");
    expect(&kit, "", ROUTE, "{\"at\":\"2026-02-28T00:00:00Z\",\"count\":2}", 202, "slices");
    expect(&kit, "", ROUTE "x", "{}", 404, "no such thing");
}

static void test_a_key_revoked_during_work_writes_nothing(void **state)
{
    char token[KEY_TEXT_MAX + 1], id[24], line[80];

    (void)state;
    kit_key(&kit, "demo", "\"events:edit\"", token, id);
    writes = 0;
    int fd = kit_send(&kit, token, ROUTE, "{\"wait\":true}");
    assert_int_equal(sem_timedwait(&working, &(struct timespec){.tv_sec = time(NULL) + 60}), 0);
    (void)snprintf(line, sizeof line, "DELETE /api/v1/projects/demo/keys/%s", id);
    expect(&kit, "", line, NULL, 204, "");
    assert_int_equal(sem_post(&proceed), 0);
    struct reply response = kit_receive(fd);
    expect_status(&response, 401);
    assert_int_equal(writes, 0);
    reply_free(&response);
}

static int setup(void **state)
{
    char token[KEY_TEXT_MAX + 1];

    (void)state;
    kit_start(&kit);
    kit_run(&kit);
    kit_project(&kit, "demo", token);
    return sem_init(&working, 0, 0) | sem_init(&proceed, 0, 0);
}

static int teardown(void **state)
{
    (void)state;
    (void)sem_post(&proceed); /* in case a failed test left the work waiting */
    kit_stop(&kit);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_responds_after_the_last_slice),
        cmocka_unit_test(test_an_error_has_its_details_and_no_output),
        cmocka_unit_test(test_validation),
        cmocka_unit_test(test_a_key_revoked_during_work_writes_nothing),
    };

    return cmocka_run_group_tests(tests, setup, teardown);
}
