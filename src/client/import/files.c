/* Each file's text goes through detection, splitting and conversion. */
#include "client/import/files.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "client/import/marks.h"
#include "client/import/split.h"
#include "client/import/table.h"
#include "client/import/zip.h"
#include "os/file.h"
#include "os/os.h"
#include "os/text_file.h"
#include "term/output.h"
#include "term/progress.h"
#include "json/tolerant.h"

#define LOG_EVERY_NS UINT64_C(10000000000)

struct file {
    struct import_files *run;
    const char *name;
    int fd;                             /* unless it is a member */
    const struct import_member *member; /* of an archive, or null */
    struct buf start;                   /* the text that is held until the format is known */
    bool was_pipe;                      /* or standard input */
    bool detected;
    bool cr_lines; /* lines end in a carriage return alone */
    struct import_split split;
    const char *service; /* NULL until a record or the header shows it */
    import_convert_fn *convert;
    struct import_line converted;
    struct import_csv *csv; /* these three are NULL for JSON */
    struct import_table *table;
    struct import_marks *marks;
    struct import_repeats copies;
    uint64_t line, left_out;
    struct progress progress;
    const char *problem; /* why the file is skipped */
    char error_response[400];
    bool has_events, has_id_column;
};

int import_reopen(int fd)
{
    char path[64];

    (void)snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    return os_open(path, O_RDONLY, 0);
}

void import_files_report(struct import_files *run, const struct err *e)
{
    if (!run->is_check) {
        output_error(IMPORT_VERB, "%s", e->text);
    }
    run->unreadable++;
}

static bool wants_more(const struct file *f)
{
    return f->problem == NULL && f->split.format != IMPORT_MANIFEST && !f->run->stopped &&
           !(f->run->is_check && !f->run->inspects && f->has_id_column &&
             !import_options_shift(f->run->options));
}

static bool check_memory(struct file *f)
{
    const struct import_line *l = &f->converted;

    if (!f->run->stopped && (f->split.record.no_memory || l->text.no_memory ||
                             l->scratch.no_memory || l->id.no_memory || l->rewritten.no_memory)) {
        output_error(IMPORT_VERB, "out of memory");
        f->run->stopped = true;
    }
    return !f->run->stopped;
}

/* A service that has no ID for an event counts each of its records. Copies are numbered within a
 * file, so that exports which overlap give them the same UUIDs. */
static void number_copy(struct file *f, struct import_event *event)
{
    struct import_sighting first = {0};
    struct err e = {0};

    if (import_repeats_add(&f->copies, &event->uuid, &first, &e) != 0) {
        output_error(IMPORT_VERB, "%s", e.text);
        f->run->stopped = true;
    }
    event->copy = first.repeats;
}

/* Applies the options, and checks, sends or previews the line.
 * Returns NULL, or why it is invalid. */
static const char *add_line(struct file *f, struct slice record, struct err *e)
{
    struct import_files *run = f->run;
    struct import_event event;
    const char *invalid = import_event_read(run->options, record, &f->converted, &event);

    f->has_events |= event.found;
    f->has_id_column |= event.id.len > 0;
    if (event.found && run->is_check && import_options_shift(run->options)) {
        import_clocks_add(&run->clocks, f->name, event.clock, event.time_us != event.written_us);
    }
    if (invalid != NULL || run->stopped || (run->is_check && !run->inspects)) {
        return invalid;
    }
    if (event.found && run->options->before != NULL && event.time_us >= run->options->before_us) {
        run->after_cutoff++;
        return NULL;
    }
    if (f->converted.counts_copies && run->options->id == NULL) {
        number_copy(f, &event);
    }
    invalid = import_event_rewrite(run->options, &f->converted, &event);
    if (invalid != NULL || !check_memory(f)) {
        return invalid;
    }
    if (event.found && run->inspects) {
        import_warnings_add(run->warnings, f->name, f->line, &f->converted, &event);
        import_effects_add(run->effects, f->name, f->line, &event);
    }
    if (run->is_check) {
        return NULL;
    }
    if (run->preview == NULL) {
        run->stopped = !import_add(run->import, f->name, f->line, event.text);
        return NULL;
    }
    const char *format = f->service != NULL ? f->service : "JSON";
    return import_preview_add(run->preview, format, event.text, e) != 0 ? e->text : NULL;
}

