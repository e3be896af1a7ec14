/* The codecs of checksums.txt. test_engine_damage.py covers LZ4, with real parts. */
#include <endian.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <zstd.h>

#include <cmocka.h>

#include "events/parts/part_check.h"

/* One uncompressed file "a" of 7 bytes, and its hash. */
#define CONTENT "\1\1a\7hhhhhhhhhhhhhhhh\0"

static int add_size(void *ctx, const struct part_file *file, struct err *e)
{
    (void)e;
    assert_string_equal(file->name, "a");
    *(uint64_t *)ctx += file->size;
    return 0;
}

static int parse(uint8_t method, struct slice stored, bool valid_checksum)
{
    const uint32_t sizes[] = {htole32((uint32_t)stored.len + 9), htole32(sizeof CONTENT - 1)};
    struct buf block = {0}, text = {0};
    struct err e = {0};
    uint64_t size = 0;

    buf_put(&block, &method, 1);
    buf_put(&block, sizes, sizeof sizes);
    buf_put_slice(&block, stored);
    struct city128 hash = city_hash128_unseeded(block.ptr, block.len);
    const uint64_t checksum[] = {htole64(hash.low + !valid_checksum), htole64(hash.high)};
    buf_put_cstr(&text, "checksums format version: 4\n");
    buf_put(&text, checksum, sizeof checksum);
    buf_put_slice(&text, buf_slice(&block));
    int r = part_each_checksum(buf_slice(&text), add_size, &size, &e);
    assert_int_equal(size, r == 0 ? 7 : 0);
    buf_free(&block);
    buf_free(&text);
    return r;
}

static void reads_zstd_and_uncompressed_blocks(void **state)
{
    char packed[128];
    size_t size = ZSTD_compress(packed, sizeof packed, CONTENT, sizeof CONTENT - 1, 1);

    (void)state;
    assert_int_equal(parse(0x90, slice_of(packed, size), true), 0);
    assert_int_equal(parse(0x90, slice_of(packed, size - 1), true), ERR_CORRUPT);
    assert_int_equal(parse(0x02, SLICE(CONTENT), true), 0);
    assert_int_equal(parse(0x02, SLICE(CONTENT "x"), true), ERR_CORRUPT);
}

static void an_unknown_codec_is_damage_only_with_a_wrong_checksum(void **state)
{
    (void)state;
    assert_int_equal(parse(0xa7, SLICE(CONTENT), true), ERR_UNSUPPORTED);
    assert_int_equal(parse(0xa7, SLICE(CONTENT), false), ERR_CORRUPT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(reads_zstd_and_uncompressed_blocks),
        cmocka_unit_test(an_unknown_codec_is_damage_only_with_a_wrong_checksum)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
