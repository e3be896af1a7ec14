/* The fields of a line are chosen as in events/ingest/import.c. Only the top level is read, and
 * validation is left to the server. */
#include "client/import/event.h"

#include <stdio.h>

#include "base/text.h"
#include "base/timefmt.h"
#include "client/import/preview.h"
#include "events/ingest/identity.h"
#include "events/ingest/internal.h"
#include "events/ingest/mask.h"
#include "events/ingest/times.h"
#include "json/tolerant.h"

#define FIELDS(X)                                    \
    X(EVENT, "event", NULL)                          \
    X(UUID, "uuid", NULL)                            \
    X(DISTINCT_ID, "distinct_id", NULL)              \
    X(TIMESTAMP, "timestamp", NULL)                  \
    X(PROPERTIES, "properties", NULL)                \
    X(TYPE, "type", NULL)                            \
    X(RECEIVED_AT, "received_at", NULL)              \
    X(SOURCE, "source", NULL)                        \
    X(ID, "id", NULL)                                \
    X(NAME, "name", NULL)                            \
    X(USER_ID, "userId", NULL)                       \
    X(ANONYMOUS_ID, "anonymousId", NULL)             \
    X(MESSAGE_ID, "messageId", NULL)                 \
    X(ORIGINAL_TIMESTAMP, "originalTimestamp", NULL) \
    X(SEGMENT_RECEIVED, "receivedAt", NULL)

enum { FIELDS(IMPORT_SYMBOL) COUNT };
static const struct slice names[] = {FIELDS(IMPORT_NAME)};

int import_options_prepare(struct import_options *o, struct err *e)
{
    int r = o->timezone != NULL ? import_zone_load(&o->zone, o->timezone, e) : 0;
    bool local = false;

    /* Any name stores every row again, also the `--` or misspelt flag after an unset variable. */
    if (o->attempt != NULL && (o->attempt[0] == '\0' || o->attempt[0] == '-')) {
        return err_set(e, ERR_USAGE, "--attempt needs a name without a leading dash, such as 2");
    }
    if (r != 0 || o->before == NULL) {
        return r;
    }
    if (!import_time(slice_cstr(o->before), &o->before_us, &local)) {
        return err_set(e, ERR_USAGE,
                       "--before \"%.60s\" is unreadable or ambiguous; write it as 2024-01-31 or "
                       "2024-01-31T12:00:00Z",
                       o->before);
    }
    if (local) {
        o->before_us = import_zone_to_utc(&o->zone, o->before_us);
    }
    return 0;
}

/* ---- reading ---- */

/* False unless the text is an object. */
static bool read_fields(struct slice text, struct slice *fields, bool *flattened, bool *is_posthogs)
{
    struct json_iter it = json_iter_object(text);

    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        bool escaped = memchr(name.ptr, '\\', name.len) != NULL;
        size_t i = 0;

        while (i < COUNT &&
               !(escaped ? json_string_is(name, names[i]) : slice_eq(name, names[i]))) {
            i++;
        }
        if (slice_eq(value, SLICE("null"))) {
            value.len = 0;
        }
        if (i < COUNT) {
            fields[i] = value;
        } else {
            *flattened = *flattened || (value.len > 0 && import_is_flattened(text, name));
            *is_posthogs = *is_posthogs || import_is_posthogs_field(name);
        }
    }
    return it.ended;
}

/* Python's tools write a missing number as NaN. */
static bool is_missing(struct slice id)
{
    return id.len == 0 || slice_eq(id, SLICE("NaN")) || slice_eq(id, SLICE("nan"));
}

static bool read_uuid(struct slice value, struct uuid *out)
{
    return identity_parse_loose(import_text(value), out) && !uuid_is_zero(out);
}

static bool read_time(const struct slice *f, struct buf *scratch, int64_t *us, bool *local)
{
    struct slice text = import_text(
        import_either(f[TIMESTAMP], import_either(f[ORIGINAL_TIMESTAMP], f[SEGMENT_RECEIVED])));

    scratch->len = 0;
    json_unescape(import_either(text, SLICE("")), scratch);
    return scratch->len > 3 && memchr(scratch->ptr, '/', 3) == NULL &&
           times_parse_local(buf_slice(scratch), us, local);
}

