/* Properties of {{UPLOAD.KEY}}, for random identifiers that the settings accept. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include <cmocka.h>

#include "base/base64.h"
#include "files/package/delivery_plan.h"
#include "files/package/manifest_metadata.h"
#include "store/destination/upload_folder.h"
#include "tests/lib/journal_kit.h"

#define LENGTH(array) (sizeof(array) / sizeof *(array))
#define PICK(array)   (array)[kit_chance(&seed) % LENGTH(array)]
#define X32           "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"
#define HASH_OF_EMPTY "_e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

enum { IDENTIFIERS = 300, UPLOADS = 200 };

static const struct artifact_sink sinks[] = {
    {.sink = "directory", .directory = "/out"},
    {.sink = "s3",
     .credentials_file = "/keys",
     .s3 = {.endpoint = "http://127.0.0.1:9000", .region = "r", .bucket = "files"}}};

static struct sample {
    char metadata[1024]; /* only the keys that the identifier uses */
    char folder[DELIVERY_NAME_MAX];
} samples[UPLOADS];
static uint64_t seed = 1;
static struct err e;

/* Half of the values are made of very few characters, so that ambiguous splits do occur. */
static void put_random_pair(struct buf *header, const char *key)
{
    static const char *const plain[] = {"x", "xx", "x-x", "x_x", "x.x", "x/x", "X"};
    static const char *const odd[] = {
        "x", "X", ".", "..",       "/",         "../",     "\\",          " ",        "-",
        "_", "=", X32, "\xc3\xa9", "e\xcc\x81", "_shared", HASH_OF_EMPTY, "{{DATE}}", "%2f"};
    struct buf value = {0};

    if (kit_chance(&seed) % 2 == 0) {
        buf_put_cstr(&value, PICK(plain));
    } else {
        for (uint64_t n = kit_chance(&seed) % 4; n > 0; n--) {
            buf_put_cstr(&value, PICK(odd));
        }
        if (kit_chance(&seed) % 4 == 0) {
            buf_put_char(&value, (char)kit_chance(&seed));
        }
    }
    buf_printf(header, ",%s ", key);
    base64_put(header, buf_slice(&value), BASE64_STANDARD_PADDED);
    buf_free(&value);
}

static void plan_folder(const struct artifact_sink *filled, struct sample *out)
{
    static const char *const names[] = {"x", "xx", "x-x", "x.x"};
    static struct delivery_plan plan;
    struct delivery_artifact file = {.object_id = "0123456789abcdef0123456789abcdef",
                                     .project = "p"};

    (void)snprintf(file.filename, sizeof file.filename, "%s", PICK(names));
    assert_int_equal(delivery_plan_begin(&plan, &file, filled, &e), 0);
    memcpy(out->folder, plan.identifier, sizeof out->folder);
}

static void random_upload(const struct artifact_sink *to, struct sample *out)
{
    struct artifact_sink filled = *to;
    struct buf header = {0};

    buf_put_cstr(&header, "project cA==");
    if (strstr(to->identifier, "{{UPLOAD.a}}") != NULL) {
        put_random_pair(&header, "a");
    }
    if (strstr(to->identifier, "{{UPLOAD.a.b}}") != NULL) {
        put_random_pair(&header, "a.b");
    }
    assert_int_equal(
        upload_folder_fill(&filled, manifest_metadata_put_value, buf_slice(&header), &e), 0);
    (void)snprintf(out->metadata, sizeof out->metadata, "%.*s", (int)header.len, header.ptr);
    plan_folder(&filled, out);
    buf_free(&header);
}

static unsigned depth_of(const char *path)
{
    unsigned depth = 0;

    for (; *path != '\0'; path++) {
        depth += *path == '/';
    }
    return depth;
}

static int compare_folders(const void *a, const void *b)
{
    return strcasecmp(((const struct sample *)a)->folder, ((const struct sample *)b)->folder);
}

static void check_folders(const struct artifact_sink *to)
{
    struct artifact_sink shared = *to;

    samples[0] = (struct sample){.metadata = "a ledger part"};
    assert_int_equal(upload_folder_fill_shared(&shared, &e), 0);
    plan_folder(&shared, &samples[0]);
    for (size_t i = 1; i < UPLOADS; i++) {
        random_upload(to, &samples[i]);
    }
    qsort(samples, UPLOADS, sizeof *samples, compare_folders);
    for (size_t i = 0; i < UPLOADS; i++) {
        const char *folder = samples[i].folder;

        assert_int_equal(strspn(folder, "abcdefghijklmnopqrstuvwxyz0123456789._=/-"),
                         strlen(folder));
        assert_int_equal(depth_of(folder), depth_of(to->identifier));
        assert_true(strcspn(folder, "./") > 0);
        assert_null(strstr(folder, "/."));
        assert_null(strstr(folder, "//"));
        if (i > 0 && compare_folders(&samples[i - 1], &samples[i]) == 0) {
            assert_string_equal(samples[i - 1].metadata, samples[i].metadata);
        }
    }
}

static void test_no_value_leaves_the_destination_or_shares_a_folder(void **state)
{
    static const char *const around[] = {"", "", "", "u-", "u=", "u/", ".", "{{PROJECT}}"};
    static const char *const between[] = {"", "-", "_", ".", ".", "/", "/k=", "{{DATE}}"};
    static const char *const second[] = {"{{UPLOAD.a.b}}", "{{UPLOAD.a.b}}", "{{UPLOAD.a}}",
                                         "{{FILENAME}}",   "{{OBJECT_ID}}",  ""};
    unsigned accepted = 0, with_two_keys = 0;

    (void)state;
    for (unsigned i = 0; i < IDENTIFIERS; i++) {
        struct artifact_sink to = PICK(sinks);
        const char *prefix = PICK(around), *separator = PICK(between), *rest = PICK(second);

        (void)snprintf(to.remote_name, sizeof to.remote_name, "{{OBJECT_ID}}");
        (void)snprintf(to.identifier, sizeof to.identifier, "%s{{UPLOAD.a}}%s%s%s", prefix,
                       separator, rest, PICK(around));
        if (settings_check(&to, SLICE("p"), &e) == 0) {
            check_folders(&to);
            accepted++;
            with_two_keys += strstr(rest, "a.b") != NULL;
        }
    }
    assert_true(accepted >= 50 && with_two_keys >= 15);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_value_leaves_the_destination_or_shares_a_folder),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
