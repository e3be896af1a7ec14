/* libcsv gets one line at a time, which gives rows their line numbers and lets reading continue
 * after an error. It is strict, because otherwise an unclosed quote would swallow other rows. */
#include "client/import/csv.h"

#include <inttypes.h>
#include <stdio.h>

#include "client/import/split.h"
#include "json/write.h"

#define ROW_BYTES_MAX (IMPORT_RECORD_MIB_MAX << 20)

/* What database clients and spreadsheets write for a missing value. NA is a country. */
static bool is_null(struct slice cell)
{
    static const char words[][8] = {"\\N",  "NULL",  "null",    "[NULL]", "<null>",  "(null)",
                                    "#N/A", "#REF!", "#VALUE!", "#NAME?", "#DIV/0!", "#NUM!"};
    bool found = false;

    for (size_t i = 0; cell.len > 0 && cell.len < 8 && i < sizeof words / sizeof *words; i++) {
        found |= cell.ptr[0] == words[i][0] && slice_eq(cell, slice_cstr(words[i]));
    }
    return found;
}

static void end_cell(void *text, size_t len, void *ctx)
{
    struct import_csv *c = ctx;
    struct slice cell = slice_trim(slice_of(text, len));

    cell.len = is_null(cell) ? 0 : cell.len;
    if (c->row.count == IMPORT_COLUMNS_MAX) {
        c->row.invalid = "the row has more than 16384 cells";
    } else {
        buf_put_slice(&c->cells, cell);
        c->row.cell[c->row.count++].len = cell.len;
    }
}

static void end_row(int terminator, void *ctx)
{
    struct import_csv *c = ctx;
    struct import_row *row = &c->row;

    (void)terminator;
    if (c->cells.failed) {
        row->invalid = "out of memory";
        row->count = 0;
    }
    for (size_t i = 0, at = 0; i < row->count; at += row->cell[i++].len) {
        row->cell[i].ptr = row->cell[i].len > 0 ? c->cells.ptr + at : "";
    }
    if (c->cells.len > 0 || row->invalid != NULL) {
        c->stopped = !c->emit(c->ctx, row);
    }
    buf_clear(&c->cells);
    row->count = c->row_bytes = 0;
    row->invalid = NULL;
    c->in_row = false;
}

static void abandon_row(struct import_csv *c, const char *cause)
{
    char reason[200];

    (void)snprintf(reason, sizeof reason, "%s; skipped to the end of line %" PRIu64, cause,
                   c->lines);
    (void)csv_fini(&c->parser, NULL, NULL, NULL);
    c->row.invalid = reason;
    end_row(0, c);
}

/* The most frequent one outside quotes. */
static char find_delimiter(struct slice line)
{
    size_t counts[256] = {0};
    bool quoted = false;
    char best = ',';

    for (size_t i = 0; i < line.len; i++) {
        quoted ^= line.ptr[i] == '"';
        counts[(unsigned char)line.ptr[i]] += !quoted;
    }
    for (const char *other = ";\t|"; *other != '\0'; other++) {
        if (counts[(unsigned char)*other] > counts[(unsigned char)best]) {
            best = *other;
        }
    }
    return best;
}

static bool parse(struct import_csv *c, struct slice text)
{
    for (;;) {
        (void)csv_set_opts(&c->parser, CSV_STRICT | CSV_REPALL_NL);
        text = slice_from(text, csv_parse(&c->parser, text.ptr, text.len, end_cell, end_row, c));
        if (text.len == 0 || c->parser.quoted) {
            return text.len == 0;
        }
        /* A quote inside an unquoted cell, as in 5" disk, is text. */
        (void)csv_set_opts(&c->parser, CSV_REPALL_NL);
        if (csv_parse(&c->parser, text.ptr, 1, end_cell, end_row, c) != 1) {
            return false;
        }
        text = slice_from(text, 1);
    }
}

static void end_line(struct import_csv *c)
{
    buf_put_char(&c->line, '\n');
    struct slice line = buf_slice(&c->line);
    c->lines++;
    if (!c->in_row) {
        c->in_row = true;
        c->row.line = c->lines;
        /* Files that were concatenated each bring their byte order mark. */
        line = slice_from(line, slice_starts(line, SLICE("\xef\xbb\xbf")) ? 3 : 0);
        if (!c->has_header) {
            c->row.delimiter = find_delimiter(line);
            csv_set_delim(&c->parser, (unsigned char)c->row.delimiter);
        }
    }
    c->row_bytes += line.len;
    if (!utf8_valid(line, NULL)) {
        c->row.invalid = "the text is not UTF-8, and its encoding is ambiguous; save it as UTF-8";
    }
    if (c->line.failed || c->row_bytes > ROW_BYTES_MAX) {
        abandon_row(c, c->line.no_memory ? "out of memory" : "the row is longer than 16 MiB");
    } else if (!parse(c, line)) {
        abandon_row(c, csv_error(&c->parser) == CSV_ENOMEM
                           ? "out of memory"
                           : "a quote is not closed, or not doubled inside a quoted cell");
    }
    buf_clear(&c->line);
}

void import_csv_add(struct import_csv *c, struct slice chunk)
{
    if (!c->started) {
        c->started = true;
        c->line.limit = ROW_BYTES_MAX;
        (void)csv_init(&c->parser, 0);
        csv_set_blk_size(&c->parser, 1u << 16);
    }
    while (chunk.len > 0 && !c->stopped) {
        size_t len = 0;

        while (len < chunk.len && chunk.ptr[len] != '\n' && chunk.ptr[len] != '\r') {
            len++;
        }
        buf_put(&c->line, chunk.ptr, len);
        if (len < chunk.len) {
            end_line(c);
        }
        chunk = slice_from(chunk, len + 1);
    }
}

void import_csv_end(struct import_csv *c)
{
    if (!c->stopped && (c->line.len > 0 || c->line.failed)) {
        end_line(c);
    }
    if (!c->stopped && c->in_row) {
        abandon_row(c, "the file ends inside a quoted cell");
    }
}

void import_csv_free(struct import_csv *c)
{
    csv_free(&c->parser);
    buf_free(&c->line);
    buf_free(&c->cells);
}
