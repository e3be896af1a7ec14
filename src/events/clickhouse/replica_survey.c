/* Finds the servers behind a load balancer that lack the replicated tables, keeps statements away
 * from them, and names them in the status.
 *
 * A replaced replica passes the balancer's health check while it is empty, and it can have an
 * unreplicated table where the others have a replicated one. What one statement finds therefore
 * says nothing about the server that gets the next. A server is complete if it replicates every
 * table that any server does.
 *
 *   A statement without a sync   always runs in a session on a complete server.
 *   A statement with a sync      moves on to another server if the sync shows an incomplete one.
 *   An insert                    runs in such a session while a server is under suspicion. A
 *                                missing table refuses it anyway, and a survey precedes the first.
 *
 * Only the balancer's address is known, so a survey asks over several new connections. It is
 * repeated every minute, and sooner under suspicion. Nothing is stored. */
#include <stdio.h>

#include "base/problem.h"
#include "base/thread.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/clickhouse/fixed_settings.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/schema/views.h"
#include "os/os.h"
#include "json/read.h"

SQL_FILE(replica_survey_sql, "src/events/clickhouse/replica_survey.sql");

#define SAMPLES            16 /* miss one of three servers about once in 650 surveys */
#define SAMPLES_OF_NOTHING 8  /* end a survey if none has a replicated table */
#define SILENCES_MAX       2  /* requests without a response, which end a survey */
#define PICKS_MAX          16
#define SAMPLE_MS          5000u
#define PERIOD_NS          (60 * NS_PER_S)
#define SUSPICION_NS       (3 * NS_PER_S)
#define NAME_BYTES         64
#define FINDINGS_BYTES     300

static const char *const tables[] = {EVENTS_TABLE, PERSONS_TABLE, PERSON_IDS_TABLE, SESSIONS_TABLE};
#define TABLE_COUNT (sizeof tables / sizeof *tables)
#define TABLE_ARRAY \
    "['" EVENTS_TABLE "', '" PERSONS_TABLE "', '" PERSON_IDS_TABLE "', '" SESSIONS_TABLE "']"
#define EVENTS_BIT 1u

static const struct problem_kind incomplete = {
    .code = "clickhouse_degraded",
    .title = "A ClickHouse replica lacks replicated tables",
    .remedy = "Take it out of the load balancer. If it has lost its data, run `SYSTEM DROP REPLICA "
              "'NAME' FROM DATABASE tallyman` on another replica, with your database's name. Drop "
              "any unreplicated tables on it alone, but rename an events_v2 that has rows. Then "
              "run the output of `tallyman clickhouse ddl --cluster CLUSTER`, and put it back "
              "after `SYSTEM SYNC REPLICA` of each table. See "
              "docs/operations/clickhouse-replicas.md."};

/* Of each shard's servers, for all threads. */
static struct survey {
    _Atomic uint64_t ended_ns;         /* 0 before the first */
    atomic_uint expected;              /* the tables of a complete server */
    atomic_bool found_events;          /* some server replicates events_v2 */
    atomic_bool suspects;              /* one is incomplete, or has refused a table since */
    atomic_bool has_findings;          /* the problem is listed */
    char unreplicated[FINDINGS_BYTES]; /* the finding of such a table, or ""; under text_lock */
    char unreplicated_at[NAME_BYTES];  /* the replica that has this table; under `running` */
    pthread_mutex_t running;
} surveys[SHARDS_MAX];
static pthread_mutex_t text_lock = PTHREAD_MUTEX_INITIALIZER;

struct sample {
    char session[UNIQUE_NAME_BYTES];
    unsigned present, replicated;
};

struct surveyor {
    struct clickhouse *c;
    const atomic_bool *cancel;
    struct buf rows; /* of the latest request */
    struct sink_result result;
    unsigned expected;
    char findings[FINDINGS_BYTES], unreplicated[FINDINGS_BYTES];
    char unreplicated_at[NAME_BYTES];
    bool keeper_agrees; /* it names the replica of the previous survey's unreplicated table */
};

