/* paused: one small file, {"reason":"...","since":"2026-11-30T12:00:00.000Z"} and a line feed.
 *
 * Invariant: that the file is there is what counts; its content is for people. It is made whole
 * under DATA/paused.tmp and renamed, so no crash leaves half of it under its name.
 *
 * Power failure: writing: before the last sync either state, after it paused. Removing: the same
 * the other way round; a pause that comes back is seen and taken away again, a resume that was told
 * stays. Answers: all errors; paused_read has none, it pauses. */
#include "store/paused.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/buf.h"
#include "base/ensure.h"
#include "base/text.h"
#include "base/timefmt.h"
#include "os/file.h"
#include "os/os.h"
#include "json/read.h"
#include "json/writer.h"

#define FILE_MAX 4096

static void set_reason(struct paused *p, struct slice reason)
{
    size_t n = text_shorten(reason, PAUSED_REASON_MAX).len;
    memcpy(p->reason, reason.ptr, n);
    p->reason[n] = '\0';
}

static void understand(struct paused *p, struct slice text)
{
    struct slice value;
    struct slice inner;
    struct buf reason;
    buf_init(&reason, FILE_MAX);
    if (json_member(text, SLICE("reason"), &value) && json_string_raw(value, &inner)) {
        json_unescape(inner, &reason);
    }
    if (reason.failed || reason.len == 0) {
        set_reason(p, SLICE("the file " PAUSED_FILE " gives no reason"));
    } else {
        set_reason(p, buf_slice(&reason));
    }
    buf_free(&reason);
    if (json_member(text, SLICE("since"), &value) && json_string_raw(value, &inner)) {
        (void)timefmt_parse_ms(inner, &p->since_ms);
    }
}

void paused_read(const char *data, struct paused *out)
{
    char path[OS_PATH_BYTES];
    char text[FILE_MAX];
    *out = (struct paused){.on = true};
    if (path_join(path, data, PAUSED_FILE, &(struct err){0}) != 0) {
        set_reason(out, SLICE("the path of the file " PAUSED_FILE " is too long"));
        return;
    }
    int64_t n = os_read_file(path, text, sizeof text);
    if (n == -ENOENT) {
        out->on = false;
    } else if (n < 0) {
        set_reason(out, SLICE("the file " PAUSED_FILE " cannot be read"));
    } else {
        understand(out, slice_of(text, (size_t)n));
    }
}

static void put_members(struct buf *b, const struct paused *p)
{
    char since[TIMEFMT_MS_LEN + 1];
    timefmt_ms(since, p->since_ms < TIMEFMT_MS_END ? p->since_ms : 0);
    jw_cstr(b, "reason", p->reason);
    json_put_name(b, "since");
    if (p->since_ms == 0) {
        buf_put_cstr(b, "null");
    } else {
        json_put_string(b, slice_cstr(since));
    }
}

int paused_write(const char *data, struct slice reason, struct paused *out, struct err *e)
{
    struct paused p = {.on = true, .since_ms = os_clock_real_ms()};
    struct buf b = {0};
    set_reason(&p, reason);
    buf_put_char(&b, '{');
    put_members(&b, &p);
    buf_put_cstr(&b, "}\n");
    int r = b.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the file " PAUSED_FILE)
                     : os_replace_in(data, PAUSED_FILE, buf_slice(&b), e);
    buf_free(&b);
    if (r == 0 && out != NULL) {
        *out = p;
    }
    return r;
}

int paused_remove(const char *data, struct err *e)
{
    return os_remove_in(data, PAUSED_FILE, e);
}

void paused_put_json(struct buf *b, const struct paused *p)
{
    buf_put_cstr(b, p->on ? "{\"paused\":true" : "{\"paused\":false");
    if (p->on) {
        put_members(b, p);
    }
    buf_put_char(b, '}');
}
