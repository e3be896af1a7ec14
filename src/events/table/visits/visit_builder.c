/* The thread that keeps the table of visits up to date. A step lists the projects, surveys one
 * project's days, or builds one day. It then rests for much longer than it took. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/thread.h"
#include "events/table/visits/visit_state.h"
#include "os/os.h"
#include "json/field.h"

#define REST              24u /* times as long as a step took */
#define FIRST_REST        4u  /* the same, until a project has had all its days once */
#define LIST_NS           (3600 * NS_PER_S)
#define LIST_GROWTH       10u /* the session table's rows have changed by one in so many */
#define ASK_NS            (15 * NS_PER_S) /* between the surveys that reports ask for */
#define RETRY_NS          (60 * NS_PER_S)
#define BUILDS_PER_SURVEY 4u      /* or a busy site would build only its newest day */
#define UNSTORED_MAX      500000u /* with more, the session table has to catch up first */
#define ROWS_PER_LINK     1000u   /* a day is rebuilt after one new link for so many of its rows */
#define NOT_ENOUGH_SPACE  243     /* ClickHouse's code */

static struct builder {
    struct script script;
    struct store *store;
    visit_rules_fn *rules_of;
    bool has_list;
    int logged_code;
    unsigned listed_drops;
    uint64_t listed_rows, listed_ns, retry_ns;
} builder;

static uint64_t retry_time(void)
{
    return os_clock_mono_ns() + (visit_is_eager() ? NS_PER_S : RETRY_NS);
}

/* ---- the list of projects ---- */

static void unlink_project(const struct visit_project *p)
{
    struct visit_project **link = &visits.projects;

    while (*link != p) {
        link = &(*link)->next;
    }
    *link = p->next;
}

static void append_project(struct visit_project *p)
{
    struct visit_project **link = &visits.projects;

    while (*link != NULL) {
        link = &(*link)->next;
    }
    p->next = NULL;
    *link = p;
}

static void forget(struct visit_project *p)
{
    mutex_lock(&visits.mutex);
    unlink_project(p);
    mutex_unlock(&visits.mutex);
    free(p);
}

static bool list_is_due(void)
{
    uint64_t rows = visits.session_rows;
    uint64_t change = MAX(rows, builder.listed_rows) - MIN(rows, builder.listed_rows);

    return !builder.has_list || builder.listed_drops != visits.drops ||
           change > (visit_is_eager() ? 0 : builder.listed_rows / LIST_GROWTH) ||
           os_clock_mono_ns() - builder.listed_ns > LIST_NS;
}

static void note_project(struct script *s, struct slice row)
{
    char name[PROJECT_NAME_MAX + 1];

    if (!json_member_text(row, SLICE("project"), name, sizeof name) || name[0] == '\0') {
        return; /* only rows inserted by hand can have such a name */
    }
    struct visit_project *p = visit_find_project(name);
    if (statement_number(row, "is_large") == 0) {
        visit_drop_rows(s, name);
    } else if (p == NULL && (p = calloc(1, sizeof *p)) != NULL) {
        memcpy(p->name, name, sizeof name);
        mutex_lock(&visits.mutex);
        append_project(p);
        mutex_unlock(&visits.mutex);
    }
    if (p != NULL) {
        p->is_listed = p->needs_survey = statement_number(row, "is_large") != 0;
    }
}

static void list_projects(struct script *s)
{
    struct buf rows = {0};

    builder.listed_drops = visits.drops;
    builder.listed_rows = visits.session_rows;
    builder.listed_ns = os_clock_mono_ns();
    visit_drop_staging(s); /* a crash leaves it behind */
    visit_create_table(s);
    visit_list_projects(s, &rows);
    for (struct slice rest = buf_slice(&rows), row; statement_next_row(&rest, &row);) {
        note_project(s, row);
    }
    buf_free(&rows);
    for (struct visit_project *p = visits.projects, *next; p != NULL; p = next) {
        next = p->next;
        if (!p->is_listed && !s->failed) {
            forget(p);
        } else {
            p->is_listed = false;
        }
    }
    builder.has_list = !s->failed;
}

