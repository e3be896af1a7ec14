/* The life of one file on its way: hash, find or make the upload, remember it, send, print, forget.
 *
 * The session is written before the first byte of content goes out and removed after the receipt
 * has left this process, so that at every moment in between a kill leaves what `put` of the same
 * file, or `resume`, goes on from. `put` wants the file to be accepted: if the server has forgotten
 * the upload (expired, or lost with its disk), it makes another, twice at most. `resume` wants that
 * one upload, and says so when it is gone. An upload whose bytes were refused (422) is forgotten:
 * they would be refused again. */
#include "client/tus_job.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/ensure.h"
#include "client/client_internal.h"
#include "client/put_list.h"
#include "client/tus_client_internal.h"
#include "config/config.h"
#include "os/os.h"
#include "term/interrupt.h"
#include "term/output.h"
#include "json/read.h"
#include "json/write.h"

#define MADE_MAX 2 /* uploads made for one file in one run */

void tus_job_init(struct tus_job *j, const char *verb)
{
    *j = (struct tus_job){.target = {
                              .verb = verb,
                              .timeout_s = CLIENT_TIMEOUT_S,
                              .retry_s = TUS_JOB_RETRY_S,
                          }};
    buf_init(&j->dir, 0);
    buf_init(&j->deferred_files, PUT_LIST_BYTES_MAX);
}

void tus_job_free(struct tus_job *j)
{
    buf_free(&j->dir);
    buf_free(&j->deferred_files);
}

bool tus_job_absolute(const char *name, char out[TUS_PATH_MAX])
{
    const char *slash = strrchr(name, '/');
    const char *last = slash != NULL ? slash + 1 : name;
    char folder[TUS_PATH_MAX];

    if (strcmp(last, ".") == 0 || strcmp(last, "..") == 0) {
        last += strlen(last);
    }
    (void)snprintf(folder, sizeof folder, "%.*s", (int)(last - name), name);
    char *real = realpath(last > name ? folder : ".", NULL);
    if (real == NULL) { /* the folder is gone, so nothing in it is sent */
        last = name;
        real = name[0] == '/' ? NULL : realpath(".", NULL);
    }
    bool joins = real != NULL && last[0] != '\0' && strcmp(real, "/") != 0;
    bool ok = (real != NULL || name[0] == '/') &&
              snprintf(out, TUS_PATH_MAX, "%s%s%s", real != NULL ? real : "", joins ? "/" : "",
                       last) < TUS_PATH_MAX;
    free(real);
    return ok;
}

/* ---- the end ---- */

static bool print_receipt(const struct tus_job *j, const char *name, struct slice receipt)
{
    struct buf line;
    buf_init(&line, 0);
    if (j->json) {
        buf_put_cstr(&line, "{\"file\":");
        json_put_string(&line, slice_cstr(name));
        buf_put_cstr(&line, ",\"receipt\":");
        buf_put_slice(&line, receipt);
        buf_put_char(&line, '}');
    } else {
        buf_put_slice(&line, receipt);
    }
    buf_put_char(&line, '\n');
    bool ok = !line.failed;
    if (ok) {
        output_put(buf_slice(&line));
    }
    buf_free(&line);
    return ok && output_flush();
}

/* With --json standard output has a line for every file, also for one that has no receipt. */
static void tell_failure(const struct tus_job *j, const char *file, const char *code,
                         const char *message, const struct tus_upload *u,
                         const struct tus_kept *kept)
{
    struct buf line;
    if (!j->json) {
        return;
    }
    buf_init(&line, 0);
    buf_put_cstr(&line, "{\"file\":");
    json_put_string(&line, slice_cstr(file));
    buf_put_cstr(&line, ",\"error\":{\"code\":");
    json_put_string(&line, slice_cstr(code));
    buf_put_cstr(&line, ",\"message\":");
    json_put_string(&line, slice_cstr(message));
    if (kept != NULL && kept->fd >= 0) {
        buf_put_cstr(&line, ",\"session\":");
        json_put_string(&line, slice_cstr(kept->path));
    }
    if (kept != NULL && kept->fd >= 0 && u->expires[0] != '\0') {
        buf_put_cstr(&line, ",\"expires\":");
        json_put_string(&line, slice_cstr(u->expires));
    }
    buf_put_cstr(&line, "}}\n");
    if (!line.failed) {
        output_put(buf_slice(&line));
    }
    buf_free(&line);
    (void)output_flush(); /* a failure is told at the end, and this file has failed anyway */
}

