/* Readers. A position is a generation and a byte offset at a line's start. Inside a generation ids
 * rise with offsets, so a cursor is found by halving over bytes: from any byte the next line start
 * is behind the next LF.
 *
 * Lines are taken apart on the way out; a line that does not parse is ERR_CORRUPT and ends the
 * reading. Only lines that the index rules out (skip.h) are skipped. */
#include "history/journal/read.h"

#include <stdlib.h>

#include "base/ensure.h"
#include "base/thread.h"
#include "history/journal/read_internal.h"
#include "history/journal/scan.h"

#define WINDOW         (256u << 10)
#define SEEK_PIECE     (8u << 10)
#define REST_PIECE     (64u << 10) /* of a reader that rests: more would be read twice */
#define LINE_MAX_BYTES (SCAN_BATCH_BYTES_MAX)

/* ---- generations ---- */

static struct generation *generation_at(struct journal *j, uint32_t n)
{
    mutex_lock(&j->lock);
    struct generation *g = n < j->generation_count ? j->generations[n] : NULL;
    mutex_unlock(&j->lock);
    return g;
}

/* Bytes of generation n that are in the snapshot. */
static uint64_t generation_limit(const struct journal_reader *r, const struct generation *g)
{
    if (g->ordinal == r->end_generation) {
        return r->end_offset;
    }
    mutex_lock(&r->j->lock);
    uint64_t bytes = g->bytes;
    mutex_unlock(&r->j->lock);
    return bytes;
}

static void let_go(struct journal_reader *r)
{
    if (r->held != NULL) {
        bytes_stop(&r->bytes);
        journal_release(r->j, r->held, r->file);
        r->held = NULL;
    }
}

static int hold(struct journal_reader *r, uint32_t n, struct err *e)
{
    if (r->held != NULL && r->held->ordinal == n) {
        return 0;
    }
    let_go(r);
    struct generation *g = generation_at(r->j, n);
    if (g == NULL) {
        return err_set(e, ERR_CORRUPT, "generation %u comes after a damaged part of the journal",
                       n);
    }
    int code = journal_hold(r->j, g, &r->file, e);
    if (code != 0) {
        return journal_note_read(r->j, n, code);
    }
    bytes_start(&r->bytes, r->file);
    r->held = g;
    return 0;
}

/* First generation whose last id is above `after`; end_generation + 1 when none is. */
static uint32_t find_generation(struct journal *j, uint32_t end, const struct uuid *after)
{
    uint32_t lo = 0;
    uint32_t hi = end + 1;
    mutex_lock(&j->lock);
    while (lo < hi) {
        uint32_t mid = lo + (hi - lo) / 2;
        const struct generation *g = j->generations[mid];
        if (g->events > 0 && uuid_cmp(&g->last_id, after) <= 0) {
            lo = mid + 1;
        } else {
            hi = mid;
        }
    }
    mutex_unlock(&j->lock);
    return lo;
}

/* ---- lines ---- */

static int corrupt(const struct journal_reader *r, uint64_t offset, struct err *e)
{
    (void)journal_note_read(r->j, r->generation, ERR_CORRUPT);
    return err_set_at(e, ERR_CORRUPT, offset, "generation %u: invalid journal line at byte %llu",
                      r->generation, (unsigned long long)offset);
}

/* A whole line is at window position `next`; *len is its length with LF. */
static bool has_line(const struct journal_reader *r, size_t *len)
{
    size_t have = r->window.len - r->next;
    const char *p = r->window.ptr + r->next;
    const char *lf = have > 0 ? memchr(p, '\n', have) : NULL;
    if (lf == NULL) {
        return false;
    }
    *len = (size_t)(lf - p) + 1;
    return true;
}

/* Puts at least one whole line at window position `next`, of the held generation up to limit. 1:
 * *len is its length with LF; 0: at the limit. */
