/* Requests for replicated tables. clickhouse_sync.c prepares those that read. */
#include "events/clickhouse/clickhouse_internal.h"
#include "events/schema/sql.h"
#include "os/os.h"

#define SESSION_TRIES   32
#define SESSION_WAIT_MS 20
#define TRIES_AT_ONCE   6
#define STAGGER_MS      10

bool clickhouse_is_insert(struct slice sql)
{
    struct sql_reader reader = {sql};
    struct sql_token first = sql_next(&reader);

    return sql_is_word(&first, "INSERT");
}

bool clickhouse_creates_table(struct slice sql)
{
    struct sql_reader reader = {sql};
    struct sql_token first = sql_next(&reader), second = sql_next(&reader);

    return sql_is_word(&first, "CREATE") &&
           (sql_is_word(&second, "TABLE") || sql_is_word(&second, "MATERIALIZED"));
}

/* A replica that takes a retry for a duplicate stores nothing, and reports success even if the only
 * copy is on a replica that has died. So deduplication is off. Since 26.2, deduplicate_insert
 * overrides insert_deduplicate. The token matches no earlier insert, which covers a replica that is
 * newer than the one that was checked, as during an upgrade of ClickHouse.
 *
 * A replica without Keeper would keep trying for minutes. It gives up after about six seconds, so
 * that our retry can reach another. */
void clickhouse_put_replicated_insert(const struct clickhouse *c, struct buf *query)
{
    char token[UNIQUE_NAME_BYTES];

    clickhouse_unique_name(token);
    buf_printf(query, "&insert_deduplicate=0&insert_deduplication_token=%s", token);
    buf_put_cstr(query, "&insert_keeper_max_retries=6");
    if (c->has_deduplicate_insert) {
        buf_put_cstr(query, "&deduplicate_insert=disable");
    }
    if (!c->has_own_quorum) { /* the timeout lets the status name a lag within a minute */
        buf_put_cstr(query, "&insert_quorum=auto&insert_quorum_timeout=50000");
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
        /* Threads that retry in step would each meet the same server of a round robin. */
        int stagger_ms = tries > TRIES_AT_ONCE ? (int)(os_clock_mono_ns() / 1000 % STAGGER_MS) : 0;
        (void)os_poll(NULL, 0, code == CODE_SESSION_IS_LOCKED ? SESSION_WAIT_MS : stagger_ms);
    }
}
