/* text_file: each chunk passes through three buffers: `raw` as read, `plain` after decompression
 * and `text` after decoding. Bytes that cannot be handled yet, such as half a surrogate pair, stay
 * at the start of their buffer, so the result does not depend on where a read ends. */
#include "os/text_file.h"

#include <errno.h>
#include <iconv.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "os/decompressor.h"
#include "os/os.h"

#define CHUNK_BYTES  65536
#define DETECT_BYTES 4

struct stage {
    size_t len;
    bool ended; /* no more bytes will be added */
    unsigned char bytes[CHUNK_BYTES];
};

struct text_file {
    const char *name;
    int fd; /* -1 when reading from `memory` or `source` */
    text_file_source_fn *source;
    void *ctx;
    struct slice memory;
    uint64_t offset;
    enum { ENCODING_UNKNOWN, ENCODING_UTF8, ENCODING_UTF16 } encoding;
    iconv_t converter; /* open if the encoding is UTF-16 */
    struct decompressor decompressor;
    bool detected; /* the compression is known */
    bool buffered; /* there may be more output without more input */
    bool held_cr;  /* the last chunk ended in CR, which was held back */
    struct err error;
    struct stage raw, plain;
    size_t text_len;
    char text[CHUNK_BYTES / 2 * 3 + 1];
};

static void fail(struct text_file *f, int code, const char *reason)
{
    if (f->error.code == 0) {
        (void)err_set(&f->error, code, "%.200s: %s", f->name, reason);
    }
}

static bool starts_with(const struct stage *s, struct slice prefix)
{
    return slice_starts(slice_of((const char *)s->bytes, s->len), prefix);
}

static void consume(struct stage *s, size_t n)
{
    s->len -= n;
    memmove(s->bytes, s->bytes + n, s->len);
}

static void read_input(struct text_file *f)
{
    size_t n = CHUNK_BYTES - f->raw.len;
    if (f->fd >= 0 || f->source != NULL) {
        unsigned char *to = f->raw.bytes + f->raw.len;
        int64_t got = f->source != NULL ? f->source(f->ctx, to, n) : os_read(f->fd, to, n);
        if (got < 0) {
            (void)err_os(&f->error, (int)got, "read", f->name);
            return;
        }
        n = (size_t)got;
    } else {
        size_t left = f->memory.len - (size_t)f->offset;
        n = n < left ? n : left;
        if (n > 0) {
            memcpy(f->raw.bytes + f->raw.len, f->memory.ptr + f->offset, n);
        }
    }
    f->raw.len += n;
    f->raw.ended = n == 0;
    f->offset += n;
}

static void decompress(struct text_file *f)
{
    struct decompressor *d = &f->decompressor;
    struct slice in = slice_of(f->raw.bytes, f->raw.len);
    struct err why = {0};
    if (!f->detected) {
        if (f->raw.len < DECOMPRESSOR_DETECT_BYTES && !f->raw.ended) {
            return;
        }
        d->format = decompressor_detect(in, f->name);
        f->detected = true;
    }
    if (decompressor_step(d, &in, f->plain.bytes, &f->plain.len, CHUNK_BYTES, &why) != 0) {
        fail(f, why.code, why.text);
    }
    consume(&f->raw, f->raw.len - in.len);
    f->buffered = f->raw.len > 0 || (d->in_stream && f->plain.len == CHUNK_BYTES);
    f->plain.ended = f->raw.ended && !f->buffered;
    if (f->plain.ended && d->in_stream) {
        fail(f,
             err_set(&why, ERR_INVALID_ENCODING, "the %s data is truncated", decompressor_name(d)),
             why.text);
    }
}

