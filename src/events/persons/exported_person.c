/* An event's person_id, person_properties and person have no column, so they are read from its
 * text when it is imported, and from `raw` when persons are built. */
#include "events/persons/exported_person.h"

#include "base/uuid.h"
#include "json/read.h"
#include "json/tolerant.h"

bool exported_person_may_be_in(struct slice event)
{
    const struct slice id = SLICE("\"person_id\""), ids = SLICE("\"distinct_ids\"");

    return event.len > 0 && (memmem(event.ptr, event.len, id.ptr, id.len) != NULL ||
                             memmem(event.ptr, event.len, ids.ptr, ids.len) != NULL);
}

/* PostHog writes the nil UUID for an event without a person. */
bool exported_person_read_id(struct slice value, struct slice *out)
{
    return value.len > 0 && json_string_raw(value, out) && out->len == UUID_TEXT_LEN &&
           out->ptr[8] == '-' && !slice_eq(*out, SLICE("00000000-0000-0000-0000-000000000000"));
}

bool exported_person_read_properties(struct slice value, struct buf *out)
{
    struct buf text = {0};
    struct slice inner;

    if (value.len > 0 && json_string_raw(value, &inner)) {
        json_unescape(inner, &text);
        value = buf_slice(&text);
    }
    bool absent = value.len == 0 || json_type_of(value) == JSON_NULL;
    int r = absent || json_type_of(value) != JSON_OBJECT ? ERR_INVALID_JSON
                                                         : json_mend(value, out, NULL);
    out->len = r == 0 ? out->len : 0;
    out->failed |= text.failed || r == ERR_NO_MEMORY;
    buf_free(&text);
    return absent || r == 0;
}

/* The events API gives no id of the person, but always the same first distinct id. */
static bool read_api_person(struct slice person, struct exported_person *out,
                            struct slice *properties)
{
    out->id = (struct slice){0};
    if (person.len == 0 || json_type_of(person) != JSON_OBJECT) {
        return false;
    }
    struct json_iter it = json_iter_object(person);
    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        if (slice_eq(name, SLICE("distinct_ids")) && json_type_of(value) == JSON_ARRAY) {
            out->distinct_ids = value;
        }
        out->anonymous_id = slice_eq(name, SLICE("anonymous_id")) ? value : out->anonymous_id;
        *properties = slice_eq(name, SLICE("properties")) ? value : *properties;
        out->identified |= slice_eq(name, SLICE("is_identified")) && slice_eq(value, SLICE("true"));
    }
    if (out->distinct_ids.len == 0) {
        return false;
    }
    struct slice first;
    it = json_iter_array(out->distinct_ids);
    if (json_next_element(&it, &first) && (json_type_of(first) == JSON_NUMBER ||
                                           (json_type_of(first) == JSON_STRING && first.len > 2))) {
        out->id = first; /* with its quotes, so that it cannot equal a person_id */
    }
    return out->id.len != 0;
}

static bool find_person(struct slice event, struct exported_person *out, struct slice *properties)
{
    struct slice id = {0}, person = {0}, object;

    *out = (struct exported_person){0};
    if (json_event_check(event, &object, NULL) != 0) {
        return false;
    }
    struct json_iter it = json_iter_object(object);
    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        id = slice_eq(name, SLICE("person_id")) ? value : id;
        *properties = slice_eq(name, SLICE("person_properties")) ? value : *properties;
        person = slice_eq(name, SLICE("person")) ? value : person;
    }
    return exported_person_read_id(id, &out->id) || read_api_person(person, out, properties);
}

bool exported_person_is_in(struct slice event)
{
    const struct slice start = SLICE("\"person"); /* of both names */
    struct exported_person person;
    struct slice properties = {0};

    return event.len > 0 && memmem(event.ptr, event.len, start.ptr, start.len) != NULL &&
           find_person(event, &person, &properties);
}

bool exported_person_read(struct slice event, struct exported_person *out, struct buf *memory)
{
    struct slice properties = {0};

    if (!find_person(event, out, &properties)) {
        return false;
    }
    (void)exported_person_read_properties(properties, memory);
    out->properties = buf_slice(memory);
    return !memory->failed;
}
