/* A table in time order keeps one row for each UUID and receipt time. A UUID gets a second receipt
 * time if it is accepted again after a restore, so the copy that loses is deleted here. */
#include "events/table/duplicates.h"

#include "events/table/query_table_internal.h"
#include "events/table/removal.h"
#include "events/table/sessions/session_table.h"
#include "os/os.h"
#include "store/queue/delivered.h"
#include "store/restore/restored.h"
#include "store/sql_parts.h"
#include "json/field.h"

SQL_FILE(duplicates_sql, "src/events/table/duplicates.sql");

#define AUDIT_REST 50u /* times as long as an audit took */

atomic_uint duplicates_deletions;
/* Two searches at once could each rely on the copy that the other one deletes. */
static pthread_rwlock_t searching = PTHREAD_RWLOCK_INITIALIZER;

static int expect_removal(void *row, struct store *s, struct err *e)
{
    return delivered_expect_removal(s, *(struct slice *)row, e);
}

static void delete_on_shard(struct script *s, struct slice rows)
{
    for (struct slice row; !s->failed && statement_next_row(&rows, &row);) {
        int64_t shard = statement_number(row, "shard");
        struct err e = {0};

        if (shard != 0 && shard != s->target->shard) {
            continue;
        }
        if (s->job != NULL && worker_commit(s->job->worker, expect_removal, &row, &e) != 0) {
            script_fail(s, e.text);
        }
        (void)removal_run(s, &(struct removal){{.reason = REMOVAL_COPY},
                                               REMOVE_ROWS,
                                               EVENTS_TABLE,
                                               json_raw_or_empty(row, "condition"),
                                               statement_number(row, "rows"),
                                               .mutations_sync = 1});
        session_table_clear(s);
    }
}

static int replace_rows(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct buf *rows = ctx;

    buf_clear(rows);
    buf_put_slice(rows, db_column(row, 0));
    return rows->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 1;
}

/* A row of an undone import that has returned will be deleted again, so no copy may give way to it.
 * If the search has kept such rows, they go instead. The caller's next search finds the rest. */
static void choose_undone_rows(struct script *s, struct sqlite3 *db, struct buf *rows)
{
    struct err e = {};

    if (sql_parts_each(db, &(struct sql_scope){duplicates_sql, nullptr, nullptr},
                       "{{kept rows of undone imports}}",
                       SQL_ARGS(NAMED_TEXT(":found", buf_slice(rows))), replace_rows, rows,
                       &e) != 0) {
        script_fail(s, e.text);
    }
}

static bool search_and_delete(struct script *s, struct sqlite3 *db)
{
    struct buf rows = {0};
    unsigned use = s->use;
    bool locked = script_lock(s, &searching);
    bool found = script_send(s) && s->output.len != 0;

    script_take_output(s, &rows);
    if (found) {
        choose_undone_rows(s, db, &rows);
        duplicates_deletions++;
        s->use = s->job != NULL ? USE_DELETE : use;
        if (spans_shards(s->target)) {
            FOR_EACH_SHARD (s, !s->failed) {
                delete_on_shard(s, buf_slice(&rows));
            }
        } else {
            delete_on_shard(s, buf_slice(&rows));
        }
        s->use = use;
        duplicates_deletions++;
    }
    if (locked) {
        script_unlock(&searching);
    }
    buf_free(&rows);
    return found;
}

bool duplicates_delete(struct script *s)
{
    return search_and_delete(s, s->job->db);
}

void duplicates_remove_revised(struct script *s, struct sqlite3 *db)
{
    do {
        query_table_put(s, "{{losing rows}}", SQL_VALUES({"candidates", .sql = "{{revised}}"}));
    } while (search_and_delete(s, db));
}

bool duplicates_remove(struct script *s, const struct sql_value *values)
{
    query_table_put(s, "{{losing rows}}", values);
    return duplicates_delete(s);
}

/* Compares the next rows that were inserted after *since_ms with all rows, or with
 * only the new ones and those of `gaps`. True if more follow. */
static bool audit(struct script *s, uint64_t *since_ms, uint64_t now_ms, const struct buf *gaps)
{
    char until[NUMBER_BYTES];
    const struct sql_value *values =
        SQL_VALUES({"since", .sql = NUMBER_TEXT(*since_ms)}, {"until", .sql = until},
                   {"candidates", .sql = "{{rows with new UUIDs}}"},
                   {"others", .sql = gaps != NULL ? "{{new or in a gap}}" : "1"},
                   {"or in a gap", .text = gaps});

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
bool duplicates_audit(struct job *job, uint64_t now_ms)
{
    struct script *s = job->clickhouse;
    struct buf gaps = {0};
    struct err e;
    struct audit *a = &table_of(s)->audit;
    uint64_t start_ns = os_clock_mono_ns();
    bool more = false;

    if (a->all_ms == 0 && query_table_send(s, "{{start of the audit}}", NULL)) {
        a->all_ms = a->gaps_ms = (uint64_t)script_column(s, "since_ms");
    }
    if (!script_is_adopted(s)) {
        return false;
    }
    if (start_ns >= a->next_ns) {
        more = audit(s, &a->all_ms, now_ms, NULL);
        a->next_ns = more ? 0 : start_ns + (os_clock_mono_ns() - start_ns) * AUDIT_REST;
    }
    if (store_put_gaps(job->db, &gaps, &e) != 0) {
        script_fail(s, e.text);
    } else if (gaps.len != 0) {
        a->gaps_ms = a->gaps_ms > a->all_ms ? a->gaps_ms : a->all_ms;
        more |= audit(s, &a->gaps_ms, now_ms, &gaps);
    }
    buf_free(&gaps);
    return more;
}