void tus_job_skip(const struct tus_job *j, const char *file)
{
    if (interrupt_came()) {
        tell_failure(j, file, TUS_CODE_STOPPED, "not attempted: stopped by a signal", NULL, NULL);
    } else {
        tell_failure(j, file, TUS_CODE_FAILED, "not attempted after an earlier failure", NULL,
                     NULL);
    }
}

void tus_job_refuse(const struct tus_job *j, const char *operand, const char *why)
{
    tell_failure(j, operand, TUS_CODE_SESSION, why, NULL, NULL);
}

static void print_way_on(const struct tus_job *j, const struct tus_upload *u,
                         const struct tus_kept *kept)
{
    if (kept->fd < 0) {
        return;
    }
    if (u->deleted) {
        output_error(j->target.verb,
                     "to upload it again, first remove %.1500s; to finish without it, also remove "
                     "the local file and repeat the put command",
                     kept->path);
        return;
    }
    output_error(j->target.verb, "continue with: tallyman resume %.1500s", kept->path);
    if (u->expires[0] != '\0') {
        output_error(j->target.verb, "the server keeps the partial upload until %s", u->expires);
    }
}

static void print_hint(const struct tus_job *j, const struct tus_upload *u)
{
    const char *option = u->client->socket_path != NULL ? " --data " : " --url ";
    const char *place = j->target.url != NULL    ? j->target.url
                        : j->target.data != NULL ? j->target.data
                                                 : u->session.server;
    if (j->project != NULL && j->target.url == NULL && j->target.data == NULL) {
        option = ""; /* put to the data directory that is the default for the next verb too */
        place = "";
    }
    output_error(j->target.verb,
                 "%.200s: accepted; track its delivery with: tallyman artifact %.255s%s%.900s",
                 u->content->name, u->session.object_id, option, place);
}

static const char *const codes[] = {[TUS_ACCEPTED] = "",
                                    [TUS_FAILED] = TUS_CODE_FAILED,
                                    [TUS_GONE] = "gone",
                                    [TUS_REFUSED] = "refused",
                                    [TUS_STOPPED] = TUS_CODE_STOPPED};

/* After --verified the user deletes the file, so its times are not trusted then. */
static bool has_changed(const struct tus_upload *u)
{
    const struct tus_content *c = u->content;
    struct os_stat st;
    bool untouched = os_stat(u->session.file, &st) == 0 && st.size == c->size &&
                     st.mtime_ms == c->mtime_ms && st.inode == c->inode;

    return (u->session.verified || !untouched) && tus_content_differs(u->session.file, c->checksum);
}

void tus_job_report_change(const struct tus_job *j, const char *name)
{
    static const char why[] = "the file changed after it was read, so the server has only its "
                              "earlier content; put it again";

    output_error(j->target.verb, "%.200s: %s", name, why);
    tell_failure(j, name, TUS_CODE_FILE, why, NULL, NULL);
}

static bool conclude(const struct tus_job *j, struct tus_upload *u, struct tus_kept *kept,
                     enum tus_end end)
{
    const char *verb = j->target.verb;
    const char *name = u->content->name;
    bool done = false;
    if (end == TUS_ACCEPTED) {
        u->expires[0] = '\0';
    }
    if (end == TUS_ACCEPTED && u->session.verified) {
        end = tus_await_verified(u);
    }
    if (end == TUS_ACCEPTED && has_changed(u)) {
        if (!interrupt_came()) {
            tus_job_report_change(j, name);
            tus_session_remove(kept);
            return false;
        }
        end = TUS_STOPPED;
        (void)err_set(&u->err, ERR_REFUSED, "stopped before the file was read again");
    }
    if (end != TUS_ACCEPTED) {
        bool over = end == TUS_REFUSED || end == TUS_GONE;
        tell_failure(j, name, codes[end], u->err.text, u, over ? NULL : kept);
    }
    switch (end) {
    case TUS_ACCEPTED:
        done = print_receipt(j, name, buf_slice(&u->receipt));
        if (done && !j->json && !u->session.verified) {
            print_hint(j, u);
        }
        if (done && j->dir.len > 0) {
            put_mark_done(j->dir.ptr, &u->session, kept);
            put_input_remove_spool(j->dir.ptr, u->session.file);
        }
        break;
    case TUS_REFUSED:
        output_error(verb, "%.200s: %s; the upload cannot be resumed", name, u->err.text);
        tus_session_remove(kept);
        break;
    case TUS_GONE:
        output_error(verb, "%.200s: the server no longer has this upload (%s); put it again", name,
                     u->err.text);
        tus_session_remove(kept);
        break;
    case TUS_FAILED:
    case TUS_STOPPED:
        output_error(verb, "%.200s: %s", name, u->err.text);
        print_way_on(j, u, kept);
        break;
    }
    tus_session_leave(kept);
    return done;
}

