/* tallyman event erase: requests page after page, and waits until ClickHouse has the deletions. */
#include "base/ensure.h"
#include "cli/command.h"
#include "os/os.h"
#include "term/pause.h"

#define POLL_MS  100
#define NS_PER_S UINT64_C(1000000000)

static uint64_t number(struct slice object, const char *name)
{
    uint64_t value;

    return json_u64(api_text(object, name), &value) ? value : 0;
}

/* Counts the project's deletions in a state of the outbox, which fits in one page. Only revisions
 * up to *newest count, and *newest becomes the highest of them. */
static int count_deletions(struct command *c, const char *state, uint64_t *newest, unsigned *count)
{
    struct command list = {.target = c->target};
    struct client_answer response;
    uint64_t limit = *newest;

    for (size_t i = 0; list.op == NULL || strcmp(list.op->id, "list-mutations") != 0; i++) {
        list.op = operation_at(i);
        ensure(list.op != NULL);
    }
    *command_value(&list, "id") = *command_value(c, "id");
    *command_value(&list, "state") = state;
    *command_value(&list, "limit") = "1000";
    *count = 0;
    int code = command_send(&list, &response);
    if (code != EXIT_DONE) {
        return code;
    }
    struct json_iter it = json_iter_array(api_text(buf_slice(&response.body), "mutations"));
    for (struct slice row; json_next_element(&it, &row);) {
        if (slice_eq(api_text(row, "kind"), SLICE("deletion")) &&
            number(row, "revision") <= limit) {
            *newest = number(row, "revision");
            ++*count;
        }
    }
    client_answer_free(&response);
    return it.bad ? command_fail(c, EXIT_FAILED, "the server's response is malformed") : EXIT_DONE;
}

static int wait_for_deletions(struct command *c)
{
    uint64_t deadline_ns = os_clock_mono_ns() + c->target.timeout_s * NS_PER_S;
    uint64_t newest = UINT64_MAX;

    for (;;) {
        unsigned pending;
        int code = count_deletions(c, "pending", &newest, &pending);

        if (code != EXIT_DONE || pending == 0) {
            return code;
        }
        if (os_clock_mono_ns() >= deadline_ns) {
            return command_fail(c, EXIT_FAILED,
                                "deletions waiting for ClickHouse: %u; `tallyman status` says why",
                                pending);
        }
        pause_ms(POLL_MS);
    }
}

static int check_none_rejected(struct command *c)
{
    uint64_t newest = UINT64_MAX;
    unsigned rejected;
    int code = count_deletions(c, "rejected", &newest, &rejected);

    if (code != EXIT_DONE || rejected == 0) {
        return code;
    }
    return command_fail(c, EXIT_FAILED,
                        "deletions that ClickHouse rejected: %u; see `tallyman mutation list %s "
                        "--state rejected`",
                        rejected, *command_value(c, "id"));
}

static int erase(struct command *c)
{
    unsigned long long deleted = 0, removed = 0;
    struct command page = *c;
    char cursor[128];
    int code = EXIT_DONE;

    if ((*command_value(c, "distinct_id") == NULL) == (*command_value(c, "person_id") == NULL)) {
        return command_fail(c, EXIT_USAGE, "either --distinct-id or --person-id is required");
    }
    for (bool more = true; more && code == EXIT_DONE;) {
        struct client_answer response;

        code = command_send(&page, &response);
        if (code != EXIT_DONE) {
            break;
        }
        struct slice body = buf_slice(&response.body);
        uint64_t accepted = number(body, "deleted");
        deleted += accepted;
        removed += number(body, "rejected_removed");
        more = json_member_text(body, SLICE("next_cursor"), cursor, sizeof cursor);
        *command_value(&page, "cursor") = cursor;
        client_answer_free(&response);
        if (accepted != 0) {
            output_error(c->target.verb, "deletions accepted so far: %llu", deleted);
        }
        /* Waiting after each page leaves room in the outbox for other callers. */
        code = accepted != 0 || !more ? wait_for_deletions(c) : EXIT_DONE;
    }
    code = code == EXIT_DONE ? check_none_rejected(c) : code;
    if (code == EXIT_FAILED) {
        output_error(c->target.verb, "the erasure is incomplete; fix the cause and run it again");
    } else if (code == EXIT_DONE) {
        output_printf(c->json ? "{\"deleted\":%llu,\"rejected_removed\":%llu}\n"
                              : "events deleted: %llu, rejected events removed: %llu\n",
                      deleted, removed);
    }
    return code;
}

const struct command_style event_styles[] = {
    {.operation = "erase-events",
     .run = erase,
     .help = "Requests every page and waits until ClickHouse has applied the deletions. It is safe "
             "to run\nagain. A key needs events:edit and events:read.\n"},
    {0}};
