/* Parses the body of POST /api/v1/projects/{id}/import: exported events and persons, one on each
 * line.
 *
 * The format is detected for each line. Nothing in the result depends on the clock, the caller's
 * key or the line's position, so a second import finds only duplicates. A value that live capture
 * would replace, such as an unreadable time, makes the line invalid: it can be fixed and resent. */
#include "base/text.h"
#include "events/ingest/identity.h"
#include "events/ingest/posthog_fields.h"
#include "events/ingest/times.h"
#include "json/read.h"
#include "json/tolerant.h"
#include "json/write.h"

#define ROW_MEMBERS(X)                        \
    X(PROPERTIES, "properties")               \
    X(CONTEXT, "context")                     \
    X(UUID, "uuid")                           \
    X(EVENT, "event")                         \
    X(DISTINCT_ID, "distinct_id")             \
    X(TIMESTAMP, "timestamp")                 \
    X(ELEMENTS_CHAIN, "elements_chain")       \
    X(PERSON, "person")                       \
    X(PERSON_ID, "person_id")                 \
    X(DISTINCT_IDS, "distinct_ids")           \
    X(TYPE, "type")                           \
    X(ID, "id")                               \
    X(SEGMENT_USER, "userId")                 \
    X(SEGMENT_ANONYMOUS, "anonymousId")       \
    X(SEGMENT_TIMESTAMP, "originalTimestamp") \
    X(SEGMENT_RECEIVED, "receivedAt")         \
    X(RECEIVED_AT, "received_at")             \
    X(TIMESTAMP_SENT, "timestamp_sent")       \
    X(SENT_AT, "sent_at")                     \
    X(TIME_NOTE, "time_note")                 \
    X(ANONYMOUS_ID, "anonymous_id")           \
    X(SESSION_ID, "session_id")               \
    X(SOURCE, "source")                       \
    X(MESSAGE_ID, "message_id")               \
    X(LIBRARY, "library")                     \
    X(LIBRARY_VERSION, "library_version")

#define X(sym, name) ROW_##sym,
enum { ROW_MEMBERS(X) ROW_COUNT };
#undef X
#define X(sym, name) {name, sizeof(name) - 1},
static const struct slice row_names[ROW_COUNT] = {ROW_MEMBERS(X)};
#undef X

struct row {
    struct capture_batch *batch;
    struct queue_event *event;
    struct slice member[ROW_COUNT];
    struct buf *scratch;
    bool is_person;
    bool memory; /* false once an allocation has failed */
};

/* Functions that return text return NULL, or why the line is invalid. */

static const char *keep(struct row *row, struct slice text)
{
    const char *copy = row->scratch->failed ? NULL : arena_copy(&row->batch->arena, text);

    row->memory &= copy != NULL;
    return copy;
}

static void read_members(struct row *row)
{
    memset(row->member, 0, sizeof row->member);
    posthog_find_members(row->event->text, row_names, ROW_COUNT, row->member);
}

static const char *read_object(struct row *row, struct slice line)
{
    struct err why;
    struct slice value = {};
    bool is_sound;
    int r = json_event_inspect(line, &value, &is_sound, &why);

    row->batch->decoded.is_sound &= is_sound;
    if (!is_sound && !utf8_valid(line, NULL)) {
        return "the line is not valid UTF-8";
    }
    if (r != 0) {
        buf_clear(row->scratch);
        buf_printf(row->scratch, "invalid JSON: %s", why.text);
        const char *reason = keep(row, buf_slice(row->scratch));
        return reason != NULL ? reason : "invalid JSON";
    }
    row->event->text = value;
    if (json_type_of(value) != JSON_OBJECT) {
        return "the line is not a JSON object";
    }
    read_members(row);
    return NULL;
}

/* Exports from databases hold objects as JSON text. Replaces such a string with its object. */
static bool expand_object(struct row *row, size_t member)
{
    struct slice text = row->event->text, value = row->member[member], inner, object;
    struct buf *out = row->scratch;

    if (value.len == 0 || !json_string_raw(value, &inner)) {
        return true;
    }
    size_t start = (size_t)(value.ptr - text.ptr);
    buf_clear(out);
    buf_put(out, text.ptr, start);
    json_unescape(inner.len > 0 ? inner : SLICE("{}"), out);
    size_t end = out->len;
    buf_put_slice(out, slice_from(text, start + value.len));
    const char *copy = keep(row, buf_slice(out));
    /* The line is checked again because the object adds to its depth. */
    if (copy == NULL || json_event_check(slice_of(copy + start, end - start), &object, NULL) != 0 ||
        !capture_is_map(object) ||
        json_event_check(slice_of(copy, out->len), &row->event->text, NULL) != 0) {
        return false;
    }
    read_members(row);
    return true;
}

