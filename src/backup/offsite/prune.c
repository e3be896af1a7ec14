/* Retention. A snapshot is deleted before its objects, so every remaining one is whole after a
 * crash. Objects are deleted only after every remaining snapshot has been read without an error. */
#include <stdlib.h>
#include <sys/param.h>

#include "backup/checked_file.h"
#include "backup/offsite/offsite.h"

#define KEEP_LATEST 12
#define HOURLY_DAYS 2
#define HOUR_MS     (UINT64_C(3600) * 1000)
#define DAY_MS      (24 * HOUR_MS)

#define RECENT_SLOTS (KEEP_LATEST + 1)

/* What the retention needs to know of a snapshot. */
struct summary {
    uint64_t number, started_ms, replaced_ms, file_violations, losses;
};

/* Stored as it is. A bucket that was emptied uses its numbers again, hence the digest. */
struct recent {
    uint8_t latest[SHA256_LEN];
    struct summary slots[RECENT_SLOTS]; /* by number, modulo their count */
};

struct pruning {
    struct bucket *bucket;
    const struct snapshot *latest;
    struct name_set *used;
    struct buf index;
    struct recent recent;
    struct summary newer; /* of the snapshot that was examined last */
};

/* ---- summaries ---- */

static struct summary summary_of(const struct snapshot *s)
{
    return (struct summary){.number = s->number,
                            .started_ms = s->started_ms,
                            .replaced_ms = s->about.replaced_ms,
                            .file_violations = s->about.file_violations,
                            .losses = s->about.losses};
}

static void remember(struct recent *recent, struct summary s)
{
    struct summary *slot = &recent->slots[s.number % RECENT_SLOTS];

    if (slot->number < s.number) {
        *slot = s;
    }
}

static const struct summary *recall(const struct recent *recent, uint64_t number)
{
    const struct summary *slot = &recent->slots[number % RECENT_SLOTS];

    return slot->number == number ? slot : NULL;
}

static void load_recent(struct recent *recent, const struct offsite_state *state,
                        const uint8_t previous[SHA256_LEN])
{
    struct buf file = {0};

    if (checked_file_load(state->dir, state->recent_file, &file, &(struct err){0}) == 0 &&
        file.len == sizeof *recent && memcmp(file.ptr, previous, SHA256_LEN) == 0) {
        memcpy(recent, file.ptr, sizeof *recent);
    }
    buf_free(&file);
}

static void save_recent(struct pruning *p, const struct offsite_state *state)
{
    struct err ignored; /* the next full run deletes what has no summary */

    remember(&p->recent, summary_of(p->latest));
    memcpy(p->recent.latest, p->latest->digest, SHA256_LEN);
    ignored.code = checked_file_save(state->dir, state->recent_file,
                                     slice_of(&p->recent, sizeof p->recent), &ignored);
}

/* ---- deletion ---- */

static int mark_file(void *ctx, const struct backup_entry *file, struct err *e)
{
    struct pruning *p = ctx;

    if (file->size > BLOCK_BYTES) {
        const struct object_id id = object_id_of(p->bucket, OBJECT_INDEX, file->sha256);
        int added = name_set_add(p->used, object_short_name(&id), e);
        if (added != 1) {
            return added;
        }
    }
    int r = blocks_of_file(p->bucket, file, &p->index, e);
    for (size_t at = 0; r >= 0 && at < p->index.len; at += SHA256_LEN) {
        const struct object_id id =
            object_id_of(p->bucket, OBJECT_BLOCK, (const uint8_t *)p->index.ptr + at);
        r = name_set_add(p->used, object_short_name(&id), e);
    }
    return r < 0 ? r : 0;
}

static bool is_within(const struct pruning *p, uint64_t started_ms, uint64_t days)
{
    return started_ms + days * DAY_MS > p->latest->started_ms;
}

static bool precedes_loss(const struct summary *s, const struct summary *newer)
{
    return backup_precedes_loss(
        &(struct backup_about){.file_violations = s->file_violations, .losses = s->losses},
        &(struct backup_about){.file_violations = newer->file_violations, .losses = newer->losses});
}