/* ---- surveys ---- */

static struct visit_day *find_day(struct visit_project *p, int64_t day)
{
    for (size_t i = 0; i < p->count; i++) {
        if (p->days[i].day == day) {
            return &p->days[i];
        }
    }
    return NULL;
}

/* `known` is what the builder remembers of the day's rows, or NULL. Rows whose events have changed
 * stay in use until they are rebuilt, but only if nothing has been removed. */
static struct visit_day judge_day(const struct visit_finding *found, const struct visit_day *known,
                                  const struct visit_project *next, bool only_added)
{
    struct visit_day day = {.day = found->day, .events = found->events, .due = true};
    bool is_sound = found->rows != 0 && found->held_rules == next->rules;
    uint64_t stamp = found->held_stamp;

    if (known != NULL && known->rows == 0) { /* all its events are excluded */
        is_sound = found->rows == 0;
        stamp = known->stamp;
    } else if (known != NULL) {
        is_sound = is_sound && known->stamp == stamp && known->rows == found->rows;
    }
    if (is_sound && !found->mixed && (stamp == found->stamp || (known != NULL && only_added))) {
        day.built = true;
        day.stamp = stamp;
        day.rows = found->rows;
        day.as_of_ms = stamp == found->stamp ? next->surveyed_ms : known->as_of_ms;
        day.due = stamp != found->stamp || found->links * ROWS_PER_LINK > found->rows;
    }
    return day;
}

/* Fills next->days, and appends the numbers of the days whose rows must go. */
static void judge_days(struct visit_project *p, const struct buf *findings,
                       struct visit_project *next, struct buf *unwanted)
{
    bool only_added = next->surveyed_removals == p->surveyed_removals;

    FOR_EACH_FINDING (found, findings) {
        const struct visit_day *known = next->rules == p->rules ? find_day(p, found->day) : NULL;
        struct visit_day day = {0};

        if (found->events != 0 && next->count < VISIT_DAYS_MAX) {
            day = judge_day(found, known != NULL && known->built ? known : NULL, next, only_added);
            next->days[next->count++] = day;
        } else if (found->events != 0) {
            next->first_day = MAX(next->first_day, found->day + 1);
        }
        if (found->rows != 0 && !day.built) {
            buf_put(unwanted, &found->day, sizeof found->day);
        }
    }
}

static void adopt_survey(struct visit_project *p, const struct visit_project *next,
                         const struct visit_rules *rules, bool drops)
{
    p->was_complete &= p->rules == next->rules;
    p->needs_survey = false;
    p->builds = 0;
    mutex_lock(&visits.mutex);
    memcpy(p->zone, rules->zone, sizeof p->zone);
    p->rules = next->rules;
    p->first_day = next->first_day;
    p->last_day = next->last_day;
    p->surveyed_ms = next->surveyed_ms;
    /* Reports that are running must notice that days go. */
    p->removals += drops;
    p->surveyed_removals = next->surveyed_removals + drops;
    p->count = next->count;
    memcpy(p->days, next->days, sizeof p->days);
    mutex_unlock(&visits.mutex);
}

static bool has_removals(const struct visit_project *p)
{
    return visit_count_removals(p) != p->surveyed_removals;
}

