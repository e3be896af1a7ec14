/* The first line that is not blank decides the form, because a pipe cannot be read twice. */
#include "history/proofs/log_file.h"

#include <inttypes.h>

#include "base/text.h"
#include "history/proofs/log_export.h"
#include "os/os.h"
#include "json/read.h"

struct input {
    struct text_file *file;
    const char *name;
    struct slice chunk; /* read, but not yet in `text` */
    struct buf text;
    uint64_t lines; /* that have been read */
};

/* Appends the next line to in->text, with its line feed if it has one. Returns 1, 0 at the end,
 * ERR_BODY_TOO_LARGE without a message if in->text would exceed bytes_max, or another error. */
static int add_line(struct input *in, size_t bytes_max, struct err *e)
{
    size_t start = in->text.len;
    const char *lf = NULL;

    while (lf == NULL) {
        int r = in->chunk.len > 0 ? 1 : text_file_next(in->file, &in->chunk, e);
        if (r < 0 || (r == 0 && in->text.len == start)) {
            return r;
        }
        if (r == 0) {
            break;
        }
        lf = memchr(in->chunk.ptr, '\n', in->chunk.len);
        size_t n = lf != NULL ? (size_t)(lf - in->chunk.ptr) + 1 : in->chunk.len;
        if (in->text.len + n > bytes_max) {
            return ERR_BODY_TOO_LARGE;
        }
        buf_put(&in->text, in->chunk.ptr, n);
        if (in->text.failed) {
            return err_set(e, ERR_NO_MEMORY, "%.120s: out of memory", in->name);
        }
        in->chunk = slice_from(in->chunk, n);
    }
    in->lines++;
    return 1;
}

/* in->text holds the first line. */
static int stream_export(struct input *in, struct log_export *x, struct err *e)
{
    struct err cause = {0};
    int r = 1;

    while (r == 1) {
        struct slice line = slice_trim(buf_slice(&in->text));
        if (line.len > 0 && log_export_take(x, line, &cause) != 0) {
            bool is_cut = x->state != EXPORT_CLOSED && in->text.ptr[in->text.len - 1] != '\n' &&
                          line.ptr[line.len - 1] != '}';
            return err_set(e, cause.code, "%.120s:%" PRIu64 ": %s", in->name, in->lines,
                           is_cut ? "the file ends in the middle of this line" : cause.text);
        }
        buf_clear(&in->text);
        r = add_line(in, EVENT_LINE_BYTES_MAX, e);
    }
    if (r == ERR_BODY_TOO_LARGE) {
        return err_set(e, ERR_CORRUPT, "%.120s:%" PRIu64 ": the line is longer than %u bytes",
                       in->name, in->lines + 1, EVENT_LINE_BYTES_MAX);
    }
    if (r == 0 && log_export_finish(x, &cause) != 0) {
        return err_set(e, cause.code, "%.120s: %s", in->name, cause.text);
    }
    return r;
}

/* Continues after the first line. */
static int load_whole(struct input *in, const struct note_verifier *v, struct log_proof *out,
                      struct err *e)
{
    struct err cause = {0};
    struct slice unused;
    /* The output of a plain replay may be large, and its first line is enough to refuse it. */
    bool is_event = json_member(buf_slice(&in->text), SLICE("event_hash"), &unused);
    int r = is_event ? 0 : 1;

    while (r == 1) {
        r = add_line(in, PROOF_FILE_MAX, e);
    }
    if (r != 0) {
        return r;
    }
    struct slice text = buf_slice(&in->text);
    if (log_export_has_proof(text, EXPORT_FIRST)) {
        return err_set(e, ERR_CORRUPT,
                       "%.120s: an export must have one JSON object on each line; `jq -c .` undoes "
                       "indentation",
                       in->name);
    }
    if (log_proof_open(text, v, out, &cause) != 0) {
        return err_set(e, cause.code, "%.120s: %s", in->name, cause.text);
    }
    return 0;
}

int log_file_read(struct text_file *file, const char *name, const struct note_verifier *v,
                  struct log_period *period, struct log_proof *out, struct err *e)
{
    struct input in = {.file = file, .name = name};
    struct log_export export = {.verifier = v, .result = out, .period = period};
    size_t start = 0;
    int r = 0;

    *out = (struct log_proof){0};
    do {
        start = in.text.len;
        r = add_line(&in, PROOF_FILE_MAX, e);
    } while (r == 1 && slice_trim(slice_from(buf_slice(&in.text), start)).len == 0);
    if (r >= 0) {
        bool is_export = log_export_has_proof(buf_slice(&in.text), EXPORT_FIRST);
        r = is_export ? stream_export(&in, &export, e) : load_whole(&in, v, out, e);
    }
    log_export_free(&export);
    buf_free(&in.text);
    if (r == ERR_BODY_TOO_LARGE) {
        return err_set(e, ERR_CORRUPT, "%.200s is larger than %u bytes", name, PROOF_FILE_MAX);
    }
    return r == ERR_INVALID_ENCODING ? ERR_CORRUPT : r;
}

int log_file_load(const char *path, const struct note_verifier *v, struct log_period *period,
                  struct log_proof *out, struct err *e)
{
    bool is_stdin = strcmp(path, "-") == 0;
    int fd = is_stdin ? 0 : os_open(path, O_RDONLY, 0);
    struct text_file *file = NULL;

    *out = (struct log_proof){0};
    if (fd < 0) {
        return err_os(e, fd, "open", path);
    }
    int r = text_file_open(&file, fd, path, e);
    r = r != 0 ? r : log_file_read(file, path, v, period, out, e);
    text_file_close(file);
    if (!is_stdin) {
        (void)os_close(fd);
    }
    return r;
}
