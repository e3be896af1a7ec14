/* The lines of an import that describe persons: rows of PostHog's persons model, which has one for
 * each distinct id, and results of its persons API. They change persons in the request's job and
 * are not stored as events. A line that changes nothing counts as a duplicate, or as erased. */
#include "events/ingest/posthog_fields.h"
#include "events/persons/person_rules.h"
#include "json/read.h"

#define PERSON_MEMBERS(X)             \
    X(PERSON_ID, "person_id")         \
    X(UUID, "uuid")                   \
    X(ID, "id")                       \
    X(DISTINCT_ID, "distinct_id")     \
    X(DISTINCT_IDS, "distinct_ids")   \
    X(PROPERTIES, "properties")       \
    X(VERSION, "person_version")      \
    X(CREATED_AT, "created_at")       \
    X(INSERTED_AT, "_inserted_at")    \
    X(LAST_SEEN_AT, "last_seen_at")   \
    X(IS_IDENTIFIED, "is_identified") \
    X(IS_DELETED, "is_deleted")

#define X(sym, name) FIELD_##sym,
enum { PERSON_MEMBERS(X) FIELD_COUNT };
#undef X
#define X(sym, name) {name, sizeof(name) - 1},
static const struct slice names[FIELD_COUNT] = {PERSON_MEMBERS(X)};
#undef X

#define VERSION_MAX 999999 /* so that it adds less than a second */

struct import_person {
    struct import_person *next;
    struct exported_person person;
    int64_t created_us;
    bool erased;
    size_t id_count;
    struct slice id[];
};

/* ---- parsing; functions that return text return NULL, or why the line is invalid ---- */

/* Exports from databases write a boolean as a number or as text. */
static bool is_true(struct slice value)
{
    return slice_eq(value, SLICE("true")) || slice_eq(value, SLICE("1")) ||
           slice_eq_fold(value, SLICE("\"true\"")) || slice_eq(value, SLICE("\"1\""));
}

/* The values date from the row's last change. The version orders rows that have the same time. */
static const char *read_times(const struct slice *m, struct import_person *p)
{
    int64_t changed_us = 0;
    uint64_t version = 0;
    bool changed = posthog_time(m[FIELD_INSERTED_AT], &changed_us) ||
                   posthog_time(m[FIELD_LAST_SEEN_AT], &changed_us);

    if (!posthog_time(m[FIELD_CREATED_AT], &p->created_us)) {
        if (!changed) {
            return "created_at is missing or unreadable";
        }
        p->created_us = changed_us;
    }
    if (m[FIELD_VERSION].len == 0 || !json_u64(m[FIELD_VERSION], &version)) {
        version = 0;
    }
    p->person.time_us = (changed_us > p->created_us ? changed_us : p->created_us) +
                        (int64_t)(version < VERSION_MAX ? version : VERSION_MAX);
    return NULL;
}

static const char *add_id(struct capture_batch *b, struct import_person *p, struct slice value,
                          bool *memory)
{
    struct slice *id = &p->id[p->id_count++];

    *memory &= capture_text(b, value, POSTHOG_ID_CHARS_MAX, id);
    return *memory && capture_trim(*id).len == 0 ? "distinct_id is missing or empty" : NULL;
}

static const char *read_properties(struct capture_batch *b, struct slice value,
                                   struct exported_person *person, bool *memory)
{
    struct buf text = {0};
    const char *invalid = NULL;

    if (!exported_person_read_properties(value, &text)) {
        invalid = "properties must be an object, or the JSON text of one";
    } else if (text.len > PROFILE_BYTES_MAX) {
        invalid = "a person's properties must fit in 64 KiB";
    } else if (text.len > 0) {
        b->arena.limit_bytes += text.len;
        person->properties = slice_of(arena_copy(&b->arena, buf_slice(&text)), text.len);
        *memory &= person->properties.ptr != NULL;
    }
    *memory &= !text.failed;
    buf_free(&text);
    return invalid;
}

