/* Replaces a segment with one in which some payloads are blank.
 *
 *   1 the manifest gets its erasure record, which versions without erasure refuse
 *   2 the new segment is written, synced and read back under its own hash (seal_file.c)
 *   3 the manifest is replaced by a synced rename: the commit
 *   4 readers switch to the new segment
 *
 * A crash leaves both segments and either manifest. eraser_remove_copies then removes the unlisted
 * one, after it has checked the listed one. If the outcome of the commit is unknown, both stay, and
 * nothing is sealed, replaced or removed until a restart.
 *
 * A backup must not copy a blank without the erasure event, which may lie beyond its cut. Backups
 * and verify therefore hold layout_lock_segments, and a replacement waits for them. */
#include <errno.h>
#include <stdio.h>

#include "base/thread.h"
#include "history/journal/internal.h"
#include "history/journal/inventory.h"
#include "history/journal/seal/seal_file.h"
#include "history/journal/seal/segment.h"
#include "os/file.h"
#include "os/os.h"

/* Under sealer.work. */
static int mark(struct journal *j, struct err *e)
{
    bool uncertain = false;

    if (j->eraser.marked) {
        return 0;
    }
    int r = manifest_add_erasure(&j->layout, &j->manifest_bytes, &uncertain, e);
    if (uncertain) {
        sealer_disable(j);
    }
    j->eraser.marked = r == 0;
    return r;
}

int eraser_mark_manifest(struct journal *j, struct err *e)
{
    mutex_lock(&j->sealer.work);
    int r = j->eraser.marked ? 0 : sealer_check_enabled(j, e);
    r = r != 0 ? r : mark(j, e);
    mutex_unlock(&j->sealer.work);
    return r;
}

static int commit(struct journal *j, const struct generation *g,
                  const struct layout_generation *row, struct err *e)
{
    char path[LAYOUT_PATH_MAX];
    bool uncertain = false;
    int r = manifest_replace_segment(&j->layout, j->manifest_bytes, g->sha256, row->sha256,
                                     &uncertain, e);

    if (uncertain) {
        sealer_disable(j);
    } else if (r != 0) {
        layout_generation_path(&j->layout, row, path);
        (void)os_unlink(path);
    }
    return r;
}

static int replace(struct journal *j, struct generation *g, const struct bytes_file *old,
                   struct seal_job *job, struct err *e)
{
    const struct segment *s = old->segment;
    struct index_summary expect = {.first_id = s->first_id,
                                   .last_id = s->last_id,
                                   .bytes = s->plain_bytes,
                                   .events = s->events,
                                   .batches = s->batches};
    struct layout_generation row;
    uint64_t stored_bytes = 0;
    bool uncertain = false;

    memcpy(expect.head, s->head, SHA256_LEN);
    job->plain = old;
    job->expect = &expect;
    int r = seal_file_make(job, &row, &stored_bytes, &uncertain, e);
    job->expect = NULL;
    if (uncertain) {
        sealer_disable(j);
    }
    if (r != 0 || memcmp(row.sha256, g->sha256, SHA256_LEN) == 0) {
        return r;
    }
    r = commit(j, g, &row, e);
    if (r == 0) {
        mutex_lock(&j->lock);
        memcpy(g->sha256, row.sha256, SHA256_LEN);
        g->file = NULL; /* the last reader of the old file closes it */
        j->stored_bytes += stored_bytes - s->file_bytes;
        mutex_unlock(&j->lock);
        atomic_fetch_add(&j->eraser.count, 1);
    }
    return r;
}

int eraser_replace_segment(struct journal *j, uint32_t ordinal, const struct erasure_ids *set,
                           struct err *e)
{
    struct bytes_file *old;
    int lock = -1;

