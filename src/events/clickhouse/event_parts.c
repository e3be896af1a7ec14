/* `properties` is the event's properties (for identify and group: its traits) plus the members in
 * the table `additions`. `context` is the event's context merged over its batch's.
 *
 * Invariant: no value of an accepted event is lost. If the text had to be repaired (json_mend), or
 * a member has no column, an unexpected type or a conflicting name, `raw` holds the whole event.
 * An import's may have {} for the properties, if their column is an exact copy.
 * Top-level members that are null, {} or [] have no value. */
#include "events/clickhouse/event_parts.h"

#include "events/clickhouse/event_columns.h"
#include "json/read.h"
#include "json/tolerant.h"

#define MEMBERS(X)               \
    X(PROPERTIES, "properties")  \
    X(TRAITS, "traits")          \
    X(CONTEXT, "context")        \
    X(SET, "$set")               \
    X(SET_ONCE, "$set_once")     \
    X(UNSET, "$unset")           \
    X(WINDOW_ID, "window_id")    \
    X(GROUP_ID, "groupId")       \
    X(PREVIOUS_ID, "previousId") \
    X(CATEGORY, "category")      \
    X(OPTIONS, "options")

/* Properties that PostHog's v1 SDKs move into `options`. */
#define OPTIONS(X)                              \
    X(PERSON_PROFILE, "process_person_profile") \
    X(PRODUCT_TOUR, "product_tour_id")          \
    X(COOKIELESS, "cookieless_mode")            \
    X(IGNORE_SENT_AT, "disable_skew_correction")

#define X(sym, name) MEMBER_##sym,
enum member { MEMBERS(X) OPTIONS(X) MEMBER_COUNT };
#undef X
#define FIRST_OPTION (MEMBER_OPTIONS + 1)

#define X(sym, name) {name, sizeof(name) - 1},
static const struct slice member_names[MEMBER_COUNT] = {MEMBERS(X) OPTIONS(X)};
#undef X

/* What happens when the properties already have a different value under the same name. */
enum conflict { PROPERTY_WINS, MEMBER_WINS, MERGE };

static const struct addition {
    const char *type, *property;
    enum member member;
    enum conflict conflict;
} additions[] = {
    {"capture", "$set", MEMBER_SET, MERGE},
    {"capture", "$set_once", MEMBER_SET_ONCE, MERGE},
    {"capture", "$unset", MEMBER_UNSET, MERGE},
    {"capture", "$window_id", MEMBER_WINDOW_ID, PROPERTY_WINS},
    {"capture", "$process_person_profile", MEMBER_PERSON_PROFILE, PROPERTY_WINS},
    {"capture", "$product_tour_id", MEMBER_PRODUCT_TOUR, PROPERTY_WINS},
    {"capture", "$cookieless_mode", MEMBER_COOKIELESS, PROPERTY_WINS},
    {"capture", "$ignore_sent_at", MEMBER_IGNORE_SENT_AT, PROPERTY_WINS},
    {"group", "groupId", MEMBER_GROUP_ID, MEMBER_WINS},
    {"alias", "previousId", MEMBER_PREVIOUS_ID, MEMBER_WINS},
    {"page", "category", MEMBER_CATEGORY, PROPERTY_WINS},
    {"screen", "category", MEMBER_CATEGORY, PROPERTY_WINS},
};

/* A layout is stored in the queue (docs/reference/queue-schema.md). Above its flags are the ranges
 * of `properties` and `context`, each an offset and a length. An empty range stands for {}. */
enum {
    LAYOUT_SOUND = 1,  /* the text needs no repair */
    LAYOUT_RANGES = 2, /* the columns are pieces of the text */
    LAYOUT_RAW = 4,    /* with ranges: `raw` is the text */
    NUMBER_BITS = 15,
    NUMBER_MAX = (1 << NUMBER_BITS) - 1,
    PROPERTIES_SHIFT = 3,
    CONTEXT_SHIFT = PROPERTIES_SHIFT + 2 * NUMBER_BITS
};

/* The sign bit. With LAYOUT_RAW: `raw` has {} in the range of `properties`. */
static constexpr int64_t LAYOUT_SHORT_RAW = INT64_MIN;

struct reading {
    struct event_parts *parts;
    const struct queue_event *ev;
    struct slice event;
    struct slice unused[MEMBER_COUNT]; /* members that are not in a column yet */
    bool needs_raw;
    bool property_replaced;
};

/* ---- JSON values; an empty slice is an absent value ---- */

static bool is_type(struct slice value, enum json_type type)
{
    return value.len != 0 && json_type_of(value) == type;
}

static bool is_container(struct slice value)
{
    return is_type(value, JSON_OBJECT) || is_type(value, JSON_ARRAY);
}