static void create_locks(void)
{
    for (unsigned i = 0; i < SHARDS_MAX; i++) {
        mutex_init(&surveys[i].running);
    }
}

static struct survey *survey_of(const struct clickhouse *c)
{
    return &surveys[shard_index(&c->to)];
}

/* Sends a statement in the session, which it opens if that is "". */
static bool ask(struct surveyor *v, const char *statement, char session[UNIQUE_NAME_BYTES])
{
    struct buf query = {0}, sql = {0};
    struct net_answer a = {0};
    struct err e = {.text = "out of memory"};
    const struct sql_value *values =
        SQL_VALUES({"tables", .sql = TABLE_ARRAY}, {"database", .sql = v->c->to.database});
    bool opens = session[0] == '\0';

    if (opens) {
        clickhouse_unique_name(session);
    }
    sql_expand(&sql, statement, &(struct sql_scope){replica_survey_sql, values, NULL});
    buf_printf(&query, "default_format=JSONEachRow&session_id=%s%s", session,
               opens ? "" : "&session_check=1");
    fixed_settings_put(&query, FOR_STATEMENTS, false);
    buf_put_char(&query, '\0');
    int outcome =
        query.failed || sql.failed
            ? ERR_NO_MEMORY
            : clickhouse_post_to_session(v->c, query.ptr, buf_slice(&sql), v->cancel, &a, &e);
    buf_clear(&v->rows);
    clickhouse_take_output(&a, &v->rows);
    clickhouse_judge(outcome, &a, &e, 0, &v->result);
    clickhouse_explain_refusal(&a, "the replica check", &v->result);
    net_answer_free(&a);
    buf_free(&query);
    buf_free(&sql);
    return v->result.verdict == SINK_DELIVERED;
}

static bool take_sample(struct surveyor *v, struct sample *out)
{
    out->session[0] = '\0';
    bool responded = ask(v, "{{tables of this server}}", out->session);
    out->present = (unsigned)statement_number(buf_slice(&v->rows), "present");
    out->replicated = (unsigned)statement_number(buf_slice(&v->rows), "replicated");
    return responded;
}

/* ---- a survey ---- */

static void put_tables(struct buf *text, const char *before, unsigned set)
{
    for (unsigned i = 0; i < TABLE_COUNT; i++) {
        if ((set >> i & 1) != 0) {
            buf_printf(text, "%s%s", before, tables[i]);
            before = ", ";
        }
    }
}

/* Adds a finding, unless that replica has one. `row` has its name. True if it added a finding for
 * the replica of the previous survey's unreplicated table. */
static bool note_finding(struct surveyor *v, struct slice row, const char *lacks, unsigned lacking,
                         unsigned unreplicated)
{
    char name[NAME_BYTES], subject[NAME_BYTES + 16];
    struct buf text = {0};
    size_t used = strlen(v->findings);

    if (row.len == 0 || !json_member_text(row, SLICE("name"), name, sizeof name)) {
        (void)snprintf(name, sizeof name, "(unknown)");
    }
    (void)snprintf(subject, sizeof subject, "replica %s ", name);
    buf_put_cstr(&text, subject);
    put_tables(&text, "has an unreplicated ", unreplicated);
    buf_put_cstr(&text, unreplicated != 0 && lacking != 0 ? " and " : "");
    put_tables(&text, lacks, lacking);
    buf_put_char(&text, '\0');
    bool adds = !text.failed && strstr(v->findings, subject) == NULL;
    if (adds) {
        (void)snprintf(v->findings + used, sizeof v->findings - used, "%s%s", used != 0 ? "; " : "",
                       text.ptr);
        if (unreplicated != 0) {
            (void)snprintf(v->unreplicated, sizeof v->unreplicated, "%s", text.ptr);
            memcpy(v->unreplicated_at, name, strlen(name) + 1);
        }
    }
    buf_free(&text);
    return adds && strcmp(name, survey_of(v->c)->unreplicated_at) == 0;
}

