/* traffic_clicks.sql has the statements. */
#include "api/reports/traffic_clicks.h"

#include "api/reports/analyses.h"

SQL_FILE(traffic_clicks_sql, "src/api/reports/traffic_clicks.sql");

static int write_clicks(struct call *call, bool is_goal, struct buf *steps, struct err *e)
{
    struct buf download = {};

    analyses_put_property(&download, SLICE("$download"));
    steps->failed |= download.failed;
    bool viewer = caller_is_viewer(call->caller);
    const struct sql_value *values =
        SQL_VALUES({"download", .text = &download},
                   {"outbound link", .sql = viewer ? "{{shown host}}" : "{{outbound address}}"},
                   {"first day", .sql = is_goal ? "earlier_day" : "first_day"});
    int r = traffic_append(call, steps, traffic_clicks_sql, "{{clicks}}", values, e);

    buf_free(&download);
    return r;
}

int traffic_clicks_write(struct call *call, const struct conditions *c, struct additions *more,
                         struct err *e)
{
    bool is_goal = c->on[ON_OUTBOUND].len != 0 || c->on[ON_DOWNLOAD].len != 0;
    bool is_listed = traffic_wants(call, "outbound_links") || traffic_wants(call, "downloads");

    if (!is_goal && !is_listed) {
        return 0;
    }
    if ((c->on[ON_DOWNLOAD].len != 0 || traffic_wants(call, "downloads")) &&
        analysis_refuse_viewer(call, "reading downloads", e) != 0) {
        return e->code;
    }
    int r = write_clicks(call, is_goal, &more->steps, e);

    if (r != 0 || !is_listed) {
        return r;
    }
    bool filtered = traffic_has_any(c, 0, CONDITION_COUNT);
    struct buf others = more->rows;
    const struct sql_value *values = SQL_VALUES(
        {"rows of other lists", .text = &others},
        {"counted clicks", .sql = filtered ? "{{clicks that pass}}" : "{{clicks in the parts}}"});

    more->rows = (struct buf){.failed = others.failed};
    r = traffic_append(call, &more->rows, traffic_clicks_sql, "{{all lists}}", values, e);
    buf_free(&others);
    return r;
}
