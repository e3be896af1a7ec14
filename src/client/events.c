/* Finding the ends of events needs only strings and depth; whether the text between them is JSON,
 * and of the kind the server takes, the strict parser says (json/canon), so a mistake is found
 * before anything of its batch is sent, with its line.
 *
 * The last line of a file counts without a line end too: an object cut in the middle cannot pass
 * the parser, so a file that is being written never gives half an event. All conditions here are
 * answers. */
#include "client/events.h"

#include <string.h>
#include <sys/stat.h>

#include "os/os.h"
#include "term/interrupt.h"

#define POLL_MS     100
#define DRAIN_BYTES (1u << 20) /* the most that a pipe holds */

int events_open(struct events *in, const char *path, struct err *e)
{
    bool standard = strcmp(path, "-") == 0;
    *in = (struct events){.name = standard ? "standard input" : path,
                          .fd = standard ? 0 : -1,
                          .own_fd = !standard,
                          .line = 1};
    buf_init(&in->raw, EVENTS_EVENT_MAX);
    buf_init(&in->canonical, EVENTS_EVENT_MAX);
    in->canon = canon_new();
    if (in->canon == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    if (!standard) {
        in->fd = os_open(path, O_RDONLY, 0);
        if (in->fd < 0) {
            return err_os(e, in->fd, "open", path);
        }
    }
    struct os_stat st;
    if (os_fstat(in->fd, &st) == 0 && S_ISREG(st.mode)) {
        in->size_bytes = st.size;
    }
    return text_file_open(&in->text, in->fd, in->name, e);
}

void events_close(struct events *in)
{
    if (in->own_fd && in->fd >= 0) {
        (void)os_close(in->fd);
    }
    in->fd = -1;
    text_file_close(in->text);
    in->text = NULL;
    canon_free(in->canon);
    in->canon = NULL;
    buf_free(&in->raw);
    buf_free(&in->canonical);
}

static int bad(const struct events *in, uint64_t line, const char *reason, struct err *e)
{
    return err_set(e, ERR_JSON, "%.150s:%llu: %s", in->name, (unsigned long long)line, reason);
}

/* False at the deadline, or after a signal once the bytes already in the pipe have been read. */
static bool wait_for_input(struct events *in)
{
    while (!interrupt_came()) {
        bool late = in->deadline_ns != 0 && os_clock_mono_ns() >= in->deadline_ns;
        bool ready = os_poll_in(in->fd, late ? 0 : POLL_MS) != 0; /* the read reports errors */
        if (ready || late) {
            return ready;
        }
    }
    in->drain_end = in->drain_end != 0 ? in->drain_end : in->read_bytes + DRAIN_BYTES;
    return in->read_bytes < in->drain_end && os_poll_in(in->fd, 0) != 0;
}

/* Returns 1 once there are unread bytes, 0 at the end, EVENTS_IDLE or an error. */
static int fill(struct events *in, struct err *e)
{
    while (in->unread.len == 0) {
        if (in->live && text_file_needs_input(in->text) && !wait_for_input(in)) {
            return EVENTS_IDLE;
        }
        int r = text_file_next(in->text, &in->unread, e);
        in->read_bytes = text_file_offset(in->text);
        if (r != 1) {
            in->unread.len = 0;
            /* Ctrl-C also ends the writer, possibly in the middle of an event. */
            return interrupt_came() ? EVENTS_IDLE : r;
        }
    }
    return 1;
}

/* Moves unread bytes to the event. Returns 1 when it is complete, 0 if it needs more, or an error.
 * A truncated line is detected early, so that it cannot swallow the events that follow it. */
static int scan_event(struct events *in, struct err *e)
{
    struct events_scan s = in->scan;
    size_t n = 0;

    while (n < in->unread.len && s.depth > 0) {
        char c = in->unread.ptr[n++];
        if (s.in_string) {
            if (c == '\n') {
                return bad(in, in->line, "the line ends inside a string", e);
            }
            s.in_string = c != '"' || s.escaped;
            s.escaped = c == '\\' && !s.escaped;
        } else if (ascii_space(c)) {
            in->line += c == '\n';
        } else if (c == '{' && s.previous != ':' && s.previous != ',' && s.previous != '[') {
            return bad(in, s.line, "this object is incomplete or lacks a comma", e);
        } else {
            s.in_string = c == '"';
            s.depth += c == '{' || c == '[';
            s.depth -= c == '}' || c == ']';
            s.previous = c;
        }
    }
    buf_put(&in->raw, in->unread.ptr, n);
    in->unread = slice_from(in->unread, n);
    in->scan = s;
    if (in->raw.failed) {
        return bad(in, s.line, "the object exceeds the request limit of 32 MiB", e);
    }
    return s.depth == 0;
}

/* Consumes one byte between events. Returns 0 or an error. */
static int scan_separator(struct events *in, struct err *e)
{
    char c = in->unread.ptr[0];

    in->unread = slice_from(in->unread, 1);
    if (ascii_space(c)) {
        in->line += c == '\n';
    } else if (in->state == EVENTS_ARRAY_CLOSED) {
        return bad(in, in->line, "unexpected text after the array", e);
    } else if (c == '[' && in->state == EVENTS_UNKNOWN) {
        in->state = EVENTS_ARRAY_FIRST;
    } else if (c == ']' && (in->state == EVENTS_ARRAY_FIRST || in->state == EVENTS_ARRAY_NEXT)) {
        in->state = EVENTS_ARRAY_CLOSED;
    } else if (in->state == EVENTS_ARRAY_NEXT) {
        in->state = EVENTS_ARRAY_COMMA;
        return c == ',' ? 0 : bad(in, in->line, "expected ',' or ']' after an object", e);
    } else if (c == '{') {
        in->state = in->state <= EVENTS_LINES ? EVENTS_LINES : EVENTS_ARRAY_NEXT;
        in->scan = (struct events_scan){.line = in->line, .depth = 1, .previous = c};
        buf_clear(&in->raw);
        buf_put_char(&in->raw, c);
    } else {
        return bad(in, in->line, "expected a JSON object", e);
    }
    return 0;
}

static int end_input(struct events *in, struct err *e)
{
    if (in->scan.depth > 0) {
        return bad(in, in->scan.line, "the file ends inside this object", e);
    }
    if (in->state > EVENTS_LINES && in->state != EVENTS_ARRAY_CLOSED) {
        return bad(in, in->line, "the file ends inside the array", e);
    }
    in->state = EVENTS_END;
    return 0;
}

static int canonical_event(struct events *in, uint64_t line, struct slice *event, struct err *e)
{
    struct canon_error at = {0};
    buf_clear(&in->canonical);
    int r = canon_json(in->canon, buf_slice(&in->raw), &in->canonical, &at);
    if (r == ERR_NO_MEMORY) {
        return bad(in, line, "out of memory for this object, or its canonical form is over 32 MiB",
                   e);
    }
    if (r != 0) {
        uint64_t at_line = line;
        for (size_t i = 0; i < at.offset && i < in->raw.len; i++) {
            at_line += in->raw.ptr[i] == '\n';
        }
        char reason[300];
        struct err text = {0};
        (void)err_set(&text, r, "%.150s%s%.100s%s", at.text, at.path[0] != '\0' ? " (at " : "",
                      at.path, at.path[0] != '\0' ? ")" : "");
        memcpy(reason, text.text, sizeof reason);
        reason[sizeof reason - 1] = '\0';
        return bad(in, at_line, reason, e);
    }
    *event = buf_slice(&in->canonical);
    return 1;
}

int events_next(struct events *in, struct slice *event, uint64_t *line, struct err *e)
{
    int r = 0;

    while (r == 0 && in->state != EVENTS_END) {
        r = fill(in, e);
        if (r == 1) {
            r = in->scan.depth > 0 ? scan_event(in, e) : scan_separator(in, e);
        } else if (r == 0) {
            r = end_input(in, e);
        }
    }
    *line = in->scan.line;
    return r == 1 ? canonical_event(in, *line, event, e) : r;
}
