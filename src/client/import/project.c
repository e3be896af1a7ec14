/* Both requests need only the right to import. A server may be unable to run the second. */
#include "client/import/project.h"

#include <stdio.h>
#include <stdlib.h>

#include "events/ingest/times.h"
#include "net/net.h"
#include "json/field.h"

#define BRIEF_S 10

struct reader {
    struct client *client;
    const char *path;
    struct client_answer response;
    struct import_project *out;
    struct buf topics; /* of the requests that failed */
    struct err error;
    bool unreachable;
};

static void note_cause(struct reader *r)
{
    unsigned status = r->unreachable ? 0 : r->response.status;

    if (status == 401 || status == 403 || status == 404) {
        r->out->refusal = r->error;
    }
    if (status == 503 && client_answer_is(&r->response, 503, "engine_unavailable")) {
        r->out->cannot_query = true;
    } else {
        r->out->failed = true;
    }
}

/* Returns the response, or an empty object. request.path is relative to the project's. */
static struct slice fetch(struct reader *r, const char *topic, struct client_request request)
{
    char path[512];

    (void)snprintf(path, sizeof path, "%s%s", r->path, request.path);
    request.path = path;
    request.repeatable = true;
    client_answer_free(&r->response);
    r->unreachable = r->unreachable || client_do(r->client, &request, &r->response, &r->error) != 0;
    if (!r->unreachable && r->response.status == 200 && r->response.body.len > 0) {
        return buf_slice(&r->response.body);
    }
    if (!r->unreachable) {
        r->error.code = client_refusal(r->client, &r->response, &r->error);
    }
    note_cause(r);
    buf_printf(&r->topics, "%s%s", r->topics.len > 0 ? ", " : "", topic);
    return SLICE("{}");
}

static struct json_iter elements(struct slice object, const char *name)
{
    struct slice array;

    return json_iter_array(json_member(object, slice_cstr(name), &array) ? array : SLICE("[]"));
}

static void add_webhook(struct import_project *p, struct slice row)
{
    struct slice id = json_raw_or_empty(row, "id"), value, text;
    struct import_webhook hook = {};
    char name[200];

    if (!buf_reserve(&p->webhooks, sizeof hook)) {
        return;
    }
    bool named = json_member_text(row, SLICE("name"), name, sizeof name);
    (void)snprintf(hook.label, sizeof hook.label, "%.*s%s%s%s", (int)id.len, id.ptr,
                   named ? " (" : "", named ? name : "", named ? ")" : "");
    for (struct json_iter it = elements(row, "name_hashes");
         json_next_element(&it, &value) && json_string_raw(value, &text);) {
        struct name_hash hash = {};

        (void)snprintf(hash.text, sizeof hash.text, "%.*s", (int)text.len, text.ptr);
        buf_put(&hook.names, &hash, sizeof hash);
    }
    (void)times_parse(json_raw_or_empty(row, "created_at"), &hook.created_us);
    buf_put(&p->webhooks, &hook, sizeof hook);
}

static void read_target(struct reader *r)
{
    struct import_project *p = r->out;
    struct slice target = fetch(r, "webhooks", (struct client_request){.path = "/import/target"});
    struct json_iter it = elements(target, "webhooks");

    (void)json_member_text(target, SLICE("timezone"), p->timezone, sizeof p->timezone);
    if (times_parse(json_raw_or_empty(target, "created_at"), &p->life.first_us)) {
        p->life.last_us = INT64_MAX;
    }
    for (struct slice row; json_next_element(&it, &row);) {
        add_webhook(p, row);
    }
}

static int compare_names(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct name_hash));
}

static void read_periods(struct reader *r, const char *source)
{
    struct buf query = {}, *periods = &r->out->periods;

    net_put_query(&query, "source", slice_cstr(source));
    buf_put_char(&query, '\0');
    const struct client_request request = {.path = "/import/live-events",
                                           .query = query.failed ? nullptr : query.ptr};
    struct json_iter it = elements(fetch(r, "live events", request), "events");
    for (struct slice row; json_next_element(&it, &row);) {
        struct import_period period = {};

        (void)json_member_text(row, SLICE("name_hash"), period.name.text, sizeof period.name.text);
        (void)times_parse(json_raw_or_empty(row, "starts_at"), &period.first_us);
        (void)times_parse(json_raw_or_empty(row, "ends_at"), &period.last_us);
        buf_put(periods, &period, sizeof period);
    }
    if (periods->len > 0) {
        qsort(periods->ptr, periods->len / sizeof(struct import_period),
              sizeof(struct import_period), compare_names);
    }
    buf_free(&query);
}

void import_project_read(struct client_target target, const char *path, const char *source,
                         bool only_warns, struct import_project *out)
{
    struct reader r = {.path = path, .out = out};

    if (only_warns) {
        target.retry_s = 0;
        target.timeout_s = target.timeout_s < BRIEF_S ? target.timeout_s : BRIEF_S;
    }
    r.unreachable = client_open(&r.client, &target, &r.error) != 0;
    read_target(&r);
    read_periods(&r, source);
    if (out->webhooks.failed || out->periods.failed) {
        out->failed = true;
        (void)snprintf(out->unchecked, sizeof out->unchecked, "the project (out of memory)");
    } else if (r.topics.len > 0) {
        (void)snprintf(out->unchecked, sizeof out->unchecked, "%.*s (%.300s)", (int)r.topics.len,
                       r.topics.ptr, r.error.text);
    }
    buf_free(&r.topics);
    client_answer_free(&r.response);
    client_close(r.client);
}

const struct import_period *import_project_period(const struct import_project *p, struct slice name)
{
    if (p->cannot_query) {
        return p->life.last_us != 0 ? &p->life : nullptr;
    }
    if (p->periods.len == 0) {
        return nullptr;
    }
    const struct name_hash hash = name_hash_of(name);
    return bsearch(&hash, p->periods.ptr, p->periods.len / sizeof(struct import_period),
                   sizeof(struct import_period), compare_names);
}

void import_project_free(struct import_project *p)
{
    struct import_webhook *hooks = (void *)p->webhooks.ptr;

    for (size_t i = 0; i < p->webhooks.len / sizeof *hooks; i++) {
        buf_free(&hooks[i].names);
    }
    buf_free(&p->webhooks);
    buf_free(&p->periods);
}
