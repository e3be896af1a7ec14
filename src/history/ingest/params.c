/* The query parameters of /v1/events. Names and values are validated before anything is read, and
 * an invalid one gets a 400 response. */
#include "base/text.h"
#include "base/time_input.h"
#include "history/ingest/internal.h"
#include "history/journal/lifecycle.h"
#include "json/write.h"

#define VALUES_MAX         32 /* of one filter; the event loop compares them for each follower */
#define CONTAINS_BYTES_MAX 256
#define NAME_SHOWN_BYTES   64

static int bad(struct err *e, const char *text)
{
    return err_set(e, ERR_INVALID_REPLAY_REQUEST, "%s", text);
}

int history_unknown_parameter(struct slice name, struct err *e)
{
    name = text_shorten(name, NAME_SHOWN_BYTES);
    return err_set(e, ERR_INVALID_REQUEST, "unknown query parameter \"%.*s\"", (int)name.len,
                   name.ptr);
}

/* X(name, bit) */
#define REPLAY_PARAMS(X) \
    X(source)            \
    X(stream)            \
    X(record_key)        \
    X(occurred_since)    \
    X(occurred_until)    \
    X(kind) X(after) X(limit) X(follow) X(last) X(since) X(before) X(until) X(contains)

enum replay_param {
#define X(name) PARAM_##name,
    REPLAY_PARAMS(X)
#undef X
        PARAM_COUNT
};

static enum replay_param find_param(struct slice name)
{
    static const char *const names[] = {
#define X(name) #name,
        REPLAY_PARAMS(X)
#undef X
    };
    int i = 0;
    while (i < PARAM_COUNT && !slice_eq(name, slice_cstr(names[i]))) {
        i++;
    }
    return (enum replay_param)i;
}

/* Adds an alternative to one of the filter's lists. */
static int set_filter(struct history_params *p, struct slice *list, struct slice value,
                      struct err *e)
{
    struct buf b = {0};
    unsigned count = 0;
    for (struct slice rest = *list; rest.len > 0; count++) {
        buf_put_slice(&b, text_take_until(&rest, '\n'));
        buf_put_char(&b, '\n');
    }
    json_put_string(&b, value);
    *list = (struct slice){b.failed ? NULL : arena_copy(&p->arena, buf_slice(&b)), b.len};
    buf_free(&b);
    if (count == VALUES_MAX) {
        return err_set(e, ERR_INVALID_REPLAY_REQUEST, "a filter can have at most %d values",
                       VALUES_MAX);
    }
    return list->ptr == NULL ? err_set(e, ERR_NO_MEMORY, "out of memory for a filter") : 0;
}

static int set_source(struct history_params *p, struct slice value, struct err *e)
{
    int r = sources_check_read(p->filter.allowed, value, e);
    return r != 0 ? r : set_filter(p, &p->filter.source, value, e);
}

/* Makes a limited key's sources the filter, so that the index skips the others. */
static int select_allowed_sources(struct history_params *p, struct err *e)
{
    struct buf b = {0};
    for (struct slice rest = p->filter.allowed; rest.len > 0;) {
        json_put_string(&b, text_take_until(&rest, ' '));
        buf_put_char(&b, '\n');
    }
    json_put_string(&b, SLICE(LIFECYCLE_SYSTEM));
    p->filter.source =
        (struct slice){b.failed ? NULL : arena_copy(&p->arena, buf_slice(&b)), b.len};
    buf_free(&b);
    return p->filter.source.ptr == NULL ? err_set(e, ERR_NO_MEMORY, "out of memory for a filter")
                                        : 0;
}

static int set_time(const char *name, struct slice v, struct instant *out, struct err *e)
{
    if (!time_input_parse(v, out)) {
        return err_set(e, ERR_INVALID_REPLAY_REQUEST,
                       "%s must be like " TIME_INPUT_FORMS " (in a URL, + is %%2B)", name);
    }
    return 0;
}

static int set_observed(const char *name, struct slice v, uint64_t *out, struct err *e)
{
    struct instant time = {0};
    int r = set_time(name, v, &time, e);
    *out = time_input_observed_ms(time);
    return r;
}

static int set_contains(struct history_params *p, struct slice v, struct err *e)
{
    if (v.len == 0 || v.len > CONTAINS_BYTES_MAX) {
        return err_set(e, ERR_INVALID_REPLAY_REQUEST, "contains must have 1 to %d bytes",
                       CONTAINS_BYTES_MAX);
    }
    p->filter.contains = (struct slice){arena_copy(&p->arena, v), v.len};
    return p->filter.contains.ptr == NULL ? err_set(e, ERR_NO_MEMORY, "out of memory for a filter")
                                          : 0;
}

