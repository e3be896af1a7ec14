/* Questions that a reader answers: whether an event is there, and the streams at a frontier.
 *
 * Streams at a frontier: the rows of closed generations come from their summaries, those of the
 * generation that holds the frontier from its lines. A summary that is not written yet or does not
 * hold is replaced by reading the lines. Beside it, whether an id that a client names as a frontier
 * is that of an event. */
#include <stdlib.h>

#include "base/thread.h"
#include "history/journal/read_internal.h"

struct collect {
    struct streams *table;
    const struct streams_range *range;
};

static bool in_range(const struct streams_range *range, const struct index_stream *row)
{
    int order = range->after_source.ptr == NULL ? 1 : slice_cmp(row->source, range->after_source);
    order = order != 0 ? order : slice_cmp(row->stream, range->after_stream);
    return order > 0 && (range->source.len == 0 || slice_eq(range->source, row->source)) &&
           sources_show(range->allowed, row->source, row->stream);
}

/* The lines of one generation up to `through`. */
static int collect_lines(struct journal *j, struct collect *c, const struct uuid *before,
                         const struct uuid *through, struct err *e)
{
    struct journal_reader *r;
    int code = journal_reader_open(j, before, through, NULL, NULL, &r, e);
    if (code != 0) {
        return code;
    }
    struct line l;
    while ((code = journal_reader_next(r, &l, 0, e)) == 1) {
        struct index_stream row = {.source = line_inner(l.source),
                                   .stream = line_inner(l.stream),
                                   .last_id = l.id,
                                   .events = 1};
        code = in_range(c->range, &row) ? streams_load(c->table, &row) : 0;
        if (code != 0) {
            code = err_set(e, code, "out of memory for streams");
            break;
        }
    }
    journal_reader_close(r);
    return code;
}

/* A closed generation that lies wholly at or below `through`: by its summary, or by its lines while
 * that is not written yet. */
static int collect_closed(struct journal *j, struct collect *c, const struct generation *g,
                          const struct uuid *before, struct err *e)
{
    struct index_generation expect = {g->first_id, g->last_id, g->bytes};
    struct index_summary sum;
    int code = index_summary_load(j->layout.index, g->ordinal, &expect, &sum, NULL);
    if (code != 0) {
        return collect_lines(j, c, before, &g->last_id, e);
    }
    /* A summary is ordered, so its later rows cannot be among the first of the result. */
    for (uint32_t i = 0, left = c->range->limit; i < sum.stream_count && left > 0 && code == 0;
         i++) {
        if (in_range(c->range, &sum.streams[i])) {
            code = streams_load(c->table, &sum.streams[i]);
            left--;
        }
    }
    index_summary_free(&sum);
    return code == 0 ? 0 : err_set(e, code, "out of memory for streams");
}

static int collect_all(struct journal *j, struct collect *c, const struct uuid *through,
                       struct err *e)
{
    struct uuid before = {{0}};
    bool any = false;
    for (uint32_t n = 0;; n++) {
        struct generation copy;
        mutex_lock(&j->lock);
        bool there = n < j->generation_count && j->generations[n]->events > 0;
        if (there) {
            copy = *j->generations[n];
        }
        mutex_unlock(&j->lock);
        if (!there || uuid_cmp(&copy.first_id, through) > 0) {
            return 0;
        }
        int code;
        if (!copy.tail && uuid_cmp(&copy.last_id, through) <= 0) {
            code = collect_closed(j, c, &copy, any ? &before : NULL, e);
        } else {
            code = collect_lines(j, c, any ? &before : NULL, through, e);
        }
        if (code != 0) {
            return code;
        }
        any = true;
        before = copy.last_id;
    }
}

int journal_read_streams_range(struct journal *j, const struct uuid *through,
                               const struct streams_range *range, journal_stream_fn *fn, void *ctx,
                               struct err *e)
{
    struct collect c = {.table = streams_new(), .range = range};
    if (c.table == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for streams");
    }
    struct index_stream *rows = NULL;
    uint32_t count = 0;
    int code = collect_all(j, &c, through, e);
    if (code == 0) {
        code = streams_rows(c.table, &rows, &count);
        if (code != 0) {
            code = err_set(e, code, "out of memory for streams");
        }
    }
    for (uint32_t i = 0; i < count && i < range->limit && code == 0; i++) {
        code = fn(ctx, &rows[i]);
    }
    free(rows);
    streams_free(c.table);
    return code;
}

int journal_reader_open_at(struct journal *j, const struct uuid *id, struct journal_reader **out,
                           struct line *l, struct err *e)
{
    struct uuid before = reader_id_before(id);
    int code = journal_reader_open(j, &before, NULL, NULL, NULL, out, e);
    if (code != 0) {
        return code;
    }
    code = journal_reader_next(*out, l, 0, e);
    if (code == 1 && uuid_cmp(&l->id, id) == 0) {
        return 0;
    }
    journal_reader_close(*out);
    return code < 0 ? code : err_set(e, ERR_NOT_FOUND, "there is no such event");
}

int journal_has_event(struct journal *j, const struct uuid *id, struct err *e)
{
    struct journal_reader *r;
    struct line l;
    int code = journal_reader_open_at(j, id, &r, &l, e);
    if (code == 0) {
        journal_reader_close(r);
    }
    return code == 0 ? 1 : code == ERR_NOT_FOUND ? 0 : code;
}

/* The number of events in the first generations that are closed, counted and end at or before `id`.
 * *last becomes the last of those events. */
static uint64_t count_closed(struct journal *j, const struct uuid *id, struct uuid *last)
{
    uint64_t events = 0;

    mutex_lock(&j->lock);
    for (uint32_t n = 0; n < j->generation_count; n++) {
        const struct generation *g = j->generations[n];

        if (g->tail || !g->counted || g->events == 0 || uuid_cmp(&g->last_id, id) > 0) {
            break;
        }
        events += g->events;
        *last = g->last_id;
    }
    mutex_unlock(&j->lock);
    return events;
}

int journal_event_position(struct journal *j, const struct uuid *id, uint64_t *position,
                           struct err *e)
{
    struct journal_reader *r;
    struct uuid last = {{0}};
    struct line l;
    uint64_t events = count_closed(j, id, &last);
    int code = journal_reader_open(j, events > 0 ? &last : NULL, id, NULL, NULL, &r, e);

    if (code != 0) {
        return code;
    }
    while ((code = journal_reader_next(r, &l, 0, e)) == 1) {
        events++;
        last = l.id;
    }
    journal_reader_close(r);
    *position = uuid_cmp(&last, id) == 0 ? events : 0;
    return code;
}
