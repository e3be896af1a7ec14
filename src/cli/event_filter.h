/* The options by which replay and follow select events of the history. */
#ifndef CLI_EVENT_FILTER_H
#define CLI_EVENT_FILTER_H

#include "base/buf.h"
#include "term/args.h"

struct event_filter {
    struct arg_texts source, stream, kind;
    const char *record_key, *since;
    const char *before, *until, *contains;       /* only for replay */
    const char *occurred_since, *occurred_until; /* likewise */
    bool ignore_empty;                           /* an empty value sets no condition */
};

// clang-format off
#define EVENT_FILTER_OPTIONS(f)                                                                   \
    {"source", ARG_TEXTS, &(f).source, "NAME", .help = "only events of this source; repeatable"}, \
    {"stream", ARG_TEXTS, &(f).stream, "NAME", .help = "only events of this stream; repeatable"}, \
    {"kind", ARG_TEXTS, &(f).kind, "KIND", .help = "only events of this kind; repeatable"},       \
    OPTION_TEXT("record-key", &(f).record_key, "KEY", "only events of this record"),              \
    OPTION_TEXT("since", &(f).since, "TIME",                                                      \
                "only events stored from this UTC date or RFC 3339 time on")
// clang-format on

/* Appends the query parameters. `after` is an event ID or "". */
void event_filter_put(const struct event_filter *f, const char *after, struct buf *query);
/* Returns an option that is set and can skip events within a period, or NULL. */
const char *event_filter_with_gaps(const struct event_filter *f);
/* For ignore_empty: an empty value may be an unset shell variable. An empty --since is usual on a
 * script's first run, and gets no warning. */
void event_filter_warn_of_empty(const struct event_filter *f, const char *verb);

#endif
