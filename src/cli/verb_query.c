/* tallyman query: SQL over the delivered events of one project. A table on a terminal, else one
 * JSON object a row. JSON, NDJSON and CSV go through as the server makes them and as they come,
 * however much it is; what was printed before an answer broke off is followed by an error and exit
 * code 1. A table is made in memory. Also the output of `schema` and `catalog`. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/spreadsheet.h"
#include "cli/command.h"
#include "os/text_file.h"
#include "json/write.h"

#define SQL_BYTES_MAX (256u << 10)

static const char *const formats[] = {"table", "json", "ndjson", "csv", "spreadsheet"};

static bool format_known(const char *format)
{
    for (size_t i = 0; i < sizeof formats / sizeof *formats; i++) {
        if (strcmp(format, formats[i]) == 0) {
            return true;
        }
    }
    return false;
}

/* Returns the number of cells. */
static size_t put_row(struct table *t, struct slice object)
{
    struct json_iter row = json_iter_object(object);
    size_t cells = 0;

    for (struct slice name, value; json_next_member(&row, &name, &value); cells++) {
        if (json_type_of(value) == JSON_NULL) {
            table_cell(t, SLICE("NULL"));
        } else {
            table_cell_value(t, value);
        }
    }
    return cells;
}

static bool print_table(struct slice body)
{
    struct slice meta;
    struct slice data;
    struct slice item;
    struct table t;
    size_t columns = 0;
    if (!json_member(body, SLICE("meta"), &meta) || !json_member(body, SLICE("data"), &data)) {
        return false;
    }
    struct json_iter it = json_iter_array(meta);
    while (json_next_element(&it, &item)) {
        columns++;
    }
    if (it.bad || columns == 0) {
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
        ok = put_row(&t, item) == columns && ok;
    }
    if (json_member(body, SLICE("totals"), &item)) {
        for (size_t i = 0; i < columns; i++) {
            table_cell(&t, i == 0 ? SLICE("Totals:") : SLICE(""));
        }
        ok = put_row(&t, item) == columns && ok;
    }
    return table_end(&t) && ok && !it.bad;
}

static bool print_schema(struct slice body)
{
    struct json_iter views = json_iter_array(api_text(body, "tables"));
    const struct field *columns =
        FIELDS({.name = "name"}, {.name = "type"}, {.name = "description"});
    bool ok = true;

    for (struct slice view; ok && json_next_element(&views, &view);) {
        api_print(view, "View {name}\n");
        ok = command_print_table(columns, api_text(view, "columns"));
        output_put(SLICE("\n"));
    }
    return ok && !views.bad;
}

static const char *catalog_after;

static bool print_catalog(struct slice body)
{
    struct json_iter events = json_iter_array(api_text(body, "events"));
    size_t count = 0;

    for (struct slice event; json_next_element(&events, &event); count++) {
        struct json_iter properties = json_iter_array(api_text(event, "properties"));

        api_print(event, json_member(event, SLICE("type"), &(struct slice){0}) ? "(type = '{type}')"
                                                                               : "{name}");
        api_print(event, ": {count} from {first_seen} to {last_seen}\n");
        for (struct slice property; json_next_element(&properties, &property);) {
            api_print(property, "  {name} ({type})\n");
        }
    }
    if (count == 0 && catalog_after != NULL && strcmp(catalog_after, "0") != 0) {
        output_error(
            "catalog",
            "the list has no names after position %s; leave out --after to see it from the start",
            catalog_after);
    } else if (count == 0) {
        output_error("catalog",
                     "no matching events in this period; use --days to look further back");
    }
    return !events.bad;
}

void query_warn_if_stale(const struct command *c, struct slice delivery)
{
    uint64_t pending = 0, quarantined = 0, mutations = 0;
    char reason[256];

    if (!json_member_text(delivery, SLICE("error"), reason, sizeof reason)) {
        reason[0] = '\0';
    }
    const char *colon = reason[0] != '\0' ? ": " : "";
    (void)json_u64(api_text(delivery, "quarantined"), &quarantined);
    if (json_u64(api_text(delivery, "pending"), &pending) && pending > quarantined) {
        pending -= quarantined;
        output_error(c->target.verb, "%llu %s not delivered yet%s%s", (unsigned long long)pending,
                     pending == 1 ? "event is" : "events are", colon, reason);
    }
    if (quarantined > 0) {
        output_error(c->target.verb, "%llu %s quarantined and not in the result",
                     (unsigned long long)quarantined, quarantined == 1 ? "event is" : "events are");
    }
    if (json_u64(api_text(delivery, "pending_mutations"), &mutations) && mutations > 0) {
        output_error(c->target.verb, "%llu %s not applied yet%s%s", (unsigned long long)mutations,
                     mutations == 1 ? "correction or deletion is" : "corrections or deletions are",
                     colon, reason);
    }
    if (api_text(delivery, "events_lost").len != 0) {
        output_error(c->target.verb, "the engine has lost events, so the result may be incomplete; "
                                     "see `tallyman status`");
    }
}

