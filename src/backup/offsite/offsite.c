/* One run, and what a crash after each step leaves:
 *
 *   1 the copy is made                       a local backup, which the next run replaces
 *   2 its objects are uploaded               unused objects, which a full run deletes
 *   3 the set of used objects is saved       the same
 *   4 the snapshot's digest is saved         a state that accepts the bucket before and after 5
 *   5 the snapshot is written: the commit    the new backup
 *   6 expired backups are deleted            some of them, which a full run deletes
 *
 * Step 6 never deletes an object of the saved set, so later runs may trust it. A full run clears
 * full_ms first, and is therefore repeated until it commits. */
#include "backup/offsite/offsite.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "backup/server_reserve.h"
#include "base/text.h"
#include "os/file.h"
#include "os/os.h"
#include "os/owner.h"
#include "store/disk_reserve.h"
#include "store/paused.h"

#define DEFAULT_KEEP_DAYS 7

struct run {
    const char *data;
    const struct offsite_options *options;
    struct offsite_result *out;
    struct bucket *bucket;
    struct offsite_state state;
    struct snapshot snapshot;     /* the new one */
    uint8_t previous[SHA256_LEN]; /* the digest of the one before it */
    struct name_set used, expected;
    struct backup copy;
    char copy_dir[BACKUP_FULL_MAX];
    int lock;
};

void offsite_name(const struct offsite_target *target, char out[OFFSITE_NAME_BYTES])
{
    struct slice url = slice_cstr(target->url), host = text_url_authority(target->endpoint);

    url.len -= url.ptr[url.len - 1] == '/';
    (void)snprintf(out, OFFSITE_NAME_BYTES, "%.*s at %.*s", (int)url.len, url.ptr, (int)host.len,
                   host.ptr);
}

/* Takes the lock, and only then reads the state for use. */
static int open_state(struct run *run, struct err *e)
{
    int r = offsite_state_open(&run->state, run->data, run->bucket, e);

    if (r != 0) {
        return r;
    }
    run->lock = os_open(run->state.dir, O_RDONLY | O_DIRECTORY, 0);
    r = run->lock < 0 ? run->lock : os_flock(run->lock, LOCK_EX | LOCK_NB);
    if (r == -EWOULDBLOCK) {
        return err_set(e, ERR_LOCKED, "another off-site backup of %.200s is running", run->data);
    }
    r = r < 0 ? err_os(e, r, "lock", run->state.dir)
              : offsite_state_open(&run->state, run->data, run->bucket, e);
    return r != 0 ? r : backup_join(run->copy_dir, run->data, OFFSITE_COPY_DIR, e);
}

static int refuse(const struct run *run, const struct snapshot *latest, int r, struct err *e)
{
    if (r == ERR_CORRUPT) {
        return err_set(e, r,
                       "backup %" PRIu64 " in %.100s is damaged; pass --replace to add a new one",
                       latest->number, run->bucket->url);
    }
    return err_set(e, ERR_REFUSED,
                   "this data directory neither wrote nor was restored from backup %" PRIu64
                   ", the latest in %.100s. %s",
                   latest->number, run->bucket->url,
                   run->state.full_runs > 0
                       ? "If this is the live server, stop any other writer and pass --replace"
                       : "Restore it, use another prefix, or pass --replace");
}

/* A restored copy may be a drill, which must not take the bucket from the live server. */
static int check_resumed(const struct run *run, struct err *e)
{
    struct paused paused;

    paused_read(run->data, &paused);
    return !paused.on ? 0
                      : err_set(e, ERR_REFUSED,
                                "this data directory was restored from %.100s, and writes to it "
                                "only after `tallyman sinks resume`, or with --replace",
                                run->bucket->url);
}

/* The backup of a stopped server is often its last, as before a move. A schedule is exempt, because
 * the server cannot start during a run, and full runs could follow each other without a gap. */
static bool may_be_final(const struct run *run)
{
    if (run->options->scheduled) {
        return false;
    }
    int lock = backup_lock_shared(run->data); /* a server holds this lock */
    if (lock >= 0) {
        (void)os_close(lock);
    }
    return lock != -EWOULDBLOCK;
}

/* A fault stays listed until a full run no longer finds it. */
static int plan_run(struct run *run, const struct snapshot *ours, struct err *e)
{
    struct offsite_state *state = &run->state;
    struct offsite_result *out = run->out;
    uint64_t now_ms = out->started_ms;
    int r = offsite_check_health(run->bucket, ours, state, &out->faults, e);
    bool known = ours != NULL && state->full_ms != 0 &&
                 name_set_load(&run->expected, state->dir, state->names_file);

    out->full = !known || run->options->replace || out->faults != 0 || state->read_all ||
                may_be_final(run) || now_ms < state->full_ms ||
                now_ms - state->full_ms >= run->options->verify_every_s * 1000;
    if (!out->full) {
        run->used = run->expected;
        run->expected = (struct name_set){0};
    }
    if (!out->full || state->full_ms == 0) { /* an unfinished full run has not reported them */
        out->faults |= state->faults;
    }
    state->faults = out->faults;
    return r;
}

