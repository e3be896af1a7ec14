/* tallyman person build: requests page after page. */
#include "cli/command.h"

static int build(struct command *c)
{
    unsigned long long total = 0;

    for (bool more = true; more;) {
        struct client_answer response;
        struct slice done;
        uint64_t events;
        int code = command_send(c, &response);

        if (code != EXIT_DONE) {
            return code;
        }
        struct slice body = buf_slice(&response.body);
        bool valid =
            json_u64(api_text(body, "events"), &events) && json_member(body, SLICE("done"), &done);
        more = valid && json_type_of(done) == JSON_FALSE;
        client_answer_free(&response);
        if (!valid) {
            return command_fail(c, EXIT_FAILED, "the server's response is malformed");
        }
        total += events;
        if (more) {
            output_error(c->target.verb, "events applied so far: %llu", total);
        }
    }
    output_printf(c->json ? "{\"events\":%llu}\n" : "events applied: %llu\n", total);
    return EXIT_DONE;
}

const struct command_style person_styles[] = {
    {.operation = "build-persons",
     .run = build,
     .help =
         "Requests every page. If it is interrupted, the next run continues where it stopped.\n"},
    {0}};
