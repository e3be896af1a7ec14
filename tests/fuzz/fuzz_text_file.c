/* text_file on any input: the output respects its limit, errors have a message, and printable ASCII
 * passes through unchanged. UTF-16 gives valid UTF-8. */
#include "base/ensure.h"
#include "os/text_file.h"
#include "json/write.h"

#define TEXT_MAX (256u << 10)

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice input = slice_of((const char *)data, size);
    struct buf out = {0};
    struct err e = {0};
    bool ascii = size <= TEXT_MAX;
    int r = text_file_decode(input, "input", TEXT_MAX, &out, &e);

    for (size_t i = 0; i < size; i++) {
        ascii = ascii && (data[i] == '\n' || (data[i] >= ' ' && data[i] <= '~'));
    }
    ensure(out.len <= TEXT_MAX);
    ensure(r == 0 || r == ERR_INVALID_ENCODING || r == ERR_BODY_TOO_LARGE);
    ensure((r == 0) == (e.text[0] == '\0'));
    ensure(!ascii || (r == 0 && slice_eq(buf_slice(&out), input)));
    if (slice_starts(input, SLICE("\xff\xfe")) || slice_starts(input, SLICE("\xfe\xff"))) {
        ensure(utf8_valid(buf_slice(&out), NULL));
    }
    buf_free(&out);
    return 0;
}
