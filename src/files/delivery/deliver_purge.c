/* deliver_purge: the local bytes of verified packages go when their retention is over.
 *
 * A purge reads the current retention and checks the copy at the destination. Then it syncs the
 * proof, removes the bytes in steps (package/purge.c) and updates the row. After a crash the row is
 * still due, and a purge that has removed anything is finished without another check. One purge
 * runs at a time, on its own thread, which is replaced if the destination hangs.
 *
 * A retry of a verified package runs only the check, and has the package sent again if that fails.
 *
 * At the start the proofs are read, before the receipts: where the index does not say what a proof
 * says, it was lost or is an older one, and the proof is right (delivery_proven.c).
 *
 * Answers: the index's errors. A purge that fails is tried again later; a proof that cannot
 * be read is logged, and its bytes, if they are here, stay. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/ensure.h"
#include "base/log.h"
#include "base/text.h"
#include "files/delivery/deliver_internal.h"
#include "files/package/deleted_project.h"
#include "files/package/kept_copies.h"
#include "files/package/purge.h"
#include "files/package/purge_schedule.h"
#include "files/package/recheck.h"
#include "files/package/request.h"
#include "os/os.h"
#include "store/destination/destination.h"
#include "store/destination/place.h"
#include "store/known_disks.h"

#define SLOW_FAILURE_NS UINT64_C(10000000000)
#define PROOFS_GROUP    200u

/* ---- one purge ---- */

static void keep_unchecked(struct deliver_slot *s, enum artifact_scope scope, const char *why)
{
    s->purge = PURGE_KEPT;
    s->verdict = (struct artifact_verdict){.outcome = ARTIFACT_RETRY, .scope = scope};
    (void)snprintf(s->verdict.text, sizeof s->verdict.text, "%s", why);
}

static int purge_begin(struct deliver_slot *s, bool *run, struct err *e)
{
    (void)e;
    deliver_job_begin(s);
    s->retention_end_ms = RETENTION_NEVER;
    s->disk = (struct disk_sighting){};
    s->disk_replacements = atomic_load(&s->d->disks.replacements);
    *run = true;
    for (size_t i = 0; *run && i < DELIVER_SLOTS_MAX; i++) {
        const struct deliver_slot *other = s->d->slot[i];
        *run = other == NULL || !other->used || !other->stuck ||
               strcmp(other->work.plan.project, s->work.plan.project) != 0 ||
               strcmp(other->work.plan.to.directory, s->work.plan.to.directory) != 0;
    }
    if (!*run) {
        keep_unchecked(s, ARTIFACT_PLACE, "an earlier operation on the destination is stuck");
    }
    return 0;
}

/* The project that a file belongs to. */
struct owner {
    enum { OWNER_LIVE, OWNER_DELETING, OWNER_GONE } state;
    bool has_settings;
    struct artifact_sink settings;
    struct retention_policy policy;
};

