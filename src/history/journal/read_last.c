/* Places a reader at its last n matches. It goes backward in pieces that do not overlap: the blocks
 * that the plan names, and pieces of doubling size where the plan knows nothing. */
#include "history/journal/read_internal.h"

#define FIRST_PIECE (64u << 10)

struct last_search {
    uint64_t wanted; /* matches still to find */
    bool any;
    uint32_t generation; /* of the oldest match so far */
    uint64_t offset;
    uint64_t limit; /* of the open generation */
};

/* Counts up to `most` matching lines that start in [from, until), and stops after the last line
 * that it has read. */
static int count_matches(struct journal_reader *r, const struct last_search *s, uint64_t from,
                         uint64_t until, uint64_t most, uint64_t *count, struct err *e)
{
    struct line l;
    int code = 1;

    *count = 0;
    reader_place(r, r->generation, from);
    while (code == 1 && r->offset < until && *count < most) {
        code = reader_take_line(r, s->limit, &l, e);
        *count += code == 1 && reader_matches(r, &l);
    }
    return code < 0 ? code : 0;
}

/* Takes the last wanted matches of a piece. The reader will end with the newest piece that has any,
 * so that it does not scan the rest again. */
static int search_piece(struct journal_reader *r, struct last_search *s, uint64_t from,
                        uint64_t until, struct err *e)
{
    uint64_t total, again;

    int code = count_matches(r, s, from, until, UINT64_MAX, &total, e);
    if (code != 0 || total == 0) {
        return code;
    }
    if (!s->any) {
        r->end_generation = r->generation;
        r->end_offset = r->offset;
    }
    uint64_t found = total < s->wanted ? total : s->wanted;
    code = count_matches(r, s, from, until, total - found + 1, &again, e);
    s->any = true;
    s->wanted -= found;
    s->generation = r->generation;
    s->offset = r->offset - r->last;
    return code;
}

static int search_unplanned(struct journal_reader *r, struct last_search *s, struct err *e)
{
    uint64_t floor = r->plan.covered;
    uint64_t until = s->limit;
    int code = 0;

    for (uint64_t size = FIRST_PIECE; code == 0 && until > floor && s->wanted > 0; size *= 2) {
        uint64_t from = floor;
        struct line l;

        code = 1;
        if (until - floor > size) {
            code = reader_take_line_from(r, until - size, until, &l, e);
            from = r->offset - r->last;
        }
        if (code == 1) {
            code = search_piece(r, s, from, until, e);
            until = from;
        }
    }
    return code;
}

static int search_generation(struct journal_reader *r, uint32_t n, struct last_search *s,
                             struct err *e)
{
    const struct skip_plan *plan = &r->plan;

    reader_place(r, n, 0);
    reader_plan(r);
    if (plan->covered > 0 && skip_plan_next(plan, 0) == r->plan_limit) {
        return 0;
    }
    int code = reader_hold(r, &s->limit, e);
    code = code != 0 ? code : search_unplanned(r, s, e);
    for (uint32_t block = plan->starts.blocks; code == 0 && block > 0 && s->wanted > 0; block--) {
        uint64_t from = plan->starts.offset[block - 1];
        uint64_t until = (uint64_t)block * POSTINGS_BLOCK_BYTES;

        if (from != POSTINGS_NONE && from < plan->covered) {
            code = search_piece(r, s, from, until < plan->covered ? until : plan->covered, e);
        }
    }
    return code;
}

int journal_reader_last(struct journal_reader *r, uint64_t n, struct err *e)
{
    struct last_search s = {.wanted = n};
    uint32_t first = r->generation; /* earlier ones precede the filter's time */
    int code = 0;

    if (r->done) {
        return 0;
    }
    for (uint32_t g = r->end_generation + 1; code == 0 && g > first && s.wanted > 0; g--) {
        code = search_generation(r, g - 1, &s, e);
    }
    reader_release(r);
    r->done = !s.any;
    reader_place(r, s.generation, s.offset);
    return code;
}
