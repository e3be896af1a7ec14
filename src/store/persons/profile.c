/* Updates and merges are one pass over two sorted lists. */
#include "store/persons/profile.h"

#include <stdlib.h>

#include "base/arena.h"
#include "json/read.h"
#include "json/write.h"

enum action { SET_ONCE, SET, UNSET }; /* in the order in which they apply */

struct property {
    struct slice name;  /* as json_put_string escapes it; ptr is NULL after the last property */
    struct slice value; /* empty if it was removed */
    int64_t time_us;
};

struct edit {
    struct slice name, value;
    enum action action;
};

struct output {
    struct buf *text;
    size_t bytes, removed_bytes;
};

static int compare_names(struct slice a, struct slice b)
{
    if (a.ptr == NULL || b.ptr == NULL) {
        return (a.ptr == NULL) - (b.ptr == NULL);
    }
    int order = memcmp(a.ptr, b.ptr, a.len < b.len ? a.len : b.len);
    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

static struct property next_property(struct json_iter *it)
{
    struct slice name, pair, time, value;
    uint64_t time_us;

    if (!json_next_member(it, &name, &pair)) {
        return (struct property){0};
    }
    struct json_iter parts = json_iter_array(pair);
    bool timed =
        json_next_element(&parts, &time) && json_u64(time, &time_us) && time_us < INT64_MAX;
    return (struct property){.name = name,
                             .value = json_next_element(&parts, &value) ? value : SLICE(""),
                             .time_us = timed ? (int64_t)time_us : 0};
}

static void put_name(struct buf *out, struct slice name)
{
    buf_put_cstr(out, out->failed || out->ptr[out->len - 1] == '{' ? "\"" : ",\"");
    buf_put_slice(out, name);
    buf_put_cstr(out, "\":");
}

/* Removals beyond their own size limit are forgotten, so that they cannot fill a profile. */
static void put_property(struct output *out, const struct property *p)
{
    bool removed = p->value.len == 0;

    *(removed ? &out->removed_bytes : &out->bytes) += p->name.len + p->value.len + strlen("\"\":,");
    if (removed && out->removed_bytes > PROFILE_BYTES_MAX) {
        return;
    }
    put_name(out->text, p->name);
    buf_put_char(out->text, '[');
    buf_put_i64(out->text, p->time_us);
    buf_put_cstr(out->text, removed ? "" : ",");
    buf_put_slice(out->text, p->value);
    buf_put_char(out->text, ']');
}

void profile_put_properties(struct buf *out, struct slice profile)
{
    struct json_iter it = json_iter_object(profile);

    buf_put_char(out, '{');
    for (struct property p = next_property(&it); p.name.ptr != NULL; p = next_property(&it)) {
        if (p.value.len != 0) {
            put_name(out, p.name);
            buf_put_slice(out, p.value);
        }
    }
    buf_put_char(out, '}');
}

/* ---- updates ---- */

static struct json_iter iterate_edits(const struct profile_change *change, enum action action)
{
    const struct slice lists[] = {change->set_once, change->set, change->unset};
    struct slice json = lists[action].len != 0 ? lists[action] : SLICE("{}");

    return action == UNSET && json_type_of(json) == JSON_ARRAY ? json_iter_array(json)
                                                               : json_iter_object(json);
}

static bool next_edit(struct json_iter *it, struct edit *edit)
{
    if (it->object) {
        return json_next_member(it, &edit->name, &edit->value);
    }
    while (json_next_element(it, &edit->value)) {
        if (json_string_raw(edit->value, &edit->name)) {
            return true;
        }
    }
    return false;
}

bool profile_change_is_empty(const struct profile_change *change)
{
    for (struct edit edit = {0}; edit.action <= UNSET; edit.action++) {
        struct json_iter it = iterate_edits(change, edit.action);

        if (next_edit(&it, &edit)) {
            return false;
        }
    }
    return true;
}

/* SDKs escape the same name differently. Returns false when out of memory. */
static bool normalize_name(struct slice *name, struct arena *arena)
{
    struct buf plain = {0}, quoted = {0};

    if (memchr(name->ptr, '\\', name->len) == NULL) {
        return true;
    }
    json_unescape(*name, &plain);
    json_put_string(&quoted, buf_slice(&plain));
    const char *copy = plain.failed || quoted.failed ? NULL : arena_copy(arena, buf_slice(&quoted));
    if (copy != NULL) {
        *name = slice_of(copy + 1, quoted.len - 2);
    }
    buf_free(&plain);
    buf_free(&quoted);
    return copy != NULL;
}

static int compare_edits(const void *left, const void *right)
{
    const struct edit *a = left, *b = right;
    int order = compare_names(a->name, b->name);

    return order != 0 ? order : (int)a->action - (int)b->action;
}

/* Returns the sorted edits, which end with one without a name, or NULL when out of memory. */
static const struct edit *sort_edits(const struct profile_change *change, struct buf *list,
                                     struct arena *arena)
{
    const struct edit end = {0};

    for (struct edit edit = {0}; edit.action <= UNSET; edit.action++) {
        for (struct json_iter it = iterate_edits(change, edit.action); next_edit(&it, &edit);) {
            list->failed |= !normalize_name(&edit.name, arena);
            buf_put(list, &edit, sizeof edit);
        }
    }
    buf_put(list, &end, sizeof end);
    if (list->failed) {
        return NULL;
    }
    qsort(list->ptr, list->len / sizeof end, sizeof end, compare_edits);
    return (const void *)list->ptr;
}

static void apply_edit(struct property *p, const struct edit *edit,
                       const struct profile_change *change)
{
    bool outdated = change->time_us < p->time_us;
    bool present = p->value.len != 0 && !slice_eq(p->value, SLICE("null"));

    if ((change->historical && outdated) || (edit->action == SET_ONCE && present)) {
        return;
    }
    p->value = edit->action == UNSET ? SLICE("") : edit->value;
    p->time_us = outdated ? p->time_us : change->time_us;
}

bool profile_update(struct slice profile, const struct profile_change *change, struct buf *out)
{
    struct output output = {.text = out};
    struct arena arena = {0};
    struct buf list = {0};
    struct json_iter it = json_iter_object(profile);
    struct property stored = next_property(&it);
    const struct edit *edit = sort_edits(change, &list, &arena);

    out->failed |= edit == NULL;
    buf_put_char(out, '{');
    while (edit != NULL && (stored.name.ptr != NULL || edit->name.ptr != NULL)) {
        struct property p = {.name = edit->name};

        if (compare_names(stored.name, edit->name) <= 0) {
            p = stored;
            stored = next_property(&it);
        }
        for (; compare_names(p.name, edit->name) == 0; edit++) {
            apply_edit(&p, edit, change);
        }
        put_property(&output, &p);
    }
    buf_put_char(out, '}');
    buf_free(&list);
    arena_free(&arena);
    return output.bytes < PROFILE_BYTES_MAX;
}

/* ---- merges ---- */

static struct property choose(struct property into, struct property from,
                              const struct profile_change *change)
{
    struct property newer = from.time_us > into.time_us ? from : into;
    struct property winner = into.value.len != 0 ? into : from;

    if (change->historical && newer.time_us > change->time_us) {
        return newer;
    }
    /* Replaying the event that set the losing value must not bring it back. */
    winner.time_us = newer.time_us + (newer.time_us < change->time_us);
    if (slice_eq(winner.value, SLICE("null")) && winner.time_us < change->time_us) {
        winner.time_us = change->time_us; /* nor may a $set_once that had no effect */
    }
    return winner;
}

bool profile_merge(struct slice into, struct slice from, const struct profile_change *change,
                   struct buf *out)
{
    struct output output = {.text = out};
    struct json_iter into_it = json_iter_object(into), from_it = json_iter_object(from);
    struct property a = next_property(&into_it), b = next_property(&from_it);

    buf_put_char(out, '{');
    while (a.name.ptr != NULL || b.name.ptr != NULL) {
        int order = compare_names(a.name, b.name);
        struct property p = order < 0 ? a : order > 0 ? b : choose(a, b, change);

        put_property(&output, &p);
        a = order <= 0 ? next_property(&into_it) : a;
        b = order >= 0 ? next_property(&from_it) : b;
    }
    buf_put_char(out, '}');
    return output.bytes < PROFILE_BYTES_MAX;
}
