/* clickhouse_encode: rows of the queue as JSONEachRow or Native for tallyman.events_v2.
 *
 * properties and context are String columns that hold JSON text, so integers of any size and
 * floats keep their digits, and nothing is inferred or wrapped by the far side. event_parts.c
 * derives them and `raw`. A row whose stored text is damaged still goes out, with the text in
 * `raw`, so that it does not hold up the queue.
 *
 * Times are 'YYYY-MM-DD hh:mm:ss' in UTC with 3 or 6 digits behind the point. The door checks their
 * range; here a time outside 1900 to 2299, which DateTime64 would wrap, becomes the nearer end.
 *
 * Only running out of memory is an error. */
#include "base/ensure.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/timefmt.h"
#include "events/clickhouse/clickhouse.h"
#include "events/clickhouse/event_parts.h"
#include "events/clickhouse/native_block.h"
#include "events/schema/property_schema.h"
#include "json/read.h"
#include "json/write.h"

#define US_PER_SECOND INT64_C(1000000)
#define US_MIN        (INT64_C(-2208988800) * US_PER_SECOND)     /* 1900-01-01 00:00:00 */
#define US_MAX        (INT64_C(10413792000) * US_PER_SECOND - 1) /* 2299-12-31 23:59:59.999999 */

/* ---- times ---- */

static int64_t clamp_us(int64_t us)
{
    return us < US_MIN ? US_MIN : us > US_MAX ? US_MAX : us;
}

/* With quotes. digits: 3 or 6 behind the point. */
static void put_time(struct buf *out, int64_t us, int digits)
{
    char text[1 + TIMEFMT_US_LEN + 1] = "\"";
    timefmt_us(text + 1, clamp_us(us));
    text[11] = ' ';
    text[21 + digits] = '"';
    buf_put(out, text, (size_t)(22 + digits));
}

static int64_t us_of_ms(int64_t ms)
{
    int64_t limit = INT64_MAX / 1000;
    return ms > limit ? INT64_MAX : ms < -limit ? INT64_MIN : ms * 1000;
}

/* ---- texts ---- */

/* A JSON string, escaped exactly as ClickHouse does it. Bytes that are not UTF-8 are passed as they
 * are: a ClickHouse String holds bytes. */
static void put_bytes(struct buf *out, struct slice s)
{
    static const char letters['\\' + 1] = {['\b'] = 'b', ['\f'] = 'f', ['\n'] = 'n', ['\r'] = 'r',
                                           ['\t'] = 't', ['"'] = '"',  ['\\'] = '\\'};
    size_t from = 0;
    buf_put_char(out, '"');
    for (size_t i = 0; i < s.len; i++) {
        unsigned char c = (unsigned char)s.ptr[i];
        bool separator = c == 0xE2 && (slice_starts(slice_from(s, i), SLICE("\u2028")) ||
                                       slice_starts(slice_from(s, i), SLICE("\u2029")));
        if (c >= 0x20 && c != '"' && c != '\\' && !separator) {
            continue;
        }
        buf_put(out, s.ptr + from, i - from);
        if (separator) {
            i += 2;
            buf_put_cstr(out, s.ptr[i] == '\xA8' ? "\\u2028" : "\\u2029");
        } else if (letters[c] != '\0') {
            buf_put(out, (char[]){'\\', letters[c]}, 2);
        } else {
            buf_printf(out, "\\u%04X", c);
        }
        from = i + 1;
    }
    buf_put(out, s.ptr + from, s.len - from);
    buf_put_char(out, '"');
}

/* ---- the usual property columns ---- */

#define USUAL_COUNT (PROPERTY_COLUMN_COUNT - PROPERTY_SLOT_COUNT)

/* False for floats, containers and -0, which only ClickHouse can spell as its columns have them. */
static bool is_simple(struct slice value)
{
    struct slice digits = slice_from(value, value.ptr[0] == '-');
    uint64_t n;
    return strchr("\"tfn", value.ptr[0]) != NULL ||
           (json_u64(digits, &n) && !slice_eq(value, SLICE("-0")));
}

