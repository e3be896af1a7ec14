/* The table describes itself: a day's rows say which events they summarize. */
#include "events/engine/activity.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/thread.h"
#include "events/engine/code.h"
#include "events/engine/property_columns.h"
#include "events/schema/activity_schema.h"
#include "os/os.h"

#define ATTACHED_TABLE  "summarized"
#define BATCH_EVENTS    500000u /* of one insert, unless a single day has more */
#define EVENT_BYTES     16u     /* about the least that a site's event takes in a summary */
#define WAIT_FOR_USE_MS 1000u

#define EVENT_DAY "toUInt16(intDiv(toUInt32(timestamp), 86400))"
#define IN_DAYS                                     \
    "timestamp >= toDateTime64(%u * 86400, 6) AND " \
    "timestamp < toDateTime64((%u + 1) * 86400, 6)"
#define OWN_DAYS "project = getSetting('log_comment') AND day BETWEEN %u AND %u"

static const char create_table[] =
    "CREATE TABLE IF NOT EXISTS " ACTIVITY_TABLE " (project LowCardinality(String), day UInt16, "
    "timestamp DateTime64(6, 'UTC'), began Int64, ended Int64, sender UInt64, timed UInt8, "
    "session_key UInt64, sent UInt32, views UInt32, titles Array(LowCardinality(String)), "
    "origin LowCardinality(String), digest UInt64) ENGINE = Memory";

// clang-format off
#define ATTACH \
    "CREATE TEMPORARY TABLE " ATTACHED_TABLE " ENGINE = Memory AS " WITH_PERSONS(                  \
        "SELECT * FROM " ACTIVITY_TABLE " WHERE " OWN_DAYS,                                        \
        "origin, CAST(cityHash64(origin), 'UInt64') AS origin_key")
// clang-format on

static const char attached_sql[] =
    "activity AS (SELECT * FROM " ATTACHED_TABLE "), (SELECT (groupArray(cityHash64(origin)), "
    "groupArray(origin)) FROM (SELECT DISTINCT origin FROM " ATTACHED_TABLE ")) AS origins, "
    "o -> transform(o, origins.1, origins.2, '') AS origin_text, ";

/* One thread at a time uses the table. */
static struct {
    pthread_mutex_t lock;
    pthread_cond_t released;
    bool exists, busy;
    bool outdated;         /* the table must be emptied */
    uint64_t batch_events; /* belongs to the thread that uses the table */
} table = {.lock = PTHREAD_MUTEX_INITIALIZER, .batch_events = BATCH_EVENTS};

/* A sequence of statements. After the first failure, the rest are skipped. */
struct work {
    struct library_conn *c;
    uint64_t deadline_ns; /* 0: none */
    struct buf sql;       /* the next statement */
    bool failed;
};

/* Runs and clears w->sql. Appends the result and a NUL to `rows`, unless that is NULL. */
static bool run(struct work *w, struct buf *rows)
{
    if (w->deadline_ns != 0) {
        uint64_t now_ns = os_clock_mono_ns();

        w->failed |= now_ns >= w->deadline_ns;
        buf_printf(&w->sql,
                   " SETTINGS max_result_rows = 0, max_result_bytes = 0, "
                   "max_execution_time = '%llue-3'",
                   (unsigned long long)(w->deadline_ns - now_ns) / NS_PER_MS + 1);
    }
    w->failed |= w->sql.failed;
    if (!w->failed) {
        struct library_answer a;

        library_run(w->c, buf_slice(&w->sql), SLICE("TSVRaw"), NULL, &a);
        w->failed = a.error.len != 0;
        if (w->failed) { /* the message could quote an event */
            log_line(LOG_WARN, "engine", "cannot update the traffic summaries: ClickHouse code %u",
                     code_of(a.error));
        } else if (rows != NULL) {
            buf_put_slice(rows, a.data);
            buf_put_char(rows, '\0');
            w->failed = rows->failed;
        }
        library_answer_free(&a);
    }
    buf_free(&w->sql);
    return !w->failed && (rows == NULL || rows->ptr != NULL);
}

