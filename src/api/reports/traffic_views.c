/* traffic_views.sql has the statements. */
#include "api/reports/traffic_views.h"

SQL_FILE(traffic_views_sql, "src/api/reports/traffic_views.sql");

static bool wants_neighbours(const struct call *call)
{
    return traffic_wants(call, "next_pages") || traffic_wants(call, "previous_pages");
}

bool traffic_views_wanted(const struct call *call)
{
    return traffic_wants(call, "page_times") || wants_neighbours(call) ||
           traffic_wants(call, "live_pages");
}

int traffic_views_write(struct call *call, const struct conditions *c, unsigned variant,
                        struct additions *out, struct err *e)
{
    const struct analysis *a = call->state;
    bool by_page = c->on[ON_PAGE].len != 0, by_host = c->on[ON_HOST].len != 0;
    bool by_goal = traffic_has_any(c, FIRST_GOAL, CONDITION_COUNT);
    bool by_session = by_goal || c->on[ON_ORIGIN].len != 0 || c->on[ON_ENDS].len != 0;
    bool many = (variant & REPORT_MANY_PARTS) != 0, pauses = (variant & REPORT_NO_PAUSES) == 0;
    bool resolved = (variant & REPORT_RESOLVED) != 0;

    if (!traffic_views_wanted(call)) {
        buf_put_cstr(&out->rows, "listed");
        return 0;
    }
    if (wants_neighbours(call) && !by_page) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "next_pages and previous_pages need the filter page, as in "
                       "{\"page\":\"/pricing\"}");
    }
    const struct sql_value *values = SQL_VALUES(
        {"page passes", "1", by_page ? &c->on[ON_PAGE] : NULL},
        {"host passes", "1", by_host ? &c->on[ON_HOST] : NULL},
        {"parts and excluded ones", .sql = a->report.kept_parts.len != 0 ? "all_parts" : "parts"},
        {"part has steps",
         .sql = traffic_wants(call, "page_times") ? "{{views or leaves}}" : "viewed"},
        {"session has the page",
         .sql = many && by_page ? "{{among the sessions with the page}}" : "1"},
        {"rows", .sql = "all_steps"}, {"and opened", .sql = resolved ? ", opened" : ""},
        {"has no link",
         .sql = resolved ? "linked = 0" : "sender NOT IN (SELECT sender FROM links)"},
        {"and linked", .sql = resolved ? ", linked" : ""},
        {"and links", .sql = resolved ? "" : "\n  LEFT ANY JOIN links USING (sender)"},
        {"steps of sessions", .sql = pauses && !resolved ? "{{rows with sessions}}" : "all_steps"},
        {"session", .sql = pauses ? "stream + intHash64(opened)" : "stream"},
        {"sessions to count", .sql = by_goal ? "filtered_sessions" : "all_sessions"},
        {"session is kept", .sql = by_goal ? "meets_goals" : "passes"},
        {"visit counts", .sql = by_session ? "{{among the visits that count}}" : "1"},
        {"and page times", .sql = traffic_wants(call, "page_times") ? "{{page times}}" : ""},
        {"and neighbours", .sql = wants_neighbours(call) ? "{{neighbours}}" : ""},
        {"and live pages", .sql = traffic_wants(call, "live_pages") ? "{{live pages}}" : ""});
    int r = traffic_append(call, &out->steps, traffic_views_sql, "{{steps}}", values, e);

    return r != 0 ? r
                  : traffic_append(call, &out->rows, traffic_views_sql, "{{all lists}}", values, e);
}
