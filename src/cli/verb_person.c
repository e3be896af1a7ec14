/* tallyman person list, and person build and rebuild, which request page after page. */
#include "cli/command.h"
#include "os/os.h"
#include "term/pause.h"

#define POLL_MS 200

static int build(struct command *c)
{
    unsigned long long total = 0;
    uint64_t waiting_for = 0, deadline_ns = 0;

    for (bool more = true; more;) {
        struct client_answer response;
        struct slice done;
        uint64_t events, undelivered;
        int code = command_send(c, &response);

        if (code != EXIT_DONE) {
            return code;
        }
        struct slice body = buf_slice(&response.body);
        bool valid =
            json_u64(api_text(body, "events"), &events) && json_member(body, SLICE("done"), &done);
        more = valid && json_type_of(done) == JSON_FALSE;
        bool waiting = json_u64(api_text(body, "undelivered"), &undelivered);
        client_answer_free(&response);
        if (!valid) {
            return command_fail(c, EXIT_FAILED, "the server's response is malformed");
        }
        total += events;
        if (waiting && undelivered != waiting_for) {
            waiting_for = undelivered;
            deadline_ns = os_clock_mono_ns() + c->target.timeout_s * NS_PER_S;
        }
        if (waiting && os_clock_mono_ns() >= deadline_ns) {
            return command_fail(c, EXIT_FAILED,
                                "the rebuild is waiting for %llu queued events; see `tallyman "
                                "status`, then run this command again",
                                (unsigned long long)undelivered);
        }
        if (waiting) {
            pause_ms(POLL_MS);
        } else if (more && events != 0) {
            output_error(c->target.verb, "events applied so far: %llu", total);
        }
    }
    output_printf(c->json ? "{\"events\":%llu}\n" : "events applied: %llu\n", total);
    return EXIT_DONE;
}

static int explain_rebuild(struct command *c, bool confirmed)
{
    if (!confirmed) {
        output_error(c->target.verb,
                     "manual changes and imported persons are lost, and so are the values and "
                     "links from expired or deleted events");
    }
    return EXIT_DONE;
}

static bool print_persons(struct slice body)
{
    return command_print_table(operation_find("list-persons")->output->members,
                               api_text(body, "persons"));
}

static bool print_found(struct slice body)
{
    return command_print_table(operation_find("search-persons")->output->members,
                               api_text(body, "persons"));
}

/* Standard output has only the table; undelivered events are a warning, as for a report. */
static int list_persons(struct command *c)
{
    struct client_answer response;
    int code = command_send(c, &response);

    if (code == EXIT_DONE) {
        struct slice body = buf_slice(&response.body);

        code = command_print(c, body);
        query_warn_if_stale(c, api_text(body, "delivery"));
        client_answer_free(&response);
    }
    return code;
}

const struct command_style person_styles[] = {
    {.operation = "list-persons", .run = list_persons, .print = print_persons},
    {.operation = "search-persons", .run = list_persons, .print = print_found},
    {.operation = "build-persons",
     .run = build,
     .help =
         "Requests every page. If it is interrupted, the next run continues where it stopped.\n"},
    {.operation = "rebuild-persons",
     .run = build,
     .explain = explain_rebuild,
     .help = "Links and values that no stored event states are lost: those from expired or deleted "
             "events,\nimported persons, `person update` and `person merge`. Erasures are refused "
             "until it finishes.\nIf it is interrupted, run it again.\n"},
    {0}};
