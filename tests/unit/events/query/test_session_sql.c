/* Which conditions of a user's query may narrow the view `sessions`. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "events/query/session_sql.h"

#define WHERE "SELECT count() FROM sessions WHERE "

static void assert_takes(const char *sql, const char *expected)
{
    struct buf rest = {0}, condition = {0};

    assert_true(session_sql_split(slice_cstr(sql), &rest, &condition));
    buf_put_char(&rest, '\0');
    buf_put_char(&condition, '\0');
    assert_string_equal(condition.ptr, expected);
    assert_string_equal(rest.ptr + 1, sql); /* unchanged, after a line break */
    buf_free(&rest);
    buf_free(&condition);
}

static void test_takes_operands_of_and(void **state)
{
    (void)state;
    assert_takes(WHERE "started_at > today() - 7 AND x = 1", "( started_at > today() - 7)");
    assert_takes(WHERE "(x = 1 OR x = 2) AND started_at BETWEEN 1 AND 2 LIMIT 1",
                 "( started_at BETWEEN 1 AND 2)");
    assert_takes(WHERE "started_at > 1 AND started_at < 2",
                 "( started_at > 1) AND ( started_at < 2)");
}

static void test_takes_nothing_if_other_sessions_may_match(void **state)
{
    (void)state;
    assert_takes(WHERE "started_at > today() - 7 OR x = 1", "");
    assert_takes(WHERE "started_at > today() - 7 AND x = 1 OR x = 2", "");
    assert_takes(WHERE "started_at > ended_at - 60", "");
    assert_takes(WHERE "started_at > 1 UNION ALL SELECT count() FROM sessions", "");
    assert_takes("SELECT ended_at AS started_at FROM sessions WHERE started_at > 1", "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_takes_operands_of_and),
        cmocka_unit_test(test_takes_nothing_if_other_sessions_may_match),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
