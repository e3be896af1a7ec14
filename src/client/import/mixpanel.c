/* Mixpanel's raw event export: `event`, and everything else in `properties`. */
#include "base/text.h"
#include "client/import/convert.h"
#include "client/import/url.h"
#include "events/ingest/posthog_fields.h"

/* Events without a user share this ID, so that they do not each add a person. */
#define NO_USER "$no_user"

/* X(symbol, Mixpanel's property, the property that gets a copy) */
#define PROPERTIES(X)                                    \
    X(TIME, "time", NULL)                                \
    X(DISTINCT_ID, "distinct_id", NULL)                  \
    X(SENT_ID, "$distinct_id_before_identity", NULL)     \
    X(INSERT_ID, "$insert_id", NULL)                     \
    X(USER_ID, "$user_id", NULL)                         \
    X(DEVICE_ID, "$device_id", NULL)                     \
    X(IDENTIFIED_ID, "$identified_id", NULL)             \
    X(ANON_ID, "$anon_id", NULL)                         \
    X(ANON_DISTINCT_ID, "$anon_distinct_id", NULL)       \
    X(MERGED_IDS, "$distinct_ids", NULL)                 \
    X(LIBRARY, "mp_lib", NULL)                           \
    X(SYSTEM, "$os", NULL)                               \
    X(DEVICE, "$device", NULL)                           \
    X(REFERRER, "$referrer", NULL)                       \
    X(URL, "$current_url", NULL)                         \
    X(PROCESSED, "mp_processing_time_ms", NULL)          \
    X(DELETED, "$is_deleted", NULL)                      \
    X(EVENT_TYPE, "$event_type", NULL)                   \
    X(HOST, "current_domain", "$host")                   \
    X(PATH, "current_url_path", "$pathname")             \
    X(COUNTRY, "mp_country_code", "$geoip_country_code") \
    X(CITY, "$city", "$geoip_city_name")

enum { PROPERTIES(IMPORT_SYMBOL) COUNT };
static const struct slice names[] = {PROPERTIES(IMPORT_NAME)};
static const char *const copies[] = {PROPERTIES(IMPORT_COPY)};

static bool is_device(struct slice id)
{
    return slice_starts(id, SLICE("$device:"));
}

static struct slice without_prefix(struct slice id)
{
    return is_device(id) ? slice_from(id, strlen("$device:")) : id;
}

/* After a merge, distinct_id is any of the person's IDs, even another device's. So the ID that the
 * event was sent with is preferred. Returns distinct_id if it must be joined with the user.
 * That is not so for an event that was sent as the device, which may be shared. */
static struct slice read_ids(const struct slice *p, struct import_call *call)
{
    struct slice sent = import_either(p[SENT_ID], p[DISTINCT_ID]);
    struct slice user = is_device(sent) ? p[DISTINCT_ID] : sent;
    struct slice device = is_device(sent) ? sent : p[DEVICE_ID];

    user = import_either(p[IDENTIFIED_ID], import_either(p[USER_ID], user));
    call->user = is_device(user) ? SLICE("") : user;
    call->device =
        without_prefix(import_either(p[ANON_ID], import_either(p[ANON_DISTINCT_ID], device)));
    bool as_user = slice_eq(sent, user) || !slice_eq(without_prefix(sent), call->device);
    return as_user && !slice_eq(user, p[DISTINCT_ID]) ? without_prefix(p[DISTINCT_ID]) : SLICE("");
}

/* Mixpanel's rule for duplicates. An export has seconds or milliseconds, so seconds count. */
static void put_uuid(struct import_line *out, struct slice event, const struct slice *p,
                     int64_t time_us, struct slice properties)
{
    const struct slice parts[] = {event, import_either(p[SENT_ID], p[DISTINCT_ID]), p[INSERT_ID]};

    for (size_t i = 0; i < IMPORT_COUNT(parts); i++) {
        json_unescape(import_either(parts[i], SLICE("")), &out->scratch);
        buf_put_char(&out->scratch, '\0');
    }
    buf_put_i64(&out->scratch, time_us / 1000000);
    if (p[INSERT_ID].len == 0) {
        out->lacks_id = true;
        out->counts_copies = true;
        buf_put_slice(&out->scratch, properties);
    }
    import_put_uuid(out, "mixpanel");
}

/* Turns $merge into PostHog's equivalent, and returns its `alias`. */
static struct slice read_merge(struct slice ids, struct import_call *call)
{
    struct json_iter it = json_iter_array(import_either(ids, SLICE("[]")));
    struct slice first, second;

    if (!json_next_element(&it, &first) || !json_next_element(&it, &second)) {
        return SLICE("");
    }
    call->type = SLICE("capture");
    call->event = SLICE("$merge_dangerously");
    call->user = without_prefix(import_text(first));
    return without_prefix(import_text(second));
}

