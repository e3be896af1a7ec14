/* An item's data has the columns of the `events` view, with properties and context as objects. */
#include "pipeline/event_item.h"

#include <stdlib.h>

#include "base/hash.h"
#include "base/timefmt.h"

#define TEXT_COLUMNS(X) \
    X(time_note)        \
    X(type)             \
    X(event)            \
    X(distinct_id)      \
    X(anonymous_id) X(session_id) X(source) X(message_id) X(library) X(library_version)
#define TIME_MIN_US (INT64_C(-12622780800) * 1000000) /* the year 1570 */
#define TIME_END_US (INT64_C(240779520000) * 1000000) /* the year 9600 */

static void put_time(struct buf *b, const char *name, bool known, int64_t us)
{
    char text[TIMEFMT_US_LEN + 1];

    if (!known || us < TIME_MIN_US || us >= TIME_END_US) {
        jw_cstr(b, name, NULL);
        return;
    }
    timefmt_us(text, us);
    jw_cstr(b, name, text);
}

void event_item_add(struct page *page, const struct event_item *item)
{
    const struct queue_event *ev = &item->columns;
    struct buf *b = &page->text;
    char uuid[UUID_TEXT_LEN];

    uuid_text(uuid, &ev->uuid);
    page_begin_item(page, "event.captured", slice_of(uuid, sizeof uuid), ev->received_ms);
    buf_put_char(b, '{');
    jw_text(b, "uuid", slice_of(uuid, sizeof uuid));
    jw_id(b, "event_id", item->id);
    jw_id(b, "revision", item->revision);
    jw_time(b, "received_at", ev->received_ms);
    put_time(b, "timestamp", true, ev->timestamp_us);
    put_time(b, "timestamp_sent", ev->has_timestamp_sent, ev->timestamp_sent_us);
    put_time(b, "sent_at", ev->has_sent_at, (int64_t)((uint64_t)ev->sent_at_ms * 1000));
#define PUT(column) jw_text(b, #column, ev->column);
    TEXT_COLUMNS(PUT)
    jw_raw(b, "properties", item->properties);
    jw_raw(b, "context", item->context);
    jw_time(b, "corrected_at", item->corrected_ms);
    jw_end_object(b);
    page_end_item(page);
}

/* Returns false for null. */
static bool next_number(struct json_iter *row, int64_t *out)
{
    struct slice name, value;
    bool found = json_next_member(row, &name, &value) && json_type_of(value) == JSON_NUMBER;
    char digits[24] = "";

    if (found) {
        memcpy(digits, value.ptr, value.len < sizeof digits ? value.len : sizeof digits - 1);
    }
    *out = strtoll(digits, NULL, 10);
    return found;
}

static struct slice next_text(struct json_iter *row, struct buf *memory)
{
    struct slice name, value, inner;
    size_t start = memory->len;

    if (json_next_member(row, &name, &value) && json_string_raw(value, &inner)) {
        json_unescape(inner, memory);
    }
    return slice_from(buf_slice(memory), start);
}

int event_item_decode(struct slice row, struct buf *memory, struct event_item *out, struct err *e)
{
    struct json_iter it = json_iter_object(row);
    struct queue_event *ev = &out->columns;

    buf_clear(memory);
    if (!buf_reserve(memory, 3 * row.len)) { /* the worst case, so that the texts never move */
        return err_set(e, ERR_NO_MEMORY, "out of memory for an event");
    }
    (void)next_number(&it, &out->id);
    (void)next_number(&it, &out->revision);
    (void)next_number(&it, &out->corrected_ms);
    (void)next_number(&it, &ev->received_ms);
    (void)next_number(&it, &ev->timestamp_us);
    ev->has_timestamp_sent = next_number(&it, &ev->timestamp_sent_us);
    ev->has_sent_at = next_number(&it, &ev->sent_at_ms);
    bool valid = hex_decode(&ev->uuid, next_text(&it, memory), sizeof ev->uuid);
#define TAKE(column) ev->column = next_text(&it, memory);
    TEXT_COLUMNS(TAKE)
    out->properties = next_text(&it, memory);
    out->context = next_text(&it, memory);
    if (!valid || it.bad || json_type_of(out->properties) == JSON_BAD ||
        json_type_of(out->context) == JSON_BAD) {
        return err_set(e, ERR_CORRUPT, "ClickHouse returned a malformed row for event %lld",
                       (long long)out->id);
    }
    return 0;
}
