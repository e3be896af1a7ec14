/* If the server has forgotten an upload (expired, or lost with its disk), another is made. One
 * whose bytes were refused (422) is forgotten, because they would be refused again. */
#include "client/put/send.h"

#include <stdarg.h>
#include <stdio.h>

#include "client/put/report.h"
#include "os/os.h"
#include "term/output.h"
#include "json/write.h"

constexpr unsigned MADE_MAX = 2; /* uploads for one file in one attempt */

[[gnu::format(printf, 3, 4)]] static void note(const struct put_job *j, struct put_attempt *a,
                                               const char *format, ...)
{
    char text[1024];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    if (a->quiet) {
        buf_put(&a->notes, text, strlen(text) + 1);
    } else {
        output_error(j->options->server.verb, "%s", text);
    }
}

/* Takes the saved upload into the session, if it has this content and is on this server. */
static bool find_upload(const struct put_job *j, struct put_attempt *a)
{
    struct tus_session *s = &a->upload.session;
    struct put_row row;
    struct err e = {};

    if (!(a->file->has_upload || j->may_repeat_files) || a->file->is_unrecorded ||
        put_state_read(j->state, a->file, &row, &e) != 0 || row.upload_url[0] == '\0' ||
        row.size_bytes != s->size_bytes || strcmp(row.checksum, s->checksum) != 0) {
        return false;
    }
    memcpy(s->upload_url, row.upload_url, sizeof s->upload_url);
    memcpy(s->object_id, row.object_id, sizeof s->object_id);
    return tus_session_place(s, a->upload.client, j->is_resume, &e) == 0;
}

static enum tus_end make_upload(const struct put_job *j, struct put_attempt *a)
{
    const struct tus_session *s = &a->upload.session;
    struct put_row row = {.state = ROW_UPLOADING, .size_bytes = s->size_bytes};
    struct err e = {};

    if (!utf8_valid(slice_cstr(s->filename), nullptr)) {
        note(j, a, "%.200s: the name is not UTF-8; each invalid byte becomes _", a->file->shown);
    }
    enum tus_end end = tus_create(&a->upload);
    if (end != TUS_ACCEPTED) {
        return end;
    }
    memcpy(row.upload_url, s->upload_url, sizeof row.upload_url);
    memcpy(row.object_id, s->object_id, sizeof row.object_id);
    memcpy(row.checksum, s->checksum, sizeof row.checksum);
    memcpy(row.stamp, a->content.stamp, sizeof row.stamp);
    a->file->has_upload =
        put_state_sync(j->state, put_state_save(j->state, a->file, &row), &e) == 0;
    if (!a->file->has_upload) {
        note(j, a, "%s; if interrupted, this upload will restart from the beginning", e.text);
    }
    return end;
}

static enum tus_end send_content(const struct put_job *j, struct put_attempt *a)
{
    struct tus_upload *u = &a->upload;
    enum tus_end end = TUS_GONE;
    bool known = find_upload(j, a);

    for (unsigned made = 0; end == TUS_GONE && (known || made < MADE_MAX); known = false) {
        if (!known) {
            made++;
            end = make_upload(j, a);
            if (end != TUS_ACCEPTED) {
                break;
            }
        }
        end = tus_send(u);
        if (u->deleted && known && j->again) {
            u->deleted = false;
            end = TUS_GONE;
        }
        if (end == TUS_GONE && made < MADE_MAX) {
            note(j, a, "%.200s: the server no longer has the upload (%s); starting over",
                 a->file->shown, u->err.text);
        }
    }
    a->file->is_fresh = a->file->is_fresh || u->patched;
    return end;
}

void put_attempt(const struct put_job *j, struct client *c, struct put_file *file, bool quiet,
                 struct put_attempt *out)
{
    struct tus_session *s = &out->upload.session;
    char path[TUS_PATH_MAX];
    struct os_stat st;

    *out = (struct put_attempt){.file = file,
                                .content = {.fd = -1},
                                .upload = {.client = c, .content = &out->content},
                                .end = TUS_FAILED,
                                .code = PUT_CODE_FILE,
                                .quiet = quiet};
    if (put_path_in(file->folder->path, file->name, path) && os_stat(path, &st) == 0 &&
        tus_check_size(c, file->shown, st.size, &out->upload.err) != 0) {
        out->code = PUT_CODE_FAILED;
        return;
    }
    if (put_file_open(file, &out->content, &out->upload.err) != 0) {
        return;
    }
    memcpy(s->project, j->target.project, sizeof s->project);
    memcpy(s->metadata, j->target.metadata, sizeof s->metadata);
    (void)snprintf(s->filename, sizeof s->filename, "%s", file->name);
    memcpy(s->checksum, out->content.checksum, sizeof s->checksum);
    s->size_bytes = out->content.size;
    out->end = send_content(j, out);
    out->reached_server = true;
}

void put_attempt_free(struct put_attempt *a)
{
    tus_content_close(&a->content);
    buf_free(&a->upload.receipt);
    buf_free(&a->notes);
}

static bool is_untouched(const struct put_attempt *a)
{
    const struct tus_content *c = &a->content;
    char path[TUS_PATH_MAX];
    struct os_stat st;

    return put_path_in(a->file->folder->path, a->file->name, path) && os_stat(path, &st) == 0 &&
           st.size == c->size && st.mtime_ms == c->mtime_ms && st.inode == c->inode;
}

static void conclude(struct put_job *j, struct put_attempt *a)
{
    struct put_file *file = a->file;
    const struct tus_upload *u = &a->upload;

    j->resumable = j->resumable || !u->rejected;
    j->denied = j->denied || u->denied;
    put_file_remember(&j->files, file, &a->content);
    file->object_id = put_files_keep(&j->files, slice_cstr(u->session.object_id));
    file->was_sent = file->is_unfinished = true;
    if (a->end != TUS_ACCEPTED) {
        put_report_upload(j, file, u, a->end);
    } else if (!j->verified) {
        put_report_receipt(j, file, buf_slice(&u->receipt), is_untouched(a));
    } else {
        file->text = put_files_keep(&j->files, buf_slice(&u->receipt));
        file->verdict = file->is_fresh ? PUT_PENDING : PUT_UNCHANGED;
        file->judged_ns = os_clock_mono_ns();
        file->stamp = nullptr; /* so that it is read again */
        put_state_mark(j->state, file, ROW_UNVERIFIED);
    }
}

void put_attempt_finish(struct put_job *j, struct put_attempt *a)
{
    for (size_t at = 0; at < a->notes.len; at += strlen(a->notes.ptr + at) + 1) {
        output_error(j->options->server.verb, "%s", a->notes.ptr + at);
    }
    if (a->reached_server) {
        conclude(j, a);
    } else {
        put_report_failure(j, a->file, a->code, a->upload.err.text);
    }
    put_attempt_free(a);
}

void put_send(struct put_job *j, struct put_file *file)
{
    struct put_attempt a;

    put_attempt(j, j->client, file, false, &a);
    put_attempt_finish(j, &a);
}