static struct slice between_brackets(struct slice container)
{
    return slice_of(container.ptr + 1, container.len - 2);
}

static bool has_value(struct slice value)
{
    if (is_container(value)) {
        return json_type_of(between_brackets(value)) != JSON_BAD;
    }
    return value.len != 0 && !is_type(value, JSON_NULL);
}

static bool has_members(struct slice value)
{
    return is_type(value, JSON_OBJECT) && has_value(value);
}

static struct slice member_of(struct slice object, struct slice name)
{
    struct slice value;
    return object.len != 0 && json_member(object, name, &value) ? value : (struct slice){0};
}

/* Replaces out with the repaired text. Of repeated names, the last stays. */
static struct slice mend_into(struct buf *out, struct slice text)
{
    buf_clear(out);
    if (json_mend(text, out, NULL) != 0) {
        out->failed = true;
        return SLICE("{}");
    }
    return buf_slice(out);
}

/* Replaces out with the concatenation of two objects or two arrays. */
static struct slice join_into(struct buf *out, struct slice first, struct slice second)
{
    buf_clear(out);
    buf_put(out, first.ptr, first.len - 1);
    buf_put_cstr(out, has_value(first) && has_value(second) ? "," : "");
    buf_put_slice(out, slice_from(second, 1));
    return out->failed ? (struct slice){0} : buf_slice(out);
}

/* The repaired value, or an empty slice if the text is not JSON. */
static struct slice read_json(struct buf *out, struct slice text, bool *changed)
{
    struct slice value;
    buf_clear(out);
    *changed = text.len != 0;
    int r = text.len == 0 ? ERR_INVALID_JSON : json_mend(text, out, NULL);
    if (r != 0) {
        out->failed = r == ERR_NO_MEMORY;
        return (struct slice){0};
    }
    /* White space around the value is not a change. */
    *changed = !slice_eq(text, buf_slice(out)) &&
               (json_event_check(text, &value, NULL) != 0 || !slice_eq(value, buf_slice(out)));
    return buf_slice(out);
}

/* ---- members ---- */

/* Looks for the names from `first` up to `end`. Any other member must be in a scalar column. */
static void find_members(struct reading *g, struct slice object, size_t first, size_t end)
{
    struct json_iter it = json_iter_object(object);
    struct slice name;
    struct slice value;
    while (json_next_member(&it, &name, &value)) {
        bool escaped = memchr(name.ptr, '\\', name.len) != NULL;
        size_t i = first;
        while (i < end && !(escaped ? json_string_is(name, member_names[i])
                                    : slice_eq(name, member_names[i]))) {
            i++;
        }
        if (i < end) {
            g->unused[i] = value;
        } else if (!g->needs_raw && has_value(value)) {
            g->needs_raw = first == FIRST_OPTION || !event_columns_hold(g->ev, name, value);
        }
    }
}

/* Marks the member as stored if it is an object. Returns {} otherwise. */
static struct slice use_object(struct reading *g, enum member member)
{
    struct slice value = g->unused[member];
    if (!is_type(value, JSON_OBJECT)) {
        return SLICE("{}");
    }
    g->unused[member] = (struct slice){0};
    return value;
}

/* ---- context ---- */

/* Limit on the product of two contexts' sizes for comparing their names pair by pair. */
#define PAIRS_MAX (UINT64_C(1) << 24)

static struct slice merge_context(struct event_parts *p, struct slice of_batch, struct slice own)
{
    struct buf *out = &p->memory.context;
    struct buf *temporary = &p->memory.temporary;
    struct slice name;
    struct slice value;
    if (!has_members(of_batch)) {
        return own;
    }
    if ((uint64_t)of_batch.len * own.len > PAIRS_MAX) {
        return mend_into(out, join_into(temporary, of_batch, own));
    }
    bool first = !has_value(own);
    struct json_iter it = json_iter_object(of_batch);
    buf_clear(out);
    buf_put(out, own.ptr, own.len - 1);
    while (json_next_member(&it, &name, &value)) {
        buf_clear(temporary);
        json_unescape(name, temporary);
        out->failed |= temporary->failed;
        if (member_of(own, buf_slice(temporary)).len == 0) {
            buf_put_cstr(out, first ? "\"" : ",\"");
            buf_put_slice(out, name);
            buf_put_cstr(out, "\":");
            buf_put_slice(out, value);
            first = false;
        }
    }
    buf_put_char(out, '}');
    return buf_slice(out);
}

/* ---- properties ---- */

