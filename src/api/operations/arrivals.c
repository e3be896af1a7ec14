/* Tells a list of the latest events which days it needs to read. Event IDs give the order of
 * arrival, also after a wrong clock, but only `received_at` lets ClickHouse skip a day. */
#include "api/api.h"

#include "base/timefmt.h"
#include "store/queue/delivered.h"
#include "store/reader.h"
#include "store/sql.h"

/* `since` is the earliest of the ?2 days that have the highest IDs. Day 0 stands for unknown days.
 * There is no row if no day is left out. */
static const char span_sql[] =
    "SELECT since, max(last_id) FROM delivered_days,"
    " (SELECT min(day) AS since FROM (SELECT day FROM delivered_days WHERE project = ?1"
    "  ORDER BY last_id DESC LIMIT ?2))"
    " WHERE project = ?1 AND day < since GROUP BY since";

static int put_span(void *out, struct sqlite3_stmt *row, struct err *)
{
    char time[TIMEFMT_MS_LEN + 1];

    timefmt_ms(time, (uint64_t)(sqlite3_column_int64(row, 0) % DELIVERED_DAYS * DELIVERED_DAY_MS));
    jw_object(out, nullptr);
    jw_text(out, "since", slice_of(time, strlen("YYYY-MM-DD")));
    jw_id(out, "after_id", sqlite3_column_int64(row, 1));
    jw_end_object(out);
    return 0;
}

static int get_arrivals(struct call *call, struct err *e)
{
    static const int days[] = {2, 31};
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    jw_array(call->out, "spans");
    for (size_t i = 0; r == 0 && i < sizeof days / sizeof *days; i++) {
        r = sql_each(store_reader_db(reader), span_sql,
                     SQL_ARGS(SQL_INT(call->project), SQL_INT(days[i])), put_span, call->out, e);
    }
    jw_end_array(call->out);
    return r;
}

static const struct field span[] = {
    FIELD(TEXT, "since", "A date in UTC"),
    FIELD(
        ID, "after_id",
        "Every delivered event with a higher event_id has that date or a later one in received_at"),
    {}};

const struct operation arrivals_operations[] = {
    // clang-format off
    {.id = "get-arrivals", .summary = "Show on which days the latest events arrived",
     .method = HTTP_GET, .path = PROJECT_PATH "/arrivals", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .output = FIELDS(FIELD(OBJECTS, "spans", "For the last 2 and the last 31 days with events, "
                            "if the project has more", .members = span)),
     .work = get_arrivals},
    // clang-format on
    {}};
