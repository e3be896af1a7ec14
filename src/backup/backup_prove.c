/* backup: the proof of a copy: what `tallyman verify` does, on a directory that nobody works on.
 *
 * So it is complete, never cut short, and whatever is wrong is an error: a backup that does not
 * verify is not committed, and a restore that does not is not taken into service. Damage to
 * uploads is the exception: it concerns one file, so the backup names it and holds the rest. */
#include <stdio.h>
#include <string.h>

#include "backup/backup.h"
#include "backup/data_loss.h"
#include "files/upload/upload.h"
#include "files/verify/verify.h"
#include "history/journal/verify/verify.h"
#include "store/verify/verify.h"
#include "term/output.h"
#include "term/progress.h"

#define VIOLATIONS_BYTES (64u << 10)

/* The first violation, and how many. */
struct proof {
    struct progress progress;
    char first[200];
    const struct backup_about *earlier;
    bool includes_earlier;
    struct file_violations *files;
};

static void on_batch(void *ctx, const struct verify_batch *batch)
{
    struct proof *p = ctx;
    if (batch->events_after == p->earlier->events) {
        p->includes_earlier = memcmp(batch->head_after, p->earlier->head, SHA256_LEN) == 0;
    }
}

static void on_progress(void *ctx, uint64_t done, uint64_t total)
{
    struct proof *p = ctx;
    p->progress.total = total;
    progress_update(&p->progress, done);
}

static void on_violation(void *ctx, const char *text)
{
    struct proof *p = ctx;
    if (p->first[0] == '\0') {
        (void)snprintf(p->first, sizeof p->first, "%s", text);
    }
}

static void on_remnant(void *ctx, const char *name)
{
    (void)ctx;
    (void)name;
}

static int prove_journal(const char *data, struct proof *p, struct backup_about *about,
                         struct err *e)
{
    struct verify_report report;
    progress_start(&p->progress, "verify", PROGRESS_BYTES, 0);
    int r = verify_journal_batches(data, on_progress, p, on_batch, p, &report, e);
    if (r != 0) {
        return r;
    }
    if (!report.ok) {
        r = err_set(e, ERR_CORRUPT, "%s: %.200s", report.fault_file, report.fault_text);
    }
    about->empty = report.empty;
    about->last_id = report.last_id;
    about->events = report.events_checked;
    memcpy(about->head, report.head, sizeof about->head);
    verify_report_free(&report);
    return r;
}

static int prove_queue(const char *data, struct proof *p, struct err *e)
{
    struct store_verify_result result;
    int r = store_verify(data, on_violation, p, &result, e);
    return r == 0 && result.violations > 0
               ? err_set(e, ERR_CORRUPT, "%s: %.200s", STORE_FILE, p->first)
               : r;
}

void backup_add_violation(struct file_violations *found, const char *text)
{
    size_t subject = strcspn(text, ":") + 1;
    if (subject > UPLOAD_ID_LEN && found->text.len > 0 &&
        memmem(found->text.ptr, found->text.len, text, subject) != NULL) {
        return;
    }
    found->count++;
    if (found->text.len < VIOLATIONS_BYTES) {
        buf_printf(&found->text, "%s\n", text);
        output_error(found->verb != NULL ? found->verb : "backup", "incomplete: %s", text);
    }
}

static void on_file_violation(void *ctx, const char *text)
{
    struct proof *p = ctx;
    backup_add_violation(p->files, text);
}

int backup_prove_files(const char *data, bool sizes_only, struct file_violations *found,
                       struct err *e)
{
    struct proof p = {.files = found};
    struct artifact_verify_result result;
    const struct artifact_verify_hooks hooks = {on_file_violation, on_remnant, on_progress, &p,
                                                sizes_only};
    progress_start(&p.progress, "verify artifacts", PROGRESS_BYTES, 0);
    int r = artifact_verify(data, &hooks, &result, e);
    progress_end();
    return r;
}

int backup_prove(const char *data, struct backup_about *about, const struct backup_about *earlier,
                 bool *includes, struct backup_part_hashes *hashes, struct err *lost, struct err *e)
{
    struct proof p = {.earlier = earlier, .includes_earlier = earlier->events == 0};
    int r = prove_journal(data, &p, about, e);
    *includes = p.includes_earlier;
    if (r == 0) {
        r = data_loss_check_database(data, e);
    }
    if (r == 0) {
        r = prove_queue(data, &p, e);
    }
    if (r == 0) {
        r = backup_prove_parts(data, hashes, lost, e);
    }
    progress_end();
    if (r != 0) {
        struct err why = *e;
        r = err_set(e, r, "the copy failed verification: %.260s", why.text);
    }
    return r;
}
