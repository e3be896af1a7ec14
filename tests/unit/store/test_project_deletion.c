/* Project deletion knows every table that holds a project's rows. */
#include "tests/unit/store/store_kit.h"

#include "store/projects/project_deletion.h"
#include "store/sql.h"

static int check_table(void *count, struct sqlite3_stmt *row, struct err *e)
{
    const char *table = (const char *)sqlite3_column_text(row, 0);

    (void)e;
    if (!project_deletion_covers(table)) {
        fail_msg("add %s to project_tables in store/project_deletion.c", table);
    }
    ++*(int *)count;
    return 0;
}

/* The two exceptions outlive the project on purpose. */
static void every_table_with_a_project_column_is_listed(void **state)
{
    static const char sql[] =
        "SELECT t.name FROM sqlite_master t, pragma_table_info(t.name) c WHERE t.type = 'table'"
        " AND c.name LIKE 'project%' AND t.name NOT IN ('project_deletions', 'suppressions')";
    struct kit k;
    int count = 0;

    (void)state;
    kit_start(&k);
    assert_int_equal(sql_each(k.s->db, sql, NULL, check_table, &count, &k.e), 0);
    assert_true(count > 10);
    kit_end(&k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_table_with_a_project_column_is_listed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
