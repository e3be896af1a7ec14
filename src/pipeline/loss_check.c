/* Compares a range of events with the open losses. */
#include "pipeline/loss_check.h"

#include "base/sql_file.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/parts/guard.h"
#include "store/queue/delivered.h"

SQL_FILE(loss_check_sql, "src/pipeline/loss_check.sql");

int loss_check_known(struct sqlite3 *db, const struct event_range *range, struct err *e)
{
    const struct sql_value *values =
        SQL_VALUES({"lost days", .sql = LOST_DAYS("?1")}, {"has expired", .sql = DAY_HAS_EXPIRED},
                   {"is newest", .sql = MUTATION_IS_NEWEST});
    const struct sql_arg *args =
        SQL_ARGS(SQL_INT(range->project), SQL_INT(range->from_ms), SQL_INT(range->all_from_ms),
                 SQL_INT(range->end_ms), SQL_INT(range->after_id), SQL_INT(range->through_id));
    /* A damaged part can prevent the count, so a lost part concerns every range. */
    int64_t lost = guard_has_lost_events();
    struct buf sql = {0};

    sql_expand(&sql, "{{find a loss}}", &(struct sql_scope){loss_check_sql, values, NULL});
    buf_put_char(&sql, '\0');
    int r = sql.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                       : sql_numbers(db, sql.ptr, args, &lost, e);
    buf_free(&sql);
    if (r == 0 && lost != 0) {
        return err_set(
            e, ERR_ENGINE_UNAVAILABLE,
            "ClickHouse may lack events that this pipeline needs; it continues once they "
            "are recovered or their loss is accepted. See `tallyman status`");
    }
    return r;
}

int loss_check_now(struct sqlite3 *db, const struct event_range *range, const atomic_bool *cancel,
                   struct err *e)
{
    /* The cause is left out, because it can name other projects. */
    if (reconcile_now(RECONCILE_CHANGES, cancel, &(struct err){0}) != 0) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "ClickHouse cannot be checked for lost events; see `tallyman status`");
    }
    return loss_check_known(db, range, e);
}