static void detect_encoding(struct text_file *f)
{
    static const struct {
        const char *magic, *reason;
    } unsupported[] = {
        {"\xff\xfe\0\0", "UTF-32 is not supported; save the file as UTF-8"},
        {"\0\0\xfe\xff", "UTF-32 is not supported; save the file as UTF-8"},
        {"PK\x03\x04", "this is a zip archive or an office document, not a text file"},
        {"\3757zX", "xz compression is not supported; decompress the file first"},
    };
    struct stage *s = &f->plain;
    const unsigned char *p = s->bytes;
    for (size_t i = 0; i < sizeof unsupported / sizeof *unsupported; i++) {
        if (starts_with(s, slice_of(unsupported[i].magic, DETECT_BYTES))) {
            fail(f, ERR_INVALID_ENCODING, unsupported[i].reason);
            return;
        }
    }
    if (starts_with(s, SLICE("\xef\xbb\xbf"))) {
        f->encoding = ENCODING_UTF8;
        consume(s, 3);
    } else if (starts_with(s, SLICE("\xff\xfe")) || starts_with(s, SLICE("\xfe\xff"))) {
        f->converter = iconv_open("UTF-8", p[0] == 0xff ? "UTF-16LE" : "UTF-16BE");
        if ((intptr_t)f->converter == -1) {
            fail(f, ERR_INVALID_ENCODING, "cannot load the UTF-16 converter; save it as UTF-8");
            return;
        }
        f->encoding = ENCODING_UTF16;
        consume(s, 2);
    } else if (s->len >= DETECT_BYTES && !p[0] != !p[1] && !p[0] == !p[2] && !p[1] == !p[3]) {
        fail(f, ERR_INVALID_ENCODING,
             "every other byte is zero, as in UTF-16 without a byte order mark; save it as UTF-8");
    } else {
        f->encoding = ENCODING_UTF8;
    }
}

/* `text` has room for all of `plain`: two bytes of UTF-16 give at most three of UTF-8. */
static void decode_utf16(struct text_file *f)
{
    char *in = (char *)f->plain.bytes, *out = f->text + f->text_len;
    size_t in_left = f->plain.len, out_left = sizeof f->text - f->text_len;
    if (iconv(f->converter, &in, &in_left, &out, &out_left) == (size_t)-1 && errno == EILSEQ) {
        fail(f, ERR_INVALID_ENCODING, "the UTF-16 text has an unpaired surrogate");
    }
    f->text_len = (size_t)(out - f->text);
    consume(&f->plain, f->plain.len - in_left);
    if (f->plain.ended && f->plain.len > 0) {
        fail(f, ERR_INVALID_ENCODING, "the UTF-16 text ends in the middle of a character");
    }
}

static void convert_line_endings(struct text_file *f)
{
    size_t len = 0;
    f->held_cr = false;
    if (memchr(f->text, '\r', f->text_len) == NULL) {
        return;
    }
    for (size_t i = 0; i < f->text_len; i++) {
        if (f->text[i] != '\r' || i + 1 == f->text_len || f->text[i + 1] != '\n') {
            f->text[len++] = f->text[i];
        }
    }
    f->held_cr = f->text[len - 1] == '\r' && !f->plain.ended;
    f->text_len = f->held_cr ? len - 1 : len;
}

static void decode(struct text_file *f)
{
    f->text[0] = '\r';
    f->text_len = f->held_cr ? 1 : 0;
    if (f->encoding == ENCODING_UNKNOWN && (f->plain.len >= DETECT_BYTES || f->plain.ended)) {
        detect_encoding(f);
    }
    if (f->encoding == ENCODING_UTF8) {
        memcpy(f->text + f->text_len, f->plain.bytes, f->plain.len);
        f->text_len += f->plain.len;
        f->plain.len = 0;
    } else if (f->encoding == ENCODING_UTF16) {
        decode_utf16(f);
    }
    convert_line_endings(f);
}

int text_file_open(struct text_file **out, int fd, const char *name, struct err *e)
{
    *out = calloc(1, sizeof **out);
    if (*out == NULL) {
        return err_set(e, ERR_NO_MEMORY, "%.200s: out of memory", name);
    }
    (*out)->fd = fd;
    (*out)->name = name;
    return 0;
}

