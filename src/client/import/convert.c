/* The parts of a line that several formats share. */
#include "client/import/convert.h"

#include "base/text.h"
#include "base/timefmt.h"
#include "events/ingest/identity.h"
#include "events/ingest/times.h"
#include "os/os.h"

#define ID_BYTES_MAX 1024

struct spelling {
    const char *prefix, *name;
};

// clang-format off
static const struct spelling browsers[] = {
    {"chrome mobile ios", "Chrome iOS"},
    {"chrome ios", "Chrome iOS"}, {"crios", "Chrome iOS"}, {"chrome", "Chrome"},
    {"firefox ios", "Firefox iOS"}, {"fxios", "Firefox iOS"}, {"firefox", "Firefox"},
    {"safari", "Safari"}, {"ios", "Mobile Safari"}, {"edge", "Microsoft Edge"}, {"opera", "Opera"},
    {"samsung", "Samsung Internet"}, {0}};
static const struct spelling systems[] = {
    {"windows", "Windows"}, {"mac", "Mac OS X"}, {"android", "Android"}, {"ios", "iOS"},
    {"apple ip", "iOS"}, {"iphone", "iOS"}, {"ipad", "iOS"}, {"linux", "Linux"},
    {"chrome os", "Chrome OS"}, {"chromium os", "Chrome OS"}, {"samsung galaxy", "Android"},
    {"ubuntu", "Linux"}, {"google pixel", "Android"}, {0}};
static const struct spelling devices[] = {
    {"desktop", "Desktop"}, {"laptop", "Desktop"}, {"tablet", "Tablet"}, {"mobile", "Mobile"},
    {"ipad", "Tablet"}, {"apple ipad", "Tablet"}, {"apple ip", "Mobile"}, {"ios", "Mobile"},
    {"iphone", "Mobile"}, {"android", "Mobile"}, {"windows", "Desktop"}, {"mac", "Desktop"},
    {"linux", "Desktop"}, {"chrome os", "Desktop"}, {"samsung galaxy tab", "Tablet"}, {0}};
// clang-format on

static struct slice respell(const struct spelling *table, struct slice text)
{
    for (; text.len > 0 && table->prefix != NULL; table++) {
        struct slice prefix = slice_cstr(table->prefix);

        if (text.len >= prefix.len && slice_eq_fold(slice_of(text.ptr, prefix.len), prefix)) {
            return slice_cstr(table->name);
        }
    }
    return SLICE("");
}

struct slice import_system_of(struct slice family)
{
    return respell(systems, family);
}

struct slice import_device_type_of(struct slice model)
{
    return respell(devices, model);
}

void import_put_device(struct buf *out, struct slice browser, struct slice os, struct slice device)
{
    import_put_text(out, "$browser", import_either(respell(browsers, browser), browser));
    import_put_text(out, "$os", import_either(respell(systems, os), os));
    import_put_text(out, "$device_type",
                    import_either(respell(devices, device), respell(devices, os)));
}

void import_line_clear(struct import_line *line)
{
    buf_clear(&line->text);
    buf_clear(&line->scratch);
    buf_clear(&line->id);
    buf_clear(&line->rewritten);
    line->clock = IMPORT_CLOCK_FIXED;
    line->processed_us = 0;
    line->lacks_id = false;
    line->counts_copies = false;
    line->is_plain_csv = false;
    line->has_own_id = false;
    line->guess = NULL;
    line->deleted = false;
}

void import_line_free(struct import_line *line)
{
    buf_free(&line->text);
    buf_free(&line->scratch);
    buf_free(&line->id);
    buf_free(&line->rewritten);
}

bool import_is_flattened(struct slice record, struct slice name)
{
    static const char *const objects[] = {"properties",       "context",
                                          "traits",           "person_properties",
                                          "event_properties", "user_properties"};
    struct slice parent = text_take_until(&name, '.'), key = text_take_until(&name, '.'), value;

    for (size_t i = 0; key.len > 0 && i < IMPORT_COUNT(objects); i++) {
        if (slice_eq(parent, slice_cstr(objects[i]))) {
            /* The value may be an object or its JSON text. */
            return !json_member(record, parent, &value) ||
                   memmem(value.ptr, value.len, key.ptr, key.len) == NULL;
        }
    }
    return false;
}

