/* File names in plans, and what a change of settings does to an existing plan. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "files/package/delivery_plan.h"
#include "json/scan.h"

#define OBJECT_ID "0123456789abcdef0123456789abcdef"

static struct delivery_plan plan, revised;
static struct err e;

static void test_a_name_planned_by_the_legacy_rule_changes_only_with_its_template(void **state)
{
    const struct delivery_artifact file = {
        .object_id = OBJECT_ID, .project = "p", .filename = "\xc3\xa4.txt"};
    struct artifact_sink settings = {
        .sink = "directory", .directory = "/old", .remote_name = "__.txt"};

    (void)state;
    assert_int_equal(delivery_plan_begin(&plan, &file, &settings, &e), 0);
    plan.version = 1;
    settings.remote_name[0] = '\0';
    assert_int_equal(delivery_plan_revise(&plan, &file, &settings, &revised, &e), 0);

    (void)snprintf(settings.directory, sizeof settings.directory, "/new");
    assert_int_equal(delivery_plan_revise(&plan, &file, &settings, &revised, &e), 1);
    assert_int_equal(revised.version, 2);
    assert_string_equal(revised.to.directory, "/new");
    assert_string_equal(revised.file[0].name, "__.txt");
    plan = revised;
    assert_int_equal(delivery_plan_revise(&plan, &file, &settings, &revised, &e), 0);

    (void)snprintf(settings.remote_name, sizeof settings.remote_name, "x-{{FILENAME}}");
    assert_int_equal(delivery_plan_revise(&plan, &file, &settings, &revised, &e), 1);
    assert_string_equal(revised.file[0].name, "x-\xc3\xa4.txt");
}

static void test_any_character_gives_a_valid_stable_plan_that_keeps_the_extension(void **state)
{
    static const struct artifact_sink sinks[] = {
        {.sink = "directory", .directory = "/out"},
        {.sink = "internet_archive", .metadata = "{\"title\":[\"{{FILENAME}}\"]}"}};
    static const char extension[] = ".warc.zst";

    (void)state;
    for (uint32_t c = 1; c <= 0x10ffff; c += c < 0x500 ? 1 : 997) {
        struct delivery_artifact file = {.object_id = OBJECT_ID, .project = "p"};
        size_t size = 0;
        while (size <= c * 7 % 200) {
            size += scan_put_utf8(file.filename + size, c);
        }
        memcpy(file.filename + size, extension, sizeof extension);
        for (size_t i = 0; i < sizeof sinks / sizeof *sinks; i++) {
            assert_int_equal(delivery_plan_begin(&plan, &file, &sinks[i], &e), 0);
            size_t length = strlen(plan.file[0].name);
            assert_in_range(length, sizeof extension, DELIVERY_FILENAME_MAX);
            assert_string_equal(plan.file[0].name + length - strlen(extension), extension);
            assert_int_equal(delivery_plan_revise(&plan, &file, &sinks[i], &revised, &e), 0);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_name_planned_by_the_legacy_rule_changes_only_with_its_template),
        cmocka_unit_test(test_any_character_gives_a_valid_stable_plan_that_keeps_the_extension),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