/* PostHog moves $elements_chain out of the properties. Puts it back where live events have it. */
static void restore_elements_chain(struct row *row)
{
    struct slice text = row->event->text, properties = row->member[ROW_PROPERTIES], inner, value;
    struct slice chain = row->member[ROW_ELEMENTS_CHAIN];
    struct buf *out = row->scratch;

    if (chain.len == 0 || !json_string_raw(chain, &inner) || inner.len == 0 ||
        !slice_eq(row->event->type, SLICE("capture")) ||
        (properties.len > 0 && json_member(properties, SLICE("$elements_chain"), &value))) {
        return;
    }
    bool absent = properties.len == 0;
    struct slice others = absent ? SLICE("") : slice_of(properties.ptr + 1, properties.len - 2);
    size_t start = absent ? text.len - 1 : (size_t)(properties.ptr - text.ptr);
    buf_clear(out);
    buf_put(out, text.ptr, start);
    buf_put_cstr(out, absent ? ",\"properties\":{" : "{");
    buf_put_slice(out, others);
    buf_put_cstr(out, slice_trim(others).len > 0 ? "," : "");
    buf_put_cstr(out, "\"$elements_chain\":");
    buf_put_slice(out, chain);
    buf_put_char(out, '}');
    buf_put_slice(out, slice_from(text, start + properties.len));
    const char *copy = keep(row, buf_slice(out));
    if (copy != NULL) {
        row->event->text = slice_of(copy, out->len);
        read_members(row);
    }
}

static bool read_uuid(struct slice value, struct uuid *out)
{
    struct slice text;
    struct uuid uuid;

    if (value.len == 0 || !json_string_raw(value, &text) || !identity_parse_loose(text, &uuid)) {
        return false;
    }
    *out = uuid;
    return true;
}

/* A row of the `events` view. */
static const char *read_columns(struct row *row)
{
    struct queue_event *q = row->event;
    struct slice *const texts[ROW_COUNT] = {
        [ROW_TYPE] = &q->type,
        [ROW_EVENT] = &q->event,
        [ROW_DISTINCT_ID] = &q->distinct_id,
        [ROW_ANONYMOUS_ID] = &q->anonymous_id,
        [ROW_SESSION_ID] = &q->session_id,
        [ROW_SOURCE] = &q->source,
        [ROW_MESSAGE_ID] = &q->message_id,
        [ROW_LIBRARY] = &q->library,
        [ROW_LIBRARY_VERSION] = &q->library_version,
        [ROW_TIME_NOTE] = &q->time_note,
    };
    int64_t us = 0;

    for (size_t i = 0; i < ROW_COUNT; i++) {
        row->memory &= texts[i] == NULL || capture_text(row->batch, row->member[i], 0, texts[i]);
    }
    q->has_timestamp_sent = posthog_time(row->member[ROW_TIMESTAMP_SENT], &q->timestamp_sent_us);
    q->has_sent_at = posthog_time(row->member[ROW_SENT_AT], &us);
    q->sent_at_ms = us / 1000;
    if (!native_is_type(q->type)) {
        return "type must be capture, native or a Segment call";
    }
    return read_uuid(row->member[ROW_UUID], &q->uuid) ? NULL : "uuid is missing or not a UUID";
}

static const char *read_fields(struct row *row)
{
    const struct slice *m = row->member;
    struct queue_event *q = row->event;
    bool has_id = m[ROW_DISTINCT_ID].len > 0;
    const char *invalid;

    if (has_id && m[ROW_TYPE].len > 0 && m[ROW_RECEIVED_AT].len > 0) {
        return read_columns(row);
    }
    if (!has_id && m[ROW_TYPE].len + m[ROW_SEGMENT_USER].len + m[ROW_SEGMENT_ANONYMOUS].len > 0) {
        invalid = segment_read_exported(row->batch, q, &row->memory);
    } else {
        (void)read_uuid(m[ROW_ID], &q->uuid); /* its name in PostHog's events API */
        invalid = posthog_read_exported(row->batch, q, &row->memory);
    }
    q->time_note = SLICE("");
    return invalid;
}