/* A snapshot that --replace wrote stays as long as the one before it, which only it marks. The last
 * one before a file was damaged may have the only copy. */
static bool is_retained(const struct pruning *p, const struct summary *s,
                        const struct summary *newer)
{
    bool last_of_day = s->started_ms / DAY_MS != newer->started_ms / DAY_MS;
    bool last_of_hour = s->started_ms / HOUR_MS != newer->started_ms / HOUR_MS;
    uint64_t days = p->latest->keep_days;

    return s->number == p->latest->verified || precedes_loss(s, newer) ||
           ((last_of_day || s->replaced_ms != 0) && is_within(p, s->started_ms, days)) ||
           (last_of_hour && is_within(p, s->started_ms, MIN(days, HOURLY_DAYS))) ||
           (newer->replaced_ms != 0 && is_within(p, newer->started_ms, days));
}

/* `rank` is 0 for the newest. A damaged snapshot has no known date, and expires by its rank. */
static int examine(struct pruning *p, uint64_t number, size_t rank, struct err *e)
{
    struct snapshot s;
    int r = snapshot_get(p->bucket, number, &s, e);
    const struct summary summary = summary_of(&s);

    if (rank >= KEEP_LATEST &&
        (r == ERR_CORRUPT || (r == 0 && !is_retained(p, &summary, &p->newer)))) {
        r = snapshot_delete(p->bucket, number, e);
    } else if (r == 0) {
        remember(&p->recent, summary);
        r = backup_each_listed(s.list, &s.about, mark_file, p, e);
    }
    if (s.list.len > 0) {
        p->newer = summary;
    }
    snapshot_free(&s);
    return r;
}

static int list_snapshots(const struct pruning *p, struct snapshot_numbers *all, struct err *e)
{
    int r = snapshot_list(p->bucket, all, e);

    if (r == 0 && (all->count == 0 || all->items[0] != p->latest->number)) {
        r = err_set(e, ERR_REFUSED, "the bucket does not list this backup as its latest");
    }
    return r;
}

int offsite_expire(struct bucket *b, const struct offsite_state *state,
                   const struct snapshot *latest, const uint8_t previous[SHA256_LEN], struct err *e)
{
    struct pruning p = {.bucket = b, .latest = latest};
    struct snapshot_numbers all;

    load_recent(&p.recent, state, previous);
    save_recent(&p, state);
    int r = list_snapshots(&p, &all, e);
    if (r == 0 && all.count > KEEP_LATEST) {
        const struct summary *newer = recall(&p.recent, all.items[KEEP_LATEST - 1]);
        const struct summary *s = recall(&p.recent, all.items[KEEP_LATEST]);

        if (s != NULL && newer != NULL && !is_retained(&p, s, newer)) {
            r = snapshot_delete(b, s->number, e);
        }
    }
    free(all.items);
    return r;
}

static int delete_unused(void *ctx, const struct object_id *id, struct err *e)
{
    struct pruning *p = ctx;

    if (!name_set_has(p->used, object_short_name(id))) {
        (void)blocks_add(p->bucket, TRANSFER_DELETE, id);
    }
    return p->bucket->batch_count == BATCH_TRANSFERS ? blocks_run(p->bucket, e) : 0;
}

int offsite_prune(struct bucket *b, const struct offsite_state *state,
                  const struct snapshot *latest, struct name_set *used, struct err *e)
{
    struct pruning p = {.bucket = b, .latest = latest, .used = used};
    struct snapshot_numbers all;
    int r = list_snapshots(&p, &all, e);

    for (size_t rank = 1; r == 0 && rank < all.count; rank++) {
        r = examine(&p, all.items[rank], rank, e);
    }
    free(all.items);
    save_recent(&p, state);
    r = r != 0 ? r : blocks_list(b, delete_unused, &p, e);
    buf_free(&p.index);
    return r != 0 ? r : blocks_run(b, e);
}