void text_file_set_source(struct text_file *f, text_file_source_fn *source, void *ctx)
{
    f->source = source;
    f->ctx = ctx;
}

void text_file_close(struct text_file *f)
{
    if (f == NULL) {
        return;
    }
    if (f->encoding == ENCODING_UTF16) {
        /* iconv keeps a copy of the text, which may be a secret. Converting zeros overwrites it. */
        f->plain = (struct stage){.len = CHUNK_BYTES};
        f->text_len = 0;
        decode_utf16(f);
        (void)iconv_close(f->converter);
    }
    decompressor_free(&f->decompressor);
    explicit_bzero(f, sizeof *f);
    free(f);
}

bool text_file_needs_input(const struct text_file *f)
{
    return f->error.code == 0 && !f->buffered && !f->raw.ended;
}

uint64_t text_file_offset(const struct text_file *f)
{
    return f->offset;
}

int text_file_next(struct text_file *f, struct slice *chunk, struct err *e)
{
    *chunk = SLICE("");
    if (text_file_needs_input(f)) {
        read_input(f);
    }
    if (f->error.code == 0 && !f->plain.ended) {
        decompress(f);
        decode(f);
        *chunk = slice_of(f->text, f->text_len);
        return 1;
    }
    if (f->error.code != 0 && e != NULL) {
        *e = f->error;
    }
    return f->error.code;
}

static int load(int fd, struct slice memory, const char *name, size_t bytes_max, struct buf *out,
                struct err *e)
{
    struct text_file *f;
    struct slice chunk;
    size_t total = 0;
    int r = text_file_open(&f, fd, name, e);
    if (f == NULL) {
        return r;
    }
    f->memory = memory;
    do {
        r = text_file_next(f, &chunk, e);
        total += chunk.len;
        if (total > bytes_max) {
            r = err_set(e, ERR_BODY_TOO_LARGE, "%.200s is larger than %zu bytes", name, bytes_max);
        } else {
            buf_put_slice(out, chunk);
            r = out->failed ? err_set(e, ERR_NO_MEMORY, "%.200s: out of memory", name) : r;
        }
    } while (r == 1);
    text_file_close(f);
    return r;
}

int text_file_decode(struct slice bytes, const char *name, size_t bytes_max, struct buf *out,
                     struct err *e)
{
    return load(-1, bytes, name, bytes_max, out, e);
}

int text_file_load_fd(int fd, const char *name, size_t bytes_max, struct buf *out, struct err *e)
{
    return load(fd, SLICE(""), name, bytes_max, out, e);
}

int text_file_load(const char *path, size_t bytes_max, struct buf *out, struct err *e)
{
    int fd = os_open(path, O_RDONLY, 0);
    if (fd < 0) {
        return err_os(e, fd, "open", path);
    }
    int r = text_file_load_fd(fd, path, bytes_max, out, e);
    (void)os_close(fd);
    return r;
}

struct file_position {
    int fd;
    uint64_t offset;
};

static int64_t read_at_position(void *ctx, void *bytes, size_t size)
{
    struct file_position *at = ctx;
    int64_t n = os_pread(at->fd, bytes, size, at->offset);

    at->offset += n > 0 ? (uint64_t)n : 0;
    return n;
}

int text_file_check_compressed(int fd, const char *name, struct err *e)
{
    struct file_position start = {.fd = fd};
    struct text_file *f = NULL;
    struct os_stat st;

    if (os_fstat(fd, &st) != 0 || !S_ISREG(st.mode)) {
        return 0;
    }
    int r = text_file_open(&f, -1, name, e);
    if (r != 0) {
        return r;
    }
    text_file_set_source(f, read_at_position, &start);
    do {
        r = text_file_next(f, &(struct slice){0}, e);
    } while (r == 1 && !(f->detected && f->decompressor.format == COMPRESSION_NONE));
    text_file_close(f);
    return r == 1 ? 0 : r;
}
