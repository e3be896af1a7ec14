/* events_v2 keeps one row for each UUID, but the query table keeps one for each UUID and receipt
 * time. So when a UUID is accepted twice, the copy that loses in events_v2 gets a tombstone here.
 * The tombstone has the copy's own revision, and wins because it is inserted later. */
#include <inttypes.h>
#include <stdio.h>

#include "base/ensure.h"
#include "events/query_table/query_table_internal.h"
#include "events/query_table/session_table.h"

#define DUPLICATES                                                                    \
    "SELECT project, uuid FROM %s GROUP BY project, uuid HAVING min(received_at) != " \
    "max(received_at)"
#define WITH_WINNERS                                                    \
    "WITH duplicates AS (" DUPLICATES                                   \
    "), winners AS (SELECT project, uuid, received_at FROM " TABLE_NAME \
    " FINAL WHERE (project, uuid) IN duplicates) "

void query_table_hide_duplicates(struct script *s, const char *source, const char *scope)
{
    script_run(s, "SELECT toString(count()) AS value FROM (" DUPLICATES ")" READ_SETTINGS, source);
    if (script_number(s) == 0 || !script_lock(s, &table_of(s)->copying)) {
        return;
    }
    session_table_clear(s); /* it would not notice these rows, which keep their inserted_at */
    script_run(s,
               "INSERT INTO " BY_TIME " (project, received_at, uuid, revision, event_id, "
               "inserted_at, timestamp, is_deleted) " WITH_WINNERS
               "SELECT project, received_at, uuid, revision, event_id, inserted_at, "
               "received_at AS time, 1 FROM " BY_TIME " WHERE (%s) AND is_deleted = 0 AND "
               "(project, uuid) IN duplicates AND (project, uuid, received_at) NOT IN "
               "winners" COPY_SETTINGS(0),
               source, scope);
    /* An earlier run may have hidden the winner, if its insert had reached only this table. */
    script_run(
        s,
        "INSERT INTO " BY_TIME " (" COPY_COLUMNS ") " WITH_WINNERS "SELECT " COPY_COLUMNS
        " FROM " TABLE_NAME " FINAL WHERE (project, uuid) IN (SELECT project, uuid FROM " BY_TIME
        " WHERE (%s) AND is_deleted = 1 AND (project, uuid, received_at) IN winners)" COPY_SETTINGS(
            0),
        source, scope);
    script_unlock(&table_of(s)->copying);
}

/* Compares the new rows with each other, and with the events that a restore has forgotten. */
static void check_new_rows(struct script *s, uint64_t since_ms)
{
    struct buf scope = {0}, source = {0};
    char recent[96];

    (void)snprintf(recent, sizeof recent, "inserted_at >= %" PRIu64, since_ms);
    buf_put_cstr(&scope, recent);
    buf_put_slice(&scope, buf_slice(&table_of(s)->gaps));
    buf_put_char(&scope, '\0');
    buf_printf(&source, BY_TIME " WHERE (%s) AND uuid IN (SELECT uuid FROM " BY_TIME " WHERE %s)",
               scope.failed ? "" : scope.ptr, recent);
    buf_put_char(&source, '\0');
    if (scope.failed || source.failed) {
        script_fail(s, "out of memory");
    } else {
        query_table_hide_duplicates(s, source.ptr, scope.ptr);
    }
    buf_free(&scope);
    buf_free(&source);
}

static void insert_and_check(struct clickhouse *c, const struct events_insert *insert,
                             struct sink_result *result)
{
    struct script s = {.connection = c, .borrowed = true, .cancel = insert->cancel};

    if (script_run(&s, "SELECT toString(" NOW_MS ") AS value")) {
        clickhouse_execute(c, insert->query, insert->rows, insert->count, insert->cancel, NULL,
                           result);
        if (result->verdict == SINK_DELIVERED) {
            check_new_rows(&s, script_number(&s));
        }
    }
    script_end(&s);
    if (!script_allow(&s, CODE_UNKNOWN_TABLE)) {
        *result = s.result;
        result->verdict = SINK_UNKNOWN; /* the rows are not at fault, so they are sent again */
    }
}

void query_table_insert(struct clickhouse *c, const struct events_insert *insert,
                        struct sink_result *result)
{
    struct query_table *t = c->query_table;
    int r = pthread_rwlock_rdlock(&t->inserts);

    ensure(r == 0);
    if (t->enabled && (insert->mutations || t->gaps.len != 0)) {
        insert_and_check(c, insert, result);
    } else {
        clickhouse_execute(c, insert->query, insert->rows, insert->count, insert->cancel, NULL,
                           result);
    }
    t->inserted += insert->count;
    if (insert->mutations) {
        t->sessions.changed = true;
    }
    script_unlock(&t->inserts);
}
