/* An erasure follows the events that it names, so their IDs are kept until the export ends. */
#include "history/proofs/log_absent.h"

#include <stdlib.h>

#include "base/ensure.h"
#include "base/text.h"
#include "json/read.h"

static constexpr size_t ENTRIES_MAX = 100'000'000;

struct entry {
    struct uuid id;
    uint8_t source; /* its line in `sources`, or ABSENT_SOURCES_MAX for any further source */
    bool erased;
};

static struct entry *entries_of(const struct log_absent *a)
{
    return (struct entry *)a->entries.ptr;
}

static size_t count_of(const struct log_absent *a)
{
    return a->entries.len / sizeof(struct entry);
}

static uint8_t number_source(struct log_absent *a, struct slice source)
{
    uint8_t number = 0;

    for (struct slice rest = buf_slice(&a->sources); rest.len > 0; number++) {
        if (slice_eq(text_take_until(&rest, '\n'), source)) {
            return number;
        }
    }
    if (number < ABSENT_SOURCES_MAX) {
        buf_put_slice(&a->sources, source);
        buf_put_char(&a->sources, '\n');
    }
    return number;
}

int log_absent_add(struct log_absent *a, const struct uuid *id, struct slice source, struct err *e)
{
    const struct entry entry = {.id = *id, .source = number_source(a, source)};

    a->entries.limit = ENTRIES_MAX * sizeof entry;
    buf_put(&a->entries, &entry, sizeof entry);
    if (a->entries.failed || a->sources.failed) {
        return err_set(e, ERR_NO_MEMORY,
                       "too many payloads are absent to keep their IDs in memory; use exports of "
                       "shorter periods");
    }
    a->unaccounted++;
    return 0;
}

static int compare_with_entry(const void *id, const void *entry)
{
    return uuid_cmp(id, &((const struct entry *)entry)->id);
}

bool log_absent_take_erasure(struct log_absent *a, const struct uuid *erasure_id,
                             struct slice payload)
{
    uint64_t erased_before = a->erased;
    struct slice list, item, text;

    if (a->unaccounted == 0 || !json_member(payload, SLICE("event_ids"), &list)) {
        return false;
    }
    for (struct json_iter it = json_iter_array(list); json_next_element(&it, &item);) {
        struct uuid id;
        if (!json_string_raw(item, &text) || !uuid7_parse(text, &id) ||
            uuid_cmp(&id, erasure_id) >= 0) {
            continue;
        }
        struct entry *named =
            bsearch(&id, entries_of(a), count_of(a), sizeof *named, compare_with_entry);
        if (named != nullptr && !named->erased) {
            named->erased = true;
            a->erased++;
            a->unaccounted--;
        }
    }
    return a->erased > erased_before;
}

void log_absent_excuse(struct log_absent *a, const struct uuid *id)
{
    const struct entry *last = count_of(a) > 0 ? &entries_of(a)[count_of(a) - 1] : nullptr;

    if (last != nullptr && !last->erased && uuid_cmp(&last->id, id) == 0) {
        a->entries.len -= sizeof *last;
        a->unaccounted--;
    }
}

void log_absent_first_unaccounted(const struct log_absent *a, char id[UUID_TEXT_LEN + 1])
{
    const struct entry *entry = entries_of(a);

    ensure(a->unaccounted > 0);
    while (entry->erased) {
        entry++;
    }
    uuid_text(id, &entry->id);
    id[UUID_TEXT_LEN] = '\0';
}

void log_absent_put_sources(const struct log_absent *a, struct buf *out)
{
    bool has_unaccounted[ABSENT_SOURCES_MAX + 1] = {};
    struct slice names = buf_slice(&a->sources);
    const char *separator = "";

    for (size_t i = 0; i < count_of(a); i++) {
        if (!entries_of(a)[i].erased) {
            has_unaccounted[entries_of(a)[i].source] = true;
        }
    }
    for (unsigned number = 0; number <= ABSENT_SOURCES_MAX; number++) {
        struct slice name =
            number < ABSENT_SOURCES_MAX ? text_take_until(&names, '\n') : SLICE("further sources");
        if (has_unaccounted[number]) {
            buf_printf(out, "%s%.*s", separator, (int)name.len, name.ptr);
            separator = ", ";
        }
    }
}

void log_absent_free(struct log_absent *a)
{
    buf_free(&a->entries);
    buf_free(&a->sources);
}
