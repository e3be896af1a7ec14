/* An update or a merge first drafts the entries that it would change, and applies them only if the
 * result fits. */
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

/* A property as offsets into profile.text. */
struct entry {
    uint32_t name, name_len, value, value_len;
    int64_t time_us;
};

struct drafted {
    struct entry entry;
    size_t position; /* of the entry that it replaces, or that it goes before */
    bool added;
};

struct draft {
    struct profile *profile;
    struct buf list; /* of struct drafted, by name */
    size_t next;     /* names come in order, so a search starts here */
    size_t text_len, added, bytes, removed_bytes;
    bool changed;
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

/* ---- entries ---- */

static int no_memory(struct err *e)
{
    return err_set(e, ERR_NO_MEMORY, "out of memory for a person");
}

static size_t entry_count(const struct profile *p)
{
    return p->entries.len / sizeof(struct entry);
}

static struct entry *entries_of(const struct profile *p)
{
    return (void *)p->entries.ptr;
}

static struct property property_at(const struct profile *p, size_t i)
{
    const struct entry *entry = &entries_of(p)[i];

    return (struct property){.name = slice_of(p->text.ptr + entry->name, entry->name_len),
                             .value = slice_of(p->text.ptr + entry->value, entry->value_len),
                             .time_us = entry->time_us};
}

static size_t entry_bytes(const struct entry *entry)
{
    return (size_t)entry->name_len + entry->value_len + strlen("\"\":,");
}

int profile_load(struct profile *p, struct slice stored, struct err *e)
{
    struct json_iter it = json_iter_object(stored);

    *p = (struct profile){.text.limit = UINT32_MAX};
    buf_put_slice(&p->text, stored);
    for (struct property q = next_property(&it); q.name.ptr != NULL; q = next_property(&it)) {
        struct entry entry = {.name = (uint32_t)(q.name.ptr - stored.ptr),
                              .name_len = (uint32_t)q.name.len,
                              .value = q.value.len == 0 ? 0 : (uint32_t)(q.value.ptr - stored.ptr),
                              .value_len = (uint32_t)q.value.len,
                              .time_us = q.time_us};

        *(q.value.len == 0 ? &p->removed_bytes : &p->bytes) += entry_bytes(&entry);
        buf_put(&p->entries, &entry, sizeof entry);
    }
    if (p->text.failed || p->entries.failed) {
        profile_free(p);
        return no_memory(e);
    }
    return 0;
}

/* Removals beyond their own size limit are forgotten, so that they cannot fill a profile. */
static void forget_removals(struct profile *p)
{
    struct entry *entry = entries_of(p);
    size_t kept = 0, seen_bytes = 0;

    for (size_t i = 0; i < entry_count(p); i++) {
        seen_bytes += entry[i].value_len == 0 ? entry_bytes(&entry[i]) : 0;
        if (entry[i].value_len == 0 && seen_bytes > PROFILE_BYTES_MAX) {
            p->removed_bytes -= entry_bytes(&entry[i]);
        } else {
            entry[kept++] = entry[i];
        }
    }
    p->entries.len = kept * sizeof *entry;
}

void profile_write(struct profile *p, struct buf *out)
{
    forget_removals(p);
    buf_put_char(out, '{');
    for (size_t i = 0; i < entry_count(p); i++) {
        struct property q = property_at(p, i);

        put_name(out, q.name);
        buf_put_char(out, '[');
        buf_put_i64(out, q.time_us);
        buf_put_cstr(out, q.value.len == 0 ? "" : ",");
        buf_put_slice(out, q.value);
        buf_put_char(out, ']');
    }
    buf_put_char(out, '}');
}

void profile_free(struct profile *p)
{
    buf_free(&p->text);
    buf_free(&p->entries);
    *p = (struct profile){0};
}

/* ---- drafts ---- */

static struct draft draft_start(struct profile *p)
{
    p->text.limit = UINT32_MAX;
    return (struct draft){.profile = p,
                          .text_len = p->text.len,
                          .bytes = p->bytes,
                          .removed_bytes = p->removed_bytes};
}

/* Returns false if the profile has no entry with this name. *out is valid until draft_set. */
static bool draft_find(struct draft *d, struct slice name, struct property *out)
{
    for (size_t end = entry_count(d->profile); d->next < end;) {
        size_t middle = d->next + (end - d->next) / 2;
        int order;

        *out = property_at(d->profile, middle);
        order = compare_names(out->name, name);
        if (order == 0) {
            d->next = middle;
            return true;
        }
        if (order < 0) {
            d->next = middle + 1;
        } else {
            end = middle;
        }
    }
    *out = (struct property){.name = name};
    return false;
}

static uint32_t append_text(struct profile *p, struct slice text)
{
    uint32_t offset = (uint32_t)p->text.len;

    buf_put_slice(&p->text, text);
    return offset;
}

/* Gives the property of the last draft_find its new value and time. */
static void draft_set(struct draft *d, bool found, const struct property *q)
{
    struct profile *p = d->profile;
    struct drafted item = {.position = d->next, .added = !found};
    bool same_value = q->value.len == 0;

    if (found) {
        same_value = slice_eq(property_at(p, d->next).value, q->value);
        item.entry = entries_of(p)[d->next++];
        if (same_value && item.entry.time_us == q->time_us) {
            return;
        }
        *(item.entry.value_len == 0 ? &d->removed_bytes : &d->bytes) -= entry_bytes(&item.entry);
    } else {
        item.entry.name = append_text(p, q->name);
        item.entry.name_len = (uint32_t)q->name.len;
        d->added++;
    }
    if (!same_value) {
        item.entry.value = append_text(p, q->value);
        item.entry.value_len = (uint32_t)q->value.len;
        d->changed = true;
    }
    item.entry.time_us = q->time_us;
    *(q->value.len == 0 ? &d->removed_bytes : &d->bytes) += entry_bytes(&item.entry);
    buf_put(&d->list, &item, sizeof item);
}

/* Works from the last entry to the first, so that each one moves at most once. */
static void draft_apply(const struct draft *d)
{
    struct profile *p = d->profile;
    const struct drafted *list = (const void *)d->list.ptr;
    struct entry *entry = entries_of(p);
    size_t end = entry_count(p), shift = d->added;

    p->entries.len += d->added * sizeof *entry;
    for (size_t i = d->list.len / sizeof *list; i-- > 0;) {
        size_t at = list[i].position;

        if (list[i].added) {
            memmove(&entry[at + shift], &entry[at], (end - at) * sizeof *entry);
            end = at;
            at += --shift;
        }
        entry[at] = list[i].entry;
    }
    p->bytes = d->bytes;
    p->removed_bytes = d->removed_bytes;
    p->changed |= d->changed;
    p->retimed |= d->list.len != 0;
    if (p->removed_bytes > (size_t)2 * PROFILE_BYTES_MAX) {
        forget_removals(p);
    }
}

static int draft_finish(struct draft *d, struct err *e)
{
    struct profile *p = d->profile;
    int r = 0;

    if (d->bytes >= PROFILE_BYTES_MAX) {
        r = err_set(e, ERR_CONFLICT, "a person's properties must fit in %u bytes",
                    PROFILE_BYTES_MAX);
    } else if (d->list.failed || p->text.failed ||
               (d->added != 0 && !buf_reserve(&p->entries, d->added * sizeof(struct entry)))) {
        r = no_memory(e);
    }
    if (r == 0) {
        draft_apply(d);
    } else {
        p->text.len = d->text_len;
    }
    buf_free(&d->list);
    return r;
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

int profile_update(struct profile *p, const struct profile_change *change, struct err *e)
{
    struct draft d = draft_start(p);
    struct arena arena = {0};
    struct buf list = {0};
    const struct edit *edit = sort_edits(change, &list, &arena);

    d.list.failed = edit == NULL;
    while (edit != NULL && edit->name.ptr != NULL) {
        struct property q;
        bool found = draft_find(&d, edit->name, &q);

        for (; compare_names(q.name, edit->name) == 0; edit++) {
            apply_edit(&q, edit, change);
        }
        draft_set(&d, found, &q);
    }
    buf_free(&list);
    arena_free(&arena);
    return draft_finish(&d, e);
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

int profile_merge(struct profile *into, const struct profile *from,
                  const struct profile_change *change, struct err *e)
{
    struct draft d = draft_start(into);

    for (size_t i = 0; i < entry_count(from); i++) {
        struct property q = property_at(from, i), own;
        bool found = draft_find(&d, q.name, &own);

        q = found ? choose(own, q, change) : q;
        draft_set(&d, found, &q);
    }
    return draft_finish(&d, e);
}
