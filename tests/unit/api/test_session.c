/* Lifetimes and limits of console sessions, and the server's origin. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "auth/origin.h"
#include "auth/session.h"

#define MINUTE UINT64_C(60000000000)

static struct session_secrets sign_in(int64_t key, uint64_t now)
{
    struct session_secrets secrets;
    struct caller caller = {.kind = CALLER_KEY, .id = key};

    assert_int_equal(session_create(&caller, now, &secrets, NULL), 0);
    return secrets;
}

static bool works(struct session_secrets secrets, uint64_t now)
{
    struct caller caller;

    return session_find(slice_cstr(secrets.cookie), slice_cstr(secrets.csrf), now, &caller);
}

static void a_code_works_once_within_two_minutes(void **state)
{
    struct caller caller = {.kind = CALLER_KEY, .id = 7}, found;
    char used[SESSION_SECRET_SIZE], late[SESSION_SECRET_SIZE];

    (void)state;
    assert_int_equal(session_create_code(&caller, 0, used, NULL), 0);
    assert_int_equal(session_create_code(&caller, 0, late, NULL), 0);
    assert_true(session_redeem_code(slice_cstr(used), 2 * MINUTE - 1, &found));
    assert_int_equal(found.id, 7);
    assert_false(session_redeem_code(slice_cstr(used), 2 * MINUTE - 1, &found));
    assert_false(session_redeem_code(slice_cstr(late), 2 * MINUTE, &found));
}

static void a_session_ends_after_an_idle_hour_or_twelve_hours(void **state)
{
    struct session_secrets idle = sign_in(1, 0), active = sign_in(1, 0);

    (void)state;
    assert_false(works(idle, 60 * MINUTE));
    for (uint64_t minutes = 0; minutes < 720; minutes += 59) {
        assert_true(works(active, minutes * MINUTE));
    }
    assert_false(works(active, 720 * MINUTE));
}

static void a_full_table_evicts_the_same_credential_first(void **state)
{
    uint64_t now = 1000 * MINUTE;
    struct session_secrets other = sign_in(1, now), first = sign_in(2, ++now);

    (void)state;
    for (int i = 0; i < SESSIONS_MAX; i++) {
        now++;
        assert_true(works(sign_in(2, now), now));
    }
    assert_false(works(first, now));
    assert_true(works(other, now));
    assert_true(works(sign_in(3, now), now));
}

static void the_origin_is_https_or_loopback(void **state)
{
    static const char *const cases[][3] = {
        {"", "127.0.0.1:0", "http://127.0.0.1:81"},
        {"", "0.0.0.0:81", "http://127.0.0.1:81"},
        {"", "[::]:81", "http://[::1]:81"},
        {"", "192.0.2.1:81", "none"},
        {"", "", "none"},
        {"https://Tally.Example:443/files", "", "https://tally.example"},
        {"https://tally.example:80", "", "https://tally.example:80"},
        {"http://localhost:80/", "", "http://localhost"},
        {"http://tally.example", "127.0.0.1:81", "none"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        origin_set(cases[i][0], cases[i][1], 81);
        assert_string_equal(origin_get() != NULL ? origin_get() : "none", cases[i][2]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_code_works_once_within_two_minutes),
        cmocka_unit_test(a_session_ends_after_an_idle_hour_or_twelve_hours),
        cmocka_unit_test(a_full_table_evicts_the_same_credential_first),
        cmocka_unit_test(the_origin_is_https_or_loopback),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