/* Fills the header of the new snapshot, and decides whether this is a full run. */
static int follow_latest(struct run *run, struct err *e)
{
    const struct offsite_options *options = run->options;
    struct offsite_state *state = &run->state;
    uint64_t now_ms = run->out->started_ms;
    struct snapshot latest;
    int r = snapshot_get(run->bucket, 0, &latest, e);
    enum state_claim claim = r == 0 ? offsite_state_claim(state, latest.digest) : CLAIM_NONE;

    run->snapshot = (struct snapshot){.number = latest.number + 1,
                                      .started_ms = now_ms,
                                      .verified = latest.verified,
                                      .keep_days = options->keep_days_given ? options->keep_days
                                                   : r == 0                 ? latest.keep_days
                                                                            : DEFAULT_KEEP_DAYS};
    run->out->previous_ms = r == 0 ? latest.started_ms : 0;
    if (claim != CLAIM_NONE) {
        memcpy(run->previous, latest.digest, SHA256_LEN);
        memcpy(state->last, latest.digest, SHA256_LEN);
        r = claim == CLAIM_RESTORED && !options->replace ? check_resumed(run, e) : 0;
    } else if (r == ERR_CORRUPT && state->number != 0 && latest.number == state->number) {
        /* This directory wrote it, and the local copy still shows whether data was lost since. */
        run->snapshot.verified = state->verified;
        run->snapshot.keep_days = options->keep_days_given ? options->keep_days : state->keep_days;
        run->out->faults |= FAULT_DAMAGED;
        r = 0;
    } else if (r == 0 || r == ERR_CORRUPT) {
        r = options->replace ? 0 : refuse(run, &latest, r, e);
    } else if (r == ERR_NOT_FOUND && latest.number == 0) {
        r = 0;
    }
    r = r != 0 ? r : plan_run(run, claim != CLAIM_NONE ? &latest : NULL, e);
    snapshot_free(&latest);
    return r;
}

static int make_copy(struct run *run, const struct client_target *server, struct err *e)
{
    const struct backup_options options = {
        .replace = run->options->replace, .staging = true, .quick = !run->out->full};
    int r = options.replace ? backup_remove(run->copy_dir, e) : 0;

    if (r != 0) {
        return r;
    }
    r = backup_run(&run->copy, run->data, run->copy_dir, server, &options, e);
    backup_free(&run->copy); /* releases its locks, so that a stopped server can start */
    if (r == 0 && strcmp(run->copy.about.engine, "left_out") == 0) {
        return err_set(e, ERR_REFUSED,
                       "the engine's data cannot be copied (%.140s), so nothing was "
                       "uploaded. " BACKUP_ENGINE_HINT,
                       run->copy.engine_error.text);
    }
    return r;
}

/* Damage in the share that was read back is a reason to read the rest. */
static int upload(struct run *run, struct err *e)
{
    static const struct name_set none;
    struct offsite_state *state = &run->state;
    struct offsite_upload u = {.bucket = run->bucket,
                               .tree = run->copy.tree,
                               .full = run->out->full,
                               .read_all = state->read_all != 0,
                               .full_runs = state->full_runs,
                               .expected = &run->expected,
                               .used = &run->used};
    int r = offsite_upload(&u, run->snapshot.list, e);

    if (r != 0 || run->bucket->repaired_objects == 0) {
        return r;
    }
    state->faults |= FAULT_DAMAGED;
    if (u.read_all) {
        return 0;
    }
    state->read_all = u.read_all = true;
    u.expected = &none;
    name_set_free(&run->used);
    r = offsite_state_save(state, e);
    return r != 0 ? r : offsite_upload(&u, run->snapshot.list, e);
}

static int commit(struct run *run, struct err *e)
{
    struct offsite_state *state = &run->state;
    bool full = run->out->full;
    char list[BACKUP_FULL_MAX];
    int r = backup_join(list, run->copy_dir, BACKUP_LIST, e);

    if (full && run->copy.about.file_violations == 0) {
        run->snapshot.verified = run->snapshot.number;
    }
    r = r != 0 ? r : snapshot_build(&run->snapshot, list, e);
    r = r != 0 ? r : upload(run, e);
    r = r != 0 ? r : name_set_save(&run->used, state->dir, state->names_file, e);
    if (r != 0) {
        return r;
    }
    memcpy(state->next, run->snapshot.digest, SHA256_LEN);
    r = offsite_state_save(state, e);
    r = r != 0 ? r : snapshot_commit(run->bucket, &run->snapshot, e);
    if (r != 0) {
        return r;
    }
    memcpy(state->last, state->next, SHA256_LEN);
    state->number = run->snapshot.number;
    state->verified = run->snapshot.verified;
    state->keep_days = run->snapshot.keep_days;
    state->full_ms = full ? run->out->started_ms : state->full_ms;
    state->full_runs += full;
    state->read_all = 0;
    state->backups = 1; /* until prune has counted them */
    return offsite_state_save(state, e);
}

