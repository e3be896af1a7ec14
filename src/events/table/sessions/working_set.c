/* A set never changes. It is labelled with the state of the engine's tables before its rows were
 * read, and serves a report only if that is still their state. An update makes a new set from an
 * older one. Nothing is written to disk, so a crash leaves nothing behind. */
#include "events/table/sessions/working_set.h"

#include <stdio.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/text.h"
#include "events/schema/views.h"
#include "events/schema/working_schema.h"
#include "events/table/sessions/session_plan.h"
#include "events/table/sessions/working_list.h"
#include "os/os.h"
#include "json/read.h"

SQL_FILE(working_set_sql, "src/events/table/sessions/working_set.sql");

constexpr int64_t DAY_S = 86400;
constexpr unsigned STATE_MS = 5000;
constexpr unsigned BUILD_MS = 30000;    /* the engine ends a slow one before that */
constexpr uint64_t MEMORY_SHARE = 16;   /* all sets together get one part in this many */
constexpr uint64_t BUILD_MEMORY = 3;    /* times that limit, which is about a query's share */
constexpr uint64_t EVENT_BYTES = 190;   /* roughly, in a set */
constexpr uint64_t EVENTS_MAX = 500000; /* of a set, as for a small report */
constexpr int64_t LATEST_MAX = 10000;   /* events today; a busier site gains nothing */
constexpr uint64_t NUMBER_MAX = 999999999999999; /* that the engine takes in a header */
constexpr size_t TABLE_BYTES = PROJECT_NAME_MAX + 64;

/* The long texts, which only the view `sessions` needs. */
static const char *const left_out[] = {"project",   "session_id", "referrer",
                                       "first_url", "last_url",   nullptr};

struct work {
    struct script s;
    struct session_plan plan; /* for its project alone */
    struct working_set set;   /* the one that is wanted */
    int64_t today, latest_events;
    uint64_t events_max, bytes_max;
    bool has_dated_links;
};

static struct script script_beside(const struct script *job_script)
{
    return (struct script){
        .target = job_script->target, .cancel = job_script->cancel, .skip_table_check = true};
}

static const char *table_name(char out[TABLE_BYTES], const char *prefix,
                              const struct working_set *set)
{
    (void)snprintf(out, TABLE_BYTES, WORKING_DATABASE ".`%s" WORKING_NAME_FORMAT "`", prefix,
                   (int)PROJECT_NAME_MAX, set->project, (unsigned long long)set->source.number);
    return out;
}

static bool run(struct work *w, const char *sql, const struct sql_value *more)
{
    const struct sql_value *values =
        SQL_VALUES({"since", .sql = NUMBER_TEXT(w->set.since_s)},
                   {"before", .sql = NUMBER_TEXT(w->set.until_s)},
                   {"day number", .sql = NUMBER_TEXT(w->today)},
                   {"links table", .sql = PERSON_IDS_TABLE}, {"database", .sql = WORKING_DATABASE});

    session_plan_put_in(&w->s.sql, &w->plan, sql, more,
                        (struct sql_scope){.file = working_set_sql, .values = values});
    return script_send(&w->s);
}

/* Appends the part columns that `sql` names and a set has. False if it names another one too. */
static bool put_columns(struct buf *out, struct slice sql)
{
    struct buf named = {};

    derived_put_columns(&named, sql, SLICE(""));
    for (struct slice rest = buf_slice(&named); rest.len != 0;) {
        struct slice name = text_take_until(&rest, ',');
        const char *const *other = left_out;

        rest = slice_from(rest, MIN(rest.len, 1)); /* the space after the comma */
        while (*other != nullptr && !slice_eq(name, slice_cstr(*other))) {
            other++;
        }
        if (*other == nullptr) {
            buf_printf(out, "%s%.*s", out->len != 0 ? ", " : "", (int)name.len, name.ptr);
        }
    }
    out->failed |= named.failed;
    bool all = !out->failed && out->len == named.len;
    buf_free(&named);
    return all;
}

static bool has_columns_of(struct slice sql)
{
    struct buf columns = {};
    bool all = put_columns(&columns, sql);

    buf_free(&columns);
    return all;
}

/* ---- dropping ---- */

