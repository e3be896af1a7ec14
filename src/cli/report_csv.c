/* The columns are the API's fields, with their names and meanings. */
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

static bool any_row_has(struct slice rows, const char *name)
{
    struct json_iter it = json_iter_array(rows);

    for (struct slice row, value; json_next_element(&it, &row);) {
        if (json_member(row, slice_cstr(name), &value)) {
            return true;
        }
    }
    return false;
}

/* A bit for each field that has no column: the optional ones that no row has. */
static uint64_t find_absent(const struct field *columns, struct slice rows)
{
    uint64_t absent = 0;

    for (size_t i = 0; columns[i].name != NULL; i++) {
        absent |= (uint64_t)(columns[i].optional && !any_row_has(rows, columns[i].name)) << i;
    }
    return absent;
}

/* Without a row, writes the heading. */
static void put_line(struct buf *csv, const struct field *columns, uint64_t absent, size_t numbers,
                     const struct slice *row)
{
    for (const struct field *f = columns; f->name != NULL; f++) {
        struct slice value;

        if ((absent >> (f - columns) & 1) != 0) {
            continue;
        }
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

int report_csv_print(const struct command *c, const struct report_table *table, bool spreadsheet)
{
    struct json_iter it = json_iter_array(buf_slice(&table->rows));
    size_t numbers = count_numbers(table->columns, buf_slice(&table->rows));
    uint64_t absent = find_absent(table->columns, buf_slice(&table->rows));
    struct buf csv = {0}, safe = {0};
    int code = EXIT_DONE;

    put_line(&csv, table->columns, absent, numbers, NULL);
    for (struct slice row; json_next_element(&it, &row);) {
        put_line(&csv, table->columns, absent, numbers, &row);
    }
    if (spreadsheet) {
        spreadsheet_from_csv(&safe, buf_slice(&csv));
    }
    if (it.bad || csv.failed || safe.failed) {
        code = command_fail(c, EXIT_FAILED, "the server's response is malformed or too large");
    } else {
        query_print_csv(c, buf_slice(spreadsheet ? &safe : &csv));
    }
    buf_free(&csv);
    buf_free(&safe);
    return code;
}
