/* The address guard as a pure function. Nothing here opens a socket. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "net/address_guard.h"

static bool allows(const char *list, const char *text, uint16_t port, bool tls)
{
    struct guard guard;
    struct guard_address address;

    assert_int_equal(guard_parse(list, &guard, NULL), 0);
    assert_true(guard_address_parse(text, port, &address));
    return guard_allows(&guard, &address, tls);
}

static void test_range_boundaries(void **state)
{
    static const char *const refused_and_allowed[][2] = {{"0.255.255.255", "1.0.0.0"},
                                                         {"10.255.255.255", "11.0.0.0"},
                                                         {"100.127.255.255", "100.128.0.0"},
                                                         {"127.255.255.255", "128.0.0.0"},
                                                         {"169.254.255.255", "169.255.0.0"},
                                                         {"172.31.255.255", "172.32.0.0"},
                                                         {"192.0.0.255", "192.0.1.0"},
                                                         {"192.168.255.255", "192.169.0.0"},
                                                         {"198.19.255.255", "198.20.0.0"},
                                                         {"224.0.0.0", "223.255.255.255"},
                                                         {"255.255.255.255", "9.255.255.255"},
                                                         {"::ffff:10.0.0.1", "::ffff:11.0.0.1"},
                                                         {"::1", "2000::"},
                                                         {"2001:1ff::", "2001:200::"},
                                                         {"2001:db8::", "2001:db9::"},
                                                         {"2002:a00:1::", "2003::"},
                                                         {"64:ff9b::a00:1", "2400::"},
                                                         {"fd00::1", "2600::"},
                                                         {"fe80::1", "2a00::"},
                                                         {"3fff:fff::", "3fff:1000::"}};

    (void)state;
    for (size_t i = 0; i < sizeof refused_and_allowed / sizeof *refused_and_allowed; i++) {
        assert_false(allows("", refused_and_allowed[i][0], 443, true));
        assert_true(allows("", refused_and_allowed[i][1], 443, true));
        assert_false(allows("", refused_and_allowed[i][1], 443, false));
    }
}

static void test_exceptions(void **state)
{
    static const char *const malformed[] = {"10.0.0.1", "host:80", "10.0.0.0/33:80",
                                            "::1:80",   "[::1]",   "10.0.0.1:0"};
    const char *list = "10.0.0.0/9:80, [::]/0:*";

    (void)state;
    assert_true(allows(list, "10.127.0.1", 80, false));
    assert_true(allows(list, "fd00::1", 81, false));
    assert_false(allows(list, "10.127.0.1", 81, true));
    assert_false(allows(list, "10.128.0.1", 80, true));
    for (size_t i = 0; i < sizeof malformed / sizeof *malformed; i++) {
        assert_int_equal(guard_parse(malformed[i], &(struct guard){0}, NULL), ERR_USAGE);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_range_boundaries),
                                       cmocka_unit_test(test_exceptions)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
