/* In memory, postings are chained by bucket, newest first. A file lists the buckets in order, so
 * the hash predicts the block to read. */
#include "history/journal/index/index_postings.h"

#include <stdlib.h>
#include <sys/param.h>

#include "history/journal/index/index_format.h"
#include "history/journal/index/index_summary.h"
#include "history/journal/line.h"
#include "history/journal/scan.h"
#include "os/os.h"

#define BUCKETS          65536u
#define PREDICTED_PROBES 4 /* then bisection, in case the hashes are uneven */

struct posting {
    uint32_t hash, offset, last;
    uint32_t older; /* in the same bucket, counted from 1 */
};

static uint32_t bucket_of(uint32_t hash)
{
    return hash >> 16;
}

uint32_t postings_hash(enum postings_field field, struct slice value)
{
    return crc32c((uint32_t)field, value.ptr, value.len) * UINT32_C(0x9e3779b1);
}

static void widen(struct postings_starts *starts, uint32_t offset, uint32_t last)
{
    uint32_t block = offset / POSTINGS_BLOCK_BYTES;

    if (block < starts->blocks) {
        starts->offset[block] = MIN(starts->offset[block], offset);
        starts->last[block] = MAX(starts->last[block], last);
    }
}

/* ---- in memory ---- */

static void add_posting(struct postings *p, uint32_t hash)
{
    uint32_t *newest = &p->buckets[bucket_of(hash)], offset = (uint32_t)p->covered;

    for (uint32_t n = *newest; n > p->before_block; n = p->entries[n - 1].older) {
        if (p->entries[n - 1].hash == hash) {
            p->entries[n - 1].last = offset;
            return;
        }
    }
    p->entries[p->count++] = (struct posting){hash, offset, offset, *newest};
    *newest = p->count;
}

static bool reserve_line(struct postings *p)
{
    if (p->buckets == NULL) {
        p->buckets = calloc(BUCKETS, sizeof *p->buckets);
    }
    if (p->capacity - p->count < POSTINGS_FIELDS) {
        uint32_t capacity = p->capacity == 0 ? 16384 : p->capacity * 2;
        struct posting *entries = realloc(p->entries, capacity * sizeof *entries);
        if (entries == NULL) {
            return false;
        }
        p->entries = entries;
        p->capacity = capacity;
    }
    return p->buckets != NULL;
}

static bool add_line(struct postings *p, struct slice text)
{
    struct line l;

    if (p->covered >= POSTINGS_NONE || !line_parse(text, &l) || !reserve_line(p)) {
        return false;
    }
    add_posting(p, postings_hash(POSTINGS_RECORD_KEY, l.record_key));
    add_posting(p, postings_hash(POSTINGS_STREAM, l.stream));
    add_posting(p, postings_hash(POSTINGS_KIND, l.kind));
    add_posting(p, postings_hash(POSTINGS_SOURCE, l.source));
    if (p->covered % POSTINGS_BLOCK_BYTES + text.len + 1 >= POSTINGS_BLOCK_BYTES) {
        p->before_block = p->count;
    }
    p->covered += text.len + 1;
    return true;
}

void postings_add(struct postings *p, struct slice bytes)
{
    p->partial.limit = SCAN_BATCH_BYTES_MAX;
    while (bytes.len > 0 && !p->failed) {
        const char *lf = memchr(bytes.ptr, '\n', bytes.len);
        struct slice text = lf != NULL ? slice_of(bytes.ptr, (size_t)(lf - bytes.ptr)) : bytes;

        bytes = slice_from(bytes, text.len + (lf != NULL));
        if (lf == NULL || p->partial.len > 0) {
            buf_put_slice(&p->partial, text);
            text = buf_slice(&p->partial);
        }
        p->failed = p->partial.failed || (lf != NULL && !add_line(p, text));
        if (lf != NULL) {
            buf_clear(&p->partial);
        }
    }
    if (p->partial.len == 0 || p->failed) {
        buf_free(&p->partial);
    }
}

void postings_free(struct postings *p)
{
    free(p->buckets);
    free(p->entries);
    buf_free(&p->partial);
    *p = (struct postings){0};
}

void postings_find(const struct postings *p, uint32_t hash, struct postings_starts *starts)
{
    for (uint32_t n = p->count > 0 ? p->buckets[bucket_of(hash)] : 0; n != 0;
         n = p->entries[n - 1].older) {
        if (p->entries[n - 1].hash == hash) {
            widen(starts, p->entries[n - 1].offset, p->entries[n - 1].last);
        }
    }
}

/* ---- in a summary ---- */

uint32_t postings_file_blocks(const struct postings *p)
{
    return p->count / INDEX_BLOCK_POSTINGS + 1;
}

/* A counting sort by bucket, after which entry i's `older` is the index of the i-th posting.
 * Following the chains instead would wait for one cache miss after another. */
