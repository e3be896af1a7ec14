/* posthog_fields: reading the objects of PostHog's events (spec/capture.md A3).
 *
 * One pass over the members of an object finds all that matter. Names may be written with escapes;
 * of a repeated name the last counts, as json_mend keeps it for ClickHouse. Nothing is copied here
 * but the texts of columns, and nothing of an event is lost: its text is stored as it came. */
#include "events/ingest/posthog_fields.h"

#include "events/ingest/times.h"
#include "json/read.h"

/* Names are nearly always written without escapes: then they are compared as they are. */
static bool is_name(struct slice written, bool escapes, struct slice name)
{
    return escapes ? json_string_is(written, name) : slice_eq(written, name);
}

/* Reads one member. Returns the index of its name, n for another name, or -1 at the end. */
static inline int find_next(struct json_iter *it, const struct slice *names, size_t n,
                            struct slice *values)
{
    struct slice name;
    struct slice value;
    if (!json_next_member(it, &name, &value)) {
        return -1;
    }
    bool escapes = name.len > 0 && memchr(name.ptr, '\\', name.len) != NULL;
    size_t i = 0;
    while (i < n && !is_name(name, escapes, names[i])) {
        i++;
    }
    if (i < n) {
        values[i] = json_type_of(value) == JSON_NULL ? (struct slice){0} : value;
    }
    return (int)i;
}

static void find_all(struct json_iter *it, const struct slice *names, size_t n,
                     struct slice *values)
{
    json_find_members(it, names, n, values);
    for (size_t i = 0; i < n; i++) {
        if (values[i].len != 0 && json_type_of(values[i]) == JSON_NULL) {
            values[i] = (struct slice){0};
        }
    }
}

void posthog_find_members(struct slice object, const struct slice *names, size_t n,
                          struct slice *values)
{
    struct json_iter it = json_iter_object(object);
    find_all(&it, names, n, values);
}

#define X(sym, name) {name, sizeof(name) - 1},
static const struct slice member_names[MEMBER_COUNT] = {POSTHOG_MEMBERS(X)};
static const struct slice property_names[PROPERTY_COUNT] = {POSTHOG_PROPERTIES(X)};
static const struct slice option_names[OPTION_COUNT] = {POSTHOG_OPTIONS(X)};
#undef X

/* The text of an object that was entered at `first` and walked. Empty if it is not JSON. */
static struct slice leave(struct json_iter *it, const char *first, const struct json_iter *object)
{
    if (!object->ended) {
        it->bad = true;
        return (struct slice){0};
    }
    json_leave(it, object);
    return slice_of(first - 1, (size_t)(object->at - first) + 1);
}

/* The properties are most of an event, so they are read on the way instead of being skipped. */
static void read_members(struct json_iter *it, struct posthog_object *out)
{
    bool has_properties = false;
    struct json_iter inner;
    *out = (struct posthog_object){0};
    for (int found = 0; found >= 0;) {
        if (json_enter_member(it, member_names[MEMBER_PROPERTIES], &inner)) {
            const char *first = inner.at;
            memset(out->property, 0, sizeof out->property);
            find_all(&inner, property_names, PROPERTY_COUNT, out->property);
            out->member[MEMBER_PROPERTIES] = leave(it, first, &inner);
            has_properties = true;
        } else {
            found = find_next(it, member_names, MEMBER_COUNT, out->member);
            has_properties = has_properties && found != MEMBER_PROPERTIES;
        }
    }
    if (out->member[MEMBER_SENT_AT].len == 0) {
        out->member[MEMBER_SENT_AT] = out->member[MEMBER_SENT_AT_CAMEL];
    }
    struct slice properties = out->member[MEMBER_PROPERTIES];
    struct slice options = out->member[MEMBER_OPTIONS];
    if (!has_properties) {
        memset(out->property, 0, sizeof out->property);
    }
    if (!has_properties && properties.len > 0 && json_type_of(properties) == JSON_OBJECT) {
        posthog_find_members(properties, property_names, PROPERTY_COUNT, out->property);
    }
    if (options.len > 0 && json_type_of(options) == JSON_OBJECT) {
        posthog_find_members(options, option_names, OPTION_COUNT, out->option);
    }
}

void posthog_read(struct slice object, struct posthog_object *out)
{
    struct json_iter it = json_iter_object(object);
    read_members(&it, out);
}

