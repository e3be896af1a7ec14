/* Sends the statements of pass_clickhouse.sql. */
#include "events/reconcile/pass.h"
#include "events/schema/persons_schema.h"
#include "events/table/removal.h"
#include "store/mutations/suppression.h"

SQL_FILE(pass_clickhouse_sql, "src/events/reconcile/pass_clickhouse.sql");

void pass_put(struct pass *p, const char *sql, const struct sql_value *values)
{
    const char *database = p->s->target->database;
    const struct sql_scope common = {
        pass_clickhouse_sql,
        SQL_VALUES({"database", .sql = database != NULL ? database : EVENTS_DATABASE},
                   {"shard", .sql = spans_shards(p->s->target) ? "_shard_num" : "1"},
                   {"reading", .sql = READ_SETTINGS}, {"own mutation", .sql = OWN_MUTATION_TEXT},
                   {"user's hash", .sql = ID_HASH("project", USER_OF_ROW)},
                   {"changed", .sql = CHANGED_MS}, {"erasure covers", .sql = ERASURE_COVERS},
                   {"erasure is bounded", .sql = ERASURE_IS_BOUNDED}),
        NULL};

    sql_expand(&p->s->sql, sql, &(struct sql_scope){NULL, values, &common});
}

int pass_send(struct pass *p, const char *sql, const struct sql_value *values, struct err *e)
{
    pass_put(p, sql, values);
    (void)script_send(p->s);
    return script_error(p->s, "", e);
}