static void name_incomplete(struct surveyor *v, struct sample *samples, unsigned count)
{
    for (struct sample *s = samples; s < samples + count; s++) {
        unsigned lacking = v->expected & ~s->replicated;

        if (lacking == 0) {
            continue;
        }
        if (!ask(v, "{{replica macro}}", s->session) && v->result.code > 0) {
            (void)ask(v, "{{host name}}", s->session);
        }
        if (v->rows.len != 0 || v->findings[0] == '\0') {
            note_finding(v, buf_slice(&v->rows), "lacks ", lacking & ~s->present,
                         lacking & s->present);
        }
        if (v->result.verdict != SINK_DELIVERED) {
            return;
        }
    }
}

/* A survey can miss a server. Its unreplicated table counts for as long as Keeper agrees. */
static void keep_earlier_finding(struct surveyor *v)
{
    if (v->unreplicated[0] == '\0' && v->keeper_agrees) {
        (void)replica_survey_unreplicated(&v->c->to, v->unreplicated, sizeof v->unreplicated);
        memcpy(v->unreplicated_at, survey_of(v->c)->unreplicated_at, NAME_BYTES);
    }
}

static void name_from_keeper(struct surveyor *v, struct sample *samples, unsigned count)
{
    struct sample *s = samples;

    while (s < samples + count && s->replicated != v->expected) {
        s++;
    }
    if (s < samples + count && ask(v, "{{replicas that lack tables in keeper}}", s->session)) {
        for (struct slice rest = buf_slice(&v->rows), row; statement_next_row(&rest, &row);) {
            v->keeper_agrees |=
                note_finding(v, row, "does not replicate ",
                             v->expected & ~(unsigned)statement_number(row, "replicated"), 0);
        }
    }
}

static void publish(const struct surveyor *v)
{
    struct survey *survey = survey_of(v->c);
    char subject[SHARD_SUBJECT_BYTES];

    mutex_lock(&text_lock);
    bool changed = strcmp(survey->unreplicated, v->unreplicated) != 0;
    memcpy(survey->unreplicated, v->unreplicated, sizeof survey->unreplicated);
    mutex_unlock(&text_lock);
    memcpy(survey->unreplicated_at, v->unreplicated_at, sizeof survey->unreplicated_at);
    clickhouse_subject(v->c, subject);
    survey->has_findings = v->findings[0] != '\0';
    if (survey->has_findings) {
        problem_raise(&incomplete, subject, "%s", v->findings);
    } else {
        problem_clear(&incomplete, subject);
    }
    /* Rows may have gone to that table alone. This sends all persons again, and counts events. */
    if (changed && v->c->to.adoption != NULL) {
        reconcile_soon(RECONCILE_ALL);
    }
}

/* False if no server has responded. */
static bool run_survey(struct surveyor *v)
{
    struct survey *survey = survey_of(v->c);
    struct sample samples[SAMPLES];
    unsigned count = 0, silences = 0;

    while (count < (v->expected != 0 ? SAMPLES : SAMPLES_OF_NOTHING) && silences < SILENCES_MAX) {
        clickhouse_reconnect(v->c);
        if (take_sample(v, &samples[count])) {
            v->expected |= samples[count++].replicated;
        } else if (v->result.code > 0 && count == 0) {
            break; /* as by a server without sessions */
        } else {
            silences++;
        }
    }
    if (count == 0) {
        return silences == 0;
    }
    survey->found_events = (v->expected & EVENTS_BIT) != 0;
    if (!survey->found_events) { /* the balancer may be left with the empty server alone */
        v->expected = survey->expected;
    }
    survey->expected = v->expected;
    name_incomplete(v, samples, count);
    bool met_incomplete = v->findings[0] != '\0';
    if (v->expected != 0) {
        name_from_keeper(v, samples, count);
    }
    keep_earlier_finding(v);
    /* A survey that has ended early proves nothing absent. */
    if (met_incomplete || silences < SILENCES_MAX) {
        survey->suspects = met_incomplete || v->unreplicated[0] != '\0';
        publish(v);
    }
    return true;
}

