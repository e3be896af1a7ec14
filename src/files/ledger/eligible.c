/* Webhook positions are FEED-NUMBER-MEMBER (pipeline/source_artifacts.c) and compare as text. A
 * cursor in another feed starts again, so it has passed nothing. */
#include "files/ledger/eligible.h"

#include <stdlib.h>

#include "files/package/delivery_reader.h"
#include "store/pipelines/pipelines.h"

#define OF_PROJECT \
    " WHERE p.source = 'artifacts' AND p.project = (SELECT id FROM projects WHERE name = ?1)"

/* '~' sorts after every position. */
static const char passed_sql[] =
    "SELECT ifnull(min(iif(instr(position, ?2) = 1, position, '')), '~') FROM ("
    "SELECT cursor AS position FROM pipelines p" OF_PROJECT " UNION ALL"
    " SELECT replay_after FROM pipelines p JOIN webhooks ON pipeline = p.id" OF_PROJECT
    " AND instr(replay_through, ?2) = 1)";

static const char dead_sql[] = "SELECT DISTINCT CAST(substr(position, 18, 12) AS INTEGER)"
                               " FROM pipelines p JOIN dead_letters ON pipeline = p.id" OF_PROJECT
                               " AND instr(position, ?2) = 1 ORDER BY 1";

static const char package_sql[] =
    "SELECT verified_no, verified_at, purged_at FROM packages JOIN deliveries USING(package_id)"
    " WHERE package_id = ?1 AND member_count = ?2 AND purged_at IS NOT NULL"
    " AND printf('%s-%012d-%08d', ?3, verified_no, member_count) <= ?4";

static int copy_feed(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct eligibility *el = ctx;

    delivery_reader_take(el->feed, sizeof el->feed, db_column(row, 0));
    int r = db_prepare(el->delivery, package_sql, &el->package, e);
    return r != 0 ? r : 1;
}

static int copy_passed(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct eligibility *el = ctx;

    (void)e;
    delivery_reader_take(el->passed, sizeof el->passed, db_column(row, 0));
    return 0;
}

static int add_dead(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct eligibility *el = ctx;
    int64_t number = sqlite3_column_int64(row, 0);

    buf_put(&el->dead, &number, sizeof number);
    return el->dead.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for dead letters") : 0;
}

int eligibility_open(struct eligibility *el, const char *data, const char *chain, struct err *e)
{
    struct sqlite3 *store = NULL;

    *el = (struct eligibility){0};
    int r = delivery_reader_open(data, DELIVERY_FILE, &el->delivery, e);
    r = r != 0 ? r : delivery_reader_open(data, STORE_FILE, &store, e);
    if (r == 0 && el->delivery != NULL && store != NULL) {
        r = sql_each(el->delivery, "SELECT id FROM feed", NULL, copy_feed, el, e);

        /* Cursors are read first: an item becomes a dead letter as a cursor passes it. */
        const struct sql_arg *args =
            SQL_ARGS(SQL_TEXT(slice_of(chain, strcspn(chain, "."))), SQL_CSTR(el->feed));
        r = r != 0 ? r : sql_each(store, passed_sql, args, copy_passed, el, e);
        r = r != 0 ? r : sql_each(store, dead_sql, args, add_dead, el, e);
    }
    sqlite3_close(store);
    return r;
}

void eligibility_close(struct eligibility *el)
{
    sqlite3_finalize(el->package);
    sqlite3_close(el->delivery);
    buf_free(&el->dead);
}

static int compare_numbers(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;

    return (x > y) - (x < y);
}

int eligibility_check(struct eligibility *el, const char *package_id, int64_t released,
                      struct err *e)
{
    struct sqlite3_stmt *st = el->package;

    if (st == NULL) {
        return 0;
    }
    db_bind_text(st, 1, slice_cstr(package_id));
    db_bind_int(st, 2, released);
    db_bind_text(st, 3, slice_cstr(el->feed));
    db_bind_text(st, 4, slice_cstr(el->passed));
    int r = db_step(st, "read a released package", e);
    if (r > 0) {
        int64_t number = sqlite3_column_int64(st, 0);

        el->verified_at = sqlite3_column_int64(st, 1);
        el->purged_at = sqlite3_column_int64(st, 2);
        r = el->dead.len == 0 || bsearch(&number, el->dead.ptr, el->dead.len / sizeof number,
                                         sizeof number, compare_numbers) == NULL;
    }
    sqlite3_reset(st);
    return r;
}
