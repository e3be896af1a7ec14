/* The checks that all CSV formats share. A row that could be read in two ways is invalid. */
#include "client/import/table.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/text.h"
#include "client/import/cell.h"

#define TITLE_LINES_MAX    100
#define SPREADSHEET_DIGITS 15

bool import_table_is(struct slice name, const char *wanted)
{
    size_t i = 0;

    while (i < name.len && wanted[i] != '\0' &&
           (name.ptr[i] == ' ' ? '_' : ascii_lower(name.ptr[i])) ==
               (wanted[i] == ' ' ? '_' : ascii_lower(wanted[i]))) {
        i++;
    }
    return i == name.len && wanted[i] == '\0';
}

const struct import_column *import_table_find(const struct import_table *t, const char *name)
{
    for (size_t i = 0; i < t->count; i++) {
        if (import_table_is(t->column[i].name, name)) {
            return &t->column[i];
        }
    }
    return NULL;
}

static bool names_an_id(struct slice name)
{
    struct slice end = slice_from(name, name.len > 3 ? name.len - 3 : 0);

    return import_table_is(end, "id") || import_table_is(end, "_id") ||
           import_table_is(end, ".id") || slice_eq(slice_from(end, 1), SLICE("Id"));
}

static void find_id_column(struct import_table *t)
{
    const struct import_column *c = t->id_name != NULL ? import_table_find(t, t->id_name) : NULL;

    t->id_index = c != NULL ? c->index : SIZE_MAX;
    if (c != NULL) {
        t->column[c->index].is_id = true;
    }
}

static bool has(const struct import_table *t, const char *name)
{
    return import_table_find(t, name) != NULL;
}

/* With renamed columns these files could be read, but without their views, devices and IDs. */
static void check_other_services(struct import_table *t)
{
    bool mixpanel = has(t, "$insert_id") || has(t, "mp_lib") || has(t, "mp_country_code") ||
                    (has(t, "$device_id") && has(t, "$user_id"));

    if (t->format == NULL && has(t, "event_type") && has(t, "amplitude_id")) {
        t->problem = "Amplitude's CSV; import the ZIP archive of its Export API instead";
    } else if (t->format == NULL && mixpanel && has(t, "time")) {
        t->problem = "Mixpanel's CSV; do not rename its columns, but import the JSON Lines of "
                     "Mixpanel's raw export (the Raw Event Export API)";
    } else if (t->format != NULL && mixpanel && !t->is_posthog) {
        t->warning = "this looks like Mixpanel's CSV, whose page views and devices are not "
                     "recognised; import the JSON Lines of Mixpanel's raw export instead";
    }
}

static void try_header(struct import_table *t, const struct import_row *row)
{
    buf_clear(&t->names);
    t->count = 0;
    for (size_t i = 0; i < row->count; i++) {
        buf_put_slice(&t->names, row->cell[i]);
        buf_put_char(&t->names, '\0');
        t->count = row->cell[i].len > 0 ? i + 1 : t->count;
    }
    if (t->names.failed) {
        t->problem = "skipped: out of memory";
        return;
    }
    for (size_t i = 0, at = 0; i < t->count; at += row->cell[i++].len + 1) {
        struct slice name = slice_of(t->names.ptr + at, row->cell[i].len);

        t->column[i] = (struct import_column){.name = name, .index = i, .is_id = names_an_id(name)};
    }
    find_id_column(t);
    import_columns_start(t);
    if (t->format == NULL) {
        import_umami_start(t);
    }
    check_other_services(t);
    if (t->format != NULL && row->invalid != NULL) {
        (void)snprintf(t->message, sizeof t->message, "unreadable at line %" PRIu64 ": %s",
                       row->line, row->invalid);
        t->problem = t->message;
    } else if (t->format == NULL && t->count > 1 && import_table_find(t, "visitors") != NULL) {
        t->problem = "a table of totals, such as Plausible's export; daily totals hold no events "
                     "or visitor IDs, so they cannot be imported";
    } else if (row->line > TITLE_LINES_MAX) {
        import_table_end(t);
    }
}

/* Spreadsheets keep 15 digits of a number, and write it as 1.23457E+17 or pad it with zeros. A
 * real ID can end in zeros too, so those get only a warning. */
static bool is_rounded(struct import_table *t, struct slice id)
{
    size_t digits = import_cell_span(id, "0123456789.,");
    struct slice rest = slice_from(id, digits), tail = slice_from(id, SPREADSHEET_DIGITS);
    uint64_t exponent;

    if (rest.len == 0 && tail.len > 1 && import_cell_span(tail, "0") == tail.len &&
        !t->warned_of_zeros) {
        t->warned_of_zeros = true;
        t->warning = "an ID has only zeros after 15 digits; a spreadsheet may have rounded it";
    }
    return digits > 0 && (slice_starts(rest, SLICE("E+")) || slice_starts(rest, SLICE("e+"))) &&
           text_number(slice_from(rest, 2), 3, &exponent);
}

static const char *describe(struct import_table *t, const struct import_column *column,
                            struct slice cell, const char *cause)
{
    (void)snprintf(t->message, sizeof t->message, "%.60s is \"%.*s\": %s", column->name.ptr,
                   (int)text_shorten(cell, 60).len, cell.ptr, cause);
    return t->message;
}

const char *import_table_add(struct import_table *t, const struct import_row *row,
                             struct import_line *out)
{
    size_t count = row->count, same = 0;
    bool local = false;

    if (t->format == NULL) {
        try_header(t, row);
        return NULL;
    }
    if (row->invalid != NULL) {
        return row->invalid;
    }
    while (count > t->count && row->cell[count - 1].len == 0) {
        count--;
    }
    if (count != t->count) {
        (void)snprintf(t->message, sizeof t->message,
                       "the header has %zu cells, but this row has %zu", t->count, count);
        return t->message;
    }
    while (same < count && slice_eq_fold(t->column[same].name, row->cell[t->column[same].index])) {
        same++;
    }
    if (same == count || t->convert == NULL) {
        return NULL;
    }
    for (const struct import_column *c = t->column; c < t->column + count; c++) {
        struct slice cell = row->cell[c->index];

        if (c->index == t->time_index && !import_time(cell, &t->time_us, &local)) {
            return describe(t, c, cell, IMPORT_BAD_TIME);
        }
        if (c->is_id && is_rounded(t, cell)) {
            return describe(t, c, cell, "a spreadsheet has rounded this ID; use the original file");
        }
        /* pandas and R write row numbers in a first column without a name. */
        if (c->name.len == 0 && c->index > 0 && cell.len > 0) {
            return "the row has a value in a column without a name";
        }
    }
    out->clock = local ? IMPORT_CLOCK_UNKNOWN : IMPORT_CLOCK_FIXED;
    if (t->id_index < count) {
        json_put_string(&out->id, row->cell[t->id_index]);
    }
    return t->convert(t, row, out);
}

void import_table_end(struct import_table *t)
{
    if (t->format == NULL && t->problem == NULL) {
        (void)snprintf(t->message, sizeof t->message,
                       "%s%s; CSV needs a header with event, distinct_id and timestamp",
                       t->missing != NULL ? "CSV without the column "
                                          : "not JSON or a known export",
                       t->missing != NULL ? t->missing : "");
        t->problem = t->message;
    }
}

void import_table_free(struct import_table *t)
{
    buf_free(&t->names);
    buf_free(&t->paths);
    buf_free(&t->escaped);
}
