/* Asks with one query for as many IDs as fit into a statement. */
#include "cli/missed_users.h"

#include "base/sql_file.h"
#include "events/clickhouse/statement.h"

constexpr size_t LIST_BYTES = 128 << 10; /* half of what ClickHouse takes, so any ID still fits */

SQL_FILE(missed_users_sql, "src/cli/missed_users.sql");

/* The IDs are printed as JSON strings, which shows their quotes and spaces. */
static bool print_row(const struct command *c, struct slice row)
{
    struct slice given, id;
    struct buf line = {};

    if (!json_member(row, SLICE("given"), &given) || !json_member(row, SLICE("id"), &id)) {
        return false;
    }
    buf_printf(&line, "%.*s erased nobody, but the user %.*s remains", (int)given.len, given.ptr,
               (int)id.len, id.ptr);
    output_mask_controls(line.ptr, line.len);
    output_error(c->target.verb, "%.*s", (int)line.len, line.len != 0 ? line.ptr : "");
    buf_free(&line);
    return true;
}

/* False if the query has failed. */
static bool ask(struct command *c, const struct buf *list, size_t *missed)
{
    const struct sql_value values[] = {{"IDs", .text = list}, {}};
    struct command query = {.op = operation_find("query-events"), .target = c->target};
    struct client_answer response;
    struct buf sql = {};

    sql_expand(&sql, "{{missed users}}", &(struct sql_scope){missed_users_sql, values, nullptr});
    buf_put_char(&sql, '\0');
    *command_value(&query, "id") = *command_value(c, "id");
    *command_value(&query, "sql") = sql.ptr;
    bool answered = !sql.failed && !list->failed && command_send(&query, &response) == EXIT_DONE;
    if (answered) {
        struct json_iter rows = json_iter_array(api_text(buf_slice(&response.body), "data"));

        for (struct slice row; json_next_element(&rows, &row);) {
            *missed += print_row(c, row);
        }
        answered = !rows.bad;
        client_answer_free(&response);
    }
    buf_free(&sql);
    return answered;
}

int missed_users_report(struct command *c, const struct slice *ids, size_t count)
{
    size_t missed = 0;
    bool answered = true;

    for (size_t next = 0; answered && next < count;) {
        struct buf list = {};

        while (next < count && list.len < LIST_BYTES && !list.failed) {
            buf_put_cstr(&list, list.len != 0 ? "," : "");
            statement_put_string(&list, ids[next++]);
        }
        answered = ask(c, &list, &missed);
        buf_free(&list);
    }
    if (!answered) {
        output_error(c->target.verb, "so it is not known whether an ID that matched nothing "
                                     "resembles a remaining user's ID or email address");
    }
    if (missed == 0) {
        return EXIT_DONE;
    }
    return command_fail(c, EXIT_LEFT_OUT,
                        "IDs are compared exactly, and an email address is not an ID. If you meant "
                        "such a user, repeat the erasure with their ID");
}
