/* With --verified, all files are uploaded before any is waited for, because a merged package may
 * wait for the others. */
#include "client/put/job.h"

#include <stdio.h>

#include "client/put/ahead.h"
#include "client/put/commands.h"
#include "client/put/report.h"
#include "client/put/skip.h"
#include "os/os.h"
#include "term/interrupt.h"
#include "term/output.h"

constexpr uint64_t ASK_AGAIN_MS = 50;
constexpr uint64_t ASK_AGAIN_MS_MAX = 2000;

static void send_all(struct put_job *j)
{
    struct put_ahead *ahead = put_ahead_new(j);

    for (struct put_file *file = j->files.item; file < j->files.item + j->files.count; file++) {
        if (put_skip_needs_name(file)) {
            put_skip_by_names(j, file);
        }
        struct put_attempt *sent =
            file->verdict == PUT_SEND ? put_ahead_take(ahead, file) : nullptr;
        if (sent != nullptr) {
            put_attempt_finish(j, sent);
        } else if (file->verdict == PUT_SEND && !interrupt_came() && !j->denied) {
            put_send(j, file);
        } else if (file->verdict == PUT_SEND || !j->verified) {
            put_report_verdict(j, file);
        }
    }
    put_ahead_free(ahead);
}

/* ---- with --verified ---- */

/* Only a file that this command has sent is sure to be delivered to the current destination. */
static void await_delivery(struct put_job *j, struct put_file *file)
{
    const struct tus_content content = {.name = file->shown};
    struct tus_upload u = {.client = j->client, .content = &content};

    (void)snprintf(u.session.object_id, sizeof u.session.object_id, "%s", file->object_id);
    (void)snprintf(u.session.upload_url, sizeof u.session.upload_url, "/%s", file->object_id);
    file->stamp = nullptr; /* so that it is read again */
    enum tus_end end = tus_await_verified(&u);
    if (end == TUS_ACCEPTED && file->is_fresh) {
        file->verdict = PUT_STORED; /* it was verified since it was last judged */
        return;
    }
    if (end != TUS_STOPPED && !file->is_fresh) {
        put_skip_ask_again(j, file); /* if it was parked as lost, it is sent again */
    }
    if (end != TUS_ACCEPTED && file->verdict != PUT_UNASKED && file->verdict != PUT_SEND) {
        put_report_upload(j, file, &u, end);
    }
}

static void confirm(struct put_job *j, struct put_file *file)
{
    uint64_t pause_ms = 0;
    bool was_sent_again = false;

    while (!interrupt_came()) {
        if (put_skip_is_outdated(file)) {
            put_skip_ask_again(j, file);
        }
        if (file->verdict == PUT_PENDING) {
            (void)interrupt_pause_ms(pause_ms); /* it still shows as verified until it is resent */
            pause_ms = pause_ms * 2 < ASK_AGAIN_MS_MAX ? pause_ms * 2 + ASK_AGAIN_MS : pause_ms;
            await_delivery(j, file);
        } else if (file->verdict <= PUT_SEND && was_sent_again) {
            put_report_upload(j, file, &(struct tus_upload){.err.text = "it keeps going missing"},
                              TUS_GONE);
        } else if (file->verdict <= PUT_SEND && !j->denied) {
            was_sent_again = true;
            put_state_mark(j->state, file, ROW_WANTED);
            [[maybe_unused]] int ignored = put_state_sync(j->state, UINT64_MAX, &(struct err){});
            file->is_fresh = true; /* its upload is a new one */
            put_send(j, file);
        } else {
            break;
        }
    }
    put_report_verdict(j, file);
}

/* A file can also change after its receipt, while the command waits for the files behind it. */
static void recheck(const struct put_job *j, struct put_file *file)
{
    char path[TUS_PATH_MAX];
    struct os_stat st;

    if (file->verdict == PUT_DONE && put_path_in(file->folder->path, file->name, path) &&
        os_stat(path, &st) == 0 && (st.size != file->size_bytes || st.mtime_ms >= j->begun_ms) &&
        tus_content_differs(path, file->checksum)) {
        put_report_change(j, file);
    }
}

/* ---- the whole job ---- */

static void count_results(struct put_job *j)
{
    const char *verb = j->options->server.verb;
    size_t skipped = 0, lost = 0;

    for (const struct put_file *f = j->files.item; f < j->files.item + j->files.count; f++) {
        skipped += f->verdict == PUT_DONE && !f->was_sent && !f->is_forced;
        lost += f->was_lost;
        j->deleted += f->verdict == PUT_WITHHELD;
        j->failed += f->verdict == PUT_FAILED;
        j->is_all_saved = j->is_all_saved && (f->verdict != PUT_FAILED || f->is_unfinished);
    }
    if (j->unnamed > 0) {
        output_error(verb, "%zu more %s for the same reason", j->unnamed,
                     j->unnamed == 1 ? "file failed" : "files failed");
    }
    if (skipped > 0) {
        output_error(verb, "skipped %zu of %zu files, which were sent before and have not changed",
                     skipped, j->files.count);
    }
    if (lost > 0) {
        output_error(verb, "%zu of the files that were sent before had gone missing %s", lost,
                     j->verified ? "at the destination" : "on the server");
    }
    if (j->deleted > 0) {
        output_error(verb,
                     "%zu of %zu files were deleted on the server and have no receipt; remove or "
                     "--exclude them, or send one with: tallyman put PROJECT FILE --again "
                     "--filename PATH_IN_FOLDER",
                     j->deleted, j->files.count);
    }
}

static void end_command(struct put_job *j, bool is_new)
{
    bool is_through = j->failed == 0 || (!interrupt_came() && !j->denied && !j->cannot_match);
    const struct put_ending ending = {
        .succeeded = j->failed == 0 && !j->is_resume,
        /* such as a wrong project or path, which resume could never finish */
        .was_mistake = is_new && j->failed > 0 && !j->resumable && !interrupt_came() &&
                       strcmp(j->files.item[0].shown, "-") != 0,
        .keeps_rows = j->is_resume,
        .known = is_through && !j->is_resume ? j->files.folders : nullptr};
    struct err e = {};

    if (put_command_end(j->state, &ending, &j->unfinished, &e) != 0) {
        output_error(j->options->server.verb, "warning: cannot update %s/folders.sqlite: %s",
                     j->state->dir, e.text);
    }
}

int put_job_run(struct put_job *j, struct err *e)
{
    struct put_file *first = j->files.item, *end = first + j->files.count;
    struct err why = {};

    j->begun_ms = os_clock_real_ms();
    j->begun_ns = os_clock_mono_ns();
    j->state->verified = j->verified;
    int r = put_skip_by_records(j, e);
    if (r != 0 || j->files.failed) {
        return r != 0 ? r : err_set(e, ERR_NO_MEMORY, "there are too many files for one command");
    }
    j->is_all_saved = put_command_begin(j->state, &j->target, &j->files, !j->is_resume, &why) == 0;
    if (!j->is_all_saved) {
        output_error(j->options->server.verb, "%s; this command cannot be resumed", why.text);
    }
    const bool is_new = !j->is_resume && j->state->idle.len == 0;
    send_all(j);
    if (j->verified && put_state_sync(j->state, UINT64_MAX, &why) != 0) {
        output_error(j->options->server.verb, "warning: %s", why.text);
    }
    for (struct put_file *file = first; j->verified && file < end; file++) {
        confirm(j, file);
    }
    for (struct put_file *file = first; j->verified && end - file > 1; file++) {
        recheck(j, file);
    }
    count_results(j);
    end_command(j, is_new);
    return j->files.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}
