/* text_file: each supported format gives the same text, wherever the reads end. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <unistd.h>
#define ZLIB_CONST
#include <zlib.h>

#include "os/text_file.h"

#define TEXT    "abé€😀\rc\n"
#define UTF16LE "a\0b\0\xe9\0\xac\x20\x3d\xd8\0\xde\r\0c\0\r\0\n\0"
#define UTF16BE "\0a\0b\0\xe9\x20\xac\xd8\x3d\xde\0\0\r\0c\0\r\0\n"

static void put_gzip(struct buf *out, struct slice plain)
{
    z_stream z = {.next_in = (const Bytef *)plain.ptr, .avail_in = (uInt)plain.len};
    assert_int_equal(deflateInit2(&z, 1, Z_DEFLATED, MAX_WBITS + 16, 8, Z_DEFAULT_STRATEGY), Z_OK);
    z.avail_out = (uInt)plain.len + 100;
    assert_true(buf_reserve(out, z.avail_out));
    z.next_out = (Bytef *)out->ptr + out->len;
    assert_int_equal(deflate(&z, Z_FINISH), Z_STREAM_END);
    out->len += z.total_out;
    (void)deflateEnd(&z);
}

static void expect_text(struct slice file, struct slice text)
{
    struct buf out = {0};
    assert_int_equal(text_file_decode(file, "f", text.len, &out, NULL), 0);
    assert_true(slice_eq(buf_slice(&out), text));
    buf_free(&out);
}

static void expect_error(struct slice file, int code, const char *message)
{
    struct buf out = {0};
    struct err e = {0};
    assert_int_equal(text_file_decode(file, "f", 100, &out, &e), code);
    assert_non_null(strstr(e.text, message));
    buf_free(&out);
}

/* Sends one byte at a time and expects the whole line while the pipe is still open. */
static void expect_text_from_pipe(struct slice file)
{
    struct text_file *f;
    struct buf out = {0};
    struct slice chunk;
    int fds[2];
    assert_int_equal(pipe(fds), 0);
    assert_int_equal(text_file_open(&f, fds[0], "pipe", NULL), 0);
    for (size_t i = 0; i < file.len; i++) {
        assert_int_equal(write(fds[1], file.ptr + i, 1), 1);
        do {
            assert_int_equal(text_file_next(f, &chunk, NULL), 1);
            buf_put_slice(&out, chunk);
        } while (!text_file_needs_input(f));
    }
    assert_true(slice_eq(buf_slice(&out), SLICE(TEXT)));
    assert_int_equal(text_file_offset(f), file.len);
    text_file_close(f);
    (void)close(fds[0]);
    (void)close(fds[1]);
    buf_free(&out);
}

static void every_format_gives_the_same_text(void **state)
{
    const struct slice files[] = {
        SLICE(TEXT),
        SLICE("abé€😀\rc\r\n"),
        SLICE("\xef\xbb\xbf" TEXT),
        SLICE("\xff\xfe" UTF16LE),
        SLICE("\xfe\xff" UTF16BE),
    };
    (void)state;
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        struct buf gzip = {0};
        put_gzip(&gzip, slice_of(files[i].ptr, 1));
        put_gzip(&gzip, slice_from(files[i], 1));
        expect_text(files[i], SLICE(TEXT));
        expect_text(buf_slice(&gzip), SLICE(TEXT));
        expect_text_from_pipe(files[i]);
        expect_text_from_pipe(buf_slice(&gzip));
        buf_free(&gzip);
    }
    expect_text(SLICE(""), SLICE(""));
    expect_text(SLICE("\xff\xfe"), SLICE(""));
    expect_text(SLICE("\r"), SLICE("\r"));
    expect_text(SLICE("caf\xe9"), SLICE("caf\xe9"));
}

static void large_files_cross_chunk_boundaries(void **state)
{
    struct buf file = {0};
    struct buf text = {0};
    struct buf gzip = {0};
    (void)state;
    buf_put_slice(&file, SLICE("\xff\xfe"));
    for (int i = 0; i < 40000; i++) {
        buf_put_slice(&file, SLICE(UTF16LE "x\0"));
        buf_put_slice(&text, SLICE(TEXT "x"));
    }
    put_gzip(&gzip, buf_slice(&file));
    expect_text(buf_slice(&file), buf_slice(&text));
    expect_text(buf_slice(&gzip), buf_slice(&text));
    expect_error(buf_slice(&gzip), ERR_BODY_TOO_LARGE, "f is larger than 100 bytes");
    buf_free(&file);
    buf_free(&text);
    buf_free(&gzip);
}

/* Characters that grow from two bytes to three, after a CR that was held back. */
static void the_widest_text_fits(void **state)
{
    struct buf file = {0};
    struct buf text = {0};
    (void)state;
    buf_put_slice(&file, SLICE("\xff\xfe"));
    for (int i = 1; i < 100000; i++) {
        buf_put_slice(&file, i == 32767 ? SLICE("\r\0") : SLICE("\xac\x20"));
        buf_put_slice(&text, i == 32767 ? SLICE("\r") : SLICE("€"));
    }
    expect_text(buf_slice(&file), buf_slice(&text));
    buf_free(&file);
    buf_free(&text);
}

static void errors_name_the_cause(void **state)
{
    struct buf b = {0};
    struct err e = {0};
    (void)state;
    put_gzip(&b, SLICE(TEXT));
    for (size_t len = 2; len < b.len; len++) {
        expect_error(slice_of(b.ptr, len), ERR_INVALID_ENCODING, "f: the gzip data is truncated");
    }
    b.ptr[b.len - 5] ^= 1;
    expect_error(buf_slice(&b), ERR_INVALID_ENCODING, "damaged");
    expect_error(SLICE(UTF16LE), ERR_INVALID_ENCODING, "save it as UTF-8");
    expect_error(SLICE(UTF16BE), ERR_INVALID_ENCODING, "save it as UTF-8");
    expect_error(SLICE("\xff\xfe" UTF16LE "x"), ERR_INVALID_ENCODING, "middle of a character");
    expect_error(SLICE("\xff\xfe\x3d\xd8"), ERR_INVALID_ENCODING, "middle of a character");
    expect_error(SLICE("\xff\xfe\x3d\xd8x\0"), ERR_INVALID_ENCODING, "unpaired surrogate");
    expect_error(SLICE("\xff\xfe\0\xdex\0"), ERR_INVALID_ENCODING, "unpaired surrogate");
    expect_error(SLICE("\xff\xfe\0\0x\0\0\0"), ERR_INVALID_ENCODING, "UTF-32");
    expect_error(SLICE("PK\x03\x04"), ERR_INVALID_ENCODING, "zip");
    assert_int_equal(text_file_load("/dev/zero", 100, &b, &e), ERR_BODY_TOO_LARGE);
    assert_int_equal(text_file_load(".", 100, &b, &e), ERR_IO);
    assert_int_equal(e.os_errno, EISDIR);
    buf_free(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_format_gives_the_same_text),
        cmocka_unit_test(large_files_cross_chunk_boundaries),
        cmocka_unit_test(the_widest_text_fits),
        cmocka_unit_test(errors_name_the_cause),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