/* Drops the tables that are not listed. A set is listed before its table is created. */
static void sweep(struct work *w)
{
    struct buf tables = {};
    char name[TABLE_BYTES];

    (void)working_list_take_untidy();
    run(w, "{{tables}}", nullptr);
    script_take_output(&w->s, &tables);
    for (struct slice rows = buf_slice(&tables), row; statement_next_row(&rows, &row);) {
        if (!working_list_has((uint64_t)statement_number(row, "number")) &&
            json_member_text(row, SLICE("name"), name, sizeof name)) {
            script_run(&w->s, "DROP TABLE IF EXISTS " WORKING_DATABASE ".`%s`", name);
        }
    }
    if (w->s.failed || tables.failed) {
        working_list_note_untidy();
    }
    buf_free(&tables);
}

int working_set_drop(const struct script *job_script, const char *project, struct err *e)
{
    struct working_turn turn = {.project = project};
    struct work w = {.s = script_beside(job_script)};

    if (w.s.target == nullptr || !w.s.target->embedded) {
        return 0;
    }
    working_list_begin(&turn); /* a build may be running */
    working_set_forget(project);
    working_list_end(&turn);
    sweep(&w);
    script_end(&w.s);
    return script_error(&w.s, "cannot drop the working sets: ", e);
}

void working_set_tend(const struct script *job_script)
{
    if (working_list_take_untidy()) {
        struct work w = {.s = script_beside(job_script)};

        w.s.timeout_ms = STATE_MS;
        sweep(&w);
        script_end(&w.s);
    }
}

/* ---- building ---- */

static void read_state(struct work *w)
{
    bool stored = table_of(&w->s)->sessions.exists;

    w->s.timeout_ms = STATE_MS;
    run(w, "{{state}}",
        SQL_VALUES({"start macro", .sql = ENGINE_START_MACRO},
                   {"links are settled", .sql = w->has_dated_links ? "1" : "0"},
                   {"stored parts", .sql = stored ? "{{parts of the session table}}" : "0"}));
    w->s.timeout_ms = BUILD_MS;
    w->set.state.earlier = script_column(&w->s, "earlier");
    w->set.state.latest = script_column(&w->s, "latest");
    w->latest_events = script_column(&w->s, "latest_events");
    w->bytes_max = (uint64_t)script_column(&w->s, "engine_bytes") / MEMORY_SHARE;
}

/* `older` is the table that `source` may name. */
static void fill(struct work *w, const char *source, const char *older)
{
    char table[TABLE_BYTES], staged[TABLE_BYTES];
    struct buf all = {}, columns = {};

    sql_expand(&all, "{{part columns}}", &derived_from_columns);
    columns.failed = all.failed;
    (void)put_columns(&columns, buf_slice(&all));
    run(w, "{{build}}",
        SQL_VALUES(
            {"source", .sql = source}, {"older table", .sql = older},
            {"table", .sql = table_name(table, "", &w->set)},
            {"staged", .sql = table_name(staged, "staged ", &w->set)},
            {"part columns", .text = &columns}, {"share", .sql = "1"},
            {"with dated links", .sql = w->has_dated_links ? WITH_DATED_LINKS : WITH_LASTING_LINKS},
            {"earliest day number", .sql = NUMBER_TEXT(w->set.source.earliest_day)},
            {"build bytes", .sql = NUMBER_TEXT(BUILD_MEMORY * w->bytes_max)},
            {"event parts",
             .sql = "SELECT {{part columns}} FROM " PROPERTY_DATABASE "." EVENT_PARTS_VIEW}));
    run(w, "{{tables}} AND number = {{number}}",
        SQL_VALUES({"number", .sql = NUMBER_TEXT(w->set.source.number)}));
    w->set.source.rows = (uint64_t)script_column(&w->s, "rows");
    w->set.bytes = (uint64_t)script_column(&w->s, "bytes");
    w->set.phase = w->set.bytes <= w->bytes_max ? SET_READY : SET_REFUSED;
    buf_free(&all);
    buf_free(&columns);
}

static void update(struct work *w, const struct working_set *older)
{
    char table[TABLE_BYTES];

    w->set.source.earliest_day = MIN(older->source.earliest_day, w->today);
    fill(w, "{{kept and latest parts}}", table_name(table, "", older));
}

