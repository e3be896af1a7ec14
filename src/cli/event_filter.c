/* Turns the options into the query of GET /v1/events. The server validates the values. */
#include "cli/event_filter.h"

#include "net/net.h"
#include "term/output.h"

static void put_value(const struct event_filter *f, const char *name, const char *value,
                      struct buf *query)
{
    if (value != NULL && (value[0] != '\0' || !f->ignore_empty)) {
        net_put_query(query, name, slice_cstr(value));
    }
}

static void put_values(const struct event_filter *f, const char *name,
                       const struct arg_texts *values, struct buf *query)
{
    for (unsigned i = 0; i < values->count; i++) {
        put_value(f, name, values->item[i], query);
    }
}

void event_filter_put(const struct event_filter *f, const char *after, struct buf *query)
{
    put_values(f, "source", &f->source, query);
    put_values(f, "stream", &f->stream, query);
    put_values(f, "kind", &f->kind, query);
    put_value(f, "record_key", f->record_key, query);
    put_value(f, "since", f->since, query);
    put_value(f, "before", f->before, query);
    put_value(f, "until", f->until, query);
    put_value(f, "occurred_since", f->occurred_since, query);
    put_value(f, "occurred_until", f->occurred_until, query);
    put_value(f, "contains", f->contains, query);
    put_value(f, "after", after[0] != '\0' ? after : NULL, query);
}

const char *event_filter_with_gaps(const struct event_filter *f)
{
    const struct {
        const char *option;
        bool set;
    } filters[] = {{"--source", f->source.count > 0},
                   {"--stream", f->stream.count > 0},
                   {"--kind", f->kind.count > 0},
                   {"--record-key", f->record_key != NULL},
                   {"--occurred-since", f->occurred_since != NULL},
                   {"--occurred-until", f->occurred_until != NULL},
                   {"--contains", f->contains != NULL}};

    for (size_t i = 0; i < sizeof filters / sizeof *filters; i++) {
        if (filters[i].set) {
            return filters[i].option;
        }
    }
    return NULL;
}

static void warn_if_empty(const char *verb, const char *option, const char *value)
{
    if (value != NULL && value[0] == '\0') {
        output_error(verb, "warning: --%s is empty, so it filters out no events", option);
    }
}

static void warn_of_empty_items(const char *verb, const char *option,
                                const struct arg_texts *values)
{
    for (unsigned i = 0; i < values->count; i++) {
        warn_if_empty(verb, option, values->item[i]);
    }
}

void event_filter_warn_of_empty(const struct event_filter *f, const char *verb)
{
    warn_of_empty_items(verb, "source", &f->source);
    warn_of_empty_items(verb, "stream", &f->stream);
    warn_of_empty_items(verb, "kind", &f->kind);
    warn_if_empty(verb, "record-key", f->record_key);
}