static int fill_line(struct journal_reader *r, uint64_t limit, size_t *len, struct err *e)
{
    for (;;) {
        if (has_line(r, len)) {
            return 1;
        }
        size_t have = r->window.len - r->next;
        uint64_t at = r->window_offset + r->window.len;
        if (at >= limit) { /* above it: damage was found there meanwhile */
            return have == 0 && at == limit ? 0 : corrupt(r, r->window_offset + r->next, e);
        }
        if (r->next > 0) {
            memmove(r->window.ptr, r->window.ptr + r->next, have);
            r->window.len = have;
            r->window_offset += r->next;
            r->next = 0;
        }
        uint64_t want = have < r->piece ? r->piece : have;
        if (at < r->plan.covered && have < POSTINGS_BLOCK_BYTES) {
            want = POSTINGS_BLOCK_BYTES - at % POSTINGS_BLOCK_BYTES; /* the next may be skipped */
        }
        if (want > LINE_MAX_BYTES - have) {
            want = LINE_MAX_BYTES - have;
        }
        if (want > limit - at) {
            want = limit - at;
        }
        if (!buf_reserve(&r->window, (size_t)want)) {
            return err_set(e, ERR_NO_MEMORY, "out of memory for a line");
        }
        int64_t n = bytes_read(&r->bytes, r->window.ptr + r->window.len, (size_t)want, at, e);
        if (n < 0) {
            return journal_note_read(r->j, r->generation, (int)n);
        }
        if (n == 0) {
            return corrupt(r, at, e);
        }
        r->window.len += (size_t)n;
    }
}

static void drop_plan(struct journal_reader *r)
{
    skip_plan_free(&r->plan);
    r->planned = false;
}

void reader_place(struct journal_reader *r, uint32_t generation, uint64_t offset)
{
    if (generation != r->generation) {
        drop_plan(r);
    }
    r->generation = generation;
    r->offset = offset;
    r->window_offset = offset;
    r->next = 0;
    r->last = 0;
    if (r->window.cap > 2 * WINDOW) {
        buf_free(&r->window);
    }
    buf_clear(&r->window);
}

void reader_release(struct journal_reader *r)
{
    let_go(r);
    drop_plan(r);
}

int reader_hold(struct journal_reader *r, uint64_t *limit, struct err *e)
{
    int code = hold(r, r->generation, e);
    *limit = code == 0 ? generation_limit(r, r->held) : 0;
    return code;
}

int reader_take_line(struct journal_reader *r, uint64_t limit, struct line *l, struct err *e)
{
    size_t len;
    int code = fill_line(r, limit, &len, e);
    if (code <= 0) {
        return code;
    }
    if (!line_parse(slice_of(r->window.ptr + r->next, len - 1), l)) {
        return corrupt(r, r->window_offset + r->next, e);
    }
    r->next += len;
    r->last = len;
    r->offset = r->window_offset + r->next;
    return 1;
}

/* `time` is spelled as in lines, or is empty. */
static bool is_earlier(const struct line *l, const char *time)
{
    return time[0] != '\0' && memcmp(l->observed_at.ptr, time, TIMEFMT_MS_LEN) < 0;
}

static bool payload_contains(struct slice payload, struct slice text)
{
    return memmem(payload.ptr, payload.len, text.ptr, text.len) != NULL &&
           !erasure_is_blank(payload);
}

static bool occurred_within(const struct journal_filter *f, const struct line *l)
{
    if (!f->has_occurred_since && !f->has_occurred_until) {
        return true;
    }
    struct slice text = l->occurred_at.len > 0 ? line_inner(l->occurred_at) : l->observed_at;
    struct instant at;
    return timefmt_parse_instant(text, &at) &&
           (!f->has_occurred_since || !instant_is_before(at, f->occurred_since)) &&
           (!f->has_occurred_until || instant_is_before(at, f->occurred_until));
}

bool reader_matches(const struct journal_reader *r, const struct line *l)
{
    const struct journal_filter *f = &r->filter;
    return filter_allows(f->record_key, l->record_key) && filter_allows(f->stream, l->stream) &&
           filter_allows(f->source, l->source) && filter_allows(f->kind, l->kind) &&
           filter_shows(f, l->source, l->stream) && !is_earlier(l, r->since) &&
           occurred_within(f, l) &&
           (f->contains.len == 0 || payload_contains(l->payload, f->contains));
}

void reader_plan(struct journal_reader *r)
{
    if (r->planned || !filter_has_values(&r->filter)) {
        return;
    }
    const struct generation *g = generation_at(r->j, r->generation);
    if (g != NULL) {
        r->plan_limit = generation_limit(r, g);
        r->plan = skip_plan_make(r->j, g->ordinal, &r->filter, r->offset, r->plan_limit);
    }
    r->planned = true;
}