/* Adds f->converted, or else the JSON `record`, unless `invalid` gives a reason to skip it. */
static bool submit(struct file *f, const struct buf *record, const char *invalid)
{
    struct import_files *run = f->run;
    struct err e;

    if (!check_memory(f)) {
        return false;
    }
    if (record->failed || f->converted.text.failed) {
        (void)err_set(&e, ERR_BODY_TOO_LARGE, "the line is longer than %u MiB",
                      IMPORT_RECORD_MIB_MAX);
        invalid = e.text;
    } else if (f->converted.deleted) {
        f->left_out++;
    } else if (invalid == NULL && record->len + f->converted.text.len > 0) {
        invalid = add_line(f, buf_slice(record), &e);
    }
    if (invalid != NULL && !run->is_check) {
        import_messages_invalid(&run->totals->messages, f->name, f->line, invalid);
        run->totals->invalid++;
    }
    import_line_clear(&f->converted);
    return wants_more(f);
}

static void check_id_column(struct file *f)
{
    struct import_files *run = f->run;

    if (run->options->id != NULL && f->has_events && !f->has_id_column && !run->stopped) {
        output_error(IMPORT_VERB, "--id: %s has no %s \"%s\"", f->name,
                     f->csv != NULL ? "column" : "field or property", run->options->id);
        run->is_misused = true;
        run->stopped = true;
    }
}

/* A record that is not a JSON object goes to the server's parser, which says what is wrong. */
static bool add_record(void *ctx, uint64_t line, const struct buf *record)
{
    struct file *f = ctx;
    struct slice object;

    f->line = line;
    if ((f->service == NULL || f->convert != NULL) && !record->failed &&
        json_event_check(buf_slice(record), &object, NULL) == 0 &&
        json_type_of(object) == JSON_OBJECT) {
        f->service = f->service != NULL ? f->service : import_format_service(object, &f->convert);
        if (f->convert != NULL) {
            return submit(f, record, f->convert(object, &f->converted));
        }
    }
    return submit(f, record, NULL);
}

static bool add_row(void *ctx, const struct import_row *row)
{
    struct file *f = ctx;
    struct import_table *t = f->table;

    f->line = row->line;
    if (t->format != NULL && t->convert == NULL) {
        f->left_out++;
        return true;
    }
    const char *invalid = import_table_add(t, row, &f->converted);
    f->csv->has_header = t->format != NULL;
    f->service = t->format;
    f->problem = t->problem;
    if (t->convert != NULL && !f->has_events) { /* this row is the header */
        f->marks->header_line = row->line;
        f->has_events = true;
        f->has_id_column = t->id_index != SIZE_MAX;
        check_id_column(f);
    }
    if (t->warning != NULL && f->run->inspects) {
        import_messages_warn(&f->run->totals->messages, f->name, f->line, t->warning);
        t->warning = NULL;
    }
    return submit(f, &(struct buf){0}, invalid);
}

static int read_marks(struct file *f, struct err *e)
{
    struct text_file *text = nullptr;
    struct zip_file *member = nullptr;
    int fd = -1, r;

    if (f->member != nullptr) {
        r = import_zip_reopen(f->member, &text, &member, e);
    } else {
        fd = import_reopen(f->fd);
        r = fd < 0 ? err_os(e, fd, "open", f->name) : text_file_open(&text, fd, f->name, e);
    }
    r = r != 0 ? r : import_marks_read(f->marks, text, e);
    text_file_close(text);
    import_zip_close(member);
    if (fd >= 0) {
        (void)os_close(fd);
    }
    return r;
}

/* Few files have a formatted or ambiguous number, so only those are read once more. */
static const struct import_numbers *find_numbers(void *ctx, const struct import_column *column)
{
    struct file *f = ctx;
    struct err e = {};

    if (!f->marks->is_read && read_marks(f, &e) != 0) {
        output_error(IMPORT_VERB, "%s", e.text);
        f->run->stopped = true;
    }
    f->marks->is_read = true;
    return import_marks_of(f->marks, column->index, column->name, f->run->currencies);
}