/* The $event_type of posthog-js's $autocapture for the same action, or empty. */
static struct slice autocapture_type(struct slice event)
{
    if (slice_eq(event, SLICE("$mp_click"))) {
        return SLICE("click");
    }
    if (slice_eq(event, SLICE("$mp_input_change"))) {
        return SLICE("change");
    }
    return slice_eq(event, SLICE("$mp_submit")) ? SLICE("submit") : SLICE("");
}

/* Mixpanel's SDK repeats a campaign on all later visits, and the reports take a visit's campaign
 * from its first view. So a view keeps the names utm_* only for the values in its own URL. */
static void put_view_fields(struct buf *b, struct slice properties, struct slice url)
{
    struct json_iter it = json_iter_object(properties);

    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        bool stored = slice_starts(name, SLICE("utm_")) && !import_url_has_parameter(url, name);

        import_put_field(b, stored ? "stored_" : "", name, value);
    }
}

static void put_properties(struct buf *b, struct slice *p, struct slice properties, bool is_view)
{
    if (is_view || slice_eq(p[LIBRARY], SLICE("web"))) {
        p[PATH] = import_either(p[PATH], import_url_path(p[URL]));
    } else {
        p[PATH].len = 0; /* a server's path can be a secret */
    }
    import_put_copies(b, copies, p, COUNT);
    if (is_view && p[REFERRER].len == 0) {
        jw_cstr(b, "$referrer", "$direct");
    }
    import_put_device(b, SLICE(""), SLICE(""), import_either(p[DEVICE], p[SYSTEM]));
    if (is_view && p[URL].len > 0 && text_has(properties, "utm_")) {
        put_view_fields(b, properties, p[URL]);
    } else {
        import_put_fields(b, properties);
    }
}

/* Older projects export their local time as if it were a Unix time. */
static bool read_times(const struct slice *p, struct import_call *call, struct import_line *out)
{
    bool local = false;

    (void)import_time(p[PROCESSED], &out->processed_us, &local);
    if (!import_time(p[TIME], &call->time_us, &local)) {
        return false;
    }
    out->clock = local || !text_has(p[TIME], ":") ? IMPORT_CLOCK_MIXPANEL : IMPORT_CLOCK_FIXED;
    return true;
}

const char *import_mixpanel(struct slice record, struct import_line *out)
{
    const struct slice field_names[] = {SLICE("event"), SLICE("properties")};
    struct slice fields[2] = {0}, values[COUNT] = {0}, p[COUNT], alias = {0};
    struct buf *b = &out->text;

    posthog_find_members(record, field_names, 2, fields);
    struct slice event = import_text(fields[0]), properties = fields[1];
    struct import_call call = {.type = SLICE("track"), .event = event};
    if (!slice_starts(properties, SLICE("{"))) {
        return "properties must be an object";
    }
    posthog_find_members(properties, names, COUNT, values);
    for (size_t i = 0; i < COUNT; i++) {
        p[i] = import_text(values[i]);
    }
    if (slice_eq(event, SLICE("$delete")) || slice_eq(values[DELETED], SLICE("true"))) {
        out->deleted = true;
        return NULL;
    }
    if (!read_times(p, &call, out)) {
        return IMPORT_BAD_TIME;
    }
    struct slice joined = read_ids(p, &call), action = autocapture_type(event);
    bool is_view = slice_eq(event, SLICE("$mp_web_page_view"));
    if (is_view) {
        call.event = SLICE("$pageview");
    } else if (action.len > 0) {
        call.event = SLICE("$autocapture");
    } else if (slice_eq(event, SLICE("$create_alias"))) {
        call.type = SLICE("capture");
    } else if (slice_eq(event, SLICE("$merge"))) {
        alias = read_merge(values[MERGED_IDS], &call);
    }
    bool has_no_user = call.user.len + call.device.len == 0 && slice_eq(call.type, SLICE("track"));
    if (has_no_user) {
        call.user = SLICE(NO_USER);
    }
    const char *invalid = import_open_call(b, &call);
    if (invalid != NULL) {
        return invalid;
    }
    put_uuid(out, event, p, call.time_us, properties);
    import_put_text(b, "library", p[LIBRARY]);
    if (joined.len > 0 && alias.len == 0) {
        import_open_person(b, joined);
        jw_end_object(b);
    }
    jw_object(b, "properties");
    import_put_text(b, "alias", alias);
    if (p[EVENT_TYPE].len == 0) {
        import_put_text(b, "$event_type", action);
    }
    if (has_no_user) {
        jw_bool(b, "$process_person_profile", false);
    }
    put_properties(b, p, properties, is_view);
    buf_put_cstr(b, "}}");
    return NULL;
}
