/* A source turns a range of positions into webhook items. Any thread; everything here may block. */
#ifndef PIPELINE_SOURCE_H
#define PIPELINE_SOURCE_H

#include "pipeline/pipelines.h"
#include "store/pipelines/webhooks.h"
#include "json/read.h"
#include "json/writer.h"

#define BATCH_BYTES_MAX (1u << 20)

struct item {
    struct position position;
    char id[MESSAGE_ID_SIZE];
    int64_t time_ms;
    size_t offset, size; /* in the page's text */
};

struct page {
    /* What to read: up to items_max items in (after, through]. */
    const struct pipelines *all;
    struct sqlite3 *db;
    const struct pipeline *pipeline;
    const atomic_bool *cancel;
    struct position after, through;
    size_t items_max;
    bool past;           /* the range may be behind the live cursor */
    bool last_only;      /* the item at `through` is wanted, whatever the filter is now */
    bool peek;           /* for status: do not query ClickHouse */
    size_t *remote_rows; /* how many to ask ClickHouse for, kept between reads; 0 at first */

    /* The result. All items in (after, end] are here; `end` is `through` once that is reached. */
    struct position end;
    bool more; /* the read stopped at a limit */
    bool from_clickhouse;
    bool postponed; /* nothing was read and `end` is not valid; try again shortly */
    struct buf text, items;
    size_t count;

    /* For the source. */
    struct slice names;
    size_t bytes_max, scanned;
    int64_t revision, mutations_waiting;
};

struct source {
    const char *name;
    unsigned scope; /* that a pipeline's creator needs */
    /* The position of the newest record. */
    int (*head)(const struct pipelines *all, struct sqlite3 *db, struct position *out,
                struct err *e);
    bool (*is_position)(const char *text);
    int (*read)(struct page *page, struct err *e);
    /* Optional: true if an item may have been deleted or corrected since the read. */
    bool (*is_stale)(const struct page *page);
};
extern const struct source events_source, history_source, artifacts_source;

/* The sources of the history that a webhook is limited to, as in history/journal/sources.h. */
int history_source_limit(const struct pipeline *p, struct arena *arena, struct slice *out,
                         struct err *e) MUST_CHECK;

/* NULL if there is none. */
const struct source *source_find(const char *name);
/* Orders two positions of one source, like strcmp. */
int position_compare(const struct position *a, const struct position *b);
/* Hashes the two texts into an id. */
void message_id(char out[MESSAGE_ID_SIZE], const char *pipeline, struct slice identity);

/* Free the page in every case. */
int page_read(struct page *page, struct err *e) MUST_CHECK;
struct item *page_item(const struct page *page, size_t index);
void page_free(struct page *page);

/* ---- for sources ---- */
/* Moves `end` to the next record, or returns false if the page is full. */
bool page_advance(struct page *page, struct position position);
/* Applies the pipeline's filter to the record at `end`. */
bool page_wants(const struct page *page, struct slice name);
/* Makes that record an item. Append the value of its `data` to page->text between the two calls. */
void page_begin_item(struct page *page, const char *type, struct slice identity, int64_t time_ms);
void page_end_item(struct page *page);

#endif