/* A field of the record, or else a property. The result may be in `memory`. */
static struct slice find_id(struct slice name, struct slice record, struct slice properties,
                            struct buf *memory)
{
    struct slice value, inner;

    if (json_member(capture_trim(record), name, &value)) {
        return import_text(value);
    }
    if (slice_starts(name, SLICE("properties."))) {
        name = slice_from(name, strlen("properties."));
    }
    if (properties.len > 0 && json_string_raw(properties, &inner)) {
        json_unescape(inner, memory);
        properties = buf_slice(memory);
    }
    return properties.len > 0 && json_member(properties, name, &value) ? import_text(value)
                                                                       : SLICE("");
}

const char *import_event_read(const struct import_options *o, struct slice record,
                              struct import_line *line, struct import_event *out)
{
    struct slice f[COUNT] = {0};
    bool flattened = false, is_posthogs = false, local = false;

    *out = (struct import_event){.text = import_either(buf_slice(&line->text), record),
                                 .clock = line->clock,
                                 .processed_us = line->processed_us};
    if (!read_fields(capture_trim(out->text), f, &flattened, &is_posthogs)) {
        return NULL;
    }
    if (flattened) {
        return IMPORT_FLATTENED;
    }
    out->found = read_time(f, &line->scratch, &out->written_us, &local);
    out->is_segment =
        f[DISTINCT_ID].len == 0 && f[TYPE].len + f[USER_ID].len + f[ANONYMOUS_ID].len > 0;
    out->is_stamped = out->is_segment && f[SEGMENT_RECEIVED].len > 0;
    out->name = import_text(import_either(f[EVENT], f[NAME]));
    out->type = out->is_segment || f[RECEIVED_AT].len > 0 ? import_text(f[TYPE]) : SLICE("");
    out->user = import_text(import_either(f[DISTINCT_ID], f[USER_ID]));
    out->has_uuid =
        !out->is_segment && (read_uuid(f[UUID], &out->uuid) || read_uuid(f[ID], &out->uuid));
    if (local && (f[TYPE].len == 0 || f[RECEIVED_AT].len == 0)) { /* Tallyman exports UTC */
        bool is_services = out->is_stamped || (out->has_uuid && is_posthogs);
        out->clock = is_services ? IMPORT_CLOCK_USUALLY_UTC : IMPORT_CLOCK_UNKNOWN;
    }
    out->time_us = out->clock == IMPORT_CLOCK_FIXED ? out->written_us
                                                    : import_zone_to_utc(&o->zone, out->written_us);
    out->is_own_export =
        out->has_uuid && f[TYPE].len > 0 && f[RECEIVED_AT].len > 0 && f[SOURCE].len > 0;
    out->has_id = (out->has_uuid && !line->lacks_id) || import_text(f[MESSAGE_ID]).len > 0;
    if (o->id != NULL && record.len > 0) {
        out->id = find_id(slice_cstr(o->id), record, f[PROPERTIES], &line->id);
    } else if (!line->id.failed) {
        out->id = import_text(buf_slice(&line->id));
    }
    return NULL;
}

/* ---- rewriting ---- */

/* These inputs must never change, or a repeated import doubles events. */
static void derive_uuid(const struct import_event *event, struct buf *scratch, struct uuid *out)
{
    scratch->len = 0;
    json_unescape(import_either(event->name, json_raw_or_empty(event->text, "type")), scratch);
    buf_put_char(scratch, '\0');
    json_unescape(event->id, scratch);
    identity_derive(SLICE(""), SLICE("id"), buf_slice(scratch), out);
}

/* Replaces the UUID that the event has without --attempt. These inputs must never change either. */
static void derive_attempt_uuid(const char *attempt, struct uuid *uuid)
{
    char text[UUID_TEXT_LEN];

    uuid_text(text, uuid);
    identity_derive(SLICE("--attempt"), slice_cstr(attempt), slice_of(text, sizeof text), uuid);
}