int query_run_and_warn(struct command *c)
{
    struct client_answer response;
    int code = command_send(c, &response);
    struct slice body = response.body.len > 0 ? buf_slice(&response.body) : SLICE("");

    code = code == EXIT_DONE ? command_print(c, body) : code;
    if (code == EXIT_DONE && !c->json) {
        query_warn_if_stale(c, api_text(body, "delivery"));
    }
    client_answer_free(&response);
    return code;
}

static int run_catalog(struct command *c)
{
    catalog_after = *command_value(c, "after");
    return query_run_and_warn(c);
}

struct passing {
    char last; /* the last byte received */
    bool terminal, csv;
    struct spreadsheet_scan scan;
};

/* Replaces ASCII control characters; output_put escapes the others. */
static void put_on_terminal(struct slice bytes)
{
    for (size_t i = 0; i < bytes.len; i++) {
        unsigned char c = (unsigned char)bytes.ptr[i];

        if ((c < ' ' && c != '\n' && c != '\t') || c == 0x7f) {
            c = '?';
        }
        output_put(slice_of(&c, 1));
    }
}

static bool pass(void *ctx, struct slice bytes)
{
    struct passing *p = ctx;

    if (p->csv) {
        spreadsheet_scan(&p->scan, bytes);
    }
    if (p->terminal) {
        put_on_terminal(bytes);
    } else {
        output_put(bytes);
    }
    p->last = bytes.len > 0 ? bytes.ptr[bytes.len - 1] : p->last;
    return output_flush();
}

static void warn_of_formulas(const struct command *c, const struct passing *p)
{
    if (p->scan.formulas > 0) {
        output_error(c->target.verb,
                     "warning: a spreadsheet would run %llu of these values as a formula; use "
                     "--format spreadsheet",
                     (unsigned long long)p->scan.formulas);
    }
}

void query_print_csv(const struct command *c, struct slice csv)
{
    struct passing passing = {.terminal = output_is_terminal(STDOUT_FILENO), .csv = true};

    (void)pass(&passing, csv);
    warn_of_formulas(c, &passing);
}

static int run_and_stream(struct command *c, const char *format)
{
    struct passing passing = {.last = '\n',
                              .terminal = output_is_terminal(STDOUT_FILENO),
                              .csv = strcmp(format, "csv") == 0};
    struct client_answer response;

    c->request = (struct client_request){.sink = pass, .sink_ctx = &passing};
    int code = command_send(c, &response);
    if (code == EXIT_DONE) {
        output_put(passing.last == '\n' ? SLICE("") : SLICE("\n"));
        query_warn_if_stale(c, slice_cstr(response.delivery));
    }
    warn_of_formulas(c, &passing);
    client_answer_free(&response);
    return code;
}

/* Replaces *sql with text kept in *text. An argument may also come from a file, by $(cat FILE). */
static int read_sql(const char **sql, struct buf *text, struct err *e)
{
    if (strcmp(*sql, "-") != 0) {
        *sql += slice_starts(slice_cstr(*sql), SLICE("\xef\xbb\xbf")) ? 3 : 0;
        return 0;
    }
    int r = text_file_load_fd(STDIN_FILENO, "standard input", SQL_BYTES_MAX, text, e);
    buf_put_char(text, '\0');
    *sql = text->ptr;
    if (r == 0 && text->failed) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory");
    } else if (r == 0 && (strlen(*sql) + 1 != text->len || !utf8_valid(buf_slice(text), NULL))) {
        r = err_set(e, ERR_USAGE, "standard input is not UTF-8 or UTF-16 text");
    }
    return r;
}

static int run(struct command *c)
{
    const char **format = command_value(c, "format");
    struct buf sql = {0};
    struct err e = {0};
    int code;

    if (*format == NULL) {
        *format = c->json ? "json" : output_is_terminal(STDOUT_FILENO) ? "table" : "ndjson";
    }
    if (!format_known(*format)) {
        code = command_fail(c, EXIT_USAGE,
                            "--format: must be table, json, ndjson, csv or spreadsheet");
    } else if (read_sql(command_value(c, "sql"), &sql, &e) != 0) {
        code = command_fail(c, EXIT_FAILED, "%s", e.text);
    } else if (strcmp(*format, "table") == 0) {
        *format = "json";
        c->request.is_query = true;
        code = query_run_and_warn(c);
    } else {
        code = run_and_stream(c, *format);
    }
    buf_free(&sql);
    return code;
}

static const struct arg_option options[] = {
    {"format", ARG_TEXT, .value = "FORMAT", .help = "table, json, ndjson, csv or spreadsheet"},
    {0}};

static const char help[] =
    "SQL may be - to read standard input. The default format is table on a terminal, else\n"
    "ndjson. spreadsheet is CSV in which text cannot become a formula or a number.\n"
    "`tallyman schema` lists the columns, and `tallyman catalog` the events and properties.\n";

const struct command_style query_styles[] = {
    {"query-events", .options = options, .run = run, .print = print_table, .no_retry = true,
     .help = help},
    {"get-schema", .print = print_schema},
    {"get-catalog", .run = run_catalog, .print = print_catalog},
    {0}};
