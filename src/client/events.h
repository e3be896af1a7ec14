/* events: reads events from a file or pipe, one at a time. The input is a sequence of JSON objects
 * (NDJSON or pretty-printed) or one array of them, in any encoding that os/text_file.h reads.
 *
 * Memory is bounded by one event, whatever the size of the input. An event is handed out in RFC
 * 8785 form, so that what is sent, and where batches are cut, depends on the content alone and not
 * on white space or member order. */
#ifndef CLIENT_EVENTS_H
#define CLIENT_EVENTS_H

#include <stdbool.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/err.h"
#include "base/slice.h"
#include "os/text_file.h"
#include "json/canon.h"

#define EVENTS_EVENT_MAX (32u << 20) /* bytes of one event, as it stands and in canonical form */
#define EVENTS_IDLE      2           /* from events_next */

struct events {
    const char *name; /* of the file, for messages */
    int fd;
    bool own_fd;
    enum {
        EVENTS_UNKNOWN,
        EVENTS_LINES,
        EVENTS_ARRAY_FIRST,
        EVENTS_ARRAY_NEXT,
        EVENTS_ARRAY_COMMA,
        EVENTS_ARRAY_CLOSED,
        EVENTS_END
    } state;
    uint64_t line;       /* of the next byte, from 1 */
    uint64_t read_bytes; /* from the file so far */
    uint64_t size_bytes; /* of a regular file, else 0 */
    struct canon *canon;
    struct buf raw;       /* the event as it stands */
    struct buf canonical; /* what events_next handed out */
    struct text_file *text;
    struct slice unread;
    struct events_scan {
        uint64_t line, depth; /* depth is 0 between events */
        bool in_string, escaped;
        char previous; /* the last byte outside strings that is not white space */
    } scan;
    bool live;            /* set by the caller: reads obey deadline_ns and signals */
    uint64_t deadline_ns; /* monotonic; 0: none */
    uint64_t drain_end;   /* after a signal, the offset at which reading stops */
};

/* path "-" is standard input. The name is borrowed. ERR_IO (names the file), ERR_NO_MEMORY;
 * events_close also after a failure. */
int events_open(struct events *in, const char *path, struct err *e) MUST_CHECK;
void events_close(struct events *in);
/* Next event: 1 and *event (valid until the next call) with the line it begins on; 0 at the end;
 * ERR_IO, ERR_JSON (e->text is "FILE:LINE: reason"), ERR_NO_MEMORY. After an error no further call.
 * Blocks, but live input returns EVENTS_IDLE at the deadline or after a signal, and keeps a partly
 * read event for the next call. */
int events_next(struct events *in, struct slice *event, uint64_t *line, struct err *e) MUST_CHECK;

#endif
