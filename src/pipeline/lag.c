/* A pipeline's status and the lag gauge share these figures. */
#include "pipeline/lag.h"

#include "base/timefmt.h"
#include "os/os.h"
#include "pipeline/export.h"
#include "pipeline/source.h"

/* The lag counts from the end of the oldest unpublished window, which begins at the cursor. */
static void measure_export(const struct pipeline *row, struct pipeline_progress *out)
{
    struct export_settings settings;
    uint64_t cursor_ms;

    if (export_settings_read(row->settings, &settings, &(struct err){0}) != 0) {
        return;
    }
    bool has_published = timefmt_parse_ms(slice_cstr(row->cursor), &cursor_ms);
    out->oldest_ms = (has_published ? (int64_t)cursor_ms : settings.start_ms) + settings.every_ms;
    out->catching_up = out->oldest_ms + settings.every_ms < (int64_t)os_clock_real_ms();
}

static void measure_webhook(struct page *page, struct pipeline_progress *out)
{
    struct webhook webhook;
    struct err ignored = {0};

    if (webhook_load(page->db, page->pipeline->id, &webhook, &ignored) != 0) {
        return;
    }
    page->after = webhook.cursors[LANE_LIVE].after;
    if (page_read(page, &ignored) != 0) {
        return;
    }
    out->catching_up = page->from_clickhouse;
    /* Where the next item is out of reach, the last one that was sent gives an upper bound. */
    if (page->from_clickhouse || (page->count == 0 && page->more)) {
        out->oldest_ms = webhook.cursor_ms;
    } else {
        out->oldest_ms = page->count > 0 ? page_item(page, 0)->time_ms : 0;
    }
}

struct pipeline_progress lag_of(const struct pipelines *all, struct sqlite3 *db,
                                const struct pipeline *row)
{
    struct pipeline_progress progress = {.oldest_ms = -1};

    if (strcmp(row->kind, export_kind.name) == 0) {
        measure_export(row, &progress);
    } else {
        struct page page = {.all = all, .db = db, .pipeline = row, .items_max = 1, .peek = true};

        measure_webhook(&page, &progress);
        page_free(&page);
    }
    return progress;
}

struct search {
    const struct pipelines *all;
    struct sqlite3 *db;
    int64_t oldest_ms;
};

static int visit_pipeline(void *ctx, struct sqlite3_stmt *id, struct err *e)
{
    struct search *search = ctx;
    struct arena arena = {0};
    struct pipeline row;
    int r = pipeline_load(search->db, sqlite3_column_int64(id, 0), &arena, &row, e);
    int64_t oldest_ms = r == 0 ? lag_of(search->all, search->db, &row).oldest_ms : 0;

    if (oldest_ms > 0 && (search->oldest_ms == 0 || oldest_ms < search->oldest_ms)) {
        search->oldest_ms = oldest_ms;
    }
    arena_free(&arena);
    return r;
}

int lag_find_oldest(const struct pipelines *all, struct sqlite3 *db, int64_t *oldest_ms,
                    struct err *e)
{
    struct search search = {.all = all, .db = db};
    int r = sql_each(db, "SELECT id FROM pipelines WHERE paused = ''", NULL, visit_pipeline,
                     &search, e);

    *oldest_ms = search.oldest_ms;
    return r;
}
