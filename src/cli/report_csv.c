/* A report's tables are the lists of its response. Traffic also has the series of its two periods,
 * and their totals. */
#include "cli/report_csv.h"

#include "base/spreadsheet.h"

/* Writes a JSON value and a comma. As in ClickHouse's CSV, text is quoted and null is \N. */
static void put_cell(struct buf *csv, struct slice value)
{
    enum json_type type = json_type_of(value);
    struct buf text = {0};

    if (type != JSON_STRING && type != JSON_ARRAY) {
        buf_put_slice(csv, type == JSON_NUMBER ? value : SLICE("\\N"));
        buf_put_char(csv, ',');
        return;
    }
    if (json_string_raw(value, &value)) {
        json_unescape(value, &text);
        value = buf_slice(&text);
    }
    buf_put_char(csv, '"');
    for (size_t i = 0; i < value.len; i++) {
        buf_put_slice(csv, value.ptr[i] == '"' ? SLICE("\"\"") : slice_of(value.ptr + i, 1));
    }
    buf_put_cstr(csv, "\",");
    csv->failed |= text.failed;
    buf_free(&text);
}

/* A list of numbers gets a column for each element of the longest one. */
static size_t count_numbers(const struct field *columns, struct slice rows)
{
    struct json_iter it = json_iter_array(rows);
    size_t most = 0;

    while (columns->name != NULL && columns->type != FIELD_INTS) {
        columns++;
    }
    for (struct slice row, number; columns->name != NULL && json_next_element(&it, &row);) {
        struct json_iter numbers = json_iter_array(api_text(row, columns->name));

        for (size_t n = 1; json_next_element(&numbers, &number); n++) {
            most = n > most ? n : most;
        }
    }
    return most;
}

/* Without a row, writes the heading. */
static void put_line(struct buf *csv, const struct field *columns, size_t numbers,
                     const struct slice *row)
{
    for (const struct field *f = columns; f->name != NULL; f++) {
        struct slice value;

        if (row == NULL || !json_member(*row, slice_cstr(f->name), &value)) {
            value = SLICE("null");
        }
        struct json_iter it = json_iter_array(value);
        for (size_t i = 0; f->type == FIELD_INTS && i < numbers; i++) {
            if (row == NULL) {
                buf_printf(csv, "\"%s_%zu\",", f->name, i);
            } else {
                put_cell(csv, json_next_element(&it, &value) ? value : SLICE("null"));
            }
        }
        if (f->type == FIELD_INTS || f->type == FIELD_OBJECTS) {
            continue;
        }
        if (row == NULL) {
            buf_printf(csv, "\"%s\",", f->name);
        } else {
            put_cell(csv, value);
        }
    }
    if (csv->len != 0) {
        csv->ptr[csv->len - 1] = '\n';
    }
}

static void put_table(struct buf *csv, const struct field *f, struct slice body)
{
    if (f->type == FIELD_OBJECT) { /* a period stands for its series */
        body = api_text(body, f->name);
        f = f->members;
        while (f->type != FIELD_OBJECTS) {
            f++;
        }
    }
    struct json_iter it = json_iter_array(api_text(body, f->name));
    size_t numbers = count_numbers(f->members, api_text(body, f->name));

    put_line(csv, f->members, numbers, NULL);
    for (struct slice row; json_next_element(&it, &row);) {
        put_line(csv, f->members, numbers, &row);
    }
    csv->failed |= it.bad;
}

/* If there is no such table, writes the names of all and returns false. */
static bool put_named_table(struct buf *csv, const struct field *tables, struct slice body,
                            const char *name)
{
    bool has_periods = tables->type == FIELD_OBJECT;

    if (has_periods && strcmp(name, "totals") == 0) {
        put_line(csv, tables->members, 0, NULL);
        for (const struct field *f = tables; f->type == FIELD_OBJECT; f++) {
            struct slice period = api_text(body, f->name);

            put_line(csv, f->members, 0, &period);
        }
        return true;
    }
    buf_put_cstr(csv, has_periods ? "totals" : "");
    for (const struct field *f = tables; f->members != NULL; f++) {
        struct slice table;

        if (has_periods && !json_member(body, slice_cstr(f->name), &table)) {
            continue; /* the request's `lists` left it out */
        }
        if (strcmp(f->name, name) == 0) {
            buf_clear(csv);
            put_table(csv, f, body);
            return true;
        }
        buf_printf(csv, "%s%s", csv->len != 0 ? ", " : "", f->name);
    }
    return false;
}

int report_csv_print(const struct command *c, const struct field *tables, struct slice body,
                     const char *table, bool spreadsheet)
{
    struct buf csv = {0}, safe = {0};
    bool found = put_named_table(&csv, tables, body, table != NULL ? table : tables->name);
    int code = EXIT_DONE;

    if (spreadsheet) {
        spreadsheet_from_csv(&safe, buf_slice(&csv));
    }
    if (csv.failed || safe.failed) {
        code = command_fail(c, EXIT_FAILED, "the server's response is malformed or too large");
    } else if (!found) {
        code = command_fail(c, EXIT_USAGE, "--table: this report has %.*s", (int)csv.len, csv.ptr);
    } else {
        query_print_csv(c, buf_slice(spreadsheet ? &safe : &csv));
    }
    buf_free(&csv);
    buf_free(&safe);
    return code;
}