static void sort_by_bucket(struct postings *p)
{
    memset(p->buckets, 0, BUCKETS * sizeof *p->buckets);
    for (uint32_t i = 0; i < p->count; i++) {
        p->buckets[bucket_of(p->entries[i].hash)]++;
    }
    for (uint32_t bucket = 1; bucket < BUCKETS; bucket++) {
        p->buckets[bucket] += p->buckets[bucket - 1];
    }
    for (uint32_t i = 0; i < p->count; i++) {
        p->entries[--p->buckets[bucket_of(p->entries[i].hash)]].older = i;
    }
}

int postings_write(struct postings *p, int fd, const struct index_postings *place)
{
    uint8_t block[INDEX_BLOCK_BYTES];
    uint32_t i = 0;
    int r = 0;

    if (p->count > 0) {
        sort_by_bucket(p);
    }
    for (uint32_t number = 0; r == 0 && number < place->blocks; number++) {
        memset(block, 0xff, sizeof block);
        for (size_t at = 0; at < INDEX_BLOCK_NUMBER_AT && i < p->count; at += INDEX_POSTING_BYTES) {
            const struct posting *posting = &p->entries[p->entries[i++].older];
            index_put_u32(block + at, posting->hash);
            index_put_u32(block + at + 4, posting->offset);
        }
        index_sign_block(block, number, place->header_crc);
        r = os_pwrite_all(fd, block, sizeof block, place->at + (uint64_t)number * sizeof block,
                          NULL);
    }
    return r;
}

struct search {
    int fd;
    const struct index_postings *place;
    uint32_t hash;
    struct postings_starts *starts;
    uint32_t first, last; /* the buckets at both ends of the block that was just read */
};

static int search_block(struct search *s, uint32_t number)
{
    uint8_t block[INDEX_BLOCK_BYTES];
    int64_t got = os_pread_full(s->fd, block, sizeof block,
                                s->place->at + (uint64_t)number * INDEX_BLOCK_BYTES);

    if (got < 0) {
        return ERR_IO;
    }
    if (got != (int64_t)sizeof block || !index_block_holds(block, number, s->place->header_crc)) {
        return ERR_CORRUPT;
    }
    s->first = bucket_of(index_get_u32(block));
    s->last = bucket_of(index_get_u32(block + INDEX_BLOCK_NUMBER_AT - INDEX_POSTING_BYTES));
    if (s->first <= bucket_of(s->hash) && bucket_of(s->hash) <= s->last) {
        for (size_t at = 0; at < INDEX_BLOCK_NUMBER_AT; at += INDEX_POSTING_BYTES) {
            if (index_get_u32(block + at) == s->hash) {
                widen(s->starts, index_get_u32(block + at + 4), POSTINGS_NONE);
            }
        }
    }
    return 0;
}

/* A bucket may continue in the blocks on either side of the one that was just read. */
static int search_neighbours(struct search *s, uint32_t number)
{
    uint32_t bucket = bucket_of(s->hash);
    uint32_t last = s->last;
    int r = 0;

    for (uint32_t n = number; r == 0 && n > 0 && s->first == bucket; n--) {
        r = search_block(s, n - 1);
    }
    s->last = last;
    for (uint32_t n = number + 1; r == 0 && n < s->place->blocks && s->last == bucket; n++) {
        r = search_block(s, n);
    }
    return r;
}

static int search_file(struct search *s)
{
    uint32_t bucket = bucket_of(s->hash);
    uint32_t low = 0, high = s->place->blocks;
    uint32_t low_bucket = 0, high_bucket = BUCKETS; /* low_bucket <= bucket < high_bucket */

    for (unsigned probe = 0; low < high; probe++) {
        uint64_t predicted =
            (uint64_t)(high - low) * (bucket - low_bucket) / (high_bucket - low_bucket);
        uint32_t number = low + (probe < PREDICTED_PROBES ? (uint32_t)predicted : (high - low) / 2);
        int r = search_block(s, number);
        if (r != 0) {
            return r;
        }
        if (s->last < bucket) {
            low = number + 1;
            low_bucket = s->last;
        } else if (s->first > bucket) {
            high = number;
            high_bucket = s->first;
        } else {
            return search_neighbours(s, number);
        }
    }
    return 0;
}

bool postings_find_stored(const char *dir, uint32_t generation, const struct index_postings *place,
                          uint32_t hash, struct postings_starts *starts)
{
    char name[INDEX_NAME_MAX], path[PATH_MAX];
    struct search s = {.place = place, .hash = hash, .starts = starts};
    struct err e;

    ensure(place->blocks > 0);
    index_summary_name(name, generation);
    index_path(path, dir, name);
    s.fd = os_open(path, O_RDONLY, 0);
    if (s.fd < 0) {
        return false;
    }
    int r = search_file(&s);
    (void)os_close(s.fd); /* read only */
    if (r == ERR_CORRUPT) {
        (void)err_set(&e, r, "its postings are damaged; the next start rebuilds them");
        index_failed("read", name, &e);
        index_unlink(dir, name);
    }
    return r == 0;
}