static struct slice base_properties(struct reading *g)
{
    bool identify = slice_eq(g->ev->type, SLICE("identify"));
    if ((identify || slice_eq(g->ev->type, SLICE("group"))) &&
        has_members(g->unused[MEMBER_TRAITS])) {
        return use_object(g, MEMBER_TRAITS);
    }
    if (identify && !has_members(g->unused[MEMBER_PROPERTIES])) {
        /* RudderStack's browser SDK sends the traits only here. */
        struct slice traits = member_of(g->parts->context, SLICE("traits"));
        if (has_members(traits)) {
            return traits;
        }
    }
    return use_object(g, MEMBER_PROPERTIES);
}

/* An alias for a visitor who was never identified has only an anonymous id. */
static void default_previous_id(struct reading *g)
{
    struct slice *id = &g->unused[MEMBER_PREVIOUS_ID];
    if (!has_value(*id) || is_type(*id, JSON_FALSE) || slice_eq(*id, SLICE("\"\""))) {
        g->needs_raw |= has_value(*id);
        *id = member_of(g->event, SLICE("anonymousId"));
    }
}

/* Returns the value to store, or an empty slice if the property stays. */
static struct slice resolve_conflict(struct reading *g, enum conflict rule, struct slice property,
                                     struct slice member)
{
    struct event_parts *p = g->parts;
    if (slice_eq(property, member)) {
        return (struct slice){0};
    }
    if (rule == MERGE && is_container(member) && json_type_of(member) == json_type_of(property)) {
        struct slice joined = join_into(&p->memory.temporary, property, member);
        struct slice merged = mend_into(&p->memory.merged, joined);
        p->memory.properties.failed |= p->memory.merged.failed;
        g->needs_raw |= merged.len != joined.len; /* a name was in both */
        return merged;
    }
    g->needs_raw = true;
    bool member_wins =
        rule == MEMBER_WINS || (rule == MERGE && is_container(member) && has_value(member));
    return member_wins ? member : (struct slice){0};
}

static void add_property(struct reading *g, struct slice base, const struct addition *addition)
{
    struct buf *out = &g->parts->memory.properties;
    struct slice value = g->unused[addition->member];
    struct slice existing = member_of(base, slice_cstr(addition->property));
    g->unused[addition->member] = (struct slice){0};
    if (existing.len != 0) {
        value = resolve_conflict(g, addition->conflict, existing, value);
        if (value.len == 0) {
            return;
        }
        g->property_replaced = true;
    }
    bool first = out->len == 0 && !has_value(base);
    if (out->len == 0) {
        buf_put(out, base.ptr, base.len - 1);
    }
    buf_put_cstr(out, first ? "\"" : ",\"");
    buf_put_cstr(out, addition->property);
    buf_put_cstr(out, "\":");
    buf_put_slice(out, value);
}

static struct slice build_properties(struct reading *g)
{
    struct buf *out = &g->parts->memory.properties;
    struct slice base = base_properties(g);
    buf_clear(out);
    if (slice_eq(g->ev->type, SLICE("alias"))) {
        default_previous_id(g);
    }
    for (size_t i = 0; i < sizeof additions / sizeof *additions; i++) {
        struct slice value = g->unused[additions[i].member];
        if (value.len != 0 && !is_type(value, JSON_NULL) &&
            slice_eq(g->ev->type, slice_cstr(additions[i].type))) {
            add_property(g, base, &additions[i]);
        }
    }
    if (out->len == 0) {
        return base;
    }
    buf_put_char(out, '}');
    return g->property_replaced ? mend_into(&g->parts->memory.merged, buf_slice(out))
                                : buf_slice(out);
}

/* ---- raw ---- */

/* The event with a first member "$batch", for what its batch says about it. */
static struct slice raw_with_batch(struct buf *out, const struct queue_event *ev)
{
    buf_clear(out);
    buf_put_cstr(out, "{\"$batch\":");
    buf_put_slice(out, ev->envelope);
    buf_put_char(out, ',');
    buf_put_slice(out, slice_from(ev->text, 1));
    return buf_slice(out);
}

/* ---- the whole event ---- */

static int parse(struct event_parts *parts, const struct queue_event *ev, struct err *e)
{
    struct reading g = {.parts = parts, .ev = ev};
    bool batch_needs_raw;
    struct slice envelope = read_json(&parts->memory.envelope, ev->envelope, &batch_needs_raw);
    struct slice batch_context = member_of(envelope, SLICE("context"));
    bool sound = (ev->layout & LAYOUT_SOUND) != 0;
    g.event = sound ? ev->text : read_json(&parts->memory.text, ev->text, &g.needs_raw);
    parts->damaged = g.event.len == 0 && ev->text.len != 0;
    if (g.event.len != 0) {
        find_members(&g, g.event, 0, FIRST_OPTION);
        find_members(&g, use_object(&g, MEMBER_OPTIONS), FIRST_OPTION, MEMBER_COUNT);
    }
    parts->context = merge_context(parts, batch_context, use_object(&g, MEMBER_CONTEXT));
    parts->properties = build_properties(&g);
    for (size_t i = 0; i < MEMBER_COUNT; i++) {
        g.needs_raw |= has_value(g.unused[i]);
    }
    batch_needs_raw |= has_value(member_of(envelope, SLICE("integrations")));
    if (batch_needs_raw && has_members(g.event)) {
        parts->raw = raw_with_batch(&parts->memory.raw, ev);
    } else {
        parts->raw = g.needs_raw ? ev->text : SLICE("");
    }
    if (parts->memory.text.failed || parts->memory.envelope.failed ||
        parts->memory.properties.failed || parts->memory.context.failed ||
        parts->memory.raw.failed || parts->memory.merged.failed) {
        event_parts_free(parts);
        return err_set(e, ERR_NO_MEMORY, "not enough memory to encode an event");
    }
    return 0;
}