bool import_is_posthogs_field(struct slice name)
{
    return slice_eq(name, SLICE("elements_chain")) || slice_eq(name, SLICE("elements")) ||
           slice_eq(name, SLICE("person_properties")) || slice_eq(name, SLICE("_inserted_at")) ||
           slice_eq(name, SLICE("bq_ingested_timestamp"));
}

bool import_time(struct slice text, int64_t *us, bool *local)
{
    uint64_t n;

    text = slice_trim(text);
    /* As Unix times, 202401311200 would be in 1976, and 2024013112 in 2034. */
    return text.len > 3 && memchr(text.ptr, '/', 3) == NULL && times_parse_local(text, us, local) &&
           !(slice_starts(text, SLICE("20")) && text_number(text, 19, &n) &&
             (text.len == 12 || *us / 1000 > (int64_t)os_clock_real_ms()));
}

struct slice import_text(struct slice value)
{
    struct slice inner;

    if (value.len == 0 || json_type_of(value) == JSON_NUMBER) {
        return value;
    }
    return json_string_raw(value, &inner) ? inner : SLICE("");
}

void import_put_text(struct buf *out, const char *name, struct slice escaped)
{
    if (escaped.len > 0) {
        jw_raw(out, name, SLICE("\""));
        buf_put_slice(out, escaped);
        buf_put_char(out, '"');
    }
}

void import_put_copies(struct buf *out, const char *const *names, const struct slice *texts,
                       size_t count)
{
    for (size_t i = 0; i < count; i++) {
        import_put_text(out, names[i], names[i] != NULL ? texts[i] : SLICE(""));
    }
}

void import_open_person(struct buf *out, struct slice id)
{
    jw_object(out, "person");
    jw_array(out, "distinct_ids");
    import_put_text(out, NULL, id);
    jw_end_array(out);
}

void import_put_comma(struct buf *out)
{
    if (out->len > 0 && out->ptr[out->len - 1] != '{' && out->ptr[out->len - 1] != '[') {
        buf_put_char(out, ',');
    }
}

void import_put_field(struct buf *out, const char *prefix, struct slice name, struct slice value)
{
    import_put_comma(out);
    buf_put_char(out, '"');
    buf_put_cstr(out, prefix);
    buf_put_slice(out, name);
    buf_put_cstr(out, "\":");
    buf_put_slice(out, value);
}

void import_put_fields(struct buf *out, struct slice object)
{
    struct slice fields = slice_trim(slice_of(object.ptr + 1, object.len - 2));

    if (fields.len > 0) {
        import_put_comma(out);
        buf_put_slice(out, fields);
    }
}

void import_put_uuid(struct import_line *out, const char *format)
{
    char text[UUID_TEXT_LEN];
    struct uuid uuid;

    identity_derive(SLICE(""), slice_cstr(format), buf_slice(&out->scratch), &uuid);
    uuid_text(text, &uuid);
    import_put_text(&out->text, "uuid", slice_of(text, sizeof text));
}

const char *import_open_call(struct buf *out, const struct import_call *call)
{
    char when[TIMEFMT_US_LEN + 1];

    if (call->event.len == 0) {
        return "the event has no name";
    }
    if (call->user.len + call->device.len == 0) {
        return "the event has neither a user ID nor a device ID";
    }
    if (call->user.len > ID_BYTES_MAX || call->device.len > ID_BYTES_MAX) {
        return "the user ID or device ID is longer than 1024 bytes";
    }
    timefmt_us(when, call->time_us);
    buf_put_char(out, '{');
    import_put_text(out, "event", call->event);
    import_put_text(out, "distinct_id", import_either(call->user, call->device));
    import_put_text(out, "anonymous_id", call->device);
    import_put_text(out, "timestamp", slice_cstr(when));
    /* The endpoint recognises a row of the view by these two. */
    import_put_text(out, "type", call->type);
    import_put_text(out, "received_at", slice_cstr(when));
    return NULL;
}