bool posthog_read_next(struct json_iter *array, struct slice *value, struct posthog_object *out)
{
    struct json_iter object;
    if (!json_enter_object(array, &object)) {
        return json_next_element(array, value);
    }
    const char *first = object.at;
    read_members(&object, out);
    *value = leave(array, first, &object);
    return value->len != 0;
}

bool posthog_is(struct slice value, const char *text)
{
    struct slice inner;
    return value.len > 0 && json_string_raw(value, &inner) &&
           json_string_is(inner, slice_cstr(text));
}

/* Times are short: an escape in one is resolved into a little room of its own. */
#define TIME_ROOM 128
static bool time_text(struct slice value, char room[TIME_ROOM], struct slice *text)
{
    *text = value;
    if (json_string_raw(value, text) && memchr(text->ptr, '\\', text->len) != NULL) {
        struct buf b = {.ptr = room, .cap = TIME_ROOM, .limit = TIME_ROOM};
        json_unescape(*text, &b);
        *text = buf_slice(&b);
        return !b.failed;
    }
    return true;
}

bool posthog_time(struct slice value, int64_t *us)
{
    char room[TIME_ROOM];
    struct slice text;
    enum json_type type = value.len == 0 ? JSON_BAD : json_type_of(value);
    return (type == JSON_STRING || type == JSON_NUMBER) && time_text(value, room, &text) &&
           times_parse(text, us);
}

bool posthog_time_strict(struct slice value, int64_t *us)
{
    char room[TIME_ROOM];
    struct slice text;
    return value.len > 0 && json_type_of(value) == JSON_STRING && time_text(value, room, &text) &&
           times_parse_strict(text, us);
}

/* Whole milliseconds; a fraction is cut off. */
static bool offset_ms(struct slice v, int64_t *ms)
{
    int64_t n = 0;
    size_t i = v.len > 0 && v.ptr[0] == '-' ? 1 : 0;
    size_t first = i;
    while (i < v.len && v.ptr[i] >= '0' && v.ptr[i] <= '9' && i - first < 15) {
        n = n * 10 + (v.ptr[i] - '0');
        i++;
    }
    *ms = first == 1 ? -n : n;
    return i > first && (i == v.len || (v.ptr[i] == '.' && memchr(v.ptr, 'e', v.len) == NULL &&
                                        memchr(v.ptr, 'E', v.len) == NULL));
}

void posthog_times(const struct capture_batch *b, const struct posthog_clock *clock,
                   struct slice timestamp, struct slice offset, struct queue_event *q)
{
    struct times_input in = {.now_us = b->received_ms * 1000,
                             .has_sent_at = clock->has_sent_at,
                             .sent_at_us = clock->sent_at_us,
                             .ignore_sent_at = clock->ignore_sent_at || b->historical};
    const char *note = "";
    if (timestamp.len > 0) {
        in.has_timestamp = posthog_time(timestamp, &in.timestamp_us);
        in.unreadable = !in.has_timestamp;
    }
    if (offset.len > 0) {
        in.has_offset = offset_ms(offset, &in.offset_ms);
        in.unreadable = in.unreadable || !in.has_offset;
    }
    q->timestamp_us = times_resolve(&in, &note);
    q->time_note = slice_cstr(note);
    q->has_timestamp_sent = in.has_timestamp;
    q->timestamp_sent_us = in.timestamp_us;
    q->has_sent_at = in.has_sent_at;
    /* Towards the past, also before 1970. */
    q->sent_at_ms = in.sent_at_us / 1000 - (in.sent_at_us % 1000 < 0 ? 1 : 0);
}

static struct slice first_of(struct slice a, struct slice b)
{
    return a.len > 0 ? a : b;
}

bool posthog_columns(struct capture_batch *b, const struct posthog_object *o, struct queue_event *q)
{
    struct slice lib = first_of(o->property[PROPERTY_LIB], o->member[MEMBER_LIBRARY]);
    struct slice version =
        first_of(o->property[PROPERTY_LIB_VERSION], o->member[MEMBER_LIBRARY_VERSION]);
    struct slice session = first_of(o->member[MEMBER_SESSION_ID], o->property[PROPERTY_SESSION_ID]);
    q->type = SLICE("capture");
    return capture_text(b, lib, 0, &q->library) &&
           capture_text(b, version, 0, &q->library_version) &&
           capture_text(b, session, 0, &q->session_id);
}