/* The first of several equal records keeps its UUID. These inputs must never change either. */
static void derive_copy_uuid(const struct import_event *event, struct uuid *out)
{
    char number[24], text[UUID_TEXT_LEN];

    (void)snprintf(number, sizeof number, "%lld", (long long)event->copy);
    uuid_text(text, &event->uuid);
    identity_derive(SLICE("--copy"), slice_cstr(number), slice_of(text, sizeof text), out);
}

/* Copies the event with its new time, and with `uuid` unless that is zero. */
static void put_event(struct import_line *line, const struct import_event *event,
                      const struct uuid *uuid)
{
    const char *id_field = event->is_segment ? "messageId" : "uuid";
    bool new_time = event->time_us != event->written_us, new_id = !uuid_is_zero(uuid);
    struct json_iter it = json_iter_object(event->text);
    struct buf *b = &line->rewritten;
    char when[TIMEFMT_US_LEN + 1], id[UUID_TEXT_LEN];

    buf_put_char(b, '{');
    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        if (new_id && json_string_is(name, slice_cstr(id_field))) {
            import_put_text(b, "original_id", line->lacks_id ? SLICE("") : import_text(value));
        } else if (!new_time || !json_string_is(name, SLICE("timestamp"))) {
            import_put_field(b, "", name, value);
        }
    }
    if (new_time) {
        timefmt_us(when, event->time_us);
        jw_cstr(b, "timestamp", when);
    }
    if (new_id) {
        uuid_text(id, uuid);
        import_put_text(b, id_field, slice_of(id, sizeof id));
    }
    jw_end_object(b);
}

/* If the text is about to be masked, it gets the UUID that the server would derive from it now. */
static const char *apply_options(const struct import_options *o, struct import_line *line,
                                 struct import_event *event, bool masks)
{
    struct uuid uuid = {0};
    struct slice text = capture_trim(event->text);

    if (!event->found ||
        (o->id == NULL && o->attempt == NULL && event->copy == 0 && !masks &&
         event->time_us == event->written_us) ||
        (line->text.len == 0 && json_event_check(text, &text, NULL) != 0)) {
        return NULL;
    }
    event->text = text;
    if (o->id != NULL && is_missing(event->id)) {
        return "the row has no value for --id; import such rows from a file of their own";
    }
    bool has_memory = true;
    if (o->id != NULL) {
        derive_uuid(event, &line->scratch, &uuid);
    } else if (event->copy > 0) {
        derive_copy_uuid(event, &uuid);
    } else if (o->attempt != NULL) {
        has_memory = import_preview_uuid(o->project, o->source, text, &uuid);
    } else if (!event->has_uuid) {
        /* Without that UUID, the server would hash the new text instead of the one as written. */
        has_memory = import_preview_uuid(o->project, NULL, text, &uuid);
    }
    if (!has_memory) {
        return "out of memory";
    }
    if (o->attempt != NULL && !uuid_is_zero(&uuid)) {
        derive_attempt_uuid(o->attempt, &uuid);
    }
    put_event(line, event, &uuid);
    if (!uuid_is_zero(&uuid)) {
        event->uuid = uuid;
        event->has_uuid = true;
    }
    event->text = buf_slice(&line->rewritten);
    return NULL;
}

const char *import_event_rewrite(const struct import_options *o, struct import_line *line,
                                 struct import_event *event)
{
    bool masks = !line->is_plain_csv && !event->is_own_export && mask_may_change(event->text);
    const char *invalid = apply_options(o, line, event, masks);

    if (invalid != NULL || !masks) {
        return invalid;
    }
    if (line->rewritten.len == 0) { /* such as a row of persons */
        buf_put_slice(&line->rewritten, event->text);
    }
    mask_tokens(line->rewritten.ptr, line->rewritten.len);
    event->text = buf_slice(&line->rewritten);
    return NULL;
}
