/* The history's strings are canonical JSON, so equal records have equal text. */
#include "backup/erased_records.h"

#include <stdlib.h>

#include "json/writer.h"

static constexpr size_t BYTES_MAX = 64 << 20; /* about a million events */

void erased_records_add(struct erased_records *all, const struct line *event)
{
    if (all->events.len >= BYTES_MAX) {
        all->unlisted++;
        return;
    }
    buf_put_char(&all->events, '{');
    jw_raw(&all->events, "source", event->source);
    jw_raw(&all->events, "stream", event->stream);
    jw_raw(&all->events, "record_key", event->record_key);
    buf_put_char(&all->events, '\0');
    all->count++;
}

static int by_text(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

void erased_records_put(const struct erased_records *all, struct buf *out)
{
    const char **sorted = (const char **)calloc(all->count + 1, sizeof *sorted);

    if (sorted == nullptr || all->events.failed) {
        out->failed = true;
        free((void *)sorted);
        return;
    }
    for (size_t i = 0, at = 0; i < all->count; at += strlen(sorted[i++]) + 1) {
        sorted[i] = all->events.ptr + at;
    }
    qsort((void *)sorted, all->count, sizeof *sorted, by_text);
    buf_put_char(out, '[');
    for (size_t first = 0, end = 0; first < all->count; first = end) {
        while (end < all->count && strcmp(sorted[end], sorted[first]) == 0) {
            end++;
        }
        jw_raw(out, nullptr, slice_cstr(sorted[first]));
        jw_uint(out, "events", end - first);
        jw_end_object(out);
    }
    jw_end_array(out);
    free((void *)sorted);
}

void erased_records_free(struct erased_records *all)
{
    buf_free(&all->events);
    *all = (struct erased_records){};
}
