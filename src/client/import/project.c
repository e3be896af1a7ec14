/* A key may have only events:write, and a server may be unable to run queries. */
#include "client/import/project.h"

#include <stdio.h>

#include "events/ingest/times.h"
#include "json/field.h"

#define BRIEF_S 10

/* An event that is dated over a day before its arrival counts only if there is no other, because
 * one wrong clock would move the time back by years. Such a Segment call never counts: it was
 * imported under the name of its write key. */
#define FIRST_LIVE_EVENT                                                 \
    "WITH timestamp < received_at - INTERVAL 1 DAY AS late"              \
    " SELECT toString(min(timestamp), 'UTC') AS first,"                  \
    " if(late, toString(max(timestamp), 'UTC'), '') AS last FROM events" \
    " WHERE source != 'import' AND source != {source:String}"            \
    " AND (NOT late OR type IN ('capture', 'native')) GROUP BY late ORDER BY late LIMIT 1"

struct reader {
    struct client *client;
    const char *path;
    struct client_answer response;
    struct import_project *out;
    struct buf topics; /* of the requests that failed */
    struct err error;
    bool unreachable;
};

bool import_is_refusal(const struct client_answer *response)
{
    return response->status == 401 || response->status == 403 || response->status == 404;
}

static void note_cause(struct reader *r, const char *scope)
{
    struct import_project *p = r->out;
    size_t used = strlen(p->lacked);

    if (!r->unreachable && import_is_refusal(&r->response)) {
        (void)snprintf(p->lacked + used, sizeof p->lacked - used, "%s%s", used > 0 ? " and " : "",
                       scope);
    } else if (!r->unreachable && client_answer_is(&r->response, 503, "engine_unavailable")) {
        p->cannot_query = true;
    } else {
        p->failed = true;
    }
}

/* Returns the response, or an empty object. request.path is relative to the project's. */
static struct slice fetch(struct reader *r, const char *topic, const char *scope,
                          struct client_request request)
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
    if (topic != NULL) {
        note_cause(r, scope);
        buf_printf(&r->topics, "%s%s", r->topics.len > 0 ? ", " : "", topic);
    }
    return SLICE("{}");
}

static struct json_iter elements(struct slice object, const char *name)
{
    struct slice array;

    return json_iter_array(json_member(object, slice_cstr(name), &array) ? array : SLICE("[]"));
}

static void add_pipeline(struct import_project *p, struct slice row)
{
    struct slice id = json_raw_or_empty(row, "id"), value, escaped;
    struct import_webhook hook = {0};
    char name[200];

    if (!json_field_is(row, "kind", "webhook") || !json_field_is(row, "source", "events") ||
        !buf_reserve(&p->webhooks, sizeof hook)) {
        return;
    }
    bool named = json_member_text(row, SLICE("name"), name, sizeof name);
    (void)snprintf(hook.label, sizeof hook.label, "%.*s (%s)", (int)id.len, id.ptr,
                   named ? name : "unnamed");
    for (struct json_iter it = elements(row, "names");
         json_next_element(&it, &value) && json_string_raw(value, &escaped);) {
        json_unescape(escaped, &hook.names);
        buf_put_char(&hook.names, '\0');
    }
    buf_put(&p->webhooks, &hook, sizeof hook);
}

static void read_webhooks(struct reader *r)
{
    char after[32] = "0", query[96];
    struct slice page, row;

    do {
        (void)snprintf(query, sizeof query, "limit=1000&after=%s", after);
        page = fetch(r, "webhooks", "project:manage",
                     (struct client_request){.path = "/pipelines", .query = query});
        for (struct json_iter it = elements(page, "pipelines"); json_next_element(&it, &row);) {
            add_pipeline(r->out, row);
        }
    } while (json_member_text(page, SLICE("next_after"), after, sizeof after));
}

static void read_first_live_event(struct reader *r, const char *source)
{
    struct buf body = {0};
    struct slice row;

    buf_put_char(&body, '{');
    jw_cstr(&body, "sql", FIRST_LIVE_EVENT);
    jw_object(&body, "params");
    jw_cstr(&body, "source", source);
    buf_put_cstr(&body, "}}");
    const struct client_request query = {.path = "/query", .post = true, .body = buf_slice(&body)};
    struct json_iter it = elements(fetch(r, "live events", "query:read", query), "data");
    if (json_next_element(&it, &row)) {
        (void)times_parse(json_raw_or_empty(row, "first"), &r->out->first_live_us);
        if (!times_parse(json_raw_or_empty(row, "last"), &r->out->last_live_us)) {
            r->out->last_live_us = INT64_MAX;
        }
    }
    buf_free(&body);
}

void import_project_read(struct client_target target, const char *path, const char *source,
                         bool only_warns, struct import_project *out)
{
    struct reader r = {.path = path, .out = out};
    int64_t created_us = 0;

    if (only_warns) {
        target.retry_s = 0;
        target.timeout_s = target.timeout_s < BRIEF_S ? target.timeout_s : BRIEF_S;
    }
    r.unreachable = client_open(&r.client, &target, &r.error) != 0;
    struct slice project = fetch(&r, NULL, NULL, (struct client_request){.path = ""});
    (void)json_member_text(project, SLICE("timezone"), out->timezone, sizeof out->timezone);
    bool has_creation = times_parse(json_raw_or_empty(project, "created_at"), &created_us);
    read_webhooks(&r);
    read_first_live_event(&r, source);
    if (out->cannot_query && has_creation) {
        out->first_live_us = created_us;
        out->last_live_us = INT64_MAX;
    }
    if (r.topics.len > 0) {
        (void)snprintf(out->unchecked, sizeof out->unchecked, "%.*s (%.300s)", (int)r.topics.len,
                       r.topics.ptr, r.error.text);
    }
    buf_free(&r.topics);
    client_answer_free(&r.response);
    client_close(r.client);
}

void import_project_free(struct import_project *p)
{
    struct import_webhook *hooks = (void *)p->webhooks.ptr;

    for (size_t i = 0; i < p->webhooks.len / sizeof *hooks; i++) {
        buf_free(&hooks[i].names);
    }
    buf_free(&p->webhooks);
}
