/* tallyman query: SQL over the delivered events of one project. A table on a terminal, else one
 * JSON object a row. JSON, NDJSON and CSV go through as the server makes them and as they come,
 * however much it is; what was printed before an answer broke off is followed by an error and exit
 * code 1. A table is made in memory. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/command.h"

static const char *const formats[] = {"table", "json", "ndjson", "csv"};

static bool format_known(const char *format)
{
    for (size_t i = 0; i < sizeof formats / sizeof *formats; i++) {
        if (strcmp(format, formats[i]) == 0) {
            return true;
        }
    }
    return false;
}

static bool print_table(struct slice body)
{
    struct slice meta;
    struct slice data;
    struct slice item;
    struct slice value;
    struct slice name;
    struct table t;
    size_t columns = 0;
    if (!json_member(body, SLICE("meta"), &meta) || !json_member(body, SLICE("data"), &data)) {
        return false;
    }
    struct json_iter it = json_iter_array(meta);
    while (json_next_element(&it, &item)) {
        columns++;
    }
    if (it.bad || columns == 0 || columns > TABLE_COLUMNS_MAX) {
        return false;
    }
    table_begin(&t, columns);
    it = json_iter_array(meta);
    while (json_next_element(&it, &item)) {
        table_cell_member(&t, item, "name");
    }
    bool ok = true;
    it = json_iter_array(data);
    while (json_next_element(&it, &item)) {
        size_t cells = 0;
        struct json_iter row = json_iter_object(item);
        while (json_next_member(&row, &name, &value)) {
            if (json_type_of(value) == JSON_NULL) {
                table_cell(&t, SLICE("NULL"));
            } else {
                table_cell_value(&t, value);
            }
            cells++;
        }
        ok = ok && cells == columns;
    }
    return table_end(&t) && ok && !it.bad;
}

/* What was written last, for the line's end behind it. */
struct passing {
    char last;
};

static bool pass(void *ctx, struct slice bytes)
{
    struct passing *p = ctx;
    if (bytes.len > 0) {
        p->last = bytes.ptr[bytes.len - 1];
        output_put(bytes);
    }
    return output_flush();
}

static int run(struct command *c)
{
    const char **format = command_value(c, "format");
    struct passing passing = {.last = '\n'};
    struct client_answer answer;

    if (*format == NULL) {
        *format = c->json ? "json" : output_is_terminal(STDOUT_FILENO) ? "table" : "ndjson";
    }
    if (!format_known(*format)) {
        return command_fail(c, EXIT_USAGE, "--format: must be table, json, ndjson or csv");
    }
    if (strcmp(*format, "table") == 0) {
        *format = "json";
        return command_run(c);
    }
    c->request = (struct client_request){.sink = pass, .sink_ctx = &passing};
    int code = command_send(c, &answer);
    output_put(code != EXIT_DONE || passing.last == '\n' ? SLICE("") : SLICE("\n"));
    client_answer_free(&answer);
    return code;
}

static const struct arg_option options[] = {
    {"format", ARG_TEXT, .value = "FORMAT",
     .help = "table, json, ndjson or csv (default: table on a terminal, else ndjson)"},
    {0}};

const struct command_style query_styles[] = {
    {"query-events", .options = options, .run = run, .print = print_table, .no_retry = true,
     .help = "Example: tallyman query \"select count() from events\" --project demo\n"},
    {0}};
