/* An import stages verified batches and commits them like an append. It syncs each of the original
 * groups before it writes the next, because recovery takes two torn groups for damage (damage.h).
 * A crash leaves whole batches, from which journal_span_continues resumes. */
#include "history/journal/replica.h"

#include "history/journal/event_id.h"
#include "history/journal/internal.h"
#include "history/journal/read.h"
#include "history/journal/scan.h"

bool journal_position_equal(const struct journal_position *a, const struct journal_position *b)
{
    return a->events == b->events && memcmp(a->head, b->head, SHA256_LEN) == 0;
}

struct journal_position journal_position(struct journal *j)
{
    struct journal_frontier frontier;
    journal_get_frontier(j, &frontier);
    struct journal_position position = {.events = frontier.events};
    memcpy(position.head, frontier.head, SHA256_LEN);
    return position;
}

bool journal_freeze(struct journal *j, struct journal_span *out)
{
    if (j->poisoned) {
        return false;
    }
    j->frozen = true;
    *out = (struct journal_span){buf_slice(&j->group), journal_position(j)};
    if (j->group_events > 0) {
        out->end.events += j->group_events;
        memcpy(out->end.head, j->group_head, SHA256_LEN);
    }
    return true;
}

static void advance(struct journal_position *position, const struct line *l)
{
    uint8_t hash[SHA256_LEN];
    bool parsed = hex_decode(hash, l->event_hash, SHA256_LEN);
    ensure(parsed);
    chain_step(position->head, hash);
    position->events++;
}

bool journal_span_continues(struct journal_span *span, const struct journal_position *from)
{
    struct journal_position at = *from;
    size_t start = span->lines.len;
    for (uint64_t n = from->events; n < span->end.events; n++) {
        if (start == 0) {
            return false;
        }
        const char *lf = memrchr(span->lines.ptr, '\n', start - 1);
        start = lf == NULL ? 0 : (size_t)(lf - span->lines.ptr) + 1;
    }
    span->lines = slice_from(span->lines, start);
    for (struct slice rest = span->lines; rest.len > 0;) {
        const char *lf = memchr(rest.ptr, '\n', rest.len);
        struct line l;
        if (lf == NULL || !line_parse_head(slice_of(rest.ptr, (size_t)(lf - rest.ptr)), &l)) {
            return false;
        }
        advance(&at, &l);
        rest = slice_from(rest, (size_t)(lf - rest.ptr) + 1);
    }
    return journal_position_equal(&at, &span->end);
}

static int stage_batch(struct journal *j, const struct scan *s, const struct scan_batch *b,
                       struct err *e)
{
    struct generation *tail = journal_tail(j);
    struct event_id_parts last = event_id_split(&b->last_id);
    struct index_key key;
    journal_key_of(b, tail->ordinal, &key);
    key.offset = (uint32_t)(tail->bytes + j->group.len);
    int r = tail_sums_reserve(tail->sums, key.offset + b->bytes, e);
    for (uint32_t i = 0; r == 0 && i < b->events; i++) {
        r = journal_count_line(j, &s->lines[i]);
    }
    if (r == ERR_UNSUPPORTED) {
        return err_set(e, r, "an imported retirement is invalid");
    }
    buf_put(&j->group, scan_batch_lines(s, b), (size_t)b->bytes);
    if (r != 0 || j->group.failed || journal_reserve_key(j) != 0 ||
        index_insert(j->index, &key) != 0) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for an imported batch");
    }
    j->staged[j->staged_count++] = key;
    if (j->group_events == 0) {
        j->group_first_id = b->first_id;
    }
    j->group_events += b->events;
    j->group_last_id = b->last_id;
    j->tag = last.tag;
    j->group_number = last.group;
    j->group_ms = last.ms > s->observed_ms ? last.ms : s->observed_ms;
    memcpy(j->group_head, s->head, SHA256_LEN);
    return 0;
}

static int mark_if_erased(struct journal *j, const struct scan *s, uint32_t events, struct err *e)
{
    for (uint32_t i = 0; i < events; i++) {
        if (erasure_is_blank(s->lines[i].payload)) {
            return eraser_mark_manifest(j, e);
        }
    }
    return 0;
}

static int import_batch(struct journal *j, const struct scan *s, const struct scan_batch *b,
                        struct err *e)
{
    bool same_group =
        s->origin == ORIGIN_OWN && event_id_split(&b->first_id).group == j->group_number;
    int r = same_group ? journal_make_room(j, b->bytes, b->events, e) : ERR_GROUP_FULL;
    if (r == ERR_GROUP_FULL) {
        r = journal_commit(j, e);
        r = r != 0 ? r : journal_make_room(j, b->bytes, b->events, e);
    }
    r = r != 0 ? r : mark_if_erased(j, s, b->events, e);
    return r != 0 ? r : stage_batch(j, s, b, e);
}

int journal_import(struct journal *j, struct slice lines, struct err *e)
{
    struct scan s;
    struct scan_batch b;
    int r = journal_keys_ready(j, e);
    if (r != 0 || lines.len == 0) {
        return r;
    }
    ensure(j->group_events == 0);
    scan_start(&s, -1, lines.len, j->frontier.empty ? NULL : &j->frontier.last_id,
               j->frontier.head);
    s.memory = lines.ptr;
    r = journal_commit(j, e); /* fails if the journal is poisoned */
    while (r == 0 && s.offset < lines.len) {
        r = scan_next(&s, &b, NULL, NULL, e);
        if (r == 0) {
            r = err_set(e, ERR_CORRUPT, "imported lines contain a zero byte");
        } else if (r == 1) {
            r = import_batch(j, &s, &b, e);
        }
    }
    scan_stop(&s);
    r = r != 0 ? r : journal_commit(j, e);
    if (r != 0) {
        journal_poison(j, e->text);
        r = journal_commit(j, e); /* drops what is staged */
    }
    return r;
}

int journal_export(struct journal *j, size_t bytes, journal_span_fn *fn, void *ctx, struct err *e)
{
    const struct journal_filter all = {0};
    struct journal_frontier frontier;
    struct journal_reader *reader = NULL;
    struct journal_span span = {0};
    struct buf lines = {0};
    struct line l;
    uint32_t left_in_batch = 0;
    int r = journal_reader_open(j, NULL, NULL, &all, &frontier, &reader, e);
    if (r != 0) {
        return r;
    }
    memcpy(span.end.head, chain_genesis, SHA256_LEN);
    while (r == 0) {
        r = journal_reader_next(reader, &l, 0, e);
        if (r != 1) {
            break;
        }
        line_put(&lines, &l);
        advance(&span.end, &l);
        left_in_batch = (left_in_batch == 0 ? l.batch_len : left_in_batch) - 1;
        r = lines.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a batch") : 0;
        if (r == 0 && left_in_batch == 0 &&
            (lines.len >= bytes || span.end.events == frontier.events)) {
            span.lines = buf_slice(&lines);
            r = fn(ctx, &span, e);
            buf_clear(&lines);
        }
    }
    journal_reader_close(reader);
    buf_free(&lines);
    return r;
}
