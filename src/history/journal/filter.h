/* filter: which events a read returns. An event must meet every condition that is set. */
#ifndef JOURNAL_FILTER_H
#define JOURNAL_FILTER_H

#include <stdint.h>
#include <string.h>

#include "base/slice.h"
#include "base/text.h"
#include "base/timefmt.h"
#include "base/uuid.h"
#include "history/journal/line.h"
#include "history/journal/sources.h"

/* Each field is a list of alternatives: canonical JSON strings with their quotes, separated by line
 * feeds, which such strings cannot contain. A NULL ptr allows any value. */
struct journal_filter {
    struct slice source, stream, record_key, kind;
    uint64_t since_ms;    /* the earliest observed_at */
    struct slice allowed; /* the reader's limit, as in sources.h */

    /* Followers do not support the conditions below. */
    struct slice contains; /* bytes of the payload; empty for any */
    struct uuid before;    /* exclusive; zero for none */
    uint64_t until_ms;     /* exclusive, if has_until */
    bool has_until;
    /* Bounds of occurred_at, or of observed_at where that is absent. The second is exclusive. */
    struct instant occurred_since, occurred_until;
    bool has_occurred_since, has_occurred_until;
};

static inline bool filter_allows(struct slice list, struct slice value)
{
    if (list.ptr == NULL) {
        return true;
    }
    while (list.len > value.len) {
        if (slice_eq(text_take_until(&list, '\n'), value)) {
            return true;
        }
    }
    return slice_eq(list, value);
}

/* Whether the reader may see a stream. The names have their quotes. */
static inline bool filter_shows(const struct journal_filter *f, struct slice source,
                                struct slice stream)
{
    return f->allowed.ptr == NULL ||
           sources_show(f->allowed, line_inner(source), line_inner(stream));
}

/* Whether a condition is set that the index covers. */
static inline bool filter_has_values(const struct journal_filter *f)
{
    return f->source.ptr != NULL || f->stream.ptr != NULL || f->record_key.ptr != NULL ||
           f->kind.ptr != NULL;
}

#endif
