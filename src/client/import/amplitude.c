/* Amplitude's event export. Fields that have no place in an event become its context. */
#include "base/text.h"
#include "client/import/convert.h"
#include "client/import/url.h"
#include "events/ingest/posthog_fields.h"

/* X(symbol, Amplitude's field, the property that it becomes) */
#define FIELDS(X)                                \
    X(UUID, "uuid", NULL)                        \
    X(EVENT, "event_type", NULL)                 \
    X(TIME, "event_time", NULL)                  \
    X(USER_ID, "user_id", NULL)                  \
    X(DEVICE_ID, "device_id", "$device_id")      \
    X(SESSION_ID, "session_id", NULL)            \
    X(PROPERTIES, "event_properties", NULL)      \
    X(USER_PROPERTIES, "user_properties", NULL)  \
    X(LIBRARY, "library", NULL)                  \
    X(SYSTEM, "os_name", NULL)                   \
    X(MODEL, "device_type", NULL)                \
    X(PLATFORM, "platform", "platform")          \
    X(FAMILY, "device_family", "$device")        \
    X(ADDRESS, "ip_address", "$ip")              \
    X(COUNTRY, "country", "$geoip_country_name") \
    X(CITY, "city", "$geoip_city_name")          \
    X(VERSION, "version_name", "$app_version")

enum { FIELDS(IMPORT_SYMBOL) COUNT };
static const struct slice names[] = {FIELDS(IMPORT_NAME)};
static const char *const copies[] = {FIELDS(IMPORT_COPY)};

/* Amplitude's automatic events that posthog-js has too. */
static const struct automatic {
    const char *name, *event, *event_type;
} automatic[] = {
    {"[Amplitude] Page Viewed", "$pageview", ""},
    {"[Amplitude] Screen Viewed", "$screen", ""},
    {"[Amplitude] Element Clicked", "$autocapture", "click"},
    {"[Amplitude] Element Changed", "$autocapture", "change"},
};

static struct slice event_name(struct slice name, struct slice *event_type)
{
    for (size_t i = 0; i < IMPORT_COUNT(automatic); i++) {
        if (slice_eq(name, slice_cstr(automatic[i].name))) {
            *event_type = slice_cstr(automatic[i].event_type);
            return slice_cstr(automatic[i].event);
        }
    }
    return name;
}

/* The platform does not show this, because a server may set it to Web. */
static bool is_browser_sdk(struct slice library)
{
    return slice_starts(library, SLICE("amplitude-ts")) ||
           slice_starts(library, SLICE("amplitude-js"));
}

/* False if the record is flattened. */
static bool read_fields(struct slice record, struct slice *fields, struct buf *context)
{
    struct json_iter it = json_iter_object(record);

    buf_put_char(context, '{');
    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        size_t i = 0;

        if (slice_eq(value, SLICE("null")) || slice_eq(value, SLICE("{}"))) {
            continue;
        }
        while (i < COUNT && !slice_eq(name, names[i])) {
            i++;
        }
        if (i < COUNT) {
            fields[i] = i == PROPERTIES || i == USER_PROPERTIES ? value : import_text(value);
        } else if (import_is_flattened(record, name)) {
            return false;
        }
        if (i == COUNT || i == MODEL) {
            import_put_field(context, "", name, value);
        }
    }
    buf_put_char(context, '}');
    return true;
}

static void put_properties(struct buf *b, const struct slice *f, bool is_view,
                           struct slice event_type)
{
    const struct slice from[] = {SLICE("referrer"),
                                 SLICE("referring_domain"),
                                 SLICE("[Amplitude] Page URL"),
                                 SLICE("[Amplitude] Page Location"),
                                 SLICE("[Amplitude] Page Path"),
                                 SLICE("[Amplitude] Page Domain"),
                                 SLICE("[Amplitude] Screen Name"),
                                 SLICE("[Amplitude] Element Text")};
    enum { REFERRER, REFERRING_DOMAIN, URL, LOCATION, PATH, HOST, SCREEN, ELEMENT_TEXT };
    struct slice p[IMPORT_COUNT(from)] = {0};

