/* Asks the server about as many IDs at once as fit into a request. */
#include "cli/missed_users.h"

#include "json/writer.h"

constexpr size_t LIST_IDS = 1000;
constexpr size_t LIST_BYTES = 128 << 10; /* half of what the server takes, so any ID still fits */

/* The IDs are printed as JSON strings, which shows their quotes and spaces. */
static void print_row(const struct command *c, struct slice row)
{
    struct slice given = SLICE(""), id;
    struct buf line = {};

    (void)json_member(row, SLICE("user"), &given);
    buf_printf(&line, "%.*s erased nobody, but ", (int)given.len, given.ptr);
    if (json_member(row, SLICE("remaining_id"), &id)) {
        buf_printf(&line, "the user %.*s remains", (int)id.len, id.ptr);
    } else {
        buf_put_cstr(&line, "a user with a similar ID or email address remains; a key that also "
                            "has query:read is told who");
    }
    output_mask_controls(line.ptr, line.len);
    output_error(c->target.verb, "%.*s", (int)line.len, line.len != 0 ? line.ptr : "");
    buf_free(&line);
}

/* `list` is a JSON array. */
static int ask(struct command *c, const char *list, size_t *missed)
{
    struct command check = {.op = operation_find("find-missed-users"), .target = c->target};
    struct client_answer response;

    *command_value(&check, "id") = *command_value(c, "id");
    *command_value(&check, "users") = list;
    int code = command_send(&check, &response);
    if (code != EXIT_DONE) {
        return code;
    }
    struct json_iter rows = json_iter_array(api_text(buf_slice(&response.body), "missed"));
    for (struct slice row; json_next_element(&rows, &row); ++*missed) {
        print_row(c, row);
    }
    client_answer_free(&response);
    return rows.bad ? command_fail(c, EXIT_FAILED, "the server's response is malformed") : code;
}

int missed_users_report(struct command *c, const struct slice *ids, size_t count)
{
    size_t missed = 0;
    int code = EXIT_DONE;

    for (size_t next = 0; code == EXIT_DONE && next < count;) {
        struct buf list = {};

        jw_array(&list, nullptr);
        for (size_t n = 0; next < count && n < LIST_IDS && list.len < LIST_BYTES; n++) {
            jw_text(&list, nullptr, ids[next++]);
        }
        jw_end_array(&list);
        buf_put_char(&list, '\0');
        code =
            list.failed ? command_fail(c, EXIT_FAILED, "out of memory") : ask(c, list.ptr, &missed);
        buf_free(&list);
    }
    if (code != EXIT_DONE) {
        return command_fail(c, code,
                            "the erasure is done, but it is not known whether an ID that matched "
                            "nothing resembles a remaining user; run the command again");
    }
    if (missed == 0) {
        return EXIT_DONE;
    }
    return command_fail(c, EXIT_LEFT_OUT,
                        "IDs are compared exactly, and an email address is not an ID. If you meant "
                        "such a user, repeat the erasure with their ID");
}
