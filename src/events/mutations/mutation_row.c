/* A tombstone keeps only the event's identity and receipt time. A correction replaces the content,
 * keeps the provenance, and carries the row of revision 0 as JSON in `original`. A retry builds the
 * same row, even from the row that its own earlier attempt wrote. */
#include "events/mutations/mutation_row.h"

#include "base/timefmt.h"
#include "events/clickhouse/statement.h"
#include "json/read.h"
#include "json/writer.h"

enum rule { KEEP, REPLACE, REPLACE_IF_SET, REPLACE_WITH_TIMESTAMP };

static const struct {
    const char *name;
    enum rule rule;
} columns[] = {
    {"timestamp", REPLACE_WITH_TIMESTAMP},
    {"timestamp_sent", REPLACE_WITH_TIMESTAMP},
    {"sent_at", KEEP},
    {"time_note", REPLACE_WITH_TIMESTAMP},
    {"type", REPLACE_IF_SET},
    {"event", REPLACE},
    {"distinct_id", REPLACE},
    {"anonymous_id", REPLACE},
    {"session_id", REPLACE},
    {"source", KEEP},
    {"message_id", KEEP},
    {"library", KEEP},
    {"library_version", KEEP},
    {"properties", REPLACE},
    {"context", REPLACE},
    {"raw", REPLACE},
};
#define COLUMN_COUNT (sizeof columns / sizeof *columns)

static struct slice column_of(struct slice row, const char *name)
{
    struct slice value;

    return row.len != 0 && json_member(row, slice_cstr(name), &value) ? value : SLICE("");
}

static bool replaces(struct slice correction, const char *name)
{
    size_t i = 0;

    while (i < COLUMN_COUNT && strcmp(columns[i].name, name) != 0) {
        i++;
    }
    switch (correction.len == 0 || i == COLUMN_COUNT ? KEEP : columns[i].rule) {
    case REPLACE:
        return true;
    case REPLACE_IF_SET:
        return !slice_eq(column_of(correction, name), SLICE("\"\""));
    case REPLACE_WITH_TIMESTAMP:
        return json_type_of(column_of(correction, "timestamp_sent")) == JSON_STRING;
    case KEEP:
        break;
    }
    return false;
}

struct slice mutation_row_corrected(struct slice current, struct slice correction, const char *name)
{
    return column_of(replaces(correction, name) ? correction : current, name);
}

static void put_time(struct buf *out, const char *name, int64_t ms)
{
    char text[TIMEFMT_MS_LEN + 1];

    timefmt_ms(text, (uint64_t)ms < TIMEFMT_MS_END ? (uint64_t)ms : 0);
    json_put_name(out, name);
    buf_printf(out, "\"%.10s %.12s\"", text, text + 11);
}

static void put_snapshot(struct buf *out, struct slice row)
{
    json_put_name(out, "original");
    if (statement_number(row, "revision") != 0) {
        buf_put_slice(out, column_of(row, "original"));
        return;
    }
    buf_put_cstr(out, "\"{");
    for (size_t i = 0; i < COLUMN_COUNT; i++) {
        struct slice value = column_of(row, columns[i].name);

        buf_printf(out, "%s\\\"%s\\\":", i == 0 ? "" : ",", columns[i].name);
        /* Not json_put_string: `raw` may hold bytes that are not UTF-8, and they must survive. */
        for (size_t at = 0; at < value.len; at++) {
            if (value.ptr[at] == '"' || value.ptr[at] == '\\') {
                buf_put_char(out, '\\');
            }
            buf_put_char(out, value.ptr[at]);
        }
    }
    buf_put_cstr(out, "}\"");
}

void mutation_row_put(struct buf *out, struct slice project, const struct mutation *m,
                      int64_t received_ms, struct slice current)
{
    char uuid[UUID_TEXT_LEN];

    uuid_text(uuid, &m->uuid);
    buf_put_char(out, '{');
    jw_text(out, "project", project);
    jw_text(out, "uuid", slice_of(uuid, sizeof uuid));
    jw_uint(out, "revision", (uint64_t)m->revision);
    jw_uint(out, "is_deleted", m->deletion);
    jw_uint(out, "event_id", (uint64_t)m->event_id);
    put_time(out, "received_at", received_ms);
    put_time(out, "corrected_at", m->accepted_ms);
    if (m->deletion) {
        put_time(out, "timestamp", received_ms);
    } else {
        for (size_t i = 0; i < COLUMN_COUNT; i++) {
            const char *name = columns[i].name;

            jw_raw(out, name, mutation_row_corrected(current, m->payload, name));
        }
        put_snapshot(out, current);
    }
    buf_put_cstr(out, "}\n");
}