/* Sets the values that are present. False if one is not simple. Names do not repeat. */
static bool find_usual(struct slice properties, struct slice values[USUAL_COUNT])
{
#define X(number, key) {key, sizeof(key) - 1},
    static const struct slice keys[USUAL_COUNT] = {USUAL_PROPERTIES(X)};
#undef X
    struct json_iter it = json_iter_object(properties);
    json_find_members(&it, keys, USUAL_COUNT, values);
    for (size_t i = 0; i < USUAL_COUNT; i++) {
        if (values[i].len != 0 && !is_simple(values[i])) {
            return false;
        }
    }
    return !it.bad;
}

/* What the column's expression gives for a simple or absent value. It may point into `memory`. */
static struct slice respell(struct slice value, struct buf memory[2])
{
    struct slice inner;
    if (value.len == 0 || !json_string_raw(value, &inner) ||
        (memchr(inner.ptr, '\\', inner.len) == NULL &&
         memchr(inner.ptr, 0xE2, inner.len) == NULL)) {
        return value.len == 0 ? SLICE("") : value;
    }
    buf_clear(&memory[0]);
    buf_clear(&memory[1]);
    json_unescape(inner, &memory[0]);
    put_bytes(&memory[1], buf_slice(&memory[0]));
    return buf_slice(&memory[1]);
}

/* ---- JSONEachRow ---- */

static void put_named(struct buf *out, const char *name_and_colon, struct slice text)
{
    buf_put_cstr(out, name_and_colon);
    json_put_string(out, text);
}

static void put_json_row(struct buf *out, const struct queue_row *row,
                         const struct event_parts *parts)
{
    const struct queue_event *ev = &row->ev;
    char uuid[UUID_TEXT_LEN];
    uuid_text(uuid, &ev->uuid);
    put_named(out, "{\"project\":", row->project);
    buf_put_cstr(out, ",\"uuid\":\"");
    buf_put(out, uuid, sizeof uuid);
    buf_put_cstr(out, "\",\"revision\":0,\"is_deleted\":0,\"event_id\":");
    buf_put_i64(out, row->id);
    buf_put_cstr(out, ",\"received_at\":");
    put_time(out, us_of_ms(ev->received_ms), 3);
    buf_put_cstr(out, ",\"timestamp\":");
    put_time(out, ev->timestamp_us, 6);
    buf_put_cstr(out, ",\"timestamp_sent\":");
    if (ev->has_timestamp_sent) {
        put_time(out, ev->timestamp_sent_us, 6);
    } else {
        buf_put_cstr(out, "null");
    }
    buf_put_cstr(out, ",\"sent_at\":");
    if (ev->has_sent_at) {
        put_time(out, us_of_ms(ev->sent_at_ms), 3);
    } else {
        buf_put_cstr(out, "null");
    }
    put_named(out, ",\"time_note\":", ev->time_note);
    put_named(out, ",\"type\":", ev->type);
    put_named(out, ",\"event\":", ev->event);
    put_named(out, ",\"distinct_id\":", ev->distinct_id);
    put_named(out, ",\"anonymous_id\":", ev->anonymous_id);
    put_named(out, ",\"session_id\":", ev->session_id);
    put_named(out, ",\"source\":", ev->source);
    put_named(out, ",\"message_id\":", ev->message_id);
    put_named(out, ",\"library\":", ev->library);
    put_named(out, ",\"library_version\":", ev->library_version);
    put_named(out, ",\"properties\":", parts->properties);
    put_named(out, ",\"context\":", parts->context);
    buf_put_cstr(out, ",\"raw\":");
    put_bytes(out, parts->raw);
    buf_put_cstr(out, "}\n");
}

/* ---- Native ---- */

#define NATIVE_COLUMNS 22 /* those of EVENTS_COLUMNS up to `raw` */

