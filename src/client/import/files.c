/* Each file's text goes through detection, splitting and conversion. */
#include "client/import/files.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/text.h"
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
    struct buf start; /* the text that is held until the format is known */
    bool detected;
    bool cr_lines; /* lines end in a carriage return alone */
    struct import_split split;
    const char *service; /* NULL until a record or the header shows it */
    import_convert_fn *convert;
    struct import_line converted;
    struct import_csv *csv; /* these two are NULL for JSON */
    struct import_table *table;
    uint64_t line, left_out;
    struct progress progress;
    const char *problem; /* why the file is skipped */
};

static void report(struct import_files *run, const struct err *e)
{
    output_error(run->verb, "%s", e->text);
    run->unreadable++;
}

/* ---- one file ---- */

static bool wants_more(const struct file *f)
{
    return f->problem == NULL && f->split.format != IMPORT_MANIFEST && !f->run->stopped;
}

/* Sends or previews `text`, unless `invalid` gives a reason to skip it. */
static bool submit(struct file *f, const struct buf *text, const char *invalid)
{
    struct import_files *run = f->run;
    struct err e;

    if (text->no_memory || f->converted.scratch.no_memory) {
        output_error(run->verb, "out of memory");
        run->stopped = true;
    } else if (text->failed) {
        (void)err_set(&e, ERR_BODY_TOO_LARGE, "the line is longer than %u MiB",
                      IMPORT_RECORD_MIB_MAX);
        invalid = e.text;
    } else if (invalid == NULL && text->len > 0) {
        if (run->preview == NULL) {
            run->stopped = !import_add(run->import, f->name, f->line, buf_slice(text));
        } else if (import_preview_add(run->preview, f->service != NULL ? f->service : "JSON",
                                      buf_slice(text), &e) != 0) {
            invalid = e.text;
        }
    }
    if (invalid != NULL) {
        output_error(run->verb, "%s:%" PRIu64 ": %s", f->name, f->line, invalid);
        run->totals->invalid++;
    }
    buf_clear(&f->converted.text);
    buf_clear(&f->converted.scratch);
    return wants_more(f);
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
            return submit(f, &f->converted.text, f->convert(object, &f->converted));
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
    if (t->warning != NULL) {
        output_error(f->run->verb, "warning: %s:%" PRIu64 ": %s", f->name, f->line, t->warning);
        t->warning = NULL;
    }
    return submit(f, &f->converted.text, invalid);
}