static bool run_text(struct library_conn *c, const char *sql)
{
    struct work w = {.c = c};

    buf_put_cstr(&w.sql, sql);
    return run(&w, NULL);
}

void activity_start(struct library_conn *owner)
{
    cond_init(&table.released);
    table.exists =
        run_text(owner, "CREATE DATABASE IF NOT EXISTS " ACTIVITY_DATABASE " ENGINE = Memory") &&
        run_text(owner, create_table);
}

static const char *find(struct slice text, const char *part)
{
    return memmem(text.ptr, text.len, part, strlen(part));
}

bool activity_rewrite(struct slice sql, struct buf *out)
{
    const char *at = find(sql, ACTIVITY_SQL);

    if (at == NULL) {
        return false;
    }
    buf_put(out, sql.ptr, (size_t)(at - sql.ptr));
    buf_put_cstr(out, attached_sql);
    buf_put_slice(out, slice_from(sql, (size_t)(at - sql.ptr) + strlen(ACTIVITY_SQL)));
    return !out->failed;
}

/* ---- taking turns ---- */

static bool acquire(uint64_t wait_ms)
{
    uint64_t deadline_ns = os_clock_mono_ns() + wait_ms * NS_PER_MS;

    mutex_lock(&table.lock);
    while (table.busy && cond_wait_until(&table.released, &table.lock, deadline_ns)) {
    }
    bool acquired = !table.busy;
    table.busy = true;
    mutex_unlock(&table.lock);
    return acquired;
}

/* False if the table was outdated. */
static bool release(struct library_conn *c)
{
    bool current = true, emptied = true;

    mutex_lock(&table.lock);
    while (table.outdated && emptied) {
        current = table.outdated = false;
        mutex_unlock(&table.lock);
        emptied = run_text(c, "TRUNCATE TABLE " ACTIVITY_TABLE);
        mutex_lock(&table.lock);
        table.outdated |= !emptied;
    }
    table.busy = false;
    cond_broadcast(&table.released);
    mutex_unlock(&table.lock);
    return current;
}

void activity_note_change(struct library_conn *owner, struct slice sql)
{
    if (!table.exists || find(sql, DISCARD_SUMMARIES) == NULL) {
        return;
    }
    mutex_lock(&table.lock);
    table.outdated = true;
    mutex_unlock(&table.lock);
    if (acquire(0)) { /* otherwise the thread that has it empties it */
        (void)release(owner);
    }
}

/* ---- updating ---- */

struct day {
    unsigned number;
    uint64_t events;
    bool stale;
};

static bool next_day(char **rows, struct day *day)
{
    if (**rows < '0' || **rows > '9') {
        return false;
    }
    day->number = (unsigned)strtoul(*rows, rows, 10);
    day->events = strtoull(*rows, rows, 10);
    day->stale = strtoul(*rows, rows, 10) != 0;
    *rows += **rows == '\n';
    return true;
}

/* A day is stale unless its summaries have the same sum of digests as its events. */
static bool list_days(struct work *w, const struct query *q, struct buf *rows)
{
    buf_printf(&w->sql,
               "SELECT day, sum(n), sum(live) != sum(kept) FROM (SELECT " EVENT_DAY " AS day, "
               "count() AS n, sum(" ACTIVITY_DIGEST ") AS live, 0 AS kept FROM q.events "
               "WHERE " IN_DAYS " GROUP BY day UNION ALL SELECT day, 0, 0, sum(digest) "
               "FROM " ACTIVITY_TABLE " WHERE " OWN_DAYS " GROUP BY day) GROUP BY day ORDER BY day",
               q->first_day, q->last_day, q->first_day, q->last_day);
    return run(w, rows);
}

