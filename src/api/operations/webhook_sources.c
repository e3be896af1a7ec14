/* Which sources and streams of the history a webhook may send. */
#include "api/operations/pipelines.h"
#include "api/operations/sources_input.h"
#include "base/text.h"
#include "history/ingest/parse.h"
#include "history/journal/erasure.h"
#include "history/journal/lifecycle.h"
#include "pipeline/source.h"

#define NAME_SHOWN_BYTES 128

int webhook_check_sources(struct call *call, struct err *e)
{
    const struct pipeline *p = &((struct pipeline_call *)call->state)->row;
    struct slice allowed = auth_sources(call->m->store, call->caller), sent;

    if (allowed.ptr == NULL || source_find(p->source) != &history_source) {
        return 0;
    }
    int r = history_source_limit(p, call->arena, &sent, e);
    bool within = sent.ptr != NULL;
    while (within && sent.len > 0) {
        within = sources_include(allowed, text_take_until(&sent, ' '));
    }
    if (r == 0 && !within) {
        r = err_set(e, ERR_FORBIDDEN, "this webhook has sources that this key cannot access");
    }
    return r;
}

/* A new webhook gets the sources that its creator chooses, or else all of the creator's own. */
int webhook_choose_sources(struct call *call, struct slice *out, struct err *e)
{
    const struct pipeline *p = &((struct pipeline_call *)call->state)->row;
    struct slice allowed = auth_sources(call->m->store, call->caller);
    bool is_history = source_find(p->source) == &history_source;

    *out = is_history ? allowed : (struct slice){0};
    if (!call_input(call, "sources")->given) {
        return 0;
    }
    if (!is_history) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "sources applies only to the source history (--source history)");
    }
    int r = sources_input_read(call, ERR_INVALID_REQUEST, out, e);
    for (struct slice rest = *out; r == 0 && rest.len > 0;) {
        r = sources_check(allowed, text_take_until(&rest, ' '), e);
    }
    return r;
}

/* An existing webhook keeps its sources, whoever changes it. */
void webhook_put_sources(struct call *call, const char *new_sources)
{
    const struct pipeline *p = &((struct pipeline_call *)call->state)->row;
    struct slice stored;

    if (new_sources != NULL) {
        jw_words(&call->scratch, "sources", new_sources);
    } else if (json_member(slice_cstr(p->settings), SLICE("sources"), &stored)) {
        jw_raw(&call->scratch, "sources", stored);
    }
}

static bool can_name_a_stream(struct slice name)
{
    if (text_has(name, "/") && !parse_valid_name(text_take_until(&name, '/'))) {
        return false;
    }
    return parse_valid_name(name);
}

/* The source `system` may be named whatever the limit, which hides all but its erasures. */
static bool is_hidden_system_stream(struct slice limit, struct slice name)
{
    struct slice system = SLICE(LIFECYCLE_SYSTEM);

    if (!text_has(name, "/") || !slice_eq(text_take_until(&name, '/'), system)) {
        return false;
    }
    return !sources_show(limit, system, name);
}

static int check_stream_of_name(struct slice limit, struct slice name, struct err *e)
{
    struct slice shown = text_shorten(name, NAME_SHOWN_BYTES);

    if (!can_name_a_stream(name)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "no stream can have the name \"%.*s\". A name is an exact STREAM or "
                       "SOURCE/STREAM of a-z, 0-9, _, . and -. To send whole sources, create a "
                       "webhook with sources (--sources)",
                       (int)shown.len, shown.ptr);
    }
    if (is_hidden_system_stream(limit, name)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "the name \"%.*s\" matches nothing, because a webhook with sources gets "
                       "only " ERASURE_STREAM " from the source " LIFECYCLE_SYSTEM
                       ". To send that stream, create a webhook without sources (--sources)",
                       (int)shown.len, shown.ptr);
    }
    return 0;
}

static int check_source_of_name(struct slice limit, struct slice name, struct err *e)
{
    struct slice source = text_take_until(&name, '/');

    if (sources_check_read(limit, source, e) == 0) {
        return 0;
    }
    source = text_shorten(source, NAME_SHOWN_BYTES);
    return err_set(e, ERR_FORBIDDEN,
                   "names has the source \"%.*s\", which is not among this webhook's sources",
                   (int)source.len, source.ptr);
}

/* Refuses a name that would silently match nothing. */
int webhook_check_names(struct call *call, struct err *e)
{
    const struct pipeline *p = &((struct pipeline_call *)call->state)->row;
    struct json_iter it = json_iter_array(call_input(call, "names")->text);
    bool is_history = source_find(p->source) == &history_source;
    struct slice limit;
    int r = history_source_limit(p, call->arena, &limit, e);

    for (struct slice name; r == 0 && json_next_element(&it, &name);) {
        r = call_unescape(call, name, &name, e);
        if (r == 0 && is_history) {
            r = check_stream_of_name(limit, name, e);
        }
        if (r == 0 && text_has(name, "/")) {
            r = check_source_of_name(limit, name, e);
        }
    }
    return r;
}
