/* tallyman import undo: says what will be deleted before it asks, and waits until that is gone. */
#include <stdio.h>
#include <sys/param.h>

#include "cli/command.h"
#include "term/pause.h"
#include "json/field.h"

constexpr uint64_t POLL_MS_MIN = 50;
constexpr uint64_t POLL_MS_MAX = 2000;

static int fetch(struct command *c, struct client_answer *response)
{
    struct command show = {.op = operation_find("get-import"), .target = c->target};

    *command_value(&show, "id") = *command_value(c, "id");
    *command_value(&show, "import_id") = *command_value(c, "import_id");
    return command_send(&show, response);
}

static bool has_state(struct slice import, const char *state)
{
    return slice_eq(api_text(import, "state"), slice_cstr(state));
}

static void describe(struct command *c, struct slice import, uint64_t deleted)
{
    struct slice time = api_text(import, "started_at"), name;
    struct buf shown = {};
    uint64_t events = 0;

    (void)json_field_u64(import, "events", &events);
    if (json_member(import, SLICE("name"), &name)) {
        api_put_shown(&shown, name);
    }
    output_error(c->target.verb, "deletes the %llu events that \"%.*s\" added from %.*s on",
                 (unsigned long long)(events - MIN(deleted, events)), (int)shown.len,
                 shown.len > 0 ? shown.ptr : "", (int)time.len, time.ptr);
    buf_free(&shown);
    output_error(c->target.verb, "rows that later imports skipped as duplicates of these events go "
                                 "too; import those files again afterwards");
    if (slice_eq(api_text(import, "changed_persons"), SLICE("true"))) {
        output_error(c->target.verb,
                     "the import also changed persons, which stay as they are; see \"Undo an "
                     "import\" in docs/guides/undo-an-import.md");
    }
    if (has_state(import, "unfinished")) {
        output_error(c->target.verb, "the import is unfinished; if it is still running, stop it "
                                     "first, or its remaining rows become a new import");
    }
}

static int explain(struct command *c, bool)
{
    struct client_answer response;
    uint64_t deleted;
    int code = fetch(c, &response);

    if (code != EXIT_DONE) {
        return code;
    }
    if (json_field_u64(buf_slice(&response.body), "deleted_events", &deleted)) {
        describe(c, buf_slice(&response.body), deleted);
    } else {
        output_error(c->target.verb, "this import's undo was requested before");
    }
    client_answer_free(&response);
    return EXIT_DONE;
}

/* Returns an exit code, or -1 while the undo is making progress. */
static int report(struct command *c, struct slice import)
{
    struct slice error = api_text(import, "error");

    if (error.len > 0) {
        return command_fail(c, EXIT_FAILED,
                            "the undo is recorded, but waits: %.*s. The server then finishes it",
                            (int)error.len, error.ptr);
    }
    if (!has_state(import, "undone")) {
        return -1;
    }
    if (c->json) {
        api_print_json(nullptr, import);
    } else {
        api_print(import, "import {import_id} is undone\n");
    }
    return EXIT_DONE;
}

static int undo_and_wait(struct command *c)
{
    struct client_answer response;
    int code = command_send(c, &response);

    if (code != EXIT_DONE) {
        return code;
    }
    client_answer_free(&response);
    code = -1;
    for (uint64_t ms = POLL_MS_MIN; code < 0; ms = MIN(ms + ms / 4, POLL_MS_MAX)) {
        pause_ms(ms);
        code = fetch(c, &response);
        if (code == EXIT_DONE) {
            code = report(c, slice_trim(buf_slice(&response.body)));
            client_answer_free(&response);
        }
    }
    return code;
}

const struct command_style import_undo_styles[] = {
    {"undo-import", .explain = explain, .run = undo_and_wait,
     .help = "Live events and other imports stay, and so do changes to persons. The command waits\n"
             "until the events are gone; the corrected file can then be imported as usual.\n"},
    {}};