    mutex_lock(&j->sealer.work);
    mutex_lock(&j->lock);
    struct generation *g = j->generations[ordinal];
    const struct generation *before = ordinal > 0 ? j->generations[ordinal - 1] : NULL;
    mutex_unlock(&j->lock);
    struct seal_job job = {.layout = &j->layout,
                           .ordinal = ordinal,
                           .before = before != NULL ? &before->last_id : NULL,
                           .head_before = before != NULL ? before->head : chain_genesis,
                           .erase = set,
                           .stop = &j->sealer.stop};
    int r = sealer_check_enabled(j, e);
    r = r != 0 ? r : layout_lock_segments(&j->layout, LOCK_EX | LOCK_NB, &lock, e);
    r = r != 0 ? r : mark(j, e);
    r = r != 0 ? r : journal_hold(j, g, &old, e);
    if (r == 0) {
        ensure(old->segment != NULL); /* a journal that reads a plain file instead is poisoned */
        r = replace(j, g, old, &job, e);
        journal_release(j, g, old);
    }
    layout_unlock_segments(lock);
    mutex_unlock(&j->sealer.work);
    return r;
}

/* ---- copies ---- */

static int note_name(void *ctx, const char *name)
{
    struct buf *names = ctx;

    buf_put(names, name, strlen(name) + 1);
    return names->failed ? -ENOMEM : 0;
}

static int remove_path(const char *path, struct err *e)
{
    int r = os_unlink(path);

    return r < 0 && r != -ENOENT ? err_os(e, r, "remove", "a copy of erased payloads") : 0;
}

/* Removes a file that has the same events as a listed segment, if that segment is intact. */
static int remove_copy(const struct layout *l, const struct inventory *inv,
                       const struct layout_generation *copy, struct err *e)
{
    char path[LAYOUT_PATH_MAX];

    for (uint32_t i = 0; i < inv->sealed; i++) {
        const struct layout_generation *listed = &inv->closed[i];
        if (uuid_cmp(&listed->first_id, &copy->first_id) == 0 &&
            uuid_cmp(&listed->last_id, &copy->last_id) == 0) {
            layout_generation_path(l, listed, path);
            int r = seal_file_check(path, listed->sha256, e);
            layout_generation_path(l, copy, path);
            return r != 0 ? r : remove_path(path, e);
        }
    }
    return 0;
}

static int remove_unlisted(const struct layout *l, struct err *e)
{
    struct inventory inv;
    struct buf names = {0};
    int r = inventory_take(l, &inv, e);

    if (r != 0) {
        return r;
    }
    int listed = inventory_strangers(l, &inv, note_name, &names);
    r = listed < 0 ? err_os(e, listed, "list", "segments") : 0;
    for (size_t at = 0; r == 0 && at < names.len; at += strlen(names.ptr + at) + 1) {
        struct layout_generation copy;
        if (layout_segment_parse(slice_cstr(names.ptr + at), &copy)) {
            copy.sealed = true;
            r = remove_copy(l, &inv, &copy, e);
        }
    }
    for (uint32_t i = 0; r == 0 && i < inv.covered_count; i++) {
        r = remove_copy(l, &inv, &inv.covered[i], e);
    }
    buf_free(&names);
    inventory_free(&inv);
    return r;
}

/* A remnant may hold an earlier, interrupted attempt to append the same payload. */
static int remove_remnants(const struct layout *l, struct err *e)
{
    char path[OS_PATH_BYTES];
    struct buf names = {0};
    int listed = os_list(l->remnants, note_name, &names);
    int r = listed < 0 && listed != -ENOENT ? err_os(e, listed, "list", "remnants") : 0;

    for (size_t at = 0; r == 0 && at < names.len; at += strlen(names.ptr + at) + 1) {
        r = path_join(path, l->remnants, names.ptr + at, e);
        r = r != 0 ? r : remove_path(path, e);
    }
    buf_free(&names);
    return r;
}

int eraser_remove_copies(struct journal *j, struct err *e)
{
    const struct layout *l = &j->layout;
    const char *const directories[] = {l->segments, l->pending, l->remnants};

    mutex_lock(&j->sealer.work);
    int r = sealer_check_enabled(j, e);
    r = r != 0 ? r : remove_unlisted(l, e);
    r = r != 0 ? r : remove_remnants(l, e);
    for (size_t i = 0; r == 0 && i < sizeof directories / sizeof *directories; i++) {
        int synced = os_sync_dir(directories[i]);
        if (synced < 0 && synced != -ENOENT) {
            r = err_os(e, synced, "sync", layout_relative(l, directories[i]));
            sealer_disable(j);
        }
    }
    mutex_unlock(&j->sealer.work);
    return r;
}