    posthog_find_members(f[PROPERTIES], from, IMPORT_COUNT(from), p);
    struct slice url = import_text(import_either(p[LOCATION], p[URL]));
    struct slice device = import_either(import_device_type_of(f[MODEL]), f[FAMILY]);
    jw_object(b, "properties");
    import_put_text(b, "$event_type", event_type);
    import_put_text(b, "$el_text", import_text(p[ELEMENT_TEXT]));
    import_url_put(b, "$current_url", url);
    import_put_text(b, "$host", import_text(p[HOST]));
    import_put_text(b, "$screen_name", import_text(p[SCREEN]));
    if (is_view || is_browser_sdk(f[LIBRARY])) { /* a server's path can be a secret */
        import_url_put(b, "$pathname", import_either(import_text(p[PATH]), import_url_path(url)));
    }
    if (is_view) {
        import_put_text(b, "$referrer", import_either(import_text(p[REFERRER]), SLICE("$direct")));
        import_put_text(b, "$referring_domain", import_text(p[REFERRING_DOMAIN]));
    }
    if (slice_eq_fold(slice_trim(f[PLATFORM]), SLICE("Web"))) { /* there, os_name is the browser */
        import_put_device(b, f[SYSTEM], import_system_of(f[FAMILY]), device);
    } else {
        import_put_device(b, SLICE(""), f[SYSTEM], device);
    }
    import_put_copies(b, copies, f, COUNT);
    import_put_fields(b, f[PROPERTIES]);
    jw_end_object(b);
}

const char *import_amplitude(struct slice record, struct import_line *out)
{
    struct slice f[COUNT] = {[PROPERTIES] = SLICE("{}"), [USER_PROPERTIES] = SLICE("{}")};
    struct buf *b = &out->text;
    struct slice event_type = {0};
    bool local; /* ignored, because Amplitude exports UTC */

    if (!read_fields(record, f, &out->scratch)) {
        return IMPORT_FLATTENED;
    }
    /* An anonymous_id would start a session, so outside one the person names the device. */
    bool outside = slice_starts(f[SESSION_ID], SLICE("-"));
    struct import_call call = {SLICE("track"), event_name(f[EVENT], &event_type),
                               import_either(f[USER_ID], f[DEVICE_ID]),
                               outside ? SLICE("") : f[DEVICE_ID], 0};
    struct slice claimed = outside && f[USER_ID].len > 0 ? f[DEVICE_ID] : SLICE("");
    bool is_view = slice_eq(f[EVENT], SLICE("[Amplitude] Page Viewed"));
    if (!slice_starts(f[PROPERTIES], SLICE("{")) || !slice_starts(f[USER_PROPERTIES], SLICE("{"))) {
        return "event_properties and user_properties must be objects";
    }
    const char *invalid =
        import_time(f[TIME], &call.time_us, &local) ? import_open_call(b, &call) : IMPORT_BAD_TIME;
    if (invalid != NULL) {
        return invalid;
    }
    /* A session's ID is the time at which it began, which two devices can share. */
    if (f[SESSION_ID].len > 0 && !outside) {
        jw_raw(b, "session_id", SLICE("\""));
        buf_put_slice(b, import_either(call.device, call.user));
        buf_put_char(b, '-');
        buf_put_slice(b, text_take_until(&f[SESSION_ID], '.'));
        buf_put_char(b, '"');
    }
    if (is_browser_sdk(f[LIBRARY])) { /* the reports know a browser's events by this name */
        jw_cstr(b, "library", "web");
        import_put_text(b, "library_version", f[LIBRARY]);
    } else {
        import_put_text(b, "library", f[LIBRARY]);
    }
    put_properties(b, f, is_view, event_type);
    jw_raw(b, "context", buf_slice(&out->scratch));
    if (claimed.len > 0 || !slice_eq(f[USER_PROPERTIES], SLICE("{}"))) {
        import_open_person(b, call.user);
        import_put_text(b, "anonymous_id", claimed);
        jw_raw(b, "properties", f[USER_PROPERTIES]);
        jw_end_object(b);
    }
    import_put_text(b, "uuid", f[UUID]);
    if (f[UUID].len == 0) {
        out->lacks_id = true;
        out->scratch.len = 0;
        buf_put_slice(&out->scratch, record);
        import_put_uuid(out, "amplitude");
    }
    jw_end_object(b);
    return NULL;
}