static void prune(struct run *run)
{
    struct offsite_result *out = run->out;
    struct err ignored; /* the saved state is valid too */

    out->prune_error.code = out->full ? offsite_prune(run->bucket, &run->state, &run->snapshot,
                                                      &run->used, &out->prune_error)
                                      : offsite_expire(run->bucket, &run->state, &run->snapshot,
                                                       run->previous, &out->prune_error);
    run->state.faults |= out->prune_error.code != 0 ? FAULT_UNDELETED : 0;
    out->faults = run->state.faults;
    for (unsigned i = 0; i < BUCKET_CLIENTS; i++) {
        out->versioned |= s3_keeps_versions(run->bucket->clients[i]);
    }
    if (offsite_count_backups(run->bucket, &run->state.backups, &ignored) == 0) {
        ignored.code = offsite_state_save(&run->state, &ignored);
    }
}

static int require_full_run(struct run *run, struct err *e)
{
    run->state.full_ms = 0;
    return offsite_state_save(&run->state, e);
}

static int back_up(struct run *run, const struct client_target *server, struct err *e)
{
    struct offsite_result *out = run->out;
    struct err ignored;
    int r = open_state(run, e);

    r = r != 0 ? r : follow_latest(run, e);
    r = r != 0 || !out->full ? r : require_full_run(run, e);
    if (r != 0) {
        return r;
    }
    r = make_copy(run, server, e);
    r = r != 0 ? r : commit(run, e);
    if (r == ERR_CORRUPT) { /* a full run replaces damaged files of the copy */
        ignored.code = require_full_run(run, &ignored);
    }
    if (r != 0) {
        return r;
    }
    prune(run);
    out->about = run->copy.about;
    out->about.number = run->snapshot.number;
    out->keep_days = run->snapshot.keep_days;
    out->list_half_full = run->snapshot.list.len > snapshot_list_max() / 2;
    out->sent_objects = run->bucket->sent_objects;
    out->sent_bytes = run->bucket->sent_bytes;
    out->repaired_objects = run->bucket->repaired_objects;
    return 0;
}

/* Sets *refused if it failed the lineage check. */
static int attempt(const struct offsite_target *to, const char *data,
                   const struct client_target *server, const struct offsite_options *options,
                   struct offsite_result *out, bool *refused, struct err *e)
{
    struct os_stat st;

    *out = (struct offsite_result){.started_ms = os_clock_real_ms()};
    if (os_stat(data, &st) == -ENOENT) {
        return err_set(e, ERR_NOT_FOUND, "the data directory %.200s does not exist", data);
    }
    struct run *run = calloc(1, sizeof *run);
    if (run == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    run->data = data;
    run->options = options;
    run->out = out;
    run->lock = -1;
    os_create_files_as_owner_of(data);
    int r = restore_check(data, e);
    r = r != 0 ? r : bucket_open(&run->bucket, to, e);
    r = r != 0 ? r : back_up(run, server, e);
    *refused = run->copy.refused;
    if (run->lock >= 0) {
        (void)os_close(run->lock);
    }
    snapshot_free(&run->snapshot);
    name_set_free(&run->used);
    name_set_free(&run->expected);
    bucket_close(run->bucket);
    free(run);
    return r;
}

/* A run that cannot reach the bucket ends before it has asked for the server's reserve. */
static bool is_space_short(const char *data, const struct client_target *server)
{
    if (!server_reserve_request(data, server)) {
        disk_reserve_attach(data, 0);
    }
    return disk_reserve_below_bulk_floor();
}

int offsite_backup(const struct offsite_target *to, const char *data,
                   const struct client_target *server, const struct offsite_options *options,
                   struct offsite_result *out, struct err *e)
{
    bool refused = false;
    int r = attempt(to, data, server, options, out, &refused, e);

    /* After a refusal or damage, the copy may be the best that is left. */
    if (r == 0 || r == ERR_LOCKED || r == ERR_CORRUPT || refused ||
        os_is_missing(data, OFFSITE_COPY_DIR)) {
        return r;
    }
    bool freed = (r == ERR_NO_SPACE || is_space_short(data, server)) && offsite_release_copy(data);
    return freed && r == ERR_NO_SPACE ? attempt(to, data, server, options, out, &refused, e) : r;
}