/* Moves to the next line that may match. False if the generation has none. */
static bool skip_ahead(struct journal_reader *r)
{
    reader_plan(r);
    uint64_t offset = skip_plan_next(&r->plan, r->offset);
    if (offset == r->offset) {
        return true;
    }
    if (offset < r->window_offset + r->window.len) {
        r->next = (size_t)(offset - r->window_offset);
        r->offset = offset;
    } else {
        reader_place(r, r->generation, offset);
    }
    return offset < r->plan_limit;
}

/* The next line that the plan does not rule out; moves on to the next generation. */
static int next_line(struct journal_reader *r, struct line *l, struct err *e)
{
    unsigned erasures = atomic_load(&r->j->eraser.count);
    if (erasures != r->erasures) { /* the window and the open file may hold erased payloads */
        r->erasures = erasures;
        let_go(r);
        reader_place(r, r->generation, r->window_offset + r->next);
    }
    while (!r->done && r->generation <= r->end_generation) {
        int code = 0;
        if (skip_ahead(r)) {
            size_t len;
            uint64_t limit = 0;
            /* Where it ends is only asked when the window does: that takes the writer's lock. */
            code = has_line(r, &len) ? 0 : reader_hold(r, &limit, e);
            code = code != 0 ? code : reader_take_line(r, limit, l, e);
        }
        if (code == 0) {
            reader_place(r, r->generation + 1, 0);
        } else if (code == 1 && r->stop_at_through && uuid_cmp(&l->id, &r->through) > 0) {
            break;
        } else {
            return code;
        }
    }
    r->done = true;
    reader_release(r);
    return 0;
}

int journal_reader_next(struct journal_reader *r, struct line *l, uint64_t budget_bytes,
                        struct err *e)
{
    for (;;) {
        int code = next_line(r, l, e);
        if (code != 1 || reader_matches(r, l)) {
            return code;
        }
        r->looked += r->last;
        if (budget_bytes != 0 && r->looked >= budget_bytes) {
            r->looked = 0;
            return ERR_NOT_READY;
        }
    }
}

/* ---- seeking ---- */

int reader_take_line_from(struct journal_reader *r, uint64_t at, uint64_t limit, struct line *l,
                          struct err *e)
{
    reader_place(r, r->generation, at == 0 ? 0 : at - 1);
    if (at > 0) {
        size_t len;
        int code = fill_line(r, limit, &len, e); /* up to the LF that ends the line before */
        if (code <= 0) {
            return code;
        }
        r->next += len;
    }
    return reader_take_line(r, limit, l, e);
}

/* Moves to the current generation's first line that is after the id, if one is given, and not
 * earlier than the time. Neither ids nor times decrease. */
static int seek_in_generation(struct journal_reader *r, const struct uuid *after, const char *time,
                              struct err *e)
{
    uint64_t limit;
    int code = reader_hold(r, &limit, e);
    uint64_t lo = 0; /* every line that starts below lo is passed over */
    uint64_t hi = limit;
    uint64_t found = limit;
    while (code >= 0 && lo < hi) {
        uint64_t mid = lo + (hi - lo) / 2;
        struct line l;
        code = reader_take_line_from(r, mid, limit, &l, e);
        if (code != 1) {
            hi = mid;
        } else if ((after != NULL && uuid_cmp(&l.id, after) <= 0) || is_earlier(&l, time)) {
            lo = r->offset;
        } else {
            hi = mid;
            found = r->offset - r->last;
        }
    }
    reader_place(r, r->generation, found);
    return code < 0 ? code : 0;
}

/* Advances *n to the last generation whose first line is too early, if there is one. It reads the
 * lines, because another program's ids say nothing about the time. */
static int find_time(struct journal_reader *r, const char *time, uint32_t *n, struct err *e)
{
    for (uint32_t hi = r->end_generation; *n < hi;) {
        uint32_t mid = hi - (hi - *n) / 2;
        uint64_t limit;
        struct line l;
        reader_place(r, mid, 0);
        int code = reader_hold(r, &limit, e);
        code = code != 0 ? code : reader_take_line(r, limit, &l, e);
        if (code < 0) {
            return code;
        }
        if (code == 1 && is_earlier(&l, time)) {
            *n = mid;
        } else {
            hi = mid - 1;
        }
    }
    return 0;
}