static bool is_full(struct work *w, const struct query *q)
{
    struct buf rows = {0};

    buf_put_cstr(&w->sql,
                 "SELECT total_bytes FROM system.tables WHERE database = '" ACTIVITY_DATABASE "'");
    bool full = !run(w, &rows) || strtoull(rows.ptr, NULL, 10) >= q->budget->summary_bytes;
    buf_free(&rows);
    return full;
}

static bool make_room(struct work *w, const struct query *q)
{
    if (!is_full(w, q)) {
        return true;
    }
    buf_printf(&w->sql, "ALTER TABLE " ACTIVITY_TABLE " DELETE WHERE NOT (" OWN_DAYS ")",
               q->first_day, q->last_day);
    return run(w, NULL) && !is_full(w, q);
}

/* `rows` is ACTIVITY_ROWS on the property columns. */
static bool summarize(struct work *w, const struct query *q, struct slice rows, unsigned first,
                      unsigned last)
{
    buf_printf(&w->sql, "ALTER TABLE " ACTIVITY_TABLE " DELETE WHERE " OWN_DAYS, first, last);
    if (!run(w, NULL) || !make_room(w, q)) {
        return false;
    }
    buf_put_cstr(&w->sql,
                 "INSERT INTO " ACTIVITY_TABLE " SELECT getSetting('log_comment'), "
                 "any(" EVENT_DAY "), if(sum(views) > 0, minIf(timestamp, views), min(timestamp)), "
                 "min(began), max(ended), sender, timed, session_key, count(), sum(views), "
                 "groupArrayArray(titles), argMinIf(origin, began, views), sum(digest) FROM (");
    buf_put_slice(&w->sql, rows);
    buf_printf(&w->sql,
               ") WHERE " IN_DAYS " GROUP BY sender, timed, session_key, "
               "intDiv(began, 900000000)",
               first, last);
    return run(w, NULL);
}

static bool could_fit(char *days, const struct query *q)
{
    uint64_t events = 0;

    for (struct day day; next_day(&days, &day);) {
        events += day.events;
    }
    return events <= q->budget->summary_bytes / EVENT_BYTES;
}

/* Each run of stale days is summarized in batches, which stay if a later one fails. If the first
 * fails, a retry would fail too, so batches shrink until an update gets through more events. */
static bool update(struct work *w, const struct query *q, struct slice rows, char *days)
{
    struct day day = {0};
    bool more = next_day(&days, &day);
    uint64_t done = 0;

    while (more) {
        struct day first = day, last = day;
        uint64_t events = day.events;

        while ((more = next_day(&days, &day)) && day.stale == first.stale &&
               events + day.events <= table.batch_events) {
            events += day.events;
            last = day;
        }
        if (first.stale && !summarize(w, q, rows, first.number, last.number)) {
            if (done == 0 && last.number != first.number) {
                table.batch_events = events / 4;
            }
            return false;
        }
        done += first.stale ? events : 0;
    }
    if (done > table.batch_events) {
        table.batch_events = done < BATCH_EVENTS ? done : BATCH_EVENTS;
    }
    return true;
}

bool activity_attach(struct library_conn *c, const struct query *q)
{
    struct work w = {.c = c, .deadline_ns = os_clock_mono_ns() + q->time_ms * NS_PER_MS};
    struct property_plan plan = {0};
    struct buf days = {0};

    if (!table.exists || !acquire(WAIT_FOR_USE_MS)) {
        return false;
    }
    bool ok = property_plan_make(&plan, q->project, SLICE(ACTIVITY_ROWS)) &&
              list_days(&w, q, &days) && could_fit(days.ptr, q) &&
              update(&w, q, buf_slice(&plan.sql), days.ptr);
    if (ok) { /* without squashing, the two tables share their blocks */
        ok = run_text(c, "SET min_insert_block_size_rows = 0, min_insert_block_size_bytes = 0");
        buf_printf(&w.sql, ATTACH, q->first_day, q->last_day);
        ok = run(&w, NULL) && ok;
    }
    buf_free(&plan.sql);
    buf_free(&days);
    return release(c) && ok;
}