static void build(struct work *w)
{
    struct query_table *t = table_of(&w->s);
    const struct session_period period = {
        .project = w->set.project, .since_s = w->set.since_s, .until_s = w->set.until_s};
    uint64_t events_max = MIN(w->events_max, w->bytes_max / EVENT_BYTES);
    struct session_source parts;

    session_table_read(t, &period, w->s.cancel, &parts);
    bool fits = parts.sql.len != 0 && parts.stored < events_max &&
                run(w, "{{obstacles}}",
                    SQL_VALUES({"has too many events",
                                .sql = parts.reads_table ? "0" : "{{is a large project}}"},
                               {"events max", .sql = NUMBER_TEXT(2 * LATEST_MAX)})) &&
                script_column(&w->s, "n") == 0;
    w->set.phase = SET_REFUSED;
    if (fits) {
        w->set.source.earliest_day = parts.earliest_day;
        fill(w, parts.reads_table ? parts.sql.ptr : "{{all events}}", "");
    }
    if (!session_table_held(t, &parts)) {
        script_recover(&w->s);
        w->set.phase = SET_VACANT;
    }
    buf_free(&parts.sql);
}

/* A table that has gone, or an engine that is away, says nothing about the next attempt. */
static enum working_phase phase_after_failure(const struct work *w)
{
    if (w->s.unreachable || w->s.result.code == CODE_UNKNOWN_TABLE) {
        working_set_forget(w->set.project);
        return SET_VACANT;
    }
    log_line(LOG_INFO, "query", "cannot build a working set of project %s: code %d", w->set.project,
             w->s.result.code);
    return SET_REFUSED;
}

static struct working_source make(struct work *w, const struct working_set *older)
{
    uint64_t *number = &w->set.source.number;

    /* Errors tell a missing table from a forbidden one, so nobody must be able to guess a name. */
    if (os_random(number, sizeof *number) != 0) {
        return (struct working_source){};
    }
    *number = *number % NUMBER_MAX + 1;
    working_list_add(&w->set);
    if (w->latest_events > LATEST_MAX) {
        w->set.phase = SET_REFUSED;
    } else if (older->phase == SET_READY) {
        update(w, older);
    } else {
        build(w);
    }
    if (w->s.failed) {
        w->set.phase = phase_after_failure(w);
    }
    bool ready = working_list_finish(&w->set, w->bytes_max) && w->set.phase == SET_READY;
    if (!w->s.failed && working_list_take_untidy()) {
        sweep(w);
    }
    return ready ? w->set.source : (struct working_source){};
}

/* ---- reading ---- */

struct working_source working_set_read(struct query_table *t, const struct working_request *request,
                                       const atomic_bool *cancel)
{
    const struct session_period *period = &request->period;
    int64_t now_s = (int64_t)(os_clock_real_ms() / 1000);
    struct working_turn turn = {.project = period->project};
    struct working_source found = {};

    if (t == nullptr || !t->target->embedded || t->state != TABLE_READY || !table_has_columns(t) ||
        !has_columns_of(request->columns)) {
        return found;
    }
    /* Reports on a running period end at different times in the future, and share a set. */
    struct work w = {
        .s = {.target = t->target, .cancel = cancel, .skip_table_check = true},
        .set = {.since_s = period->since_s,
                .until_s = period->until_s > now_s ? SESSION_TIME_MAX : period->until_s},
        .today = now_s / DAY_S,
        .has_dated_links = request->has_dated_links,
        .events_max = MIN(period->events_max, EVENTS_MAX)};
    (void)snprintf(w.set.project, sizeof w.set.project, "%s", period->project);
    if (!working_list_covers(&w.set) && (!request->may_build || working_list_refuses(&w.set))) {
        return found;
    }
    statement_put_string(&w.plan.project, slice_cstr(period->project));
    working_list_begin(&turn);
    read_state(&w);
    if (!w.s.failed) {
        const struct working_set best = working_list_find(&w.set);

        if (best.phase == SET_READY && best.state.latest == w.set.state.latest) {
            found = best.source;
        } else if (request->may_build && !working_list_refuses(&w.set)) {
            found = make(&w, &best);
        }
    }
    working_list_end(&turn);
    script_end(&w.s);
    buf_free(&w.plan.project);
    return found;
}
