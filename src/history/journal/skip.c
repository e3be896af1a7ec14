/* A plan combines postings block by block: the widest range among a field's values, and
 * what the fields have in common.
 *
 * A closed generation has its postings in its summary. Those of the tail are collected by the
 * readers that need them, each continuing where the last one stopped, so appends do no work for
 * them and a restart has nothing to recover. Skipping only saves time; no result depends on it. */
#include "history/journal/skip.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/metrics.h"
#include "base/text.h"
#include "base/thread.h"
#include "history/journal/internal.h"

#define PIECE_BYTES (256u << 10)
/* In memory, a common source or kind has a posting in every block. Following them all takes longer
 * than reading this many blocks, which they would hardly ever rule out. */
#define FEW_BLOCKS 16u

/* Exactly one of `memory` and `stored` is set. */
struct lookup {
    const struct postings *memory;
    const struct index_postings *stored;
    const char *dir;
    uint32_t generation;
};

static bool find_values(const struct lookup *in, enum postings_field field, struct slice values,
                        struct postings_starts *starts)
{
    memset(starts->offset, 0xff, starts->blocks * sizeof *starts->offset);
    memset(starts->last, 0, starts->blocks * sizeof *starts->last);
    while (values.len > 0) {
        uint32_t hash = postings_hash(field, text_take_until(&values, '\n'));
        if (in->memory != NULL) {
            postings_find(in->memory, hash, starts);
        } else if (!postings_find_stored(in->dir, in->generation, in->stored, hash, starts)) {
            return false;
        }
    }
    return true;
}

static struct skip_plan combine(const struct lookup *in, const struct journal_filter *f,
                                uint64_t covered)
{
    const struct slice values[POSTINGS_FIELDS] = {[POSTINGS_RECORD_KEY] = f->record_key,
                                                  [POSTINGS_STREAM] = f->stream,
                                                  [POSTINGS_KIND] = f->kind,
                                                  [POSTINGS_SOURCE] = f->source};
    uint32_t blocks = (uint32_t)index_summary_blocks(covered);
    uint32_t *memory = blocks > 0 ? calloc(4 * (size_t)blocks, sizeof *memory) : NULL;
    uint32_t left = blocks; /* that may still match */

    if (memory == NULL) {
        return (struct skip_plan){0};
    }
    struct postings_starts all = {memory, memory + blocks, blocks};
    struct postings_starts one = {all.last + blocks, all.last + 2 * (size_t)blocks, blocks};
    memset(all.last, 0xff, blocks * sizeof *all.last);
    for (unsigned field = 0; field < POSTINGS_FIELDS; field++) {
        if (values[field].ptr == NULL) {
            continue;
        }
        if (!find_values(in, (enum postings_field)field, values[field], &one)) {
            free(memory);
            return (struct skip_plan){0};
        }
        left = 0;
        for (uint32_t i = 0; i < blocks; i++) {
            all.offset[i] = MAX(all.offset[i], one.offset[i]);
            all.last[i] = MIN(all.last[i], one.last[i]);
            left += all.offset[i] != POSTINGS_NONE;
        }
        if (left == 0 || (in->memory != NULL && left <= FEW_BLOCKS)) {
            break;
        }
    }
    metric_add(METRIC_JOURNAL_GENERATIONS_SKIPPED, left == 0 && in->stored != NULL);
    return (struct skip_plan){.starts = all, .covered = covered};
}

/* Stops at a read error, which the reader then meets and reports itself. */
static void catch_up(struct journal *j, struct skip_tail *tail, uint64_t limit)
{
    struct postings *p = &tail->postings;
    struct err ignored;

    if (p->covered + POSTINGS_BLOCK_BYTES > limit) {
        return; /* the reader scans so little just as fast */
    }
    char *piece = malloc(PIECE_BYTES);
    while (piece != NULL && !p->failed && p->covered + p->partial.len < limit) {
        uint64_t at = p->covered + p->partial.len;
        uint64_t want = PIECE_BYTES - at % PIECE_BYTES;
        int64_t got = journal_index_read(j, tail->generation, at, piece,
                                         (size_t)(want < limit - at ? want : limit - at), &ignored);
        if (got <= 0) {
            break;
        }
        postings_add(p, slice_of(piece, (size_t)got));
    }
    free(piece);
}

/* Also serves a generation that has just been closed, until its summary is written. */
static struct skip_plan plan_from_memory(struct journal *j, const struct generation *g,
                                         const struct journal_filter *f, uint64_t limit)
{
    struct skip_tail *tail = &j->skip_tail;
    struct skip_plan plan = {0};

    mutex_lock(&tail->lock);
    if (g->ordinal > tail->generation) {
        postings_free(&tail->postings);
        tail->generation = g->ordinal;
    }
    if (g->ordinal == tail->generation) {
        catch_up(j, tail, limit);
        uint64_t covered = tail->postings.covered < limit ? tail->postings.covered : limit;
        plan = combine(&(struct lookup){.memory = &tail->postings}, f, covered);
    }
    mutex_unlock(&tail->lock);
    return plan;
}

struct skip_plan skip_plan_make(struct journal *j, uint32_t n, const struct journal_filter *f,
                                uint64_t from, uint64_t limit)
{
    mutex_lock(&j->lock);
    bool usable = n < j->generation_count && !j->generations[n]->cut;
    struct generation g = usable ? *j->generations[n] : (struct generation){0};
    mutex_unlock(&j->lock);
    if (g.postings.blocks > 0) {
        const struct lookup in = {.stored = &g.postings, .dir = j->layout.index, .generation = n};
        return combine(&in, f, limit);
    }
    if (g.sums != NULL && from + POSTINGS_BLOCK_BYTES < limit) {
        return plan_from_memory(j, &g, f, limit);
    }
    return (struct skip_plan){0};
}

void skip_plan_free(struct skip_plan *plan)
{
    free(plan->starts.offset);
    *plan = (struct skip_plan){0};
}

uint64_t skip_plan_next(const struct skip_plan *plan, uint64_t offset)
{
    if (offset >= plan->covered) {
        return offset;
    }
    for (uint64_t block = offset / POSTINGS_BLOCK_BYTES; block < plan->starts.blocks; block++) {
        uint64_t start = plan->starts.offset[block];
        if (start != POSTINGS_NONE && start < plan->covered &&
            MAX(start, offset) <= plan->starts.last[block]) {
            return start > offset ? start : offset;
        }
    }
    return plan->covered;
}