/* `asked_ns` is when the caller began to wait. */
static bool is_due(const struct survey *survey, enum survey_need need, uint64_t asked_ns)
{
    uint64_t ended_ns = survey->ended_ns;
    bool soon = need == SURVEY_FRESH || survey->suspects || survey->has_findings;

    if (need == SURVEY_FRESH && !survey->found_events) { /* the caller may create a table */
        return ended_ns < asked_ns;
    }
    return ended_ns == 0 || os_clock_mono_ns() - ended_ns >= (soon ? SUSPICION_NS : PERIOD_NS);
}

bool replica_survey_update(struct clickhouse *c, enum survey_need need, const atomic_bool *cancel,
                           struct sink_result *r)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    struct survey *survey = survey_of(c);
    struct surveyor v = {.c = c, .cancel = cancel};
    uint64_t asked_ns = os_clock_mono_ns();
    unsigned timeout_ms = c->timeout_ms;
    bool responded = true;

    (void)pthread_once(&once, create_locks);
    if (!is_due(survey, need, asked_ns) || (need == SURVEY_ROUTINE && survey->expected == 0)) {
        return true;
    }
    if (need == SURVEY_FRESH || survey->ended_ns == 0) {
        mutex_lock(&survey->running);
    } else if (pthread_mutex_trylock(&survey->running) != 0) {
        return true;
    }
    if (is_due(survey, need, asked_ns)) {
        c->timeout_ms = SAMPLE_MS;
        responded = run_survey(&v);
        c->timeout_ms = timeout_ms;
        if (responded || need == SURVEY_ROUTINE) {
            survey->ended_ns = os_clock_mono_ns();
        }
    }
    mutex_unlock(&survey->running);
    buf_free(&v.rows);
    if (!responded) {
        *r = v.result;
    }
    return responded;
}

void replica_survey_forget(struct clickhouse *c)
{
    struct survey *survey = survey_of(c);

    if (atomic_exchange(&survey->expected, 0) != 0) {
        survey->found_events = survey->suspects = false;
        publish(&(struct surveyor){.c = c});
    }
}

/* ---- what it has found ---- */

bool replica_survey_found_events(const struct clickhouse *c)
{
    return survey_of(c)->found_events;
}

bool replica_survey_suspects(const struct clickhouse *c)
{
    return survey_of(c)->suspects;
}

void replica_survey_suspect(const struct clickhouse *c)
{
    survey_of(c)->suspects = survey_of(c)->expected != 0;
}

bool replica_survey_expects(const struct clickhouse *c, struct slice table)
{
    for (unsigned i = 0; i < TABLE_COUNT; i++) {
        if (slice_eq(table, slice_cstr(tables[i]))) {
            return (survey_of(c)->expected >> i & 1) != 0;
        }
    }
    return false;
}

bool replica_survey_unreplicated(const struct clickhouse_options *target, char *out, size_t size)
{
    mutex_lock(&text_lock);
    (void)snprintf(out, size, "%s", surveys[shard_index(target)].unreplicated);
    mutex_unlock(&text_lock);
    return out[0] != '\0';
}

bool replica_survey_pick(struct clickhouse *c, const atomic_bool *cancel, struct sink_result *r)
{
    struct surveyor v = {.c = c, .cancel = cancel, .expected = survey_of(c)->expected};
    struct sample sample = {0};
    bool responded = true;

    for (int picks = 0; picks < PICKS_MAX && responded; picks++) {
        if (v.expected == 0 ||
            ((responded = take_sample(&v, &sample)) && (v.expected & ~sample.replicated) == 0)) {
            memcpy(c->session, sample.session, sizeof c->session);
            buf_free(&v.rows);
            return true;
        }
        if (responded) {
            replica_survey_suspect(c);
        }
        clickhouse_reconnect(c);
    }
    buf_free(&v.rows);
    c->session[0] = '\0';
    *r = v.result;
    r->verdict = SINK_RETRY; /* the statement itself was not sent */
    if (responded) {
        r->prepare = true;
        (void)snprintf(r->text, sizeof r->text, "no replica with all tables was reached");
    }
    return false;
}
