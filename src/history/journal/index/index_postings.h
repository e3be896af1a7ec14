/* index_postings: where each source, stream, kind and record key occurs in a generation.
 *
 * A posting is the hash of a field's value and the offset of the first line with that hash in a
 * block of POSTINGS_BLOCK_BYTES. A line belongs to the block in which it starts. Hashes can
 * collide, so a posting is only a hint; its absence is certain.
 *
 * Postings are collected in memory, at 16 bytes each and at most four for an event, and are stored
 * in the generation's summary (index_format.h). Only those in memory also know the block's last
 * such line. The caller provides any locking. */
#ifndef JOURNAL_INDEX_POSTINGS_H
#define JOURNAL_INDEX_POSTINGS_H

#include "base/buf.h"
#include "history/journal/index/index.h"

#define POSTINGS_BLOCK_BYTES INDEX_SUMMARY_BLOCK_BYTES
#define POSTINGS_NONE        UINT32_MAX

/* The most selective first. The numbers are part of the file format. */
enum postings_field { POSTINGS_RECORD_KEY, POSTINGS_STREAM, POSTINGS_KIND, POSTINGS_SOURCE };
#define POSTINGS_FIELDS 4u

/* Starts zeroed. */
struct postings {
    uint32_t *buckets; /* the newest entry of each, counted from 1 */
    struct posting *entries;
    uint32_t count, capacity;
    uint32_t before_block; /* entries of earlier blocks */
    uint64_t covered;      /* bytes of whole lines that have their postings */
    struct buf partial;    /* the bytes after those */
    bool failed;           /* an invalid line, or no memory: `covered` no longer advances */
};

/* For each block, the offset from which lines may match, or POSTINGS_NONE. */
struct postings_starts {
    uint32_t *offset;
    uint32_t *last; /* no line that starts later matches; POSTINGS_NONE if that is unknown */
    uint32_t blocks;
};

/* value is a canonical JSON string with its quotes. */
uint32_t postings_hash(enum postings_field field, struct slice value);

/* Takes the generation's next bytes. */
void postings_add(struct postings *p, struct slice bytes);
void postings_free(struct postings *p);
/* Widens each block's range to its posting of this hash, if it has one. */
void postings_find(const struct postings *p, uint32_t hash, struct postings_starts *starts);

uint32_t postings_file_blocks(const struct postings *p);
/* Returns 0 or -errno. Afterwards p can only be freed. */
int postings_write(struct postings *p, int fd, const struct index_postings *place) MUST_CHECK;
/* Like postings_find, in a summary; usually one or two reads. False if it cannot be read. A damaged
 * summary is also removed, so that the next start rebuilds it. Any thread. */
bool postings_find_stored(const char *dir, uint32_t generation, const struct index_postings *place,
                          uint32_t hash, struct postings_starts *starts) MUST_CHECK;

#endif
