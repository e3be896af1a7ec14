/* The parsers behind webhooks: pipeline_allow, URLs, positions, Retry-After and ClickHouse rows.
 * Nothing here uses the network. */
#include <stdlib.h>

#include "base/ensure.h"
#include "net/retry_after.h"
#include "pipeline/event_item.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_guard(const char *text)
{
    struct guard guard = {0};
    struct guard_url url;
    struct err e = {0};

    if (guard_check_url(&guard, text, &url, &e) == 0) {
        ensure(url.tls && url.port != 0 && slice_starts(slice_cstr(url.origin), SLICE("https://")));
    }
    if (guard_parse(text, &guard, &e) == 0) {
        for (size_t i = 0; i < guard.count; i++) {
            const struct guard_rule *rule = &guard.rules[i];

            ensure(rule->bits <= 128);
            ensure(guard_allows(&guard, &rule->network, false) || rule->bits < 96);
        }
    }
}

/* A position belongs to one source at most, and can be stored whole. */
static void check_position(const char *text)
{
    int sources = events_source.is_position(text) + history_source.is_position(text) +
                  artifacts_source.is_position(text);

    ensure(sources == 0 || (sources == 1 && strlen(text) < sizeof(struct position)));
}

static void check_row(struct slice row)
{
    const struct pipeline pipeline = {.name = "pl_0", .project_name = "shop"};
    struct page page = {.pipeline = &pipeline};
    struct event_item item = {0};
    struct buf memory = {0};

    if (event_item_decode(row, &memory, &item, &(struct err){0}) == 0) {
        event_item_add(&page, &item);
        ensure(page.count == 1 && page_item(&page, 0)->size == page.text.len);
    }
    page_free(&page);
    buf_free(&memory);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char *text = size > 0 ? calloc(size + 1, 1) : NULL;
    uint64_t delay_ms = 0;

    if (text == NULL) {
        return 0;
    }
    memcpy(text, data, size);
    check_guard(text);
    check_position(text);
    ensure(retry_after_parse_ms(slice_of(data, size), 0, &delay_ms) || delay_ms == 0);
    if (data[size - 1] == '}') { /* statement_run passes on no other rows */
        check_row(slice_of(data, size));
    }
    free(text);
    return 0;
}
