/* Key files in the forms that people write. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "net/key_file.h"

static void expect(const char *text, const char *access, const char *secret, const char *token)
{
    struct archive_keys keys;

    assert_true(key_file_parse(slice_cstr(text), &key_file_aws, &keys));
    assert_string_equal(keys.access, access);
    assert_string_equal(keys.secret, secret);
    assert_string_equal(keys.token, token);
}

static void test_common_forms_give_the_same_keys(void **state)
{
    static const char *const forms[] = {
        "AKID\ns/+=\n",
        "\"AKID\"\n's/+='\n",
        "AWS_ACCESS_KEY_ID=AKID\nAWS_SECRET_ACCESS_KEY=s/+=\n",
        "# keys\nexport AWS_SECRET_ACCESS_KEY='s/+='\nexport AWS_ACCESS_KEY_ID=\"AKID\"\nA=b\n",
        "AWS_ACCESS_KEY_ID=AKID # a\nAWS_SECRET_ACCESS_KEY=\"s/+=\"\t# '$b\nAWS_SESSION_TOKEN= #c",
        "[default]\naws_access_key_id = AKID # a\naws_secret_access_key = 's/+=' # b\n",
        "aws_access_key_id=AKID\naws_secret_access_key = s/+=",
        "[default]\naws_access_key_id = \"AKID\"\naws_secret_access_key: \"s/+=\"\n",
        "aws_session_token=t\n[default]\naws_access_key_id=AKID\naws_secret_access_key=s/+=\n"};

    (void)state;
    for (size_t i = 0; i < sizeof forms / sizeof *forms; i++) {
        expect(forms[i], "AKID", "s/+=", "");
    }
    expect("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\nAWS_SESSION_TOKEN=\"c=\"", "a", "b",
           "c=");
    expect("AWS_ACCESS_KEY_ID=a#b\nAWS_SECRET_ACCESS_KEY='$c\"'", "a#b", "$c\"", "");
    expect("[default]\naws_access_key_id = a\naws_secret_access_key = #$b'", "a", "#$b'", "");
    expect("QUtJRA==\n#a=b,\"c\n", "QUtJRA==", "#a=b,\"c", "");
}

static void test_other_forms_are_refused(void **state)
{
    static const char *const forms[] = {
        "ACCESS_KEY=AKID\nSECRET_KEY=s\n",
        "AWS_ACCESS_KEY_ID=\nAWS_SECRET_ACCESS_KEY=\n",
        "AKID\nAWS_SECRET_ACCESS_KEY=s\n",
        "AccessKeyId,SecretAccessKey\nAKID,s\n",
        "AccessKeyId;SecretAccessKey\nAKID;s\n",
        "#keys\nAKID\n",
        "\"AKID\",\n\"s\"\n",
        "aws_access_key_id=\"AKID\";\naws_secret_access_key=\"s\";\n",
        "[work]\naws_access_key_id=AKID\naws_secret_access_key=s\n"};
    struct archive_keys keys;

    (void)state;
    for (size_t i = 0; i < sizeof forms / sizeof *forms; i++) {
        assert_false(key_file_parse(slice_cstr(forms[i]), &key_file_aws, &keys));
    }
}

static void test_an_error_names_the_line_and_never_its_content(void **state)
{
    static const struct {
        const char *text, *line, *cause;
    } cases[] = {
        {"AWS_ACCESS_KEY_ID=a\n\nAWS_SECRET_ACCESS_KEY=\"hidden\n", "line 3 ", "unclosed quote"},
        {"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=$hidden\n", "line 2 ", "a variable"},
        {"AWS_ACCESS_KEY_ID=\"${hidden}\"\nAWS_SECRET_ACCESS_KEY=b\n", "line 1 ", "a variable"},
        {"AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=hidden b\n", "line 2 ", ".env file"},
        {"[default]\naws_session_token=hidden b\n", "line 2 ", "session token"},
        {"a\nb\n\nhidden\n", "line 4 ", "two lines"},
        {"AWS_ACCESS_KEY_ID=hidden\n", "the key file ", "aws_secret_access_key"}};
    struct archive_keys keys;
    struct err e;
    bool open_to_others;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char path[] = "/tmp/tallyman-keys-XXXXXX";
        int fd = mkstemp(path);

        assert_int_equal(write(fd, cases[i].text, strlen(cases[i].text)), strlen(cases[i].text));
        int r = key_file_read(path, &key_file_aws, &keys, &open_to_others, &e);
        assert_int_equal(close(fd) | unlink(path), 0);
        assert_int_equal(r, ERR_USAGE);
        assert_true(slice_starts(slice_cstr(e.text), slice_cstr(cases[i].line)));
        assert_non_null(strstr(e.text, cases[i].cause));
        assert_null(strstr(e.text, "hidden"));
    }
}

static void test_a_single_value_loses_its_name_and_quotes(void **state)
{
    static const char *const forms[] = {"a=b", " \"a=b\"\n", "export AWS_SECRET_ACCESS_KEY='a=b'"};

    (void)state;
    for (size_t i = 0; i < sizeof forms / sizeof *forms; i++) {
        assert_true(slice_eq(key_file_value(slice_cstr(forms[i])), SLICE("a=b")));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_common_forms_give_the_same_keys),
        cmocka_unit_test(test_other_forms_are_refused),
        cmocka_unit_test(test_an_error_names_the_line_and_never_its_content),
        cmocka_unit_test(test_a_single_value_loses_its_name_and_quotes)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