static int seek(struct journal_reader *r, const struct uuid *after, const char *time, struct err *e)
{
    uint32_t n = after != NULL ? find_generation(r->j, r->end_generation, after) : 0;
    if (n > r->end_generation) {
        r->done = true;
        return 0;
    }
    int code = time[0] != '\0' ? find_time(r, time, &n, e) : 0;
    reader_place(r, n, 0);
    return code != 0 ? code : seek_in_generation(r, after, time, e);
}

struct uuid reader_id_before(const struct uuid *id)
{
    struct uuid before = *id;
    for (int i = 15; i >= 0; i--) {
        if (before.byte[i]-- != 0) {
            break;
        }
    }
    return before;
}

/* Makes the reader end ahead of the line that `seek` finds, if there is one, and rewinds it. */
static int seek_end(struct journal_reader *r, const struct uuid *after, const char *time,
                    struct err *e)
{
    struct line l;

    ensure(!filter_has_values(&r->filter)); /* a plan could skip that line */
    int code = seek(r, after, time, e);
    code = code != 0 ? code : next_line(r, &l, e);
    if (code == 1) {
        r->bounded = true;
        r->end_generation = r->generation;
        r->end_offset = r->offset - r->last;
    }
    r->done = false;
    reader_place(r, 0, 0);
    return code < 0 ? code : 0;
}

/* Finds both ends of the read, and sets its filter. */
static int select_range(struct journal_reader *r, const struct uuid *after,
                        const struct journal_filter *f, struct err *e)
{
    int code = 0;

    r->piece = SEEK_PIECE;
    if (!uuid_is_zero(&f->before)) {
        struct uuid last = reader_id_before(&f->before);
        code = seek_end(r, &last, "", e);
    }
    if (code == 0 && f->has_until) {
        char until[TIMEFMT_MS_LEN + 1];
        timefmt_ms(until, f->until_ms);
        code = seek_end(r, NULL, until, e);
    }
    r->filter = *f;
    if (f->since_ms != 0) {
        timefmt_ms(r->since, f->since_ms);
    }
    if (code == 0 && (after != NULL || f->since_ms != 0)) {
        code = seek(r, after, r->since, e);
    }
    r->piece = WINDOW;
    return code;
}

int journal_reader_open(struct journal *j, const struct uuid *after, const struct uuid *through,
                        const struct journal_filter *filter, struct journal_frontier *snapshot,
                        struct journal_reader **out, struct err *e)
{
    static const struct journal_filter everything;
    struct journal_reader *r = calloc(1, sizeof *r);
    if (r == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a reader");
    }
    r->j = j;
    r->erasures = atomic_load(&j->eraser.count);
    r->piece = WINDOW;
    buf_init(&r->window, LINE_MAX_BYTES);
    mutex_lock(&j->lock);
    r->snapshot = j->frontier;
    r->done = j->frontier.empty || j->generation_count == 0;
    if (!r->done) {
        const struct generation *tail = j->generations[j->generation_count - 1];
        r->end_generation = tail->ordinal;
        r->end_offset = tail->bytes;
    }
    mutex_unlock(&j->lock);
    if (through != NULL && !r->done) {
        r->stop_at_through = true;
        r->through = *through;
        r->snapshot.last_id = *through;
    }
    filter = filter != NULL ? filter : &everything;
    int code = r->done ? 0 : select_range(r, after, filter, e);
    let_go(r);
    if (code != 0) {
        journal_reader_close(r);
        return code;
    }
    if (snapshot != NULL) {
        *snapshot = r->snapshot;
    }
    *out = r;
    return 0;
}

void journal_reader_close(struct journal_reader *r)
{
    reader_release(r);
    buf_free(&r->window);
    free(r);
}

int journal_check_end(struct journal *j, struct err *e)
{
    return j->end_lost ? err_set(e, ERR_CORRUPT, "damage has cut off the end of the history") : 0;
}

int journal_reader_check_end(const struct journal_reader *r, struct err *e)
{
    return r->bounded ? 0 : journal_check_end(r->j, e);
}

void journal_reader_again(struct journal_reader *r)
{
    ensure(r->last > 0);
    reader_place(r, r->generation, r->offset - r->last);
}

void journal_reader_rest(struct journal_reader *r)
{
    size_t last = r->last;
    reader_release(r);
    r->piece = REST_PIECE;
    reader_place(r, r->generation, r->window_offset + r->next);
    r->last = last;
    buf_free(&r->window);
}