const char *import_read_person(struct capture_batch *b, struct slice object, bool *memory)
{
    struct slice m[FIELD_COUNT] = {0}, value;
    size_t count = 0;

    posthog_find_members(object, names, FIELD_COUNT, m);
    struct slice list = m[FIELD_DISTINCT_IDS].len > 0 ? m[FIELD_DISTINCT_IDS] : SLICE("[]");
    for (struct json_iter it = json_iter_array(list); json_next_element(&it, &value);) {
        count++;
    }
    if (count > PERSON_IDS_MAX) {
        return "a person can have 10000 distinct ids";
    }
    size_t size = sizeof(struct import_person) + (count + 1) * sizeof(struct slice);
    b->arena.limit_bytes += 4 * size;
    struct import_person *p = arena_alloc(&b->arena, size);
    if (p == NULL) {
        *memory = false;
        return NULL;
    }
    *p = (struct import_person){.next = b->persons.list,
                                .created_us = b->received_ms * 1000,
                                .person = {.identified = is_true(m[FIELD_IS_IDENTIFIED]),
                                           .deleted = is_true(m[FIELD_IS_DELETED])}};
    if (!exported_person_read_id(m[FIELD_PERSON_ID], &p->person.id) &&
        !exported_person_read_id(m[FIELD_UUID], &p->person.id) &&
        !exported_person_read_id(m[FIELD_ID], &p->person.id)) {
        return "person_id is missing or not a UUID";
    }
    if (p->person.deleted && !b->may_delete) {
        return "is_deleted deletes a person, which needs a key that also has the scope events:edit";
    }
    const char *invalid = count == 0 ? add_id(b, p, m[FIELD_DISTINCT_ID], memory) : NULL;
    for (struct json_iter it = json_iter_array(list);
         invalid == NULL && json_next_element(&it, &value);) {
        invalid = add_id(b, p, value, memory);
    }
    if (invalid == NULL && !p->person.deleted) {
        invalid = read_times(m, p);
        invalid =
            invalid != NULL ? invalid : read_properties(b, m[FIELD_PROPERTIES], &p->person, memory);
    }
    if (invalid == NULL) {
        b->persons.list = p;
        b->persons.count++;
        b->persons.ids += p->id_count;
    }
    return invalid;
}

/* ---- the job ---- */

/* The time of creation counts, because a later export still holds the values from before. */
int import_screen_person_ids(struct capture_batch *b, struct import_screen *screen, struct err *e)
{
    int r = 0;

    for (struct import_person *p = b->persons.list; r == 0 && p != NULL; p = p->next) {
        for (size_t i = 0; r == 0 && !p->person.deleted && i < p->id_count; i++) {
            r = import_screen_id(screen, p->id[i], p->person.id, p->created_us, &p->erased, e);
        }
    }
    return r;
}

int import_mark_erased_persons(struct capture_batch *b, struct import_screen *screen, struct err *e)
{
    int r = 0;

    b->persons.erased = 0;
    for (struct import_person *p = b->persons.list; r == 0 && p != NULL; p = p->next) {
        if (!p->person.deleted) {
            r = import_screen_person(screen, p->person.id, p->created_us, &p->erased, e);
        }
        b->persons.erased += p->erased;
    }
    return r;
}

static int apply_line(struct capture_batch *b, struct store *s, const struct import_person *p,
                      struct person_cache *budget, struct err *e)
{
    struct queue_event ev = {
        .project = b->project->id, .received_ms = b->received_ms, .timestamp_us = p->created_us};
    const struct person_event event = {.project = b->project->name, .ev = &ev, .historical = true};
    struct person_cache cache = {0};
    bool changed = false;
    int r = 0;

    for (size_t i = 0; r == 0 && !p->erased && i < p->id_count; i++) {
        ev.distinct_id = p->id[i];
        r = person_rules_import(s, &cache, &event, &p->person, &changed, e);
    }
    b->persons.changed += changed;
    budget->work += cache.work;
    return person_cache_finish(&cache, s, r, e);
}

int import_apply_persons(struct capture_batch *b, struct store *s, struct err *e)
{
    struct person_cache budget = {0};
    int r = 0;

    b->persons.changed = 0;
    for (const struct import_person *p = b->persons.list; r == 0 && p != NULL; p = p->next) {
        /* These lines are not stored, so they cannot wait in the person backlog. */
        r = person_cache_is_spent(&budget)
                ? err_set(e, ERR_BODY_TOO_LARGE,
                          "the request changes too many stored persons; send fewer lines")
                : apply_line(b, s, p, &budget, e);
    }
    return r;
}
