/* The statements that build and remove days of the table of visits. */
#include <stdio.h>

#include "base/hash.h"
#include "base/thread.h"
#include "events/schema/views.h"
#include "events/table/visits/visit_state.h"
#include "os/os.h"

SQL_FILE(visit_days_sql, "src/events/table/visits/visit_days.sql");

#define POLL_MS        200
#define LEFTOVER_POLLS 150 /* after these, the whole table is dropped */
#define FINDINGS_BYTES (16u << 20)
#define EDITION_LEN    16 /* hexadecimal digits */

/* Expands `sql`, which can also use the names of session_table.sql. */
static void put(struct buf *out, const struct visit_work *w, const char *sql, int64_t first_day,
                int64_t last_day, const struct sql_value *more)
{
    const struct sql_scope own = {
        visit_days_sql,
        SQL_VALUES({"first day", .sql = NUMBER_TEXT(first_day)},
                   {"last day", .sql = NUMBER_TEXT(last_day)}, {"zone", .text = &w->zone},
                   {"before", .sql = w->before}, {"project's hash", .sql = w->project_hash}),
        NULL};

    session_plan_put_in(out, &w->plan, sql, more, own);
}

static bool run(struct visit_work *w, const char *sql, int64_t first_day, int64_t last_day,
                const struct sql_value *more)
{
    w->plan.lacks_condition_cache = table_of(w->s)->sessions.lacks_condition_cache;
    put(&w->s->sql, w, sql, first_day, last_day, more);
    return script_send(w->s);
}

static bool run_plain(struct script *s, const char *sql, const struct sql_value *values)
{
    return run(&(struct visit_work){.s = s}, sql, 0, 0, values);
}

static void choose_project(struct visit_work *w, const char *project)
{
    buf_free(&w->plan.project);
    statement_put_string(&w->plan.project, slice_cstr(project));
    if (run(w, "{{hash of the project}}", 0, 0, NULL) &&
        (!script_text(w->s, "hash", w->project_hash, sizeof w->project_hash) ||
         w->project_hash[strspn(w->project_hash, "0123456789")] != '\0')) {
        script_fail(w->s, "ClickHouse returned an unexpected row");
    }
}

static unsigned count_repairs(struct query_table *t, const char *project)
{
    return t->sessions.clearings + *session_repairs(t, project);
}

bool visit_work_begin(struct visit_work *w, const char *project, const char *zone)
{
    struct query_table *t = table_of(w->s);

    statement_put_string(&w->zone, slice_cstr(zone));
    w->repairs = count_repairs(t, project);
    w->began_ms = (int64_t)os_clock_real_ms();
    if (t->sessions.clearings_in_progress != 0 || t->sessions.suspect || !t->sessions.exists) {
        return false;
    }
    choose_project(w, project);
    number_text(w->before, script_count(w->s, "SELECT toUnixTimestamp64Milli(now64(3)) AS n"));
    query_table_await_inserts(w->s);
    session_plan_read(w->s, &w->plan, project, NULL, NULL);
    bool is_readable = !w->s->failed && w->plan.intact;
    w->is_small = is_readable && w->plan.events < visit_events_min();
    return is_readable && !w->is_small;
}

bool visit_work_held(const struct visit_work *w, const char *project)
{
    return !w->s->failed && count_repairs(table_of(w->s), project) == w->repairs;
}

void visit_work_end(struct visit_work *w)
{
    buf_free(&w->plan.project);
    buf_free(&w->zone);
}

void visit_survey(struct visit_work *w, int64_t first_day, int64_t last_day, struct buf *out)
{
    w->s->output_bytes_max = FINDINGS_BYTES;
    (void)run(w, "{{survey}}", first_day, last_day, NULL);
    for (struct slice rows = buf_slice(&w->s->output), row; statement_next_row(&rows, &row);) {
        const struct visit_finding found = {
            .day = statement_number(row, "number"),
            .stamp = (uint64_t)statement_number(row, "stamp"),
            .events = (uint64_t)statement_number(row, "events"),
            .unstored = (uint64_t)statement_number(row, "unstored"),
            .held_stamp = (uint64_t)statement_number(row, "held_stamp"),
            .held_rules = (uint64_t)statement_number(row, "held_rules"),
            .rows = (uint64_t)statement_number(row, "rows"),
            .links = (uint64_t)statement_number(row, "links"),
            .mixed = statement_number(row, "mixed") != 0};

        buf_put(out, &found, sizeof found);
    }
    if (out->failed) {
        script_fail(w->s, "out of memory");
    }
}