static void start_csv(struct file *f, struct slice start)
{
    f->table = calloc(1, sizeof *f->table);
    f->marks = calloc(1, sizeof *f->marks);
    f->csv = f->table != NULL && f->marks != NULL ? calloc(1, sizeof *f->csv) : NULL;
    if (f->csv == NULL) {
        f->problem = "skipped: out of memory";
        return;
    }
    f->table->id_name = f->run->options->id;
    f->table->numbers_of = find_numbers;
    f->table->ctx = f;
    f->csv->emit = add_row;
    f->csv->ctx = f;
    import_csv_add(f->csv, start);
}

static void split_cr_lines(struct import_split *split, struct slice text)
{
    while (text.len > 0) {
        size_t left = text.len;
        struct slice line = text_take_until(&text, '\r');

        import_split_add(split, line);
        import_split_add(split, line.len < left ? SLICE("\n") : SLICE(""));
    }
}

static void detect(struct file *f)
{
    struct slice start = f->start.len > 0 ? buf_slice(&f->start) : SLICE("");

    f->detected = true;
    f->cr_lines = import_format_has_cr_lines(start);
    for (size_t i = 0; f->cr_lines && i < start.len; i++) {
        f->start.ptr[i] = start.ptr[i] == '\r' ? '\n' : start.ptr[i];
    }
    f->problem = f->start.failed ? "skipped: out of memory"
                                 : import_format_detect(f->name, start, &f->split.format);
    struct slice error = text_shorten(import_format_error(start), 300);
    if (error.len > 0) {
        (void)snprintf(f->error_response, sizeof f->error_response,
                       "an error response instead of an export: %.*s", (int)error.len, error.ptr);
        f->problem = f->error_response;
    } else if (f->split.format == IMPORT_CSV) {
        start_csv(f, start);
    } else if (wants_more(f)) {
        import_split_add(&f->split, start);
    }
}

static void log_progress(const struct file *f)
{
    const struct import_totals *t = f->run->totals;

    if (f->run->is_check) {
        output_error(IMPORT_VERB, "checking line %" PRIu64 " of %s", f->line, f->name);
    } else {
        output_error(IMPORT_VERB, "at line %" PRIu64 " of %s: " IMPORT_TOTALS, f->line, f->name,
                     t->imported, t->duplicates, t->invalid);
    }
}

static bool add_text(void *ctx, struct slice text)
{
    struct file *f = ctx;
    struct import_files *run = f->run;

    if (f->csv != NULL) {
        import_csv_add(f->csv, text);
    } else if (f->cr_lines) {
        split_cr_lines(&f->split, text);
    } else if (f->detected) {
        import_split_add(&f->split, text);
    } else {
        buf_put_slice(&f->start, text);
        if (f->start.failed || f->start.len >= IMPORT_FORMAT_START_BYTES) {
            detect(f);
        }
    }
    if (!f->progress.enabled && run->import != NULL &&
        os_clock_mono_ns() - run->logged_ns >= LOG_EVERY_NS) {
        run->logged_ns = os_clock_mono_ns();
        log_progress(f);
    }
    return wants_more(f);
}

static int read_text(struct file *f, struct text_file *text, uint64_t size, struct err *e)
{
    struct slice chunk;
    int r;

    progress_start_silent(&f->progress, f->run->is_check ? "check" : IMPORT_VERB, size, 0);
    while ((r = text_file_next(text, &chunk, e)) > 0 && add_text(f, chunk)) {
        progress_update(&f->progress, text_file_offset(text));
    }
    progress_end();
    if (r == 0 && f->start.len == 0 && f->was_pipe) { /* as when its writer has failed */
        return err_set(e, ERR_REFUSED, "%.200s is empty; check the command that writes it",
                       f->name);
    }
    if (r == 0 && f->start.len == 0 && !f->run->is_check) {
        output_error(IMPORT_VERB, "warning: %s is empty", f->name);
    }
    return r < 0 ? r : 0;
}