static void survey(struct script *s, struct visit_project *p, const struct visit_rules *rules)
{
    struct visit_project next = {.rules = rules->hash,
                                 .surveyed_removals = visit_count_removals(p)};
    struct visit_work w = {.s = s};
    struct buf findings = {0}, unwanted = {0};
    uint64_t unstored = 0;

    p->asked = false;
    p->needs_survey = true;
    p->surveyed_ns = os_clock_mono_ns();
    bool began = visit_work_begin(&w, p->name, rules->zone);
    next.surveyed_ms = w.began_ms;
    next.first_day = p->count == VISIT_DAYS_MAX ? p->first_day : 1;
    next.last_day = w.began_ms / 1000 / VISIT_DAY_S + VISIT_DAYS_AHEAD;
    if (began) {
        visit_survey(&w, next.first_day, next.last_day, &findings);
        judge_days(p, &findings, &next, &unwanted);
    } else if (w.is_small || has_removals(p)) {
        /* Without a comparison, any day may have what was removed, and SQL can read it. */
        visit_drop_rows(s, p->name);
    }
    FOR_EACH_FINDING (found, &findings) {
        unstored += found->unstored;
    }
    if (began && !unwanted.failed && visit_work_held(&w, p->name)) {
        const int64_t *days = (const void *)unwanted.ptr;

        adopt_survey(p, &next, rules, unwanted.len != 0);
        for (size_t i = 0; i < unwanted.len / sizeof *days; i++) {
            visit_drop_day(&w, days[i]);
        }
    }
    if (!began || s->failed || unstored > UNSTORED_MAX) {
        p->needs_survey = true;
        p->retry_ns = retry_time();
    }
    buf_free(&findings);
    buf_free(&unwanted);
    visit_work_end(&w);
}

/* ---- builds ---- */

/* Missing days come first, because no report can do without them. */
static struct visit_day *next_day(struct visit_project *p)
{
    struct visit_day *due = NULL;

    for (struct visit_day *d = p->days; d < p->days + p->count; d++) {
        if (!d->built) {
            return d;
        }
        due = due == NULL && d->due ? d : due;
    }
    return due;
}

static void build(struct script *s, struct visit_project *p, const struct visit_rules *rules,
                  struct visit_day *day)
{
    struct visit_work w = {.s = s};
    struct visit_day fresh = {.day = day->day};

    p->builds++;
    if (!visit_work_begin(&w, p->name, rules->zone)) {
        p->retry_ns = retry_time();
        visit_work_end(&w);
        return;
    }
    visit_stage_day(&w, rules, &fresh);
    if (visit_work_held(&w, p->name) && script_lock(s, &visits.replacing)) {
        /* After a removal, the rows may have what was removed, or belong to a deleted project. */
        if (!has_removals(p)) {
            p->replacing = true;
            (fresh.rows != 0 ? visit_replace_day : visit_drop_day)(&w, day->day);
            mutex_lock(&visits.mutex);
            *day = s->failed ? (struct visit_day){.day = day->day} : fresh;
            p->replacing = false;
            mutex_unlock(&visits.mutex);
        }
        script_unlock(&visits.replacing);
    }
    visit_drop_staging(s);
    visit_work_end(&w);
}

/* ---- the steps ---- */

static bool survey_is_due(struct visit_project *p)
{
    bool asked = p->asked && (visit_is_eager() || os_clock_mono_ns() - p->surveyed_ns > ASK_NS);

    return p->needs_survey || has_removals(p) ||
           (asked && (p->builds >= BUILDS_PER_SURVEY || next_day(p) == NULL));
}

/* Projects take turns. NULL if none has work. */
static struct visit_project *next_project(void)
{
    struct visit_project *p = visits.projects;

    while (p != NULL &&
           (os_clock_mono_ns() < p->retry_ns || !(survey_is_due(p) || next_day(p) != NULL))) {
        p = p->next;
    }
    if (p != NULL) {
        mutex_lock(&visits.mutex);
        unlink_project(p);
        append_project(p);
        mutex_unlock(&visits.mutex);
    }
    return p;
}

static void update_project(struct script *s, struct visit_project *p)
{
    struct visit_rules rules = {0};

    if (!builder.rules_of(builder.store, p->name, &rules)) {
        script_fail(s, "out of memory");
    } else if (rules.hash == 0) {
        if (p->needs_survey || p->rules != 0) {
            visit_drop_rows(s, p->name);
        }
        p->asked = false;
        p->surveyed_ns = os_clock_mono_ns();
        adopt_survey(p, &(struct visit_project){.surveyed_removals = visit_count_removals(p)},
                     &rules, false);
    } else if (rules.hash != p->rules || survey_is_due(p)) {
        survey(s, p, &rules);
    } else {
        build(s, p, &rules, next_day(p));
    }
    const struct visit_day *next = next_day(p);
    p->was_complete |= p->count != 0 && (next == NULL || next->built);
    if (s->failed) {
        p->needs_survey = true;
        p->retry_ns = retry_time();
    }
    buf_free(&rules.parts);
}