static void put_native_row(struct native_column *columns, const struct queue_row *row,
                           const struct event_parts *parts)
{
    const struct queue_event *ev = &row->ev;
    const struct slice texts[] = {ev->time_note,    ev->type,           ev->event,  ev->distinct_id,
                                  ev->anonymous_id, ev->session_id,     ev->source, ev->message_id,
                                  ev->library,      ev->library_version};
    struct native_column *c = columns;
    native_text(c++, row->project);
    native_uuid(c++, &ev->uuid);
    native_int64(c++, 0); /* revision */
    native_uint8(c++, 0); /* is_deleted */
    native_int64(c++, row->id);
    native_int64(c++, clamp_us(us_of_ms(ev->received_ms)) / 1000);
    native_int64(c++, clamp_us(ev->timestamp_us));
    native_nullable_int64(c++, ev->has_timestamp_sent, clamp_us(ev->timestamp_sent_us));
    native_nullable_int64(c++, ev->has_sent_at, clamp_us(us_of_ms(ev->sent_at_ms)) / 1000);
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        native_text(c++, texts[i]);
    }
    native_bytes(c++, parts->properties); /* already valid UTF-8, like the context */
    native_bytes(c++, parts->context);
    native_bytes(c++, parts->raw);
    ensure(c == columns + NATIVE_COLUMNS);
}

static void put_usual(struct buf *out, struct native_column *columns, size_t count,
                      const struct slice *values)
{
    struct buf memory[2] = {0};
    for (size_t i = 0; i < count; i++) {
        native_text(&columns[i], respell(values[i], memory));
        out->failed |= memory[0].failed || memory[1].failed;
    }
    buf_free(&memory[0]);
    buf_free(&memory[1]);
}

/* ---- either format ---- */

int clickhouse_encode_rows(const struct queue_row *row, size_t count, enum rows_format format,
                           bool usual, struct buf *out, struct err *e)
{
#define X(column, definition) {.name = (column), .type = (definition)},
#define Y(number, key)        X(PROPERTY_PREFIX #number, PROPERTY_TYPE)
    struct native_column columns[] = {USUAL_PROPERTIES(Y) EVENTS_COLUMNS(X)};
#undef X
#undef Y
    struct event_parts parts = {0};
    size_t start = out->len, filled = usual ? USUAL_COUNT : 0, i = 0;
    int r = 0;
    for (; i < count && (r = event_parts_read(&parts, &row[i].ev, e)) == 0; i++) {
        struct slice values[USUAL_COUNT] = {0};
        if (usual && (parts.damaged || !find_usual(parts.properties, values))) {
            break;
        }
        if (parts.damaged) {
            /* What the doors take is JSON. The rest of the row is good, and so are the others: they
             * go out, but not in silence (cases C31). */
            metric_add(METRIC_SINK_DAMAGED, 1);
            log_line(
                LOG_ERROR, "clickhouse",
                "event %lld: its text in the queue is damaged; it is delivered as it is, in raw",
                (long long)row[i].id);
        }
        if (format == ROWS_NATIVE) {
            put_usual(out, columns, filled, values);
            put_native_row(columns + USUAL_COUNT, &row[i], &parts);
        } else {
            put_json_row(out, &row[i], &parts);
        }
    }
    event_parts_free(&parts);
    if (format == ROWS_NATIVE) {
        native_block_write(columns + USUAL_COUNT - filled, filled + NATIVE_COLUMNS, count, out);
    }
    if (r == 0 && out->failed) {
        r = err_set(e, ERR_NO_MEMORY, "not enough memory to encode an event");
    }
    if (r == 0 && i < count) {
        out->len = start;
        return clickhouse_encode_rows(row, count, format, false, out, e);
    }
    return r;
}

/* A Native block begins with the number of its columns. */
bool clickhouse_rows_have_usual(struct slice rows)
{
    return rows.ptr[0] == USUAL_COUNT + NATIVE_COLUMNS;
}

int clickhouse_encode_row(const struct queue_row *row, struct buf *out, struct err *e)
{
    return clickhouse_encode_rows(row, 1, ROWS_JSON, false, out, e);
}
