/* The lines of a batch are written first and then verified by the scan that recovery uses. */
#include "history/adopt/groundhog_segment.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/timefmt.h"
#include "history/journal/erasure.h"
#include "history/journal/journal.h"
#include "history/journal/scan.h"
#include "json/field.h"

static bool get_range(struct slice object, struct layout_generation *out)
{
    out->events = json_u64_or_zero(object, "events");
    return out->events > 0 &&
           uuid7_parse(json_raw_or_empty(object, "first_event_id"), &out->first_id) &&
           uuid7_parse(json_raw_or_empty(object, "last_event_id"), &out->last_id);
}

int groundhog_segment_begin(struct groundhog_segment *s, struct slice record, struct err *e)
{
    char name[LAYOUT_SEGMENT_NAME];
    struct slice batches = SLICE(""), replaces;

    bool valid = get_range(record, &s->listed) && json_member(record, SLICE("batches"), &batches) &&
                 hex_decode(s->listed.head, json_raw_or_empty(record, "head"), SHA256_LEN) &&
                 hex_decode(s->listed.sha256, json_raw_or_empty(record, "sha256"), SHA256_LEN);
    if (json_u64_or_zero(record, "schema_version") > 1 ||
        json_member(record, SLICE("replaces"), &replaces)) {
        return err_set(e, ERR_UNSUPPORTED, "it is newer than Groundhog's schema version 1");
    }
    layout_segment_name(&s->listed, name);
    (void)snprintf(s->path, sizeof s->path, "segments/%.*s.parquet", (int)strcspn(name, "."), name);
    if (!valid || !slice_eq(json_raw_or_empty(record, "type"), SLICE("segment")) ||
        !slice_eq(json_raw_or_empty(record, "path"), slice_cstr(s->path))) {
        return err_set(e, ERR_CORRUPT, "it is not a valid record of a Parquet segment");
    }
    s->batches = json_iter_array(batches);
    s->rows = 0;
    return 0;
}

/* Fills a line with the row's values, as the journal spells them. */
static bool read_row(struct groundhog_segment *s, struct slice row, struct line *l)
{
    const struct {
        const char *name;
        struct slice *to;
        bool quoted;
    } fields[GROUNDHOG_FIELDS] = {
        {"source", &l->source, true},          {"stream", &l->stream, true},
        {"record_key", &l->record_key, true},  {"kind", &l->kind, true},
        {"batch_id", &l->batch_id, true},      {"occurred_at", &l->occurred_at, true},
        {"payload", &l->payload, false},       {"observed_at", &l->observed_at, false},
        {"event_hash", &l->event_hash, false}, {"content_hash", &l->content_hash, false}};
    bool valid = true;

    for (size_t i = 0; i < GROUNDHOG_FIELDS; i++) {
        struct buf *out = &s->field[i];
        buf_clear(out);
        buf_clear(&s->text);
        json_unescape(json_raw_or_empty(row, fields[i].name), fields[i].quoted ? &s->text : out);
        if (s->text.len > 0) {
            json_put_string(out, buf_slice(&s->text));
        }
        *fields[i].to = buf_slice(out);
        valid = valid && !out->failed && !s->text.failed &&
                (out->len > 0 || fields[i].to == &l->occurred_at);
    }
    /* A scan would accept a blank without checking its hash. */
    return valid && hex_decode(l->id.byte, json_raw_or_empty(row, "event_id"), sizeof l->id.byte) &&
           l->content_hash.len == SHA256_HEX_LEN && l->event_hash.len == SHA256_HEX_LEN &&
           l->observed_at.len == TIMEFMT_MS_LEN && !erasure_is_blank(l->payload);
}

static int verify_batch(struct groundhog_segment *s, const struct layout_generation *listed,
                        struct err *e)
{
    struct scan scan;
    struct scan_batch b = {0};
    struct err why = {0};

    scan_start(&scan, -1, s->lines.len, s->any ? &s->last_id : NULL,
               s->any ? s->head : chain_genesis);
    scan.memory = s->lines.ptr;
    int r = scan_next(&scan, &b, NULL, NULL, &why);
    if (r >= 0 && (b.bytes != s->lines.len || uuid_cmp(&b.first_id, &listed->first_id) != 0 ||
                   uuid_cmp(&b.last_id, &listed->last_id) != 0 ||
                   (s->rows == b.events && uuid_cmp(&b.first_id, &s->listed.first_id) != 0))) {
        r = err_set(&why, ERR_CORRUPT, "the event IDs differ from the manifest");
    }
    s->any = true;
    s->first_id = b.first_id;
    s->last_id = b.last_id;
    memcpy(s->head, scan.head, SHA256_LEN);
    scan_stop(&scan);
    return r > 0 ? 1
                 : err_set(e, r, "rows %" PRIu64 " to %" PRIu64 ": %.200s",
                           s->rows - listed->events + 1, s->rows, why.text);
}

int groundhog_segment_row(struct groundhog_segment *s, struct slice row, struct err *e)
{
    struct layout_generation listed;
    char id[UUID_TEXT_LEN];
    struct line l = {.event_id = {id, sizeof id}};

    s->rows++;
    if (s->batch_rows == 0) {
        buf_clear(&s->lines);
        s->lines.limit = SCAN_BATCH_BYTES_MAX;
        if (!json_next_element(&s->batches, &s->batch)) {
            s->batch = SLICE("");
        }
    }
    l.batch_digest = json_raw_or_empty(s->batch, "batch_digest");
    if (!get_range(s->batch, &listed) || listed.events > JOURNAL_BATCH_EVENTS_MAX ||
        l.batch_digest.len != SHA256_HEX_LEN) {
        return err_set(e, ERR_CORRUPT, "the manifest has no valid batch for row %" PRIu64, s->rows);
    }
    if (!read_row(s, row, &l)) {
        return err_set(e, ERR_CORRUPT, "row %" PRIu64 " has a missing or invalid column", s->rows);
    }
    l.batch_len = (uint32_t)listed.events;
    uuid_text(id, &l.id);
    line_put(&s->lines, &l);
    if (s->lines.failed) {
        return err_set(e, ERR_NO_MEMORY, "the batch of row %" PRIu64 " is too large", s->rows);
    }
    s->batch_rows = (s->batch_rows + 1) % listed.events;
    return s->batch_rows == 0 ? verify_batch(s, &listed, e) : 0;
}

int groundhog_segment_end(struct groundhog_segment *s, struct err *e)
{
    if (s->rows != s->listed.events || s->batch_rows != 0 ||
        json_next_element(&s->batches, &s->batch) ||
        uuid_cmp(&s->last_id, &s->listed.last_id) != 0) {
        return err_set(e, ERR_CORRUPT, "its %" PRIu64 " rows are not those that the manifest lists",
                       s->rows);
    }
    return memcmp(s->head, s->listed.head, SHA256_LEN) == 0
               ? 0
               : err_set(e, ERR_CORRUPT, "the hash chain does not end at the manifest's head");
}

void groundhog_segment_free(struct groundhog_segment *s)
{
    for (size_t i = 0; i < GROUNDHOG_FIELDS; i++) {
        buf_free(&s->field[i]);
    }
    buf_free(&s->text);
    buf_free(&s->lines);
}
