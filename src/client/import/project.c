/* Each request is made once, with a short timeout, so that a warning cannot hold up an import. */
#include "client/import/project.h"

#include <stdio.h>

#include "client/client_internal.h"
#include "events/ingest/times.h"
#include "json/field.h"

#define TIMEOUT_S 10

/* An event that is dated over a day before its arrival counts only if there is no other, because
 * one wrong clock would move the time back by years. Such a Segment call never counts: it was
 * imported under the name of its write key. */
#define FIRST_LIVE_EVENT                                           \
    "WITH timestamp < received_at - INTERVAL 1 DAY AS late"        \
    " SELECT toString(min(timestamp), 'UTC') AS first FROM events" \
    " WHERE source != 'import' AND source != {source:String}"      \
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

/* Returns the response, or an empty object. request.path is relative to the project's. */
static struct slice fetch(struct reader *r, const char *topic, struct client_request request)
{
    char path[512];

    (void)snprintf(path, sizeof path, "%s%s", r->path, request.path);
    request.path = path;
    client_answer_free(&r->response);
    r->unreachable = r->unreachable || client_do(r->client, &request, &r->response, &r->error) != 0;
    if (!r->unreachable && r->response.status == 200 && r->response.body.len > 0) {
        return buf_slice(&r->response.body);
    }
    if (!r->unreachable) {
        r->error.code = client_refusal(r->client, &r->response, &r->error);
    }
    if (topic != NULL) {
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

/* The list starts with the oldest. */
static void add_erasure(struct import_project *p, struct slice row)
{
    (void)times_parse(json_raw_or_empty(row, "requested_at"), &p->last_erasure_us);
}

struct list {
    const char *topic, *path, *rows, *after, *next;
    void (*add)(struct import_project *, struct slice row);
};
static const struct list webhooks = {"webhooks", "/pipelines", "pipelines",
                                     "after",    "next_after", add_pipeline};
static const struct list erasures = {"erased users",     "/user-erasures",        "erasures",
                                     "after_erasure_id", "next_after_erasure_id", add_erasure};

static void read_list(struct reader *r, const struct list *list)
{
    char after[32] = "0", query[96];
    struct slice page, row;

    do {
        (void)snprintf(query, sizeof query, "limit=1000&%s=%s", list->after, after);
        page = fetch(r, list->topic, (struct client_request){.path = list->path, .query = query});
        for (struct json_iter it = elements(page, list->rows); json_next_element(&it, &row);) {
            list->add(r->out, row);
        }
    } while (json_member_text(page, slice_cstr(list->next), after, sizeof after));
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
    struct json_iter it = elements(fetch(r, "live events", query), "data");
    if (json_next_element(&it, &row)) {
        (void)times_parse(json_raw_or_empty(row, "first"), &r->out->first_live_us);
    }
    buf_free(&body);
}

void import_project_read(const struct client *client, const char *path, const char *source,
                         struct import_project *out)
{
    struct reader r = {.path = path, .out = out};

    r.unreachable = client_copy(&r.client, client, &r.error) != 0;
    if (!r.unreachable && r.client->timeout_s > TIMEOUT_S) {
        r.client->timeout_s = TIMEOUT_S;
    }
    (void)json_member_text(fetch(&r, NULL, (struct client_request){.path = ""}), SLICE("timezone"),
                           out->timezone, sizeof out->timezone);
    read_list(&r, &webhooks);
    read_list(&r, &erasures);
    read_first_live_event(&r, source);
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
