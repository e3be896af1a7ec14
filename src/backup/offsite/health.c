/* Before a run relies on the bucket's objects, it looks for signs that they are gone or damaged. */
#include <inttypes.h>
#include <stdio.h>

#include "backup/offsite/offsite.h"
#include "os/os.h"

#define REPORTS_FOLDER "damaged/"
#define RANDOM_SAMPLES 3

void offsite_report_damage(struct bucket *b, uint64_t number)
{
    char path[OBJECT_PATH_BYTES];
    struct err ignored; /* the keys may be read-only */
    size_t sent;

    (void)snprintf(path, sizeof path, REPORTS_FOLDER "%010" PRIu64, number);
    ignored.code = bucket_put(b, b->clients[0], path, SLICE("{}\n"), &sent, &ignored);
}

static int count_key(void *ctx, const char *name, struct err *e)
{
    uint64_t *count = ctx;

    (void)name;
    (void)e;
    ++*count;
    return 0;
}

/* Lifecycle rules reach the oldest objects first, and the signing key is as old as any. */
struct samples {
    struct backup_entry files[RANDOM_SAMPLES + 1];
    uint64_t blocks[RANDOM_SAMPLES + 1]; /* in its file */
    uint64_t random[RANDOM_SAMPLES];
    uint64_t seen; /* blocks of the files so far */
    uint64_t total;
};

static int choose(void *ctx, const struct backup_entry *file, struct err *e)
{
    struct samples *s = ctx;
    uint64_t count = blocks_in(file->size);

    (void)e;
    for (unsigned i = 0; i < RANDOM_SAMPLES && s->total > 0; i++) {
        uint64_t block = s->random[i] % s->total;
        if (block >= s->seen && block - s->seen < count) {
            s->files[i] = *file;
            s->blocks[i] = block - s->seen;
        }
    }
    if (strcmp(file->path, BACKUP_HEAD_KEY) == 0) {
        s->files[RANDOM_SAMPLES] = *file;
    }
    s->seen += count;
    return 0;
}

/* ERR_CORRUPT if one of them is missing or damaged. The first pass only counts the blocks. */
static int read_samples(struct bucket *b, struct slice list, struct err *e)
{
    struct samples s = {0};
    struct backup_about about;
    struct buf index = {0};
    int r = os_random(s.random, sizeof s.random);

    r = r < 0 ? err_os(e, r, "get random bytes for", "samples")
              : backup_each_listed(list, &about, choose, &s, e);
    s.total = s.seen;
    s.seen = 0;
    r = r != 0 ? r : backup_each_listed(list, &about, choose, &s, e);
    for (unsigned i = 0; r == 0 && i <= RANDOM_SAMPLES; i++) {
        r = blocks_of_file(b, &s.files[i], &index, e);
        if (r == 0 && index.len > 0) {
            const struct object_id id = object_id_of(
                b, OBJECT_BLOCK, (const uint8_t *)index.ptr + s.blocks[i] * SHA256_LEN);
            (void)blocks_add(b, TRANSFER_GET, &id);
        }
    }
    r = r != 0 ? r : blocks_run(b, e);
    b->batch_count = 0;
    buf_free(&index);
    return r;
}

int offsite_count_backups(struct bucket *b, uint64_t *count, struct err *e)
{
    *count = 0;
    return bucket_list(b, "backups/", count_key, count, e);
}

int offsite_check_health(struct bucket *b, const struct snapshot *latest,
                         struct offsite_state *state, uint64_t *faults, struct err *e)
{
    uint64_t backups = 0, reports = 0;
    int r = offsite_count_backups(b, &backups, e);

    r = r != 0 ? r : bucket_list(b, REPORTS_FOLDER, count_key, &reports, e);
    r = r != 0 || latest == NULL ? r : read_samples(b, latest->list, e);
    if (r != 0 && r != ERR_CORRUPT) {
        return r;
    }
    if (backups < state->backups) {
        *faults |= FAULT_VANISHED;
    }
    if (r == ERR_CORRUPT) {
        *faults |= FAULT_DAMAGED;
    }
    state->read_all |= r == ERR_CORRUPT || reports > state->reports;
    state->reports = reports;
    return 0;
}
