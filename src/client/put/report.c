/* A row becomes accepted only after its receipt has left this process, so a receipt that cannot be
 * printed is printed by the next command. */
#include "client/put/report.h"

#include "client/client_internal.h"
#include "client/put/spool.h"
#include "term/interrupt.h"
#include "term/output.h"
#include "json/writer.h"

static bool print_line(struct buf *line)
{
    buf_put_char(line, '\n');
    bool ok = !line->failed;
    if (ok) {
        output_put(buf_slice(line));
    }
    buf_free(line);
    return ok && output_flush();
}

void put_report_json_error(const struct put_options *o, const char *shown, const char *code,
                           const char *message, const char *expires)
{
    struct buf line = {};

    if (!o->json) {
        return;
    }
    jw_object(&line, nullptr);
    jw_cstr(&line, "file", shown);
    jw_object(&line, "error");
    jw_cstr(&line, "code", code);
    jw_cstr(&line, "message", message);
    if (expires[0] != '\0') {
        jw_cstr(&line, "expires", expires);
    }
    jw_end_object(&line);
    jw_end_object(&line);
    (void)print_line(&line); /* a failure is told at the end, and this file has failed anyway */
}

void put_report_failure(const struct put_job *j, struct put_file *file, const char *code,
                        const char *message)
{
    output_error(j->options->server.verb, "%s", message);
    put_report_json_error(j->options, file->shown, interrupt_came() ? PUT_CODE_STOPPED : code,
                          message, "");
    file->verdict = PUT_FAILED;
}

static void report_cause(const struct put_job *j, struct put_file *file, const char *code,
                         const char *why)
{
    output_error(j->options->server.verb, "%.200s: %s", file->shown, why);
    put_report_json_error(j->options, file->shown, code, why, "");
    file->verdict = PUT_FAILED;
}

/* A named file keeps its command unfinished, because repeating a finished one would send it. */
static void report_deleted(const struct put_job *j, struct put_file *file)
{
    struct err why = {};

    (void)err_set(&why, ERR_GONE, "%s was deleted on the server (%s), so it is not sent again",
                  file->is_forced ? "it" : "its content", file->object_id);
    report_cause(j, file, "deleted", why.text);
    if (file->is_forced) {
        output_error(j->options->server.verb,
                     "to send it, put it with --again; to finish without it, remove the local "
                     "file and repeat the put command");
        put_state_mark(j->state, file, ROW_UPLOADING);
    } else {
        file->verdict = PUT_WITHHELD;
    }
    if (!file->is_forced && file->is_unfinished) {
        put_state_mark(j->state, file, ROW_ACCEPTED);
    }
}

void put_report_upload(const struct put_job *j, struct put_file *file, const struct tus_upload *u,
                       enum tus_end end)
{
    const char *verb = j->options->server.verb, *shown = file->shown, *why = u->err.text;
    bool is_saved = j->state->db != nullptr && !file->is_unrecorded && file->has_upload;

    if (u->deleted) {
        report_deleted(j, file);
        return;
    }
    file->verdict = PUT_FAILED;
    if (end == TUS_REFUSED || end == TUS_GONE) {
        put_report_json_error(j->options, shown, end == TUS_GONE ? "gone" : "refused", why, "");
        output_error(verb,
                     end == TUS_GONE
                         ? "%.200s: the server no longer has this upload (%s); put it again"
                         : "%.200s: %s; the upload cannot be resumed",
                     shown, why);
        put_state_mark(j->state, file, ROW_WANTED);
        return;
    }
    put_report_json_error(j->options, shown,
                          end == TUS_STOPPED ? PUT_CODE_STOPPED : PUT_CODE_FAILED, why,
                          is_saved ? u->expires : "");
    output_error(verb, "%.200s: %s", shown, why);
    if (is_saved && u->expires[0] != '\0') {
        output_error(verb, "the server keeps the partial upload until %s", u->expires);
    }
}