/* ---- put ---- */

bool tus_job_target(const struct tus_job *j, const struct client *c, struct tus_session *s)
{
    const char *data = j->target.data != NULL ? j->target.data : config_default_data();
    *s = (struct tus_session){.verified = j->verified};
    memcpy(s->metadata, j->metadata, sizeof s->metadata);
    bool ok = c->socket_path != NULL
                  ? tus_job_absolute(data, s->server)
                  : snprintf(s->server, sizeof s->server, "%s", c->base) < (int)sizeof s->server;
    return ok && snprintf(s->project, sizeof s->project, "%s", j->project) < (int)sizeof s->project;
}

__attribute__((format(printf, 3, 4))) static void
note(const struct tus_job *j, struct tus_attempt *a, const char *format, ...)
{
    char text[1024];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    if (a->quiet) {
        buf_put(&a->notes, text, strlen(text) + 1);
    } else {
        output_error(j->target.verb, "%s", text);
    }
}

/* Looks for the session that an earlier run has left. ERR_NOT_FOUND: there is none. */
static int find_session(const struct tus_job *j, struct tus_attempt *a, struct err *e)
{
    struct tus_session *s = &a->upload.session;
    struct tus_kept *kept = &a->kept;
    char name[TUS_SESSION_NAME_LEN + 1];
    char path[TUS_PATH_MAX];
    struct tus_session found;
    *kept = (struct tus_kept){.fd = -1};
    if (j->dir.len == 0) {
        return ERR_NOT_FOUND;
    }
    tus_session_name(s, name);
    int n = snprintf(path, sizeof path, "%s/%s", j->dir.ptr, name);
    ensure(n > 0 && n < (int)sizeof path); /* tus_session_dir has left room */
    put_reopen_done(j->dir.ptr, s, path);
    int r = tus_session_read(path, &found, kept, e);
    if (r == 0 && found.size_bytes != s->size_bytes) {
        tus_session_leave(kept);
        r = ERR_CORRUPT;
    }
    if (r == ERR_CORRUPT) {
        note(j, a, "%.300s is damaged and is not used", path);
        return ERR_NOT_FOUND; /* the new one takes its place */
    }
    if (r == 0 && found.verified != s->verified) { /* the latest command decides */
        struct tus_kept old = *kept;
        found.verified = s->verified;
        r = tus_session_write(j->dir.ptr, &found, kept, e);
        tus_session_leave(&old);
    }
    if (r == 0) {
        *s = found;
    }
    return r;
}

static enum tus_end make_upload(const struct tus_job *j, struct tus_attempt *a)
{
    struct tus_upload *u = &a->upload;
    struct err e = {0};
    if (!utf8_valid(slice_cstr(u->session.filename), NULL)) {
        note(j, a, "%.200s: the name is not UTF-8; each invalid byte becomes _", u->content->name);
    }
    enum tus_end end = tus_create(u);
    if (end == TUS_ACCEPTED && j->dir.len > 0 &&
        tus_session_write(j->dir.ptr, &u->session, &a->kept, &e) != 0) {
        note(j, a, "%s; if interrupted, this upload will restart from the beginning", e.text);
    }
    return end;
}

static void send_content(const struct tus_job *j, struct tus_attempt *a)
{
    struct tus_upload *u = &a->upload;
    struct err e = {0};
    int r = find_session(j, a, &e);
    if (r != 0 && r != ERR_NOT_FOUND) {
        u->err = e;
        a->code = TUS_CODE_SESSION;
        return;
    }
    bool known = r == 0;
    enum tus_end end = TUS_GONE;
    bool resuming = j->project == NULL; /* then the server may have moved */
    if (known && tus_session_place(&u->session, u->client, resuming, &u->err) != 0) {
        tus_session_remove(&a->kept);
        known = false;
    }
    for (unsigned made = 0; end == TUS_GONE && (known || made < MADE_MAX); known = false) {
        if (!known) {
            made++;
            end = make_upload(j, a);
            if (end != TUS_ACCEPTED) {
                break;
            }
        }
        end = tus_send(u);
        if (end == TUS_GONE && made < MADE_MAX) {
            note(j, a, "%.200s: the server no longer has the upload (%s); starting over",
                 u->content->name, u->err.text);
            tus_session_remove(&a->kept);
        }
    }
    a->end = end;
    a->reached_server = true;
}

static bool fail_file(const struct tus_job *j, const char *name, const char *code,
                      const struct err *e)
{
    output_error(j->target.verb, "%s", e->text);
    tell_failure(j, name, interrupt_came() ? TUS_CODE_STOPPED : code, e->text, NULL, NULL);
    return false;
}