/* The exporting server has already corrected the time for the client's clock. */
static const char *read_time(struct row *row)
{
    struct times_input in = {.now_us = row->batch->received_ms * 1000, .has_timestamp = true};
    struct slice value = row->member[ROW_TIMESTAMP];
    const char *note;

    value = value.len > 0 ? value : row->member[ROW_SEGMENT_TIMESTAMP];
    value = value.len > 0 ? value : row->member[ROW_SEGMENT_RECEIVED];
    if (value.len == 0) {
        return "timestamp is missing";
    }
    bool ambiguous = value.len > 4 && memchr(value.ptr, '/', 4) != NULL; /* "01/02/2024" */
    struct slice text = value;
    uint64_t n;
    text = json_string_raw(value, &text) ? text : value;
    ambiguous |= text_number(text, 12, &n) && n / 10000000000 == 20; /* 202401311200 is not 1976 */
    if (ambiguous || !posthog_time(value, &in.timestamp_us)) {
        return "timestamp is unreadable or ambiguous; write it as 2024-01-31T12:00:00Z";
    }
    row->event->timestamp_us = times_resolve(&in, &note);
    return row->event->timestamp_us == in.timestamp_us
               ? NULL
               : "timestamp is outside the years 1900 to 2299";
}

static bool is_person(const struct slice *m)
{
    return m[ROW_EVENT].len + m[ROW_TIMESTAMP].len + m[ROW_SEGMENT_USER].len +
                   m[ROW_SEGMENT_ANONYMOUS].len ==
               0 &&
           m[ROW_PERSON_ID].len + m[ROW_DISTINCT_IDS].len > 0;
}

static const char *read_line(struct row *row, struct slice line)
{
    struct queue_event *q = row->event;
    const char *invalid = read_object(row, line);

    if (invalid != NULL) {
        return invalid;
    }
    if (is_person(row->member)) {
        row->is_person = true;
        return import_read_person(row->batch, q->text, &row->memory);
    }
    if (!expand_object(row, ROW_PROPERTIES)) {
        return "properties must be an object, or the JSON text of one";
    }
    if (!expand_object(row, ROW_CONTEXT)) {
        return "context must be an object, or the JSON text of one";
    }
    invalid = read_fields(row);
    if (uuid_is_zero(&q->uuid) && q->message_id.len == 0) {
        /* No source is empty, so this cannot equal the UUID of a message ID. */
        identity_derive(slice_cstr(row->batch->project->name), SLICE(""), q->text, &q->uuid);
    }
    if (invalid != NULL) {
        return invalid;
    }
    /* Other text is a display name. Expanded last, so that a derived UUID does not depend on it. */
    if (slice_starts(row->member[ROW_PERSON], SLICE("\"{")) && !expand_object(row, ROW_PERSON)) {
        return "person must be an object, or the JSON text of one";
    }
    restore_elements_chain(row);
    return read_time(row);
}

int import_parse(struct capture_batch *b, struct slice lines, struct err *e)
{
    struct buf scratch = {0};
    int r = 0;

    b->historical = true;
    b->decoded.is_sound = true; /* until a line is not */
    for (uint32_t index = 0; r == 0 && lines.len > 0; index++) {
        const char *end = memchr(lines.ptr, '\n', lines.len);
        size_t len = end == NULL ? lines.len : (size_t)(end - lines.ptr) + 1;
        struct slice line = capture_trim(slice_of(lines.ptr, len));

        lines = slice_from(lines, len);
        if (line.len == 0) {
            continue;
        }
        struct capture_event *ev = capture_add(b, index, e);
        if (ev == NULL) {
            r = e->code;
            break;
        }
        b->arena.limit_bytes += 5 * line.len + sizeof *e; /* rewritten texts, or a reason */
        struct row row = {.batch = b, .event = &ev->ev, .scratch = &scratch, .memory = true};
        const char *invalid = read_line(&row, line);
        if (!row.memory) {
            r = err_set(e, ERR_NO_MEMORY, "out of memory for an event");
        } else if (invalid != NULL) {
            capture_reject(b, ev, invalid);
        } else if (row.is_person) {
            b->count--;
        }
        if (r == 0 && b->persons.count > 1 && b->persons.ids > b->c->options.batch_events_max) {
            r = err_set(e, ERR_TOO_MANY_EVENTS,
                        "more than %u distinct ids of persons in one request",
                        b->c->options.batch_events_max);
        }
    }
    buf_free(&scratch);
    return r;
}
