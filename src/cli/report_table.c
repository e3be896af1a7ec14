/* Finds the table that --table names. */
#include "cli/report_table.h"

static void take_table(const struct field *f, struct slice body, struct report_table *out)
{
    if (f->type == FIELD_OBJECT) { /* a period stands for its series */
        body = api_text(body, f->name);
        f = f->members;
        while (f->type != FIELD_OBJECTS) {
            f++;
        }
    }
    out->columns = f->members;
    buf_put_slice(&out->rows, api_text(body, f->name));
}

static void take_periods(const struct field *periods, struct slice body, struct report_table *out)
{
    out->columns = periods->members;
    for (const struct field *f = periods; f->type == FIELD_OBJECT; f++) {
        buf_put_char(&out->rows, f == periods ? '[' : ',');
        buf_put_slice(&out->rows, api_text(body, f->name));
    }
    buf_put_char(&out->rows, ']');
}

int report_table_find(const struct command *c, const struct field *tables, struct slice body,
                      const char *name, struct report_table *out)
{
    bool has_periods = tables->type == FIELD_OBJECT;
    struct buf names = {0};
    int code = EXIT_DONE;

    *out = (struct report_table){0};
    name = name != NULL ? name : tables->name;
    if (has_periods && strcmp(name, "totals") == 0) {
        take_periods(tables, body, out);
    }
    buf_put_cstr(&names, has_periods ? "totals" : "");
    for (const struct field *f = tables; out->columns == NULL && f->members != NULL; f++) {
        struct slice table;

        if (has_periods && !json_member(body, slice_cstr(f->name), &table)) {
            continue; /* the request's `lists` left it out */
        }
        if (strcmp(f->name, name) == 0) {
            take_table(f, body, out);
        }
        buf_printf(&names, "%s%s", names.len != 0 ? ", " : "", f->name);
    }
    if (names.failed || out->rows.failed) {
        code = command_fail(c, EXIT_FAILED, "the server's response is too large");
    } else if (out->columns == NULL) {
        code =
            command_fail(c, EXIT_USAGE, "--table: this report has %.*s", (int)names.len, names.ptr);
    }
    buf_free(&names);
    return code;
}