/* Nothing here is an alarm: reports read the session table meanwhile. */
static void handle_failure(struct script *s)
{
    int code = s->result.code;

    if (s->unreachable || s->hold != HOLD_NONE) {
        return;
    }
    if (code != builder.logged_code) {
        log_line(LOG_INFO, "query-table", "the table of visits is not up to date: %s",
                 s->result.text);
        builder.logged_code = code;
    }
    script_recover(s);
    visit_drop_staging(s);
    if (code == NOT_ENOUGH_SPACE) {
        visits.full_until_ns = os_clock_mono_ns() + VISIT_FULL_NS;
        visit_drop_table(s);
    } else if (!visit_table_is_readable(s) && !s->unreachable && s->hold == HOLD_NONE) {
        script_recover(s);
        visit_drop_table(s);
    }
}

/* Returns how many times as long as it took the builder must rest, or 0 if there was no work. */
static unsigned work(struct script *s)
{
    struct visit_project *p = NULL;

    if (atomic_exchange(&visits.damaged, false)) {
        log_line(LOG_INFO, "query-table", "the table of visits may be damaged, and is rebuilt");
        visit_drop_table(s);
    } else if (list_is_due()) {
        list_projects(s);
        builder.retry_ns = s->failed ? retry_time() : 0;
    } else if ((p = next_project()) != NULL) {
        update_project(s, p);
    } else {
        return 0;
    }
    if (s->failed) {
        handle_failure(s);
    }
    return p != NULL && !p->was_complete ? FIRST_REST : REST;
}

static uint64_t step(struct worker *worker, void *ctx)
{
    struct script *s = &builder.script;
    uint64_t start_ns = os_clock_mono_ns();
    unsigned rest = 0;

    (void)ctx;
    if (!visits.wanted || start_ns < MAX(builder.retry_ns, visits.full_until_ns) ||
        hold_of(s->target, USE_DELETE | USE_SPACE) != HOLD_NONE) {
        return WORKER_IDLE;
    }
    *s = (struct script){.target = s->target,
                         .cancel = worker_cancel(worker),
                         .use = USE_DELETE,
                         .timeout_ms = SCRIPT_SLOW_MS,
                         .skip_table_check = true};
    if (script_lock(s, &visits.working)) {
        start_ns = os_clock_mono_ns();
        rest = work(s);
        script_unlock(&visits.working);
    }
    script_end(s);
    if (rest == 0) {
        return WORKER_IDLE;
    }
    return visit_is_eager() ? 0 : (os_clock_mono_ns() - start_ns) / 1000000 * rest;
}

int visit_table_start(const struct job_env *env, visit_rules_fn *rules, struct err *e)
{
    const struct worker_options options = {.name = "visits",
                                           .data = env->data,
                                           .store = env->store,
                                           .server = env->server,
                                           .step = step};
    struct worker *worker = NULL;

    if (env->clickhouse == NULL || spans_shards(env->clickhouse)) {
        return 0;
    }
    builder =
        (struct builder){.script.target = env->clickhouse, .store = env->store, .rules_of = rules};
    visits.table = env->clickhouse->query_table;
    int r = worker_start(&options, &worker, e);
    mutex_lock(&visits.mutex);
    visits.worker = worker;
    mutex_unlock(&visits.mutex);
    return r;
}

void visit_table_stop(void)
{
    mutex_lock(&visits.mutex);
    struct worker *worker = visits.worker;
    visits.worker = NULL;
    mutex_unlock(&visits.mutex);
    worker_stop(worker);
    while (visits.projects != NULL) {
        forget(visits.projects);
    }
}
