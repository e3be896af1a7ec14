/* tallyman event-retention set: says how many events would be deleted before it asks. */
#include "cli/command.h"
#include "json/read.h"

static void explain_pipelines(const struct command *c, struct slice ids, const char *kind,
                              const char *effect)
{
    if (ids.len == 0) {
        return;
    }
    struct json_iter it = json_iter_array(ids);
    for (struct slice value, id; json_next_element(&it, &value) && json_string_raw(value, &id);) {
        output_error(c->target.verb, "%s %.*s %s", kind, (int)id.len, id.ptr, effect);
    }
}

static int explain_set(struct command *c, bool confirmed)
{
    struct command preview = {.op = operation_find("preview-event-retention"), .target = c->target};
    struct client_answer response;

    if (confirmed) { /* the response has the count */
        return EXIT_DONE;
    }
    *command_value(&preview, "id") = *command_value(c, "id");
    *command_value(&preview, "days") = *command_value(c, "days");
    int code = command_send(&preview, &response);
    if (code == EXIT_DONE) {
        struct slice body = buf_slice(&response.body), warning = api_text(body, "warning");
        struct slice events = api_text(body, "events"), time = api_text(body, "received_before");

        output_error(c->target.verb,
                     "deletes %.*s events received before %.*s, and later ones as they expire",
                     (int)events.len, events.ptr, (int)time.len, time.ptr);
        if (warning.len > 0) {
            output_error(c->target.verb, "warning: %.*s", (int)warning.len, warning.ptr);
        }
        explain_pipelines(
            c, api_text(body, "waits_for_exports"), "export",
            "has yet to write some of those days; they stay until it has, or is deleted");
        explain_pipelines(
            c, api_text(body, "webhooks_behind"), "warning: webhook",
            "has yet to send some of those days, and the deletion does not wait for it");
    }
    client_answer_free(&response);
    return code;
}

const struct command_style event_retention_styles[] = {
    {"set-event-retention", .explain = explain_set}, {0}};