static int set_param(const struct history *h, struct history_params *p, enum replay_param which,
                     struct slice v, struct err *e)
{
    switch (which) {
    case PARAM_source:
        return set_source(p, v, e);
    case PARAM_stream:
        return set_filter(p, &p->filter.stream, v, e);
    case PARAM_kind:
        return set_filter(p, &p->filter.kind, v, e);
    case PARAM_record_key:
        if (v.len == 0 || v.len > 1024) {
            return bad(e, "record_key must have 1 to 1024 bytes");
        }
        return set_filter(p, &p->filter.record_key, v, e);
    case PARAM_after:
        p->has_after = uuid7_parse(v, &p->after);
        return p->has_after ? 0 : bad(e, "after must be a UUIDv7 in canonical form");
    case PARAM_limit:
        return history_parse_limit(v, h->options.replay_max_limit, &p->limit)
                   ? 0
                   : err_set(e, ERR_INVALID_REPLAY_REQUEST, "limit must be a number from 1 to %u",
                             h->options.replay_max_limit);
    case PARAM_follow:
        p->follow = slice_eq(v, SLICE("true"));
        return p->follow || slice_eq(v, SLICE("false")) ? 0
                                                        : bad(e, "follow must be true or false");
    case PARAM_last:
        return history_parse_limit(v, h->options.replay_max_limit, &p->last)
                   ? 0
                   : err_set(e, ERR_INVALID_REPLAY_REQUEST, "last must be a number from 1 to %u",
                             h->options.replay_max_limit);
    case PARAM_since:
        return set_observed("since", v, &p->filter.since_ms, e);
    case PARAM_until:
        p->filter.has_until = true;
        return set_observed("until", v, &p->filter.until_ms, e);
    case PARAM_occurred_since:
        p->filter.has_occurred_since = true;
        return set_time("occurred_since", v, &p->filter.occurred_since, e);
    case PARAM_occurred_until:
        p->filter.has_occurred_until = true;
        return set_time("occurred_until", v, &p->filter.occurred_until, e);
    case PARAM_before:
        return uuid7_parse(v, &p->filter.before)
                   ? 0
                   : bad(e, "before must be a UUIDv7 in canonical form");
    case PARAM_contains:
        return set_contains(p, v, e);
    case PARAM_COUNT:
        break;
    }
    return err_set(e, ERR_INVALID_REQUEST, "unknown query parameter");
}

static int read_all(const struct history *h, struct http_request *req, struct history_params *p,
                    unsigned *seen, struct err *e)
{
    struct http_pairs pairs = {http_query(req)};
    struct slice name;
    struct slice value;
    int r;
    while ((r = http_next_pair(&pairs, http_arena(req), &name, &value)) == 1) {
        enum replay_param which = find_param(name);
        if (which == PARAM_COUNT) {
            return history_unknown_parameter(name, e);
        }
        bool repeatable = which == PARAM_source || which == PARAM_stream || which == PARAM_kind;
        if (!repeatable && (*seen & (1u << which)) != 0) {
            return err_set(e, ERR_INVALID_REQUEST, "%.*s is given twice", (int)name.len, name.ptr);
        }
        *seen |= 1u << which;
        r = set_param(h, p, which, value, e);
        if (r != 0) {
            return r;
        }
    }
    if (r < 0) {
        return err_set(e, r,
                       r == ERR_NO_MEMORY ? "out of memory for the query"
                                          : "the query string is malformed");
    }
    return 0;
}

int history_params_read(const struct history *h, struct http_request *req, struct history_params *p,
                        struct err *e)
{
    unsigned seen = 0;
    p->limit = h->options.replay_default_limit;
    int r = history_allowed_sources(h, req, &p->arena, &p->filter.allowed, e);
    r = r != 0 ? r : read_all(h, req, p, &seen, e);
    if (r == 0 && p->filter.allowed.ptr != NULL && p->filter.source.ptr == NULL) {
        r = select_allowed_sources(p, e);
    }
    if (r != 0) {
        return r;
    }
    if (p->last != 0 && ((seen & (1u << PARAM_after)) != 0 || (seen & (1u << PARAM_limit)) != 0)) {
        return bad(e, "last cannot be combined with after or limit");
    }
    if (p->last != 0 && p->follow) {
        return bad(e, "last cannot be combined with follow");
    }
    if (p->follow &&
        (seen & (1u << PARAM_before | 1u << PARAM_until | 1u << PARAM_contains)) != 0) {
        return bad(e, "before, until and contains cannot be combined with follow");
    }
    if (p->follow && (p->filter.has_occurred_since || p->filter.has_occurred_until)) {
        return bad(e, "occurred_since and occurred_until cannot be combined with follow");
    }
    /* Swapped bounds would look like a period in which nothing happened. */
    if (p->filter.has_until && p->filter.until_ms < p->filter.since_ms) {
        return bad(e, "since is later than until");
    }
    if (p->filter.has_occurred_since && p->filter.has_occurred_until &&
        instant_is_before(p->filter.occurred_until, p->filter.occurred_since)) {
        return bad(e, "occurred_since is later than occurred_until");
    }
    if (p->last != 0) {
        p->limit = p->last;
    }
    return 0;
}

bool history_accepts(const struct http_request *req, struct slice type)
{
    struct slice v;
    return http_header(req, "accept", &v, NULL) && memmem(v.ptr, v.len, type.ptr, type.len) != NULL;
}
