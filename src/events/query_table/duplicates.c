/* A table in time order keeps one row for each UUID and receipt time. A UUID gets a second receipt
 * time if it is accepted again after a restore, so the copy that loses is deleted here. */
#include "events/query_table/query_table_internal.h"
#include "events/query_table/session_table.h"
#include "os/os.h"
#include "json/read.h"

#define AUDIT_REST 50u /* times as long as an audit took */

bool duplicates_remove(struct script *s, const struct sql_value *values)
{
    struct buf rows = {0};
    struct slice row, member, list = {0};

    (void)query_table_send(s, "{{losing rows}}", values);
    struct slice output = buf_slice(&s->output);
    (void)(statement_next_row(&output, &row) && json_member(row, SLICE("list"), &member) &&
           json_string_raw(member, &list));
    bool found = list.len != 0;
    if (found) {
        buf_put_slice(&rows, list);
        query_table_note_mutation(table_of(s));
        (void)query_table_send(s, "{{delete rows}}", SQL_VALUES({"rows", .text = &rows}));
        session_table_clear(s);
    }
    buf_free(&rows);
    return found;
}

/* Compares the next rows that were inserted after *since_ms with `others`. True if more follow. */
static bool audit(struct script *s, uint64_t *since_ms, uint64_t now_ms, const char *others)
{
    char until[NUMBER_BYTES];
    const struct sql_value *values =
        SQL_VALUES({"since", .sql = NUMBER_TEXT(*since_ms)}, {"until", .sql = until},
                   {"candidates", .sql = "{{rows with new UUIDs}}"}, {"others", .sql = others},
                   {"or in a gap", .text = &table_of(s)->gaps});

    number_text(until, (int64_t)now_ms - 1);
    query_table_await_inserts(s); /* those that began before now_ms */
    (void)query_table_send(s, "{{next new rows}}", values);
    bool more = script_column(s, "more") != 0;
    int64_t until_ms = script_column(s, "until_ms");
    number_text(until, until_ms);
    if (until_ms != 0 && duplicates_remove(s, values)) {
        return true;
    }
    *since_ms = until_ms != 0 && !s->failed ? (uint64_t)until_ms : *since_ms;
    return more;
}

/* The comparison with all rows can read the whole column `uuid`, so it takes 2% of the time. */
bool duplicates_audit(struct script *s, uint64_t now_ms)
{
    struct audit *a = &table_of(s)->audit;
    uint64_t start_ns = os_clock_mono_ns();
    bool more = false;

    if (a->all_ms == 0 && query_table_send(s, "{{start of the audit}}", NULL)) {
        a->all_ms = a->gaps_ms = (uint64_t)script_column(s, "since_ms");
    }
    if (start_ns >= a->next_ns) {
        more = audit(s, &a->all_ms, now_ms, "1");
        a->next_ns = more ? 0 : start_ns + (os_clock_mono_ns() - start_ns) * AUDIT_REST;
    }
    if (table_of(s)->gaps.len != 0 && a->gaps_ms < a->all_ms) {
        a->gaps_ms = a->all_ms;
    }
    return (table_of(s)->gaps.len != 0 && audit(s, &a->gaps_ms, now_ms, "{{new or in a gap}}")) ||
           more;
}
