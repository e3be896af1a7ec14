/* A part is sent as a package of one file, without a manifest: its header describes it. */
#include "files/delivery/ledger_send.h"

#include <stdio.h>
#include <stdlib.h>

#include "os/os.h"
#include "store/destination/destination.h"
#include "store/destination/upload_folder.h"

#define NAME_SUFFIX ".{{FILENAME}}"

uint64_t ledger_now_ms(void)
{
    return os_clock_mono_ns() / 1000000;
}

int ledger_plan(const struct ledger_part *part, const char *project, const struct artifact_sink *to,
                struct delivery_plan *out, struct err *e)
{
    struct delivery_artifact file = {.size_bytes = part->bytes.len,
                                     .accepted_at = part->created_ms / 1000};
    struct artifact_sink named = *to;

    memcpy(file.object_id, part->digests.blake3, UPLOAD_ID_LEN);
    memcpy(file.checksum, part->digests.blake3, sizeof file.checksum);
    (void)snprintf(file.project, sizeof file.project, "%s", project);
    (void)snprintf(file.filename, sizeof file.filename, "%s", part->name);
    int r = upload_folder_fill_shared(&named, e);
    if (r == 0) {
        r = delivery_plan_begin(out, &file, &named, e);
    }
    if (r == 0 && strstr(out->file[0].name, part->name) == NULL) {
        /* The template drops the name. Without it the part would pass for one more upload. */
        size_t len = strlen(named.remote_name);

        if (len + sizeof NAME_SUFFIX > sizeof named.remote_name) {
            return err_set(e, ERR_INVALID_PROJECT,
                           "the project's remote_name is too long for a ledger part");
        }
        memcpy(named.remote_name + len, NAME_SUFFIX, sizeof NAME_SUFFIX);
        r = delivery_plan_begin(out, &file, &named, e);
    }
    out->file[0].size = part->bytes.len;
    out->file[0].digests = part->digests;
    return r;
}

static bool stopping(void *d)
{
    return deliver_stopping(d);
}

static void attempt(const struct artifact_adapter *adapter, struct artifact_job *job,
                    struct ledger_sending *state, struct artifact_verdict *verdict)
{
    if (state->sent_ms == 0) {
        job->maybe_files = state->maybe_sent_ms != 0;
        job->maybe_ago_ms = ledger_now_ms() - state->maybe_sent_ms;
        adapter->send(job, verdict);
        state->maybe_sent_ms = verdict->maybe_files != 0 ? ledger_now_ms() : state->maybe_sent_ms;
        state->sent_ms = verdict->outcome == ARTIFACT_SENT ? ledger_now_ms() : 0;
    }
    if (state->sent_ms != 0) {
        job->sent_ago_ms = ledger_now_ms() - state->sent_ms;
        adapter->verify(job, verdict);
    }
}

int ledger_send(struct deliver *d, const char *path, const struct delivery_plan *plan,
                struct ledger_sending *state, struct err *e)
{
    const struct artifact_adapter *adapter = artifact_adapter(plan->to.sink);
    const struct delivery_plan_file *part = &plan->file[0];
    struct artifact_file file = {
        part->name, path, part->size, part->digests.md5, part->digests.sha1, part->digests.blake3};
    struct artifact_verdict verdict = {.outcome = ARTIFACT_RETRY};

    if (adapter == NULL) {
        return err_set(e, ERR_UNSUPPORTED, "unknown sink \"%s\"", plan->to.sink);
    }
    struct artifact_job job = deliver_job_of(d, plan);
    job.file = &file;
    job.file_count = 1;
    job.attempt = state->failures + 1;
    job.stopping = stopping;
    job.ctx = d;
    job.piece = aligned_alloc(4096, ARTIFACT_PIECE_BYTES);
    if (job.piece == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the ledger");
    }
    attempt(adapter, &job, state, &verdict);
    free(job.piece);
    if (verdict.outcome == ARTIFACT_VERIFIED) {
        return 0;
    }
    state->due_ms = ledger_now_ms() + deliver_wait_ms(d->options->backoff_ms, 1, verdict.wait_ms);
    if (verdict.outcome == ARTIFACT_UNSEEN || verdict.outcome == ARTIFACT_STOPPED) {
        return err_set(e, ERR_NOT_READY, "%.300s", verdict.text);
    }
    state->sent_ms = 0;
    /* Repeating an upload that the Archive refused can get the account blocked. */
    if (verdict.outcome == ARTIFACT_PARKED && strcmp(plan->to.sink, DESTINATION_ARCHIVE) == 0) {
        state->due_ms = UINT64_MAX;
        return err_set(e, ERR_REFUSED, "%.240s; to retry, change a project setting or restart",
                       verdict.text);
    }
    return err_set(e, ERR_REFUSED, "%.300s", verdict.text);
}
