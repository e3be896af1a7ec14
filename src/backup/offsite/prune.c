/* Retention. A snapshot is deleted before its objects, so every remaining one is whole after a
 * crash. Objects are deleted only after every remaining snapshot has been read without an error. */
#include <stdlib.h>
#include <sys/param.h>

#include "backup/offsite/offsite.h"

#define KEEP_LATEST 12
#define HOURLY_DAYS 2
#define HOUR_MS     (UINT64_C(3600) * 1000)
#define DAY_MS      (24 * HOUR_MS)

struct pruning {
    struct bucket *bucket;
    const struct snapshot *latest;
    struct name_set *used; /* NULL: only snapshots are deleted */
    struct buf index;
    /* Of the snapshot that was examined last. */
    uint64_t newer_ms;
    struct backup_about newer;
    bool newer_replaces;
};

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

/* A snapshot that --replace wrote stays as long as the one before it, which only it marks. The last
 * one before a file was damaged may have the only copy. */
static bool is_retained(const struct pruning *p, const struct snapshot *s,
                        const struct backup_about *about)
{
    bool replaces = about->replaced_ms != 0;
    bool last_of_day = s->started_ms / DAY_MS != p->newer_ms / DAY_MS;
    bool last_of_hour = s->started_ms / HOUR_MS != p->newer_ms / HOUR_MS;
    uint64_t days = p->latest->keep_days;

    return s->number == p->latest->verified || backup_precedes_loss(about, &p->newer) ||
           ((last_of_day || replaces) && is_within(p, s->started_ms, days)) ||
           (last_of_hour && is_within(p, s->started_ms, MIN(days, HOURLY_DAYS))) ||
           (p->newer_replaces && is_within(p, p->newer_ms, days));
}

/* `rank` is 0 for the newest. A damaged snapshot has no known date, and expires by its rank. */
static int examine(struct pruning *p, uint64_t number, size_t rank, struct err *e)
{
    struct backup_about about = {0};
    struct snapshot s;
    int r = snapshot_get(p->bucket, number, &s, e);

    r = r != 0 ? r : backup_each_listed(s.list, &about, NULL, NULL, e);
    if (rank >= KEEP_LATEST && (r == ERR_CORRUPT || (r == 0 && !is_retained(p, &s, &about)))) {
        r = snapshot_delete(p->bucket, number, e);
    } else if (r == 0 && p->used != NULL) {
        r = backup_each_listed(s.list, &about, mark_file, p, e);
    }
    if (s.list.len > 0) {
        p->newer_ms = s.started_ms;
        p->newer_replaces = about.replaced_ms != 0;
        p->newer = about;
    }
    snapshot_free(&s);
    return r;
}

static int examine_ranks(struct pruning *p, size_t first, size_t last, struct err *e)
{
    struct snapshot_numbers all;
    int r = snapshot_list(p->bucket, &all, e);

    if (r == 0 && (all.count == 0 || all.items[0] != p->latest->number)) {
        r = err_set(e, ERR_REFUSED, "the bucket does not list this backup as its latest");
    }
    bool needed = p->used != NULL || all.count > KEEP_LATEST;
    for (size_t rank = first; r == 0 && needed && rank <= last && rank < all.count; rank++) {
        r = examine(p, all.items[rank], rank, e);
    }
    free(all.items);
    return r;
}

int offsite_expire(struct bucket *b, const struct snapshot *latest, struct err *e)
{
    struct pruning p = {.bucket = b, .latest = latest};

    return examine_ranks(&p, KEEP_LATEST - 1, KEEP_LATEST, e);
}

static int delete_unused(void *ctx, const struct object_id *id, struct err *e)
{
    struct pruning *p = ctx;

    if (!name_set_has(p->used, object_short_name(id))) {
        (void)blocks_add(p->bucket, TRANSFER_DELETE, id);
    }
    return p->bucket->batch_count == BATCH_TRANSFERS ? blocks_run(p->bucket, e) : 0;
}

int offsite_prune(struct bucket *b, const struct snapshot *latest, struct name_set *used,
                  struct err *e)
{
    struct pruning p = {.bucket = b, .latest = latest, .used = used};
    int r = examine_ranks(&p, 1, SIZE_MAX, e);

    r = r != 0 ? r : blocks_list(b, delete_unused, &p, e);
    buf_free(&p.index);
    return r != 0 ? r : blocks_run(b, e);
}
