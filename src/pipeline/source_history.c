/* The source `history`: the instance's journal. A position is an event id. */
#include <stdio.h>

#include "base/timefmt.h"
#include "history/journal/read.h"
#include "history/journal/seal/eraser.h"
#include "pipeline/source.h"
#include "store/projects/control.h"

static int read_head(const struct pipelines *all, struct sqlite3 *db, struct position *out,
                     struct err *e)
{
    struct journal_frontier frontier;

    (void)db, (void)e;
    journal_get_frontier(all->journal, &frontier);
    *out = (struct position){0};
    if (!frontier.empty) {
        uuid_text(out->text, &frontier.last_id);
    }
    return 0;
}

static bool is_position(const char *text)
{
    return uuid7_parse(slice_cstr(text), &(struct uuid){0});
}

int history_source_limit(const struct pipeline *p, struct arena *arena, struct slice *out,
                         struct err *e)
{
    struct buf list = {0};
    struct slice stored, name;

    *out = (struct slice){0};
    if (!json_member(slice_cstr(p->settings), SLICE("sources"), &stored)) {
        return 0;
    }
    struct json_iter it = json_iter_array(stored);
    for (struct slice value; json_next_element(&it, &value) && json_string_raw(value, &name);) {
        buf_printf(&list, "%.*s ", (int)name.len, name.ptr);
    }
    *out = (struct slice){list.failed ? NULL : arena_copy(arena, buf_slice(&list)), list.len};
    buf_free(&list);
    return out->ptr != NULL ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for the sources");
}

/* A name in the filter is STREAM or SOURCE/STREAM. Erasures always pass, or the receiver would keep
 * what was erased. They are all that a reader of no source is shown. */
static bool is_named(const struct page *page, struct slice source, struct slice stream)
{
    char both[260]; /* each has up to 128 bytes */

    if (page_wants(page, stream) || sources_show(SLICE(""), source, stream)) {
        return true;
    }
    (void)snprintf(both, sizeof both, "%.*s/%.*s", (int)source.len, source.ptr, (int)stream.len,
                   stream.ptr);
    return page_wants(page, slice_cstr(both));
}

/* Returns false at the end of the page. */
static bool add_line(struct page *page, struct slice limit, const struct line *line)
{
    struct position position = position_of(line->event_id);
    struct slice source = line_inner(line->source), stream = line_inner(line->stream);
    uint64_t observed_ms = 0;

    if ((page->through.text[0] != '\0' && position_compare(&position, &page->through) > 0) ||
        !page_advance(page, position)) {
        return false;
    }
    if (sources_show(limit, source, stream) && is_named(page, source, stream)) {
        (void)timefmt_parse_ms(line->observed_at, &observed_ms);
        page_begin_item(page, "history.appended", line->event_id, (int64_t)observed_ms);
        line_put_event(&page->text, line);
        page_end_item(page);
    }
    return true;
}

/* The journal has nothing more. A range that continues past damage must not count as sent. */
static int end_page(struct page *page, struct err *e)
{
    struct journal *journal = page->all->journal;

    if (position_compare(&page->end, &page->through) >= 0) {
        return 0;
    }
    if (page->scanned == 0) {
        return journal_check_end(journal, e);
    }
    page->more = journal_check_end(journal, NULL) != 0;
    return 0;
}

static int read_lines(struct page *page, struct slice limit, struct err *e)
{
    struct journal_frontier frontier;
    struct journal_reader *reader;
    struct line line;
    struct uuid after = {0};
    bool has_after = uuid7_parse(slice_cstr(page->after.text), &after);

    page->revision = journal_erasure_count(page->all->journal);
    journal_get_frontier(page->all->journal, &frontier);
    if (uuid_cmp(&after, &frontier.last_id) >= 0) {
        return end_page(page, e);
    }
    int r = journal_reader_open(page->all->journal, has_after ? &after : NULL, NULL,
                                &(struct journal_filter){0}, NULL, &reader, e);
    if (r != 0) {
        return r;
    }
    do {
        r = journal_reader_next(reader, &line, 0, e);
    } while (r == 1 && add_line(page, limit, &line));
    journal_reader_close(reader);
    if (r == 0) {
        return end_page(page, e);
    }
    return r < 0 ? r : 0;
}

static int read_page(struct page *page, struct err *e)
{
    struct arena arena = {0};
    struct slice limit;
    int r = history_source_limit(page->pipeline, &arena, &limit, e);

    r = r != 0 ? r : read_lines(page, limit, e);
    arena_free(&arena);
    return r;
}

static bool is_stale(const struct page *page)
{
    return page->revision != journal_erasure_count(page->all->journal);
}

const struct source history_source = {.name = "history",
                                      .scope = SCOPE_HISTORY_READ,
                                      .head = read_head,
                                      .is_position = is_position,
                                      .read = read_page,
                                      .is_stale = is_stale};