static void start_csv(struct file *f, struct slice start)
{
    f->table = calloc(1, sizeof *f->table);
    f->csv = f->table != NULL ? calloc(1, sizeof *f->csv) : NULL;
    if (f->csv == NULL) {
        f->problem = "skipped: out of memory";
        return;
    }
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
    if (f->split.format == IMPORT_CSV) {
        start_csv(f, start);
    } else if (wants_more(f)) {
        import_split_add(&f->split, start);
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
    if (!f->progress.enabled && run->preview == NULL &&
        os_clock_mono_ns() - run->logged_ns >= LOG_EVERY_NS) {
        run->logged_ns = os_clock_mono_ns();
        output_error(run->verb, "at line %" PRIu64 " of %s: " IMPORT_TOTALS, f->line, f->name,
                     run->totals->imported, run->totals->duplicates, run->totals->invalid);
    }
    return wants_more(f);
}

static int read_text(struct file *f, struct text_file *text, uint64_t size, struct err *e)
{
    struct slice chunk;
    int r;

    progress_start_silent(&f->progress, f->run->verb, size, 0);
    while ((r = text_file_next(text, &chunk, e)) > 0 && add_text(f, chunk)) {
        progress_update(&f->progress, text_file_offset(text));
    }
    progress_end();
    if (r == 0 && f->start.len == 0) {
        output_error(f->run->verb, "warning: %s is empty", f->name);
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
    if (r != 0) {
        report(run, e);
    } else if (f->problem != NULL) {
        output_error(run->verb, "%s is %s", f->name, f->problem);
        run->unreadable++;
    } else if (f->csv != NULL && f->table->convert == NULL) {
        output_error(run->verb, "%s is %s, which cannot be imported; rows left out: %" PRIu64,
                     f->name, f->service, f->left_out);
    }
    run->files++;
    run->manifests += f->split.format == IMPORT_MANIFEST;
    run->left_out += f->left_out;
    if (f->csv != NULL) {
        import_csv_free(f->csv);
        import_table_free(f->table);
    }
    free(f->csv);
    free(f->table);
    import_split_free(&f->split);
    buf_free(&f->converted.text);
    buf_free(&f->converted.scratch);
    buf_free(&f->start);
}

static bool read_member(void *ctx, const struct import_member *m)
{
    struct import_files *run = ctx;
    struct err e = {0};
    struct file f;

    start_file(&f, run, m->name);
    if (m->text != NULL) {
        end_file(&f, read_text(&f, m->text, m->size, &e), &e);
    }
    if (m->error.code != 0) {
        report(run, &m->error);
    } else if (m->text == NULL || f.split.format == IMPORT_MANIFEST) {
        output_error(run->verb, "%s is skipped: it only describes other files", m->name);
    }
    return !run->stopped;
}

static void read_file(struct import_files *run, int fd, const char *name)
{
    struct text_file *text = NULL;
    struct err e = {0};
    struct os_stat st;
    struct file f;
    char magic[4] = {0};
    uint64_t size = os_fstat(fd, &st) == 0 && S_ISREG(st.mode) ? st.size : 0;

    if (size >= sizeof magic) {
        (void)os_pread_full(fd, magic, sizeof magic, 0); /* read_text reports a failure */
    }
    start_file(&f, run, name);
    if (memcmp(magic, "PK\3\4", sizeof magic) == 0 || memcmp(magic, "PK\5\6", sizeof magic) == 0) {
        if (import_zip_read(fd, name, read_member, run, &e) != 0) {
            report(run, &e);
        }
    } else if (memcmp(magic, "PAR1", sizeof magic) == 0) {
        end_file(&f, import_parquet_read(&run->parquet, fd, name, add_text, &f, &e), &e);
    } else {
        int r = text_file_open(&text, fd, name, &e);

        end_file(&f, r != 0 ? r : read_text(&f, text, size, &e), &e);
        text_file_close(text);
    }
}

static void open_and_read(struct import_files *run, const char *path)
{
    int fd = os_open(path, O_RDONLY, 0);
    struct err e = {0};

    if (fd < 0) {
        (void)(strstr(path, "://") != NULL
                   ? err_set(&e, ERR_UNSUPPORTED,
                             "an export cannot be read from a URL; download it, "
                             "for example with aws s3 sync, and import the folder")
                   : err_os(&e, fd, "open", path));
        report(run, &e);
        return;
    }
    read_file(run, fd, path);
    (void)os_close(fd);
}

/* ---- folders ---- */

struct folder {
    const struct folder *parent;
    struct os_stat st;
    struct buf names; /* each with its NUL */
};

static int add_name(void *ctx, const char *name)
{
    struct buf *names = ctx;

    if (name[0] != '.') {
        buf_put(names, name, strlen(name) + 1);
    }
    return names->failed ? -ENOMEM : 0;
}

static int compare_names(const void *a, const void *b)
{
    return slice_cmp(*(const struct slice *)a, *(const struct slice *)b);
}

/* A symbolic link may lead back to a folder that is being read. */
static bool is_being_read(const struct folder *folder, const struct os_stat *st)
{
    while (folder != NULL && (folder->st.device != st->device || folder->st.inode != st->inode)) {
        folder = folder->parent;
    }
    return folder != NULL;
}

/* Names are sorted, because exports name their files by date. The length of a path bounds the
 * recursion. */
static void read_folder(struct import_files *run, const char *path, struct folder *folder)
{
    struct err e = {0};
    int r = os_list(path, add_name, &folder->names);
    struct buf index = {0};

    for (struct slice rest = buf_slice(&folder->names); rest.len > 0;) {
        struct slice name = text_take_until(&rest, '\0');

        buf_put(&index, &name, sizeof name);
    }
    struct slice *names = (void *)index.ptr;
    size_t count = index.len / sizeof *names;
    if (count > 0) {
        qsort(names, count, sizeof *names, compare_names);
    }
    if (r != 0 || index.failed) {
        (void)err_os(&e, r != 0 ? r : -ENOMEM, "list", path);
        report(run, &e);
    }
    for (size_t i = 0; i < count && !run->stopped; i++) {
        struct folder child = {.parent = folder};
        char child_path[OS_PATH_BYTES];

        if (path_join(child_path, path, names[i].ptr, &e) != 0) {
            report(run, &e);
        } else if (os_stat(child_path, &child.st) != 0 || S_ISREG(child.st.mode)) {
            open_and_read(run, child_path);
        } else if (!S_ISDIR(child.st.mode)) {
            (void)err_set(&e, ERR_UNSUPPORTED, "%.200s is not a regular file", child_path);
            report(run, &e);
        } else if (!is_being_read(folder, &child.st)) {
            read_folder(run, child_path, &child);
        }
    }
    buf_free(&index);
    buf_free(&folder->names);
}

void import_files_read(struct import_files *run, const char *path)
{
    struct folder top = {0};
    uint64_t before = run->files + run->unreadable;

    run->logged_ns = run->logged_ns != 0 ? run->logged_ns : os_clock_mono_ns();
    if (strcmp(path, "-") == 0) {
        read_file(run, 0, "standard input");
    } else if (os_stat(path, &top.st) != 0 || !S_ISDIR(top.st.mode)) {
        open_and_read(run, path);
    } else {
        char trimmed[OS_PATH_BYTES];
        size_t len = strlen(path);

        (void)snprintf(trimmed, sizeof trimmed, "%.*s",
                       (int)len - (len > 1 && path[len - 1] == '/'), path);
        read_folder(run, trimmed, &top);
        if (run->files + run->unreadable == before) {
            output_error(run->verb, "the folder %s has no files", path);
            run->unreadable++;
        }
    }
}
