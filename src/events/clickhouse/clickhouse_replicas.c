/* Inserts into replicated tables, and reads from them. A quorum insert reaches a majority, so the
 * replica that serves a read may lack confirmed rows. It first catches up, in a session that the
 * read requires. */
#include <stdio.h>

#include "events/clickhouse/clickhouse_internal.h"
#include "events/schema/sql.h"
#include "os/os.h"

#define SESSION_TRIES   32
#define SESSION_WAIT_MS 20

bool clickhouse_is_insert(struct slice sql)
{
    struct sql_reader reader = {sql};
    struct sql_token first = sql_next(&reader);

    return sql_is_word(&first, "INSERT");
}

/* A replica that takes a retry for a duplicate stores nothing, and reports success even if the only
 * copy is on a replica that has died. So deduplication is off. Since 26.2, deduplicate_insert
 * overrides insert_deduplicate. The token matches no earlier insert, which covers a replica that is
 * newer than the one that was checked, as during an upgrade of ClickHouse. */
void clickhouse_put_replicated_insert(const struct clickhouse *c, struct buf *query)
{
    char token[UNIQUE_NAME_BYTES];

    clickhouse_unique_name(token);
    buf_printf(query, "&insert_deduplicate=0&insert_deduplication_token=%s", token);
    if (c->has_deduplicate_insert) {
        buf_put_cstr(query, "&deduplicate_insert=disable");
    }
    if (!c->has_own_quorum) { /* the timeout is below that of the request */
        buf_put_cstr(query, "&insert_quorum=auto&insert_quorum_timeout=60000");
    }
}

int clickhouse_post_to_session(struct clickhouse *c, const char *query, struct slice body,
                               const atomic_bool *cancel, struct net_answer *a, struct err *e)
{
    for (int tries = 1;; tries++) {
        int r = clickhouse_post(c, query, body, cancel, a, e);
        int code = r == 0 && a->status != 200 ? clickhouse_code(a) : 0;

        if (tries == SESSION_TRIES ||
            (code != CODE_SESSION_NOT_FOUND && code != CODE_SESSION_IS_LOCKED)) {
            return r;
        }
        net_answer_free(a);
        (void)os_poll(NULL, 0, code == CODE_SESSION_IS_LOCKED ? SESSION_WAIT_MS : 0);
    }
}

static bool sync_table(struct clickhouse *c, struct slice table, const atomic_bool *cancel,
                       struct sink_result *r)
{
    char sql[200], query[120];
    struct net_answer a = {0};
    struct err e = {0};
    bool first = c->session[0] == '\0';

    if (first) {
        clickhouse_new_session(c);
    }
    (void)snprintf(query, sizeof query, "wait_end_of_query=1&session_id=%s%s", c->session,
                   first ? "" : "&session_check=1");
    (void)snprintf(sql, sizeof sql, "SYSTEM SYNC REPLICA `%s`.%.*s LIGHTWEIGHT", c->to.database,
                   (int)table.len, table.ptr);
    int outcome = clickhouse_post_to_session(c, query, slice_cstr(sql), cancel, &a, &e);
    clickhouse_judge(outcome, &a, &e, 0, r);
    if (r->code > 0) {
        clickhouse_quote_error(&a, "SYSTEM SYNC REPLICA", r);
    }
    net_answer_free(&a);
    /* That code means that the table is not replicated. */
    if (r->code == CODE_BAD_ARGUMENTS && !slice_eq(table, SLICE(EVENTS_TABLE))) {
        return true;
    }
    r->prepare = true;
    return r->verdict == SINK_DELIVERED;
}

bool clickhouse_sync_replica(struct clickhouse *c, struct slice sql, const atomic_bool *cancel,
                             struct sink_result *r)
{
    struct sql_reader reader = {sql};
    struct slice synced = {0};
    struct sql_token t = sql_next(&reader);

    if (!sql_is_word(&t, "SELECT") && !sql_is_word(&t, "WITH") && !sql_is_word(&t, "INSERT")) {
        return true;
    }
    for (; t.kind != SQL_END && t.kind != SQL_BROKEN; t = sql_next(&reader)) {
        if (slice_eq(t.text, SLICE(EVENTS_DATABASE)) &&
            slice_eq(sql_next(&reader).text, SLICE("."))) {
            struct slice table = sql_next(&reader).text;

            if (!slice_eq(table, synced) && !sync_table(c, table, cancel, r)) {
                return false;
            }
            synced = table;
        }
    }
    return true;
}