void visit_stage_day(struct visit_work *w, const struct visit_rules *rules, struct visit_day *day)
{
    struct script *s = w->s;

    (void)run(w, "{{stamp of a day}}", day->day, day->day, NULL);
    *day = (struct visit_day){.day = day->day,
                              .events = (uint64_t)script_column(s, "events"),
                              .built = true,
                              .stamp = (uint64_t)script_column(s, "stamp"),
                              .as_of_ms = w->began_ms};
    bool unstored = script_column(s, "unstored") != 0; /* their parts are slow to plan */
    const struct sql_value *values = SQL_VALUES(
        {"stamp", .sql = NUMBER_TEXT(day->stamp)}, {"rules", .sql = NUMBER_TEXT(rules->hash)},
        {"and unstored parts", .sql = unstored ? "{{unstored parts}}" : ""},
        {"kept parts", .text = &rules->parts},
        {"links version", .sql = NUMBER_TEXT(script_column(s, "links_version"))});
    visit_drop_staging(s);
    (void)run_plain(s, "{{create staging table}}", NULL);
    (void)run(w, "{{stage day}}", day->day, day->day, values);
    (void)run_plain(s, "{{count staged rows}}", NULL);
    day->rows = (uint64_t)script_column(s, "n");
}

void visit_replace_day(struct visit_work *w, int64_t day)
{
    (void)run(w, "{{replace day}}", day, day, NULL);
}

void visit_drop_day(struct visit_work *w, int64_t day)
{
    (void)run(w, "{{drop day}}", day, day, NULL);
}

void visit_list_projects(struct script *s, struct buf *out)
{
    (void)run_plain(s, "{{projects}}",
                    SQL_VALUES({"events min", .sql = NUMBER_TEXT(visit_events_min())}));
    script_take_output(s, out);
}

/* Rows hold the results of definitions, such as a visit's channel, which a release can change. */
static void hash_definitions(struct script *s, char out[EDITION_LEN + 1])
{
    const struct sql_value *blanks = SQL_VALUES(
        {"edition", .sql = ""}, {"definer", .sql = ""}, {"strict", .sql = EXTERNAL_STRICT},
        {"own project", .sql = OWN_PROJECT}, {"stamp", .sql = ""}, {"rules", .sql = ""},
        {"and unstored parts", .sql = "{{unstored parts}}"}, {"kept parts", .sql = ""},
        {"links version", .sql = ""}, {"settings", .sql = ""});
    uint8_t digest[SHA256_LEN];
    struct buf text = {0};
    struct sha256 hash;

    put(&text, &(struct visit_work){0}, "{{definitions}}", 0, 0, blanks);
    if (text.failed) {
        script_fail(s, "out of memory");
    }
    sha256_start(&hash);
    sha256_add(&hash, text.ptr, text.len);
    sha256_end(&hash, digest);
    hex_encode(out, digest, EDITION_LEN / 2);
    buf_free(&text);
}

void visit_create_table(struct script *s)
{
    bool embedded = s->target->embedded;
    char edition[EDITION_LEN + 1] = "";
    const struct sql_value *values = SQL_VALUES({"edition", .sql = edition});

    hash_definitions(s, edition);
    if (run_plain(s, "{{other editions}}", values) && script_column(s, "n") != 0) {
        (void)run_plain(s, "{{drop view}}", NULL);
        visit_drop_table(s);
    }
    (void)run_plain(s, "{{create table}}", values);
    (void)run_plain(
        s, "{{create view}}",
        SQL_VALUES({"definer", .sql = embedded ? "DEFINER = viewer SQL SECURITY DEFINER " : ""},
                   {"strict", .sql = embedded ? EMBEDDED_STRICT : EXTERNAL_STRICT},
                   {"own project", .sql = embedded ? OWN_PROJECT : ""}));
}

bool visit_table_is_readable(struct script *s)
{
    return run_plain(s, "{{read stamps}}", NULL);
}

void visit_drop_staging(struct script *s)
{
    (void)run_plain(s, "{{drop staging table}}", NULL);
}

void visit_drop_table(struct script *s)
{
    visit_table_invalidate(SLICE(""));
    (void)run_plain(s, "{{drop table}}", NULL);
    visits.drops++;
    visit_table_invalidate(SLICE(""));
}

void visit_drop_rows(struct script *s, const char *project)
{
    struct visit_work w = {.s = s};
    struct buf days = {0};

    visit_table_invalidate(slice_cstr(project));
    if (!script_lock(s, &visits.replacing)) {
        return;
    }
    choose_project(&w, project);
    (void)run(&w, "{{held days}}", 0, 0, NULL);
    script_take_output(s, &days);
    for (struct slice rows = buf_slice(&days), row; statement_next_row(&rows, &row);) {
        visit_drop_day(&w, statement_number(row, "number"));
    }
    script_unlock(&visits.replacing);
    buf_free(&days);
    visit_work_end(&w);
}

/* ---- for the jobs ---- */

static bool has_tables(struct script *s)
{
    return run_plain(s, "{{catalog}}", NULL) && script_column(s, "n") != 0;
}