void put_report_change(const struct put_job *j, struct put_file *file)
{
    report_cause(j, file, PUT_CODE_FILE,
                 "the file changed after it was read, so the server has only its earlier content; "
                 "put it again");
    put_state_mark(j->state, file, ROW_WANTED);
}

static void print_hint(const struct put_job *j, const struct put_file *file)
{
    const struct client_target *given = &j->options->server;
    const char *option = j->client->socket_path != nullptr ? " --data " : " --url ";
    const char *place = given->url != nullptr    ? given->url
                        : given->data != nullptr ? given->data
                                                 : j->target.server;

    if (!j->is_resume && given->url == nullptr && given->data == nullptr) {
        option = place = ""; /* the data directory is the default for the next command too */
    }
    output_error(given->verb,
                 "%.200s: accepted; track its delivery with: tallyman artifact %.255s%s%.900s",
                 file->shown, file->object_id, option, place);
}

void put_report_receipt(const struct put_job *j, struct put_file *file, struct slice receipt,
                        bool is_untouched)
{
    char path[TUS_PATH_MAX];
    struct buf line = {};

    (void)put_path_in(file->folder->path, file->name, path); /* it was opened before */
    if (!is_untouched && tus_content_differs(path, file->checksum)) {
        if (interrupt_came()) {
            report_cause(j, file, PUT_CODE_STOPPED, "stopped before the file was read again");
        } else {
            put_report_change(j, file);
        }
        return;
    }
    if (j->options->json) {
        jw_object(&line, nullptr);
        jw_cstr(&line, "file", file->shown);
        jw_raw(&line, "receipt", receipt);
        jw_end_object(&line);
    } else {
        buf_put_slice(&line, receipt);
    }
    file->verdict = print_line(&line) ? PUT_DONE : PUT_FAILED;
    if (file->verdict == PUT_DONE && file->was_sent && !j->options->json && !j->verified) {
        print_hint(j, file);
    }
    if (file->verdict == PUT_DONE && file->is_unfinished) {
        put_state_mark(j->state, file, ROW_ACCEPTED);
        put_spool_remove(j->state->dir, path);
    }
}

/* After --verified the user deletes the file, so it is read again unless this command has just
 * read it, and has not waited for it since. */
static bool is_untouched(const struct put_job *j, const struct put_file *file)
{
    char path[TUS_PATH_MAX];
    struct os_file_stamp now;

    return !j->verified ||
           (file->stamp != nullptr && put_path_in(file->folder->path, file->name, path) &&
            os_file_stamp(path, &now) == 0 && os_file_stamps_match(now.text, file->stamp));
}

void put_report_verdict(struct put_job *j, struct put_file *file)
{
    if (file->verdict == PUT_STORED && !(j->verified && interrupt_came())) {
        put_report_receipt(j, file, slice_cstr(file->text), is_untouched(j, file));
    } else if (file->verdict == PUT_DELETED) {
        report_deleted(j, file);
    } else if (file->verdict == PUT_UNREAD) {
        put_report_failure(j, file, PUT_CODE_FILE, file->text);
    } else if (file->verdict == PUT_BUSY) {
        report_cause(j, file, PUT_CODE_SESSION, "another tallyman is working on it");
    } else if (file->verdict == PUT_UNKNOWN && file->text != j->last_why) {
        report_cause(j, file, PUT_CODE_FAILED, file->text);
        j->last_why = file->text; /* one cause can fail every file of a folder */
    } else if (file->verdict < PUT_DONE) {
        bool stopped = file->verdict != PUT_UNKNOWN && interrupt_came();

        j->unnamed += file->verdict == PUT_UNKNOWN;
        put_report_json_error(j->options, file->shown, stopped ? PUT_CODE_STOPPED : PUT_CODE_FAILED,
                              file->verdict == PUT_UNKNOWN ? file->text
                              : stopped ? "not attempted: stopped by a signal"
                                        : "not attempted after an earlier failure",
                              "");
        file->verdict = PUT_FAILED;
    }
}