static int read_owner(struct deliver_slot *s, struct owner *out)
{
    const struct delivery_artifact *file = &s->work.artifact;
    bool deleting = false;
    int r = retention_policy_read(&s->d->sinks, file, &out->policy, &s->why);

    s->retention_end_ms = retention_end_ms(
        s->work.verified_at, retention_effective_ms(&out->policy, s->work.plan.retention_ms));
    if (r != 0) {
        return r;
    }
    r = artifact_sinks_read_owner(&s->d->sinks, file->project, file->accepted_at, &out->settings,
                                  &deleting, &s->why);
    out->has_settings = r == 0;
    out->state = deleting ? OWNER_DELETING : OWNER_LIVE;
    if (deleting) { /* the operator can still change it */
        out->policy.consumers_remove = out->settings.consumers_remove;
    } else if (r == ERR_NOT_FOUND) {
        r = deleted_project_check_file(s->d->options->data, file->project, file->accepted_at,
                                       &s->why);
        out->state = r == ERR_NOT_FOUND ? OWNER_GONE : OWNER_LIVE;
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}

static void check(struct deliver_slot *s, const struct artifact_adapter *adapter,
                  const struct artifact_job *job)
{
    atomic_store(&s->checking, true);
    adapter->check(job, &s->verdict);
    atomic_store(&s->checking, false);
    if (s->verdict.outcome == ARTIFACT_STOPPED && !deliver_stopping(s->d)) {
        keep_unchecked(s, ARTIFACT_THIS, "the check took too long and was aborted");
    }
}

/* The key file may have moved since the delivery. Only the same bucket gets the new keys. */
static void check_where_delivered(struct deliver_slot *s)
{
    const struct delivery_plan *plan = &s->work.plan;
    struct artifact_job job = s->job;
    struct artifact_sink now;
    struct err ignored = {0};

    if (s->adapter == NULL) {
        keep_unchecked(s, ARTIFACT_PLACE, "this version does not support its sink");
        return;
    }
    if (artifact_sinks_read(&s->d->sinks, slice_cstr(plan->project), &now, &ignored) == 0 &&
        strcmp(now.sink, plan->to.sink) == 0 && s3_location_equal(&now.s3, &plan->to.s3)) {
        job.credentials_file = now.credentials_file;
    }
    check(s, s->adapter, &job);
}

static bool has_other_place(const struct deliver_slot *s, const struct owner *owner)
{
    return owner->has_settings && !destination_same_place(DESTINATION_PLACE(&s->work.plan.to),
                                                          DESTINATION_PLACE(&owner->settings));
}

/* A project's deletion also accepts a copy that was moved to its last destination, under the same
 * names. Anything else that it finds there is no verdict, because nothing was delivered there. The
 * Archive has its own rules for names, so files get there only by being sent. */
static void check_destination(struct deliver_slot *s, const struct owner *owner)
{
    const struct artifact_sink *last = &owner->settings;
    const struct artifact_adapter *adapter = artifact_adapter(last->sink);
    bool last_has_responded = false;

    if (owner->state == OWNER_DELETING && has_other_place(s, owner) && adapter != nullptr &&
        strcmp(last->sink, DESTINATION_ARCHIVE) != 0) {
        struct artifact_job job = s->job;

        job.place = last->directory;
        job.s3 = &last->s3;
        job.credentials_file = last->credentials_file;
        check(s, adapter, &job);
        if (s->verdict.outcome == ARTIFACT_VERIFIED) {
            return;
        }
        last_has_responded = s->verdict.missing || s->verdict.outcome == ARTIFACT_PARKED;
    }
    check_where_delivered(s);
    if (last_has_responded) {
        s->verdict.scope = ARTIFACT_THIS; /* other packages may be there */
    }
}

/* If consumers remove files, only the operator knows whether a missing one was collected. The files
 * of a deleted project are never put back. Once its deletion has ended, they are checked only if
 * their purge would excuse a missing copy. */
static enum purge_outcome decide_restored(struct deliver_slot *s, const struct owner *owner)
{
    bool consumers_remove = owner->policy.consumers_remove;

    if (owner->state == OWNER_GONE && !consumers_remove) {
        return PURGE_RESCHEDULED;
    }
    check_destination(s, owner);
    if (s->verdict.outcome == ARTIFACT_VERIFIED) {
        return PURGE_RESCHEDULED;
    }
    return s->verdict.missing && !consumers_remove && owner->state == OWNER_LIVE ? PURGE_RESEND
                                                                                 : PURGE_KEPT;
}

/* On a new disk, every file is missing. deliver_disks.c may have yet to notice it, or have done so
 * during this check, and it examines only the directories that projects have now. */
static bool was_collected(struct deliver_slot *s, const struct owner *owner)
{
    const char *directory = s->work.plan.to.directory;

    if (!s->verdict.missing || !owner->policy.consumers_remove) {
        return false;
    }
    if (directory[0] == '\0') {
        return true;
    }
    atomic_store(&s->checking, true);
    enum disk_finding finding = known_disk_sight(s->d->options->data, directory, &s->disk);
    atomic_store(&s->checking, false);
    return finding == DISK_PRESENT && !s->disk.replaced &&
           atomic_load(&s->d->disks.replacements) == s->disk_replacements;
}

/* PURGE_DONE: the local copy may be deleted now. */
static enum purge_outcome decide(struct deliver_slot *s)
{
    bool requested = s->work.task == DELIVERY_CHECK;
    struct owner owner;

    if (read_owner(s, &owner) != 0) {
        return PURGE_FAILED;
    }
    if (s->work.restored) {
        return decide_restored(s, &owner);
    }
    if (!requested && s->retention_end_ms > deliver_now_ms()) {
        return PURGE_RESCHEDULED;
    }
    check_destination(s, &owner);
    if (read_owner(s, &owner) != 0) { /* again, because a check can take hours */
        return PURGE_FAILED;
    }
    bool intact = s->verdict.outcome == ARTIFACT_VERIFIED;
    if (requested) {
        return intact ? PURGE_RESCHEDULED : PURGE_KEPT;
    }
    if (s->retention_end_ms > deliver_now_ms()) {
        return PURGE_RESCHEDULED;
    }
    return intact || was_collected(s, &owner) ? PURGE_DONE : PURGE_KEPT;
}

static void purge_run(struct deliver_slot *s)
{
    const char *data = s->d->options->data;
    struct delivery_members *m = &s->work.members;
    struct proof proof = {
        .plan = s->work.plan, .sent_at = s->work.sent_at, .verified_at = s->work.verified_at};

    s->why = (struct err){0};
    s->purge = PURGE_FAILED;
    int r = deliver_reread_receipt(s, &s->work.artifact);
    for (unsigned i = 0; r == 0 && i < m->count; i++) {
        r = deliver_reread_receipt(s, &m->item[i]);
    }
    proof.artifact = s->work.artifact;
    proof.members = *m; /* borrowed */
    int begun = r != 0 ? r : purge_begun_or_reset(data, &proof, &s->why);
    if (begun < 0) {
        return;
    }
    s->purge = begun ? PURGE_DONE : decide(s);
    if (s->purge == PURGE_DONE &&
        (proof_write(data, &proof, &s->why) != 0 ||
         purge_package(data, &s->work.plan, &s->d->stop, NULL, &s->why) != 0)) {
        s->purge = PURGE_FAILED;
    }
}

/* ---- its result ---- */

static void describe_failure(const struct deliver_slot *s, char out[DELIVERY_ERROR_MAX])
{
    const struct artifact_verdict *v = &s->verdict;

    if (s->purge == PURGE_FAILED) {
        (void)snprintf(out, DELIVERY_ERROR_MAX, "%s", s->why.text);
        return;
    }
    const char *cause = v->missing                      ? KEPT_MISSING
                        : v->outcome == ARTIFACT_PARKED ? KEPT_CHANGED
                                                        : KEPT_UNCHECKED;
    size_t length =
        text_shorten(slice_cstr(v->text), DELIVERY_ERROR_MAX - sizeof KEPT_UNCHECKED - 2).len;
    (void)snprintf(out, DELIVERY_ERROR_MAX, "%s: %.*s", cause, (int)length, v->text);
}

/* The retry request applies the project's current settings and makes the package due. If the
 * request is lost, the package goes to its old destination after the longest backoff. */
static int redeliver(struct deliver_slot *s, const char *cause, struct err *e)
{
    struct request request = {.kind = REQUEST_RETRY};
    int64_t now_ms = deliver_now_ms();
    struct err ignored = {0};
    int r = purge_schedule_redeliver(s->d->index, s->work.package_id,
                                     now_ms + DELIVER_BACKOFF_MS_MAX, now_ms, cause, e);

    memcpy(request.object_id, s->work.artifact.object_id, sizeof request.object_id);
    if (r == 0 && request_put(s->d->options->data, &request, &ignored) < 0) {
        log_line(LOG_WARN, "deliver", "%.*s cannot be sent again at once", DELIVER_SHORT_ID,
                 request.object_id);
    }
    return r;
}

/* The wait grows with the time since the retention ended. */
static int postpone(struct deliver_slot *s, const char *cause, struct err *e)
{
    const struct artifact_verdict *v = &s->verdict;
    bool kept = s->purge == PURGE_KEPT;
    bool unchecked = kept && !v->missing && v->outcome != ARTIFACT_PARKED;
    int64_t now_ms = deliver_now_ms();
    int64_t most_ms = unchecked ? DELIVER_BACKOFF_MS_MAX : KEPT_RETRY_MS_MAX;
    int64_t wait_ms = kept && s->retention_end_ms < now_ms ? now_ms - s->retention_end_ms : 0;
    int64_t least_ms =
        (int64_t)deliver_wait_ms(s->d->options->backoff_ms, 1, kept ? v->wait_ms : 0);
    int r = 0;

    static_assert(DELIVER_WAIT_MS_MAX <= KEPT_RETRY_MS_MAX, "status must find every failed purge");
    wait_ms = wait_ms < most_ms ? wait_ms : most_ms;
    int64_t due_ms = now_ms + (wait_ms > least_ms ? wait_ms : least_ms);
    if (s->work.restored) { /* a missing or changed file waits for the operator */
        due_ms = kept && !unchecked ? now_ms + most_ms : due_ms;
        r = recheck_postpone(s->d->index, s->work.package_id, due_ms, now_ms, cause, e);
    } else if (s->work.task == DELIVERY_CHECK) {
        r = purge_schedule_set(s->d->index, s->work.package_id, due_ms, now_ms, true, e);
    }
    /* A destination that times out must not hold up other projects once for each of its files.
     * The others come first next time, in case only this package is at fault. */
    bool slow = os_clock_mono_ns() - s->first_ns > SLOW_FAILURE_NS;
    if (r == 0 && unchecked &&
        (slow || v->scope == ARTIFACT_PLACE || v->scope == ARTIFACT_FAR_END)) {
        r = purge_schedule_postpone_all(s->d->index, s->work.package_id, due_ms - 1, now_ms, cause,
                                        e);
    }
    return r != 0 ? r
                  : delivery_index_purge_retry(s->d->index, s->work.package_id, now_ms / 1000,
                                               due_ms, cause, e);
}

static int purge_done(struct deliver_slot *s, bool *again, struct err *e)
{
    const char *label = delivery_plan_label(&s->work.plan);
    bool requested = s->work.task == DELIVERY_CHECK && !s->work.restored;
    int64_t now_ms = deliver_now_ms();
    char cause[DELIVERY_ERROR_MAX], shown[DELIVER_SHOWN_MAX];

    *again = false;
    if (s->purge == PURGE_DONE) {
        log_line(LOG_INFO, "deliver", "%.*s: removed the local copy (%" PRIu64 " bytes)",
                 DELIVER_SHORT_ID, label, s->work.plan.file[0].size);
        return delivery_index_purged(s->d->index, s->work.package_id, now_ms / 1000, e);
    }
    if (s->purge == PURGE_RESCHEDULED) {
        struct owner owner;
        if (requested) {
            log_line(LOG_INFO, "deliver", "%.*s is intact at the destination", DELIVER_SHORT_ID,
                     label);
        }
        /* On this thread, so that no pass over changed settings comes between. */
        int64_t due_ms = read_owner(s, &owner) == 0 ? s->retention_end_ms : now_ms;
        return purge_schedule_set(s->d->index, s->work.package_id, due_ms, now_ms,
                                  requested || s->work.restored, e);
    }
    if (deliver_stopping(s->d)) {
        return 0; /* it is due still */
    }
    describe_failure(s, cause);
    deliver_shown(shown, cause);
    bool resend = s->purge == PURGE_RESEND || (requested && s->purge == PURGE_KEPT);
    log_line(LOG_WARN, "deliver", "%.*s: %s: %s", DELIVER_SHORT_ID, label,
             resend ? "sending it again" : "cannot remove the local copy yet", shown);
    int r = resend ? redeliver(s, cause, e) : postpone(s, cause, e);
    return r == 0 && s->disk.replaced
               ? deliver_disks_accept(s->d, s->work.plan.to.directory, &s->disk, e)
               : r;
}

const struct deliver_step deliver_purge_step = {purge_begin, purge_run, purge_done};

/* ---- the proofs, at the start ---- */

struct proofs {
    struct deliver *d;
    struct err *e;
    unsigned in_group;
    uint64_t added;
};

static int commit_group(struct proofs *p)
{
    p->in_group = 0;
    return delivery_index_commit(p->d->index, p->e);
}

static int take_proof(struct proofs *p, const char *package_id)
{
    static struct proof proof; /* large; this is the loop's thread, before any other is there */
    struct err why = {0};
    char shown[DELIVER_SHOWN_MAX];
    int r = proof_read(p->d->options->data, package_id, &proof, &why);

    if (r < 0) {
        deliver_shown(shown, why.text);
        log_line(LOG_ERROR, "deliver", PROOF_FOLDER "/%.*s... is invalid and was ignored: %s",
                 DELIVER_SHORT_ID, package_id, shown);
        return 0;
    }
    if (deliver_is_archived(p->d, proof.artifact.object_id)) {
        proof_free(&proof);
        return 0;
    }
    r = delivery_index_prove(p->d->index, &proof, deliver_now_ms(), p->e);
    proof_free(&proof);
    if (r == ERR_REFUSED) {
        deliver_shown(shown, p->e->text);
        log_line(LOG_ERROR, "deliver", PROOF_FOLDER "/%.*s... was ignored: %s", DELIVER_SHORT_ID,
                 package_id, shown);
        p->e->code = 0; /* each() */
        return 0;
    }
    p->added++;
    p->in_group++;
    if (r == 0 && p->in_group == PROOFS_GROUP) {
        r = commit_group(p);
        if (r == 0) {
            r = delivery_index_begin(p->d->index, p->e);
        }
    }
    return r;
}

static int each(void *ctx, const char *name)
{
    struct proofs *p = ctx;
    char id[DELIVERY_PACKAGE_LEN + 1];
    bool proven = false;
    int r;

    if (!proof_name(name, id)) {
        return 0;
    }
    r = delivery_index_proven(p->d->index, id, &proven, p->e);
    if (r == 0 && !proven) {
        r = take_proof(p, id);
    }
    return r < 0 ? r : deliver_stopping(p->d) ? 1 : 0;
}

int deliver_proofs(struct deliver *d, struct err *e)
{
    struct proofs p = {.d = d, .e = e};
    char path[DELIVER_PATH_BYTES];
    int r = proof_folder(d->options->data, e);

    if (r == 0) {
        r = purge_folder(d->options->data, e);
    }
    if (r == 0) {
        r = delivery_index_begin(d->index, e);
    }
    if (r < 0) {
        return r;
    }
    deliver_path(d, path, PROOF_FOLDER);
    e->code = 0; /* each() gives ERR_ codes, which are told from the directory's errno by this */
    r = os_list(path, each, &p);
    if (r < 0 && e->code == 0) {
        r = err_os(e, r, "list", path);
    }
    if (r >= 0) {
        r = commit_group(&p);
    }
    if (r < 0) {
        delivery_index_undo(d->index);
    } else if (p.added > 0) {
        log_line(LOG_INFO, "deliver", "%" PRIu64 " packages were recovered from their proofs",
                 p.added);
    }
    return r;
}
