/* Places a reader at its last n matches. It goes backward in pieces that do not overlap: the blocks
 * that the plan names, and pieces of doubling size where the plan knows nothing. */
#include "history/journal/read_internal.h"

#define FIRST_PIECE   (64u << 10)
#define LARGEST_PIECE (4u << 20) /* unless a line is longer */

/* Counts up to `most` matching lines that start in [from, until), and stops after the last line
 * that it has read. */
static int count_matches(struct journal_reader *r, uint64_t from, uint64_t until, uint64_t most,
                         uint64_t *count, struct err *e)
{
    struct line l;
    int code = 1;

    *count = 0;
    reader_place(r, r->generation, from);
    while (code == 1 && r->offset < until && *count < most) {
        code = reader_take_line(r, r->search.until, &l, e);
        *count += code == 1 && reader_matches(r, &l);
    }
    return code < 0 ? code : 0;
}

/* Takes the last wanted matches of a piece. The reader will end with the newest piece that has any,
 * so that it does not scan the rest again. */
static int search_piece(struct journal_reader *r, uint64_t n, uint64_t from, uint64_t until,
                        struct err *e)
{
    struct last_search *s = &r->search;
    uint64_t total, again;

    int code = count_matches(r, from, until, UINT64_MAX, &total, e);
    r->looked += r->offset - from + POSTINGS_BLOCK_BYTES; /* whole blocks are read */
    if (code == 0 && total > 0) {
        if (s->found == 0) {
            r->end_generation = r->generation;
            r->end_offset = r->offset;
        }
        uint64_t taken = total < n - s->found ? total : n - s->found;
        code = count_matches(r, from, until, total - taken + 1, &again, e);
        s->found += taken;
        s->oldest = (struct reader_position){r->generation, r->offset - r->last};
    }
    s->until = from;
    return code;
}

/* Searches the next piece above `floor`. */
static int search_unplanned(struct journal_reader *r, uint64_t n, uint64_t floor, struct err *e)
{
    struct last_search *s = &r->search;
    uint64_t from = floor;

    for (uint64_t size = s->piece_bytes; s->until - floor > size; size *= 2) {
        struct line l;
        int code = reader_take_line_from(r, s->until - size, s->until, &l, e);
        if (code < 0) {
            return code;
        }
        if (code == 1) {
            from = r->offset - r->last;
            break;
        }
    }
    if (s->piece_bytes < LARGEST_PIECE) {
        s->piece_bytes *= 2;
    }
    return search_piece(r, n, from, s->until, e);
}

/* Searches the next block that the plan names. */
static int search_planned(struct journal_reader *r, uint64_t n, struct err *e)
{
    struct last_search *s = &r->search;

    for (uint64_t block = index_summary_blocks(s->until); block > 0; block--) {
        uint64_t from = r->plan.starts.offset[block - 1];
        uint64_t until = block * POSTINGS_BLOCK_BYTES;

        if (from != POSTINGS_NONE && from < s->until) {
            return search_piece(r, n, from, until < s->until ? until : s->until, e);
        }
    }
    s->until = 0;
    return 0;
}

/* Continues in one generation. Returns 0 once it has no more wanted matches. */
static int search_generation(struct journal_reader *r, uint64_t n, uint64_t budget_bytes,
                             struct err *e)
{
    struct last_search *s = &r->search;
    const struct skip_plan *plan = &r->plan;
    uint64_t limit;

    reader_place(r, s->generations_left - 1, 0);
    reader_plan(r);
    if (plan->covered > 0 && skip_plan_next(plan, 0) == r->plan_limit) {
        return 0;
    }
    uint64_t floor = r->generation == s->floor.generation ? s->floor.offset : 0;
    int code = reader_hold(r, &limit, e);
    s->until = s->until < limit ? s->until : limit;
    while (code == 0 && s->until > floor && s->found < n) {
        if (r->looked >= budget_bytes) {
            code = ERR_NOT_READY;
        } else if (s->until > plan->covered) {
            code = search_unplanned(r, n, floor > plan->covered ? floor : plan->covered, e);
        } else {
            code = search_planned(r, n, e);
        }
    }
    return code;
}

int journal_reader_last_step(struct journal_reader *r, uint64_t n, uint64_t budget_bytes,
                             struct err *e)
{
    struct last_search *s = &r->search;
    int code = 0;

    if (r->done) {
        return 0;
    }
    if (!s->begun) {
        *s = (struct last_search){.begun = true,
                                  .floor = {r->generation, r->offset},
                                  .generations_left = r->end_generation + 1,
                                  .until = UINT64_MAX,
                                  .piece_bytes = FIRST_PIECE};
    }
    while (code == 0 && s->generations_left > s->floor.generation && s->found < n) {
        code = search_generation(r, n, budget_bytes, e);
        if (code == 0) {
            s->generations_left--;
            s->until = UINT64_MAX;
        }
    }
    r->looked = 0;
    reader_release(r); /* an erasure may replace the file before the next step */
    if (code != ERR_NOT_READY) {
        r->done = s->found == 0;
        reader_place(r, s->oldest.generation, s->oldest.offset);
    }
    return code;
}

int journal_reader_last(struct journal_reader *r, uint64_t n, struct err *e)
{
    return journal_reader_last_step(r, n, UINT64_MAX, e);
}
