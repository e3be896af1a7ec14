/* Any bytes as CSV, or as a record of Mixpanel or Amplitude: each converted line is JSON, also
 * after --id, and CSV gives the same lines wherever its chunks end. */
#include <stdlib.h>

#include "base/ensure.h"
#include "client/import/event.h"
#include "client/import/table.h"
#include "json/tolerant.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct reader {
    struct import_csv csv;
    struct import_table table;
    struct buf lines;
};

static void check_json(struct slice text)
{
    struct slice json;
    int r = json_event_check(text, &json, NULL);

    ensure(r == 0 || r == ERR_JSON_DEPTH);
    ensure(memchr(text.ptr, '\n', text.len) == NULL);
}

static void check_options(struct slice record, struct import_line *line)
{
    const struct import_options options = {.project = "p", .id = "distinct_id"};
    struct import_event event;

    if (import_event_read(&options, record, line, &event) == NULL &&
        import_event_rewrite(&options, line, &event) == NULL && line->rewritten.len > 0) {
        check_json(event.text);
    }
}

static void check_and_free(struct slice record, struct import_line *line, const char *invalid)
{
    if (invalid == NULL && line->text.len > 0) {
        check_json(buf_slice(&line->text));
    }
    if (invalid == NULL && line->text.len + record.len > 0) {
        check_options(record, line);
    }
    import_line_free(line);
}

static bool add_row(void *ctx, const struct import_row *row)
{
    struct reader *r = ctx;
    struct import_line line = {0};
    const char *invalid = import_table_add(&r->table, row, &line);

    r->csv.has_header = r->table.format != NULL;
    buf_put_u64(&r->lines, row->line);
    buf_put_slice(&r->lines, invalid != NULL ? slice_cstr(invalid) : buf_slice(&line.text));
    check_and_free(SLICE(""), &line, invalid);
    return r->table.problem == NULL;
}

static const struct import_numbers *numbers_of(void *, const struct import_column *column)
{
    static const struct import_numbers kinds[] = {{.are_amounts = true, .mark = '.'},
                                                  {.are_amounts = true, .mark = ','},
                                                  {.are_amounts = true},
                                                  {}};

    return &kinds[column->index % IMPORT_COUNT(kinds)];
}

static struct buf read_csv(struct slice text, size_t step)
{
    struct reader *r = calloc(1, sizeof *r);

    ensure(r != NULL);
    r->table.id_name = "distinct_id";
    r->table.numbers_of = numbers_of;
    r->csv.emit = add_row;
    r->csv.ctx = r;
    for (size_t at = 0; at < text.len; at += step) {
        import_csv_add(&r->csv, slice_of(text.ptr + at, step));
    }
    import_csv_end(&r->csv);
    import_csv_free(&r->csv);
    import_table_free(&r->table);
    struct buf lines = r->lines;
    free(r);
    return lines;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice text = size > 0 ? slice_of(data, size) : SLICE(""), record;
    struct import_line line = {0};

    if (json_event_check(text, &record, NULL) == 0 && json_type_of(record) == JSON_OBJECT &&
        memchr(record.ptr, '\n', record.len) == NULL) {
        check_and_free(record, &line, import_mixpanel(record, &line));
        check_and_free(record, &line, import_amplitude(record, &line));
    }
    if (memchr(text.ptr, '\n', text.len) == NULL) {
        check_and_free(text, &line, NULL);
    }
    struct buf at_once = read_csv(text, size), bytewise = read_csv(text, 1);
    ensure(slice_eq(buf_slice(&at_once), buf_slice(&bytewise)));
    buf_free(&at_once);
    buf_free(&bytewise);
    return 0;
}