/* Whatever keeps ClickHouse from removing some rows, removing all of them will do. */
static void drop_table_if_refused(struct script *s)
{
    if (s->failed && !s->unreachable && s->hold == HOLD_NONE) {
        script_recover(s);
        visit_drop_table(s);
    }
}

/* True if the builder should work on this shard. A small server needs only one statement. */
static bool tend_shard(struct script *s)
{
    static bool is_absent[SHARDS_MAX];
    const struct query_table *t = table_of(s);
    bool fits = s->target->shard == 0 && !t->replicated && t->enabled && t->events.sorted;
    bool is_large = fits && t->signs.rows >= visit_events_min();
    bool *absent = &is_absent[shard_index(s->target)];

    if (!t->sessions.exists || (*absent && !is_large) || (t->automatic && !t->enabled) ||
        !run_plain(s, "{{catalog}}", NULL)) {
        return false;
    }
    bool exists = script_column(s, "n") != 0, is_full = hold_of(s->target, USE_SPACE) == HOLD_DISK;
    *absent = !exists && !is_large && !visits.wanted;
    visits.session_rows = (uint64_t)script_column(s, "session_rows");
    if (is_full && !visit_is_eager()) { /* the space that it frees must not bring it back at once */
        visits.full_until_ns = os_clock_mono_ns() + VISIT_FULL_NS;
    }
    if (exists && (!fits || is_full) && pthread_rwlock_trywrlock(&visits.working) == 0) {
        visit_drop_staging(s);
        visit_drop_table(s);
        script_unlock(&visits.working);
    }
    return fits && !is_full && t->state == TABLE_READY && table_has_columns(t) &&
           (exists || is_large);
}

void visit_table_tend(struct script *s)
{
    bool wanted = false;

    if (s->failed || s->hold != HOLD_NONE) {
        return;
    }
    s->timeout_ms = 0;
    FOR_EACH_SHARD (s, !s->failed) {
        wanted = tend_shard(s);
    }
    if (!s->failed) {
        visits.wanted = wanted;
    }
    script_recover(s);
    mutex_lock(&visits.mutex);
    if (wanted && visits.worker != NULL) {
        worker_notify(visits.worker);
    }
    mutex_unlock(&visits.mutex);
}

int visit_table_drop_project(struct script *s, const char *project, struct err *e)
{
    visit_table_invalidate(slice_cstr(project));
    FOR_EACH_SHARD (s, !s->failed) {
        if (has_tables(s)) {
            visit_drop_rows(s, project);
            drop_table_if_refused(s);
        }
    }
    return script_error(s, "cannot update the table of visits: ", e);
}

/* Keeps only the days whose events are still those of their stamps. */
static void drop_outdated(struct script *s, const char *project)
{
    char zone[PROJECT_ZONE_MAX + 1] = "";
    struct visit_work w = {.s = s};
    struct buf findings = {0};

    mutex_lock(&visits.mutex);
    const struct visit_project *p = visit_find_project(project);
    int64_t first_day = p != NULL ? p->first_day : 0, last_day = p != NULL ? p->last_day : 0;
    (void)snprintf(zone, sizeof zone, "%s", p != NULL ? p->zone : "");
    mutex_unlock(&visits.mutex);
    bool compared = zone[0] != '\0' && visit_work_begin(&w, project, zone);
    if (compared) {
        visit_survey(&w, first_day, last_day, &findings);
    }
    FOR_EACH_FINDING (found, &findings) {
        if (found->rows != 0 && (found->mixed || found->held_stamp != found->stamp)) {
            visit_drop_day(&w, found->day);
        }
    }
    if (!compared || !visit_work_held(&w, project)) {
        visit_drop_rows(s, project);
    }
    buf_free(&findings);
    visit_work_end(&w);
}

static void await_files(struct script *s)
{
    for (unsigned polls = 0; run_plain(s, "{{leftover parts}}", NULL); polls++) {
        if (script_column(s, "detached") != 0 || polls == LEFTOVER_POLLS) {
            visit_drop_table(s);
            return;
        }
        if (script_column(s, "replaced") == 0) {
            return;
        }
        (void)os_poll(NULL, 0, POLL_MS);
    }
}

int visit_table_purge(struct job *job, const char *project, struct err *e)
{
    struct script *s = job->clickhouse;

    visit_table_invalidate(slice_cstr(project));
    /* A build that began before the erasure has rows in the staging table until it ends. */
    if (script_lock(s, &visits.working)) {
        s->timeout_ms = SCRIPT_SLOW_MS;
        FOR_EACH_SHARD (s, !s->failed) {
            if (has_tables(s)) {
                visit_drop_staging(s);
                if (!s->failed) {
                    drop_outdated(s, project);
                    await_files(s);
                    drop_table_if_refused(s);
                }
            }
        }
        s->timeout_ms = 0;
        visit_table_invalidate(slice_cstr(project));
        script_unlock(&visits.working);
    }
    return script_error(s, "cannot update the table of visits: ", e);
}
