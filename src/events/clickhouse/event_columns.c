/* Compares members with the columns instead of repeating the parsers' rules, so a value that a
 * parser truncated, ignored or could not read is noticed. In doubt the result is false, which only
 * costs the space of the `raw` column. */
#include "events/clickhouse/event_columns.h"

#include <stdckdint.h>
#include <strings.h>

#include "base/timefmt.h"
#include "json/read.h"

#define TEXT_COLUMN(name, field) {{name, sizeof(name) - 1}, offsetof(struct queue_event, field)}

static const struct {
    struct slice member;
    size_t offset;
} text_columns[] = {
    TEXT_COLUMN("event", event),
    TEXT_COLUMN("name", event),
    TEXT_COLUMN("type", type),
    TEXT_COLUMN("distinct_id", distinct_id),
    TEXT_COLUMN("$distinct_id", distinct_id),
    TEXT_COLUMN("userId", distinct_id),
    TEXT_COLUMN("anonymous_id", anonymous_id),
    TEXT_COLUMN("anonymousId", anonymous_id),
    TEXT_COLUMN("session_id", session_id),
    TEXT_COLUMN("message_id", message_id),
    TEXT_COLUMN("messageId", message_id),
    TEXT_COLUMN("library", library),
    TEXT_COLUMN("library_version", library_version),
};

/* Reads year, month, day, hour, minute and second, and advances *text past them. */
static bool read_time_fields(struct slice *text, unsigned field[6])
{
    const struct slice pattern = SLICE("0000-00-00T00:00:00");
    size_t n = 0;
    if (text->len < pattern.len) {
        return false;
    }
    for (size_t i = 0; i < pattern.len; i++) {
        char c = text->ptr[i];
        if (pattern.ptr[i] == '0' && c >= '0' && c <= '9') {
            field[n] = field[n] * 10 + (unsigned)(c - '0');
        } else if (c == pattern.ptr[i]) {
            n++;
        } else {
            return false;
        }
    }
    *text = slice_from(*text, pattern.len);
    return true;
}

/* A time column holds neither a zone, nor nanoseconds, nor years outside 1900 to 2299. */
static bool is_same_time(struct slice text, int64_t column_us)
{
    unsigned field[6] = {0};
    int64_t days;
    if (!read_time_fields(&text, field) || field[0] < 1900 || field[0] > 2299 ||
        !timefmt_days(field[0], field[1], field[2], &days)) {
        return false;
    }
    int64_t us = (((days * 24 + field[3]) * 60 + field[4]) * 60 + field[5]) * 1000000;
    if (slice_starts(text, SLICE("."))) {
        text = slice_from(text, 1);
        for (int64_t unit = 100000;
             unit > 0 && text.len > 0 && *text.ptr >= '0' && *text.ptr <= '9'; unit /= 10) {
            us += (*text.ptr - '0') * unit;
            text = slice_from(text, 1);
        }
    }
    return us == column_us && (slice_eq(text, SLICE("Z")) || slice_eq(text, SLICE("+00:00")));
}

static bool is_same_uuid(struct slice text, const struct uuid *uuid)
{
    char column[UUID_TEXT_LEN];
    uuid_text(column, uuid);
    return text.len == sizeof column && strncasecmp(text.ptr, column, sizeof column) == 0;
}

/* An offset that gave the event its time is the difference of two columns. */
static bool is_used_offset(const struct queue_event *ev, struct slice value)
{
    uint64_t offset_ms;
    return slice_eq(ev->time_note, SLICE("offset")) && json_u64(value, &offset_ms) &&
           (uint64_t)ev->received_ms - (uint64_t)(ev->timestamp_us / 1000) == offset_ms;
}

bool event_columns_hold(const struct queue_event *ev, struct slice name, struct slice value)
{
    struct slice text;
    int64_t sent_at_us;
    bool is_string = json_string_raw(value, &text);
    for (size_t i = 0; i < sizeof text_columns / sizeof *text_columns; i++) {
        if (slice_eq(name, text_columns[i].member)) {
            struct slice column;
            memcpy(&column, (const char *)ev + text_columns[i].offset, sizeof column);
            return is_string ? json_string_is(text, column) : slice_eq(value, column);
        }
    }
    if (!is_string) {
        return slice_eq(name, SLICE("offset")) && is_used_offset(ev, value);
    }
    if (slice_eq(name, SLICE("uuid"))) {
        return is_same_uuid(text, &ev->uuid);
    }
    /* A converted import has its time under both names, and no time as sent. */
    if (!ev->has_timestamp_sent &&
        (slice_eq(name, SLICE("timestamp")) || slice_eq(name, SLICE("received_at")))) {
        return is_same_time(text, ev->timestamp_us);
    }
    if (slice_eq(name, SLICE("timestamp")) || slice_eq(name, SLICE("originalTimestamp"))) {
        return ev->has_timestamp_sent && is_same_time(text, ev->timestamp_sent_us);
    }
    if (slice_eq(name, SLICE("sent_at")) || slice_eq(name, SLICE("sentAt"))) {
        return ev->has_sent_at && !ckd_mul(&sent_at_us, ev->sent_at_ms, 1000) &&
               is_same_time(text, sent_at_us);
    }
    if (!slice_eq(ev->type, SLICE("capture"))) {
        return slice_eq(name, SLICE("writeKey"));
    }
    return slice_eq(name, SLICE("api_key")) || slice_eq(name, SLICE("token")) ||
           slice_eq(name, SLICE("$token"));
}