static void begin_attempt(struct tus_attempt *a, struct client *c, const char *name, bool quiet)
{
    *a = (struct tus_attempt){.content = {.fd = -1, .name = name},
                              .upload = {.client = c, .content = &a->content},
                              .kept = {.fd = -1},
                              .end = TUS_FAILED,
                              .code = TUS_CODE_FILE,
                              .quiet = quiet};
}

/* The attempt has its session's names. Its content's name is the file as the user gave it. */
static void send_file(const struct tus_job *j, struct tus_attempt *a)
{
    struct tus_upload *u = &a->upload;
    const char *name = a->content.name;
    const char *path = strcmp(name, "-") == 0 ? u->session.file : name;
    struct os_stat st;
    if (os_stat(path, &st) == 0 && tus_check_size(u->client, name, st.size, &u->err) != 0) {
        a->code = codes[TUS_FAILED];
        return;
    }
    int r = tus_content_open(&a->content, path, &u->err);
    a->content.name = name;
    if (r == 0) {
        u->session.size_bytes = a->content.size;
        memcpy(u->session.checksum, a->content.checksum, sizeof a->content.checksum);
        memcpy(u->session.stamp, a->content.stamp, sizeof a->content.stamp);
        send_content(j, a);
    }
}

void tus_attempt_free(struct tus_attempt *a)
{
    tus_session_leave(&a->kept);
    tus_content_close(&a->content);
    buf_free(&a->upload.receipt);
    buf_free(&a->notes);
}

/* Prints the attempt's result, unless it is deferred. */
static bool report(struct tus_job *j, struct tus_attempt *a)
{
    const char *name = a->content.name;
    for (size_t at = 0; at < a->notes.len; at += strlen(a->notes.ptr + at) + 1) {
        output_error(j->target.verb, "%s", a->notes.ptr + at);
    }
    if (!a->reached_server && strcmp(a->code, TUS_CODE_SESSION) == 0) {
        output_error(j->target.verb, "%.200s: %s", name, a->upload.err.text);
        tell_failure(j, name, a->code, a->upload.err.text, NULL, NULL);
        return false;
    }
    if (!a->reached_server) {
        return fail_file(j, name, a->code, &a->upload.err);
    }
    j->resumable = j->resumable || !a->upload.rejected;
    j->denied = j->denied || a->upload.denied;
    j->deferred = j->defer && a->end == TUS_ACCEPTED && a->kept.fd >= 0;
    return j->deferred || conclude(j, &a->upload, &a->kept, a->end);
}

void tus_job_fail(const struct tus_job *j, const char *file, const char *code, const struct err *e)
{
    (void)fail_file(j, file, code, e);
}

bool tus_job_report_stored(const struct tus_job *j, struct client *c, const char *file,
                           struct slice receipt)
{
    if (!j->verified) {
        return (!j->json && json_type_of(receipt) == JSON_NULL) || print_receipt(j, file, receipt);
    }
    struct tus_attempt a;
    struct tus_session *s = &a.upload.session;
    begin_attempt(&a, c, file, false);
    s->verified = true;
    (void)snprintf(s->file, sizeof s->file, "%s", file);
    (void)json_member_text(receipt, SLICE("object_id"), s->object_id, sizeof s->object_id);
    (void)json_member_text(receipt, SLICE("checksum"), a.content.checksum,
                           sizeof a.content.checksum);
    (void)snprintf(s->upload_url, sizeof s->upload_url, "/%s", s->object_id);
    buf_put_slice(&a.upload.receipt, receipt);
    bool done = !a.upload.receipt.failed && conclude(j, &a.upload, &a.kept, TUS_ACCEPTED);
    tus_attempt_free(&a);
    return done;
}

/* A file can also change after its receipt, while the command waits for the files behind it. */
static bool recheck_deferred(const struct tus_job *j, struct tus_session *s)
{
    struct slice files = buf_slice(&j->deferred_files);
    bool unchanged = !j->deferred_files.failed;

    if (!unchanged) {
        output_error(j->target.verb, "out of memory; cannot check whether the files have changed");
    }
    for (const char *file, *filename; put_input_next(&files, &file, &filename);) {
        (void)tus_job_absolute(file, s->file); /* it was sent, so it fits */
        (void)snprintf(s->filename, sizeof s->filename, "%s", filename);
        if (put_forget_if_changed(j->dir.ptr, s)) {
            tus_job_report_change(j, file);
            unchanged = false;
        }
    }
    return unchanged;
}

