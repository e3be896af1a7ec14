/* The pure parts of the S3 client. The black-box tests run the rest against MinIO. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "net/net.h"
#include "net/s3_internal.h"

/* The "list objects" example of Amazon's Signature Version 4 documentation. */
static void signs_the_documented_example(void **state)
{
    struct s3_location at = {"https://s3.amazonaws.com", "us-east-1", "examplebucket", false};
    struct s3_options options = {.location = &at,
                                 .access_key = "example",
                                 .secret_key = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"};
    struct buf query = {0}, lines = {0};

    (void)state;
    net_put_query(&query, "max-keys", SLICE("2"));
    net_put_query(&query, "prefix", SLICE("J"));
    s3_sign(&lines, &options, &(struct s3_request){.method = "GET", .query = &query},
            1369353600000);
    assert_string_equal(lines.ptr, "https://examplebucket.s3.amazonaws.com/?max-keys=2&prefix=J");
    assert_string_equal(lines.ptr + lines.len - SHA256_HEX_LEN - 1,
                        "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7");
    buf_free(&query);
    buf_free(&lines);
}

static void refuses_endpoints_with_more_than_an_origin(void **state)
{
    const char *bad[] = {"",
                         "s3.test",
                         "s3://bucket",
                         "https://",
                         "https://s3.test/bucket",
                         "https://a:b@s3.test",
                         "https://s3.test?x",
                         "https://s3.test:99999",
                         "https://s3.test\r\nX: y"};
    struct s3_location at = {"https://s3.test/", "auto", "bucket", false};

    (void)state;
    assert_int_equal(s3_location_check(&at, NULL), 0);
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        (void)snprintf(at.endpoint, sizeof at.endpoint, "%s", bad[i]);
        assert_int_equal(s3_location_check(&at, NULL), ERR_USAGE);
    }
}

static void uses_path_style_where_a_bucket_host_cannot_work(void **state)
{
    const struct s3_location cases[] = {{"http://127.0.0.1:9000", "r", "bucket", false},
                                        {"http://[::1]:9000", "r", "bucket", false},
                                        {"https://minio:9000", "r", "bucket", false},
                                        {"https://s3.test", "r", "my.bucket", false},
                                        {"https://s3.test", "r", "bucket", true}};

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_true(s3_location_uses_path(&cases[i]));
    }
}

static void refuses_ambiguous_keys(void **state)
{
    const char *bad[] = {"", "/a", "a/", "a//b", "a/./b", "../a", "a\n", "a\\b", "\xff"};

    (void)state;
    assert_true(s3_key_valid(SLICE("day=1/a b+c&.../.d")));
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        assert_false(s3_key_valid(slice_cstr(bad[i])));
    }
}

static void decodes_xml_text(void **state)
{
    char text[6];

    (void)state;
    assert_true(
        s3_xml_text(SLICE("<Ks>1</Ks><K>a&amp;&#34;&#x27;&lt;</K>"), "K", text, sizeof text));
    assert_string_equal(text, "a&\"'<");
    assert_false(s3_xml_text(SLICE("<K>123456</K>"), "K", text, sizeof text));
    assert_false(s3_xml_text(SLICE("<K>a&#0;</K>"), "K", text, sizeof text));
    assert_false(s3_xml_text(SLICE("<K>a"), "K", text, sizeof text));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(signs_the_documented_example),
        cmocka_unit_test(refuses_endpoints_with_more_than_an_origin),
        cmocka_unit_test(uses_path_style_where_a_bucket_host_cannot_work),
        cmocka_unit_test(refuses_ambiguous_keys),
        cmocka_unit_test(decodes_xml_text),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
