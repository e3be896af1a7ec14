/* Writes and reads erasure events, and blanks payloads in stored lines. */
#include "history/journal/erasure.h"

#include <stdlib.h>

#include "history/journal/lifecycle.h"
#include "json/read.h"

#define QUOTED(text) SLICE("\"" text "\"")
#define BLANK        "null"
#define BLANK_MIN    5 /* a shorter payload could not be told from null, and its hash reveals it */

static int compare_ids(const void *a, const void *b)
{
    return uuid_cmp(a, b);
}

void erasure_sort(struct erasure_ids *set)
{
    size_t kept = 0;

    qsort(set->ids, set->count, sizeof *set->ids, compare_ids);
    for (size_t i = 0; i < set->count; i++) {
        if (kept == 0 || uuid_cmp(&set->ids[kept - 1], &set->ids[i]) != 0) {
            set->ids[kept++] = set->ids[i];
        }
    }
    set->count = kept;
}

size_t erasure_find(const struct erasure_ids *set, const struct uuid *id)
{
    size_t low = 0;

    for (size_t high = set->count; low < high;) {
        size_t middle = low + (high - low) / 2;
        if (uuid_cmp(&set->ids[middle], id) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

bool erasure_make_batch(const struct erasure_ids *set, struct buf *text,
                        struct journal_event *event, struct journal_batch *batch)
{
    char id[UUID_TEXT_LEN];
    char hex[SHA256_HEX_LEN];
    struct chain_digest digest;
    struct buf scratch = {0};

    *event =
        (struct journal_event){.stream = QUOTED(ERASURE_STREAM), .kind = QUOTED("payloads_erased")};
    buf_put_cstr(text, "{\"event_ids\":[");
    for (size_t i = 0; i < set->count; i++) {
        uuid_text(id, &set->ids[i]);
        buf_printf(text, "%s\"%.*s\"", i > 0 ? "," : "", UUID_TEXT_LEN, id);
    }
    buf_put_cstr(text, "],\"v\":1}");
    size_t payload_end = text->len;
    sha256_once(buf_slice(text), event->content_hash);
    hex_encode(hex, event->content_hash, SHA256_LEN);
    buf_printf(text, "\"%.64s\"\"groundhog/erase/%.64s\"", hex, hex);
    if (text->failed) {
        return false;
    }
    event->payload = slice_of(text->ptr, payload_end);
    event->record_key = slice_of(text->ptr + payload_end, SHA256_HEX_LEN + 2);
    *batch = (struct journal_batch){
        .source = QUOTED(LIFECYCLE_SYSTEM),
        .batch_id = slice_from(buf_slice(text), payload_end + event->record_key.len),
        .events = event,
        .count = 1};
    chain_digest_start(&digest);
    bool hashed = chain_digest_event(&digest, &scratch, slice_of(hex, sizeof hex), event->kind,
                                     event->occurred_at, event->record_key, event->stream);
    chain_digest_end(&digest, batch->source, batch->digest);
    buf_free(&scratch);
    return hashed;
}

bool erasure_is_request(const struct line *l)
{
    return slice_eq(l->source, QUOTED(LIFECYCLE_SYSTEM)) &&
           slice_eq(l->stream, QUOTED(ERASURE_STREAM));
}

bool erasure_read_request(const struct line *l, struct erasure_ids *set)
{
    struct slice list, item, text;

    if (!json_member(l->payload, SLICE("event_ids"), &list)) {
        return false;
    }
    struct json_iter it = json_iter_array(list);
    for (unsigned n = 0; json_next_element(&it, &item); n++) {
        if (n == ERASURE_IDS_MAX || !json_string_raw(item, &text) ||
            !uuid7_parse(text, &set->ids[set->count])) {
            return false;
        }
        set->count++;
    }
    return !it.bad;
}

bool erasure_is_blank(struct slice payload)
{
    size_t at = sizeof BLANK - 1;

    if (payload.len < BLANK_MIN || !slice_starts(payload, SLICE(BLANK))) {
        return false;
    }
    while (at < payload.len && payload.ptr[at] == ' ') {
        at++;
    }
    return at == payload.len;
}

bool erasure_is_protected(const struct line *l)
{
    return slice_eq(l->source, QUOTED(LIFECYCLE_SYSTEM)) ||
           slice_eq(l->stream, QUOTED(LIFECYCLE_LINEAGE_STREAM));
}

bool erasure_applies(const struct erasure_ids *set, const struct line *l)
{
    size_t at = erasure_find(set, &l->id);

    return at < set->count && uuid_cmp(&set->ids[at], &l->id) == 0 && l->payload.len >= BLANK_MIN &&
           !erasure_is_protected(l) && !erasure_is_blank(l->payload);
}

int64_t erasure_blank_lines(const struct erasure_ids *set, struct buf *lines)
{
    int64_t count = 0;

    for (struct slice rest = buf_slice(lines); rest.len > 0;) {
        const char *end = memchr(rest.ptr, '\n', rest.len);
        struct line l;
        if (end == NULL || !line_parse(slice_of(rest.ptr, (size_t)(end - rest.ptr)), &l)) {
            return -1;
        }
        if (erasure_applies(set, &l)) {
            char *payload = lines->ptr + (l.payload.ptr - lines->ptr);
            memset(payload, ' ', l.payload.len);
            memcpy(payload, BLANK, sizeof BLANK - 1);
            count++;
        }
        rest = slice_from(rest, (size_t)(end - rest.ptr) + 1);
    }
    return count;
}