static void attempt(const struct tus_job *j, struct tus_attempt *a, const char *file,
                    const char *filename)
{
    struct tus_session *s = &a->upload.session;
    bool fits;
    if (j->listed != NULL) { /* its entries name the sessions, however they are spelled */
        *s = *j->listed;
        fits = snprintf(s->file, sizeof s->file, "%s", file) < (int)sizeof s->file;
    } else {
        fits = tus_job_target(j, a->upload.client, s) && tus_job_absolute(file, s->file);
    }
    if (!fits || snprintf(s->filename, sizeof s->filename, "%s", filename) > TUS_FILENAME_MAX) {
        (void)err_set(&a->upload.err, ERR_USAGE, "%.200s: a name or path is too long",
                      a->content.name);
    } else {
        send_file(j, a);
    }
}

void tus_job_attempt(const struct tus_job *j, struct client *c, const char *file,
                     const char *filename, struct tus_attempt *out)
{
    begin_attempt(out, c, file, true);
    attempt(j, out, file, filename);
}

bool tus_job_finish(struct tus_job *j, struct client *c, const char *file, struct tus_attempt *a)
{
    a->upload.client = c;
    bool done = report(j, a);
    if (j->deferred) {
        put_input_append(&j->deferred_files, file, a->upload.session.filename);
        j->deferred_count++;
    } else if (!j->defer && j->deferred_count > 0 && --j->deferred_count == 0) {
        done = recheck_deferred(j, &a->upload.session) && done;
    }
    tus_attempt_free(a);
    return done;
}

bool tus_job_put(struct tus_job *j, struct client *c, const char *file, const char *filename)
{
    struct tus_attempt a;
    begin_attempt(&a, c, j->spool != NULL ? "-" : file, false);
    attempt(j, &a, file, filename);
    return tus_job_finish(j, c, file, &a);
}

/* ---- resume ---- */

/* The server that the session began with, or the one that the command line names instead. */
static int open_client(const struct tus_job *j, const struct tus_session *s, struct client **c,
                       struct err *e)
{
    struct client_target target = j->target;
    bool url =
        strncasecmp(s->server, "http://", 7) == 0 || strncasecmp(s->server, "https://", 8) == 0;
    if (target.data == NULL && target.url == NULL) {
        target.url = url ? s->server : NULL;
        target.data = url ? NULL : s->server;
    }
    return client_open(c, &target, e);
}

struct client *tus_job_open_listed(const struct tus_job *j, const struct tus_session *target,
                                   struct slice files)
{
    struct client *c;
    struct err e = {0};
    if (open_client(j, target, &c, &e) == 0) {
        return c;
    }
    for (const char *file, *filename; put_input_next(&files, &file, &filename);) {
        (void)fail_file(j, file, TUS_CODE_SESSION, &e);
    }
    return NULL;
}

static bool resume_content(const struct tus_job *j, struct tus_upload *u, struct tus_kept *kept)
{
    const struct tus_session *s = &u->session;
    if (u->content->size != s->size_bytes || strcmp(u->content->checksum, s->checksum) != 0) {
        output_error(j->target.verb,
                     "%.200s: has changed since its upload began; put it again, and remove %.500s",
                     s->file, kept->path);
        tell_failure(j, s->file, TUS_CODE_FILE, "the file has changed since its upload began", NULL,
                     NULL);
        tus_session_leave(kept);
        return false;
    }
    return conclude(j, u, kept, tus_send(u));
}

bool tus_job_resume(struct tus_job *j, const char *session)
{
    struct err e = {0};
    struct tus_kept kept;
    struct tus_content content = {.fd = -1};
    struct tus_upload u = {.content = &content};
    bool moved = j->target.data != NULL || j->target.url != NULL;
    bool done = false;
    buf_init(&u.receipt, 0);
    int r = tus_session_read(session, &u.session, &kept, &e);
    r = r == 0 ? open_client(j, &u.session, &u.client, &e) : r;
    r = r == 0 ? tus_session_place(&u.session, u.client, moved, &e) : r;
    r = r == 0 ? tus_content_open(&content, u.session.file, &e) : r;
    if (r != 0) {
        bool known = u.session.file[0] != '\0';
        output_error(j->target.verb, "%s", e.text);
        tell_failure(j, known ? u.session.file : session,
                     known && u.client != NULL ? TUS_CODE_FILE : TUS_CODE_SESSION, e.text, NULL,
                     NULL);
        tus_session_leave(&kept);
    } else {
        done = resume_content(j, &u, &kept);
    }
    tus_content_close(&content);
    client_close(u.client);
    buf_free(&u.receipt);
    return done;
}