static void start_file(struct file *f, struct import_files *run, const char *name)
{
    *f = (struct file){.run = run,
                       .name = name,
                       .split = {.emit = add_record, .ctx = f},
                       .converted.text.limit = IMPORT_RECORD_MIB_MAX << 20};
}

static void report_skipped(struct file *f)
{
    if (f->problem != NULL) {
        output_error(IMPORT_VERB, "%s is %s", f->name, f->problem);
        f->run->unreadable++;
    } else if (f->csv != NULL && f->table->convert == NULL) {
        output_error(IMPORT_VERB, "%s is %s, which cannot be imported; rows left out: %" PRIu64,
                     f->name, f->service, f->left_out);
    } else if (f->left_out > 0) {
        output_error(IMPORT_VERB, "%s has rows that %s marks as deleted; rows left out: %" PRIu64,
                     f->name, f->service, f->left_out);
    }
}

/* `r` and `e` are the result of reading it. */
static void end_file(struct file *f, int r, struct err *e)
{
    struct import_files *run = f->run;

    if (!f->detected) {
        detect(f);
    }
    if (r == 0 && f->csv != NULL) {
        import_csv_end(f->csv);
        import_table_end(f->table);
        f->problem = f->table->problem;
    } else if (r == 0 && wants_more(f) && !import_split_end(&f->split)) {
        r = err_set(e, ERR_INVALID_JSON, "%.200s is truncated: the JSON ends inside a value",
                    f->name);
    }
    check_id_column(f);
    if (r != 0) {
        import_files_report(run, e);
    } else if (!run->is_check) {
        report_skipped(f);
    }
    import_warnings_end_file(run->warnings);
    run->files++;
    run->manifests += f->split.format == IMPORT_MANIFEST;
    run->left_out += f->left_out;
    if (f->csv != NULL) {
        import_csv_free(f->csv);
        import_table_free(f->table);
    }
    free(f->csv);
    free(f->table);
    free(f->marks);
    import_repeats_close(&f->copies);
    import_split_free(&f->split);
    import_line_free(&f->converted);
    buf_free(&f->start);
}

static bool read_member(void *ctx, const struct import_member *m)
{
    struct import_files *run = ctx;
    struct err e = {0};
    struct file f;

    start_file(&f, run, m->name);
    f.member = m;
    if (m->text != NULL) {
        end_file(&f, read_text(&f, m->text, m->size, &e), &e);
    }
    if (m->error.code != 0) {
        import_files_report(run, &m->error);
    } else if (!run->is_check && (m->text == NULL || f.split.format == IMPORT_MANIFEST)) {
        output_error(IMPORT_VERB, "%s is skipped: it only describes other files", m->name);
    }
    return !run->stopped;
}

void import_files_read(struct import_files *run, int fd, const char *name, bool was_pipe)
{
    struct text_file *text = NULL;
    struct err e = {0};
    struct os_stat st = {0};
    struct file f;
    char magic[4] = {0};
    uint64_t size = os_fstat(fd, &st) == 0 ? st.size : 0;

    if (size >= sizeof magic) {
        (void)os_pread_full(fd, magic, sizeof magic, 0); /* read_text reports a failure */
    }
    start_file(&f, run, name);
    f.fd = fd;
    f.was_pipe = was_pipe;
    if (memcmp(magic, "PK\3\4", sizeof magic) == 0 || memcmp(magic, "PK\5\6", sizeof magic) == 0) {
        if (import_zip_read(fd, name, read_member, run, &e) != 0) {
            import_files_report(run, &e);
        }
    } else if (memcmp(magic, "PAR1", sizeof magic) == 0) {
        end_file(&f, import_parquet_read(run->parquet, fd, name, add_text, &f, &e), &e);
    } else {
        int r = text_file_check_compressed(fd, name, &e);

        r = r != 0 ? r : text_file_open(&text, fd, name, &e);
        end_file(&f, r != 0 ? r : read_text(&f, text, size, &e), &e);
        text_file_close(text);
    }
}
