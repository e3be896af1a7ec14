/* fuzz_groundhog: a manifest record on the first line, and a segment's rows on the others.
 *
 * Every batch that is returned must consist of journal lines. */
#include "base/ensure.h"
#include "base/text.h"
#include "history/adopt/groundhog_segment.h"
#include "history/journal/filter.h"
#include "history/journal/line.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_lines(struct slice lines)
{
    struct line l;

    ensure(lines.len > 0 && lines.ptr[lines.len - 1] == '\n');
    while (lines.len > 0) {
        bool parsed = line_parse(text_take_until(&lines, '\n'), &l);
        ensure(parsed);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct groundhog_segment s = {0};
    struct slice rest = slice_of(data, size);
    struct err e = {0};

    if (size == 0) {
        return 0;
    }
    int r = groundhog_segment_begin(&s, text_take_until(&rest, '\n'), &e);
    while (r >= 0 && rest.len > 0) {
        r = groundhog_segment_row(&s, text_take_until(&rest, '\n'), &e);
        if (r == 1) {
            check_lines(buf_slice(&s.lines));
        }
    }
    r = r < 0 ? r : groundhog_segment_end(&s, &e);
    ensure(r == 0 ? s.any : e.text[0] != '\0');
    groundhog_segment_free(&s);
    return 0;
}