/* False if the range is outside the text. */
static bool read_range(const struct queue_event *ev, int shift, struct slice *out)
{
    size_t offset = (size_t)ev->layout >> shift & NUMBER_MAX;
    size_t len = (size_t)ev->layout >> (shift + NUMBER_BITS) & NUMBER_MAX;
    if (offset + len > ev->text.len) {
        return false;
    }
    *out = len == 0 ? SLICE("{}") : slice_of(ev->text.ptr + offset, len);
    return true;
}

/* False if the part is not a piece of the text, or if a number would not fit. */
static bool add_range(int64_t *layout, int shift, struct slice text, struct slice part)
{
    uintptr_t offset = (uintptr_t)part.ptr - (uintptr_t)text.ptr;
    if (offset >= text.len || offset > NUMBER_MAX || part.len > NUMBER_MAX) {
        return slice_eq(part, SLICE("{}"));
    }
    *layout |= (int64_t)(offset | part.len << NUMBER_BITS) << shift;
    return true;
}

/* parts->properties is a piece of the text. */
static int shorten_raw(struct event_parts *parts, struct slice text, struct err *e)
{
    struct buf *out = &parts->memory.raw;
    size_t start = (size_t)(parts->properties.ptr - text.ptr);
    buf_clear(out);
    buf_put(out, text.ptr, start);
    buf_put_cstr(out, "{}");
    buf_put_slice(out, slice_from(text, start + parts->properties.len));
    if (out->failed) {
        event_parts_free(parts);
        return err_set(e, ERR_NO_MEMORY, "not enough memory to encode an event");
    }
    parts->raw = buf_slice(out);
    return 0;
}

int event_parts_read(struct event_parts *parts, const struct queue_event *ev, struct err *e)
{
    if ((ev->layout & LAYOUT_RANGES) == 0 ||
        !read_range(ev, PROPERTIES_SHIFT, &parts->properties) ||
        !read_range(ev, CONTEXT_SHIFT, &parts->context)) {
        return parse(parts, ev, e);
    }
    parts->raw = (ev->layout & LAYOUT_RAW) != 0 ? ev->text : SLICE("");
    parts->damaged = false;
    bool is_short = (ev->layout & LAYOUT_SHORT_RAW) != 0 && parts->raw.len != 0 &&
                    parts->properties.len > strlen("{}");
    return is_short ? shorten_raw(parts, ev->text, e) : 0;
}

void event_parts_shorten_raw(struct queue_event *ev)
{
    ev->layout |= (ev->layout & LAYOUT_RAW) != 0 ? LAYOUT_SHORT_RAW : 0;
}

int event_parts_locate(struct event_parts *parts, struct queue_event *ev, bool sound, struct err *e)
{
    struct slice value = ev->text;
    sound = sound || (json_event_inspect(ev->text, &value, &sound, nullptr) == 0 && sound &&
                      value.len == ev->text.len);
    ev->layout = sound ? LAYOUT_SOUND : 0;
    int r = parse(parts, ev, e);
    int64_t layout = LAYOUT_SOUND | LAYOUT_RANGES | (parts->raw.len != 0 ? LAYOUT_RAW : 0);
    if (r == 0 && sound && (parts->raw.len == 0 || parts->raw.ptr == ev->text.ptr) &&
        add_range(&layout, PROPERTIES_SHIFT, ev->text, parts->properties) &&
        add_range(&layout, CONTEXT_SHIFT, ev->text, parts->context)) {
        ev->layout = layout;
    }
    return r;
}

void event_parts_free(struct event_parts *parts)
{
    buf_free(&parts->memory.text);
    buf_free(&parts->memory.envelope);
    buf_free(&parts->memory.properties);
    buf_free(&parts->memory.context);
    buf_free(&parts->memory.raw);
    buf_free(&parts->memory.merged);
    buf_free(&parts->memory.temporary);
    *parts = (struct event_parts){0};
}
