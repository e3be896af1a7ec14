/* POST /api/v1/projects/{id}/query: SQL over the delivered events of one project.
 *
 * At most MANAGE_QUERIES_MAX are under way, each on a thread of its own, so that slow queries take
 * neither the loop's time nor the workers'; a few more wait behind them, and the rest is 429. One
 * project never has all of these places, and projects take turns. A result is held whole (bounded
 * by bytes_max) before the first byte is sent, so that an error in the middle of it is a status and
 * not half an answer; it is then streamed from where it is.
 *
 * Viewers, who may be anyone with a link, have their own places: one of their queries runs at a
 * time in the whole server, and it starts only if no other query can. A viewer's report with
 * max_age_seconds needs no place if an identical one has finished that recently, or is in progress.
 * It is then that query's guest. The query lives until its own client and all guests have left.
 *
 * The thread comes back by http_post_job and is joined by the loop. manage_end joins what is left;
 * what those posted is then taken by http_free, when their clients have gone. Nothing here is
 * durable; everything is an answer. */
#include "api/query/api_query.h"

#include <stdlib.h>

#include "base/ensure.h"
#include "base/thread.h"
#include "events/clickhouse/script.h"
#include "events/query/gate.h"
#include "events/table/query_table.h"
#include "os/os.h"

#define NAME(sym, name, clickhouse, type) name,
#define TYPE(sym, name, clickhouse, type) type,
static const char *const format_names[] = {MANAGE_QUERY_FORMATS(NAME) NULL};
static const char *const media_types[] = {MANAGE_QUERY_FORMATS(TYPE) NULL};

/* A project may have this many queries waiting even if others have filled the queue. */
#define WAITING_RESERVED 4u
/* A project's viewers get a burst, then a report a second, which stays within a reader's quota. */
#define VIEWER_BURST       60u
#define VIEWER_WAITING_MAX 8u
#define GUESTS_BYTES_MAX   (64u << 20) /* of their requests and statements */
#define TOO_MANY_VIEWERS   "too many viewers are loading reports; retry in a few seconds"

#define FILTER_NAME_SHOWN 60u

struct viewer_rate {
    int64_t project;
    uint64_t due_ns; /* when its viewers have their whole burst again */
};

static void start(struct manage_query *q);
static void admit(struct manage_query *q);

/* ---- answers ---- */

/* The state of the engine behind a message, in brackets. */
static void add_engine_state(struct manage_query *q)
{
    struct manage *m = q->m;
    struct manage_engine st = {0};

    if (m->engine_status == NULL || m->query.readers != NULL) {
        return;
    }
    m->engine_status(m->engine_ctx, &st);
    if (strcmp(st.state, "running") ==
        0) { /* a frozen process runs too, so this explains nothing */
        return;
    }
    if (q->text.len != 0) {
        q->text.len--; /* its NUL */
    }
    buf_printf(&q->text, " (%s%s%s)", st.state, st.detail[0] != '\0' ? ": " : "", st.detail);
    buf_put_char(&q->text, '\0');
}

/* The client of a report wrote no SQL, so the error names its longest input and filter. */
static void blame_longest_input(struct manage_query *q)
{
    const struct call *call = q->call;
    struct slice filter = SLICE("");
    size_t longest = 0, filter_bytes = 0;
    struct err e;

    for (size_t i = 0; operation_input(call->op, i) != NULL; i++) {
        longest = call->inputs[i].text.len > call->inputs[longest].text.len ? i : longest;
    }
    const struct field *input = operation_input(call->op, longest);
    struct json_iter it =
        json_iter_object(input->type == FIELD_OBJECT ? call->inputs[longest].text : SLICE("{}"));
    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        if (value.len > filter_bytes) {
            filter = name.len <= FILTER_NAME_SHOWN ? name : SLICE("");
            filter_bytes = value.len;
        }
    }
    err_set(&e, ERR_INVALID_QUERY,
            "%s%s%.*s is too long: the report's SQL, which repeats it, may have %u bytes; use "
            "fewer or shorter values, or starts_with",
            input->name, filter.len != 0 ? "." : "", (int)filter.len, filter.ptr,
            GATE_SQL_BYTES_MAX);
    q->clickhouse = 0;
    manage_query_fail(q, e.code, e.text);
}

static void describe_failure(struct manage_query *q, struct err *e)
{
    if (q->report != NULL && q->clickhouse == CODE_ACCESS_DENIED &&
        q->sql.len > GATE_SQL_BYTES_MAX) {
        blame_longest_input(q);
    }
    if (q->viewer && q->clickhouse != 0) { /* ClickHouse may quote the SQL, or stored values */
        manage_query_fail(q, q->code,
                          "the report failed; check the time zone or shorten the period");
    } else if (!q->viewer && q->code == ERR_ENGINE_UNAVAILABLE && !atomic_load(&q->m->cancel)) {
        add_engine_state(q);
    }
    if (q->clickhouse != 0) {
        jw_uint(q->call->details, "code", (uint64_t)q->clickhouse);
    }
    const char *text = q->text.failed || q->text.len == 0 ? "the query failed" : q->text.ptr;
    err_set(e, q->code, "query: %.200s", text);
    if (err_status(q->code) < 500 || q->code == ERR_ENGINE_UNAVAILABLE) {
        q->call->result.message = arena_copy(q->call->arena, slice_cstr(text)); /* in full */
    }
}

/* Header values are ASCII. */
static void add_delivery_header(struct manage_query *q)
{
    struct buf b = {0};

    manage_put_delivery(&b, &q->delivery);
    for (size_t i = 0; i < b.len; i++) {
        b.ptr[i] = (unsigned char)b.ptr[i] < 0x7f ? b.ptr[i] : '?';
    }
    if (!b.failed) {
        q->call->result.header = "Tallyman-Delivery";
        q->call->result.header_value = arena_copy(q->call->arena, buf_slice(&b));
    }
    buf_free(&b);
}

static void suggest_columns(const struct manage_query *q)
{
    const struct manage *m = q->m;

    if (m->query.slow_ms == 0 || m->clickhouse == NULL || m->stopping ||
        (q->code != 0 && q->code != ERR_QUERY_LIMIT)) {
        return;
    }
    if (q->report != NULL && q->report->wanted_column != NULL) {
        query_table_suggest_column(m->clickhouse->query_table, q->call->project,
                                   slice_cstr(q->report->wanted_column));
    }
    if (q->engine_ms >= m->query.slow_ms) {
        query_table_note_slow_query(m->clickhouse->query_table, q->call->project,
                                    buf_slice(&q->sql));
    }
}

static void free_query(struct manage_query *q)
{
    ensure(q->guests == NULL);
    buf_free(&q->sql);
    buf_free(&q->parameters);
    buf_free(&q->text);
    free(q);
}

/* Hands the result to the call and frees the query, which has no guests. */
static void answer(struct manage_query *q)
{
    struct err e = {0};

    suggest_columns(q);
    if (q->code != 0) {
        describe_failure(q, &e);
    } else if (q->format != MANAGE_QUERY_JSON || q->raw_format != NULL) {
        add_delivery_header(q);
    }
    buf_free(&q->call->scratch);
    q->call->scratch = q->body;
    call_resume(q->call, q->code, &e);
    free_query(q);
}

static struct manage_query *take_guest(struct manage_query *q)
{
    struct manage_query *guest = q->guests;

    if (guest != NULL) {
        q->guests = guest->next;
        guest->next = NULL;
    }
    return guest;
}

/* If the response is too large to share, each guest becomes a query of its own. */
static void share_response(struct manage_query *q, struct slice text)
{
    bool fits = text.len <= SHARED_BYTES_MAX;

    suggest_columns(q);
    if (fits) {
        manage_shared_keep(q->m, &q->identity, text);
    }
    for (struct manage_query *guest = take_guest(q); guest != NULL; guest = take_guest(q)) {
        if (fits) {
            manage_shared_respond(guest->call, text);
            free_query(guest);
        } else {
            guest->shared = false;
            admit(guest);
        }
    }
    manage_shared_respond(q->call, text);
    free_query(q);
}

/* Like answer, for a query that may have guests. They get its response or its error. */
static void answer_all(struct manage_query *q)
{
    struct buf text = {0};
    struct err e = {0};

    if (q->shared && q->code == 0 && manage_shared_make(q, &text, &e) != 0) {
        manage_query_fail(q, e.code, e.text);
    }
    if (q->shared && q->code == 0) {
        share_response(q, buf_slice(&text));
    } else {
        for (struct manage_query *guest = take_guest(q); guest != NULL; guest = take_guest(q)) {
            guest->code = q->code;
            guest->clickhouse = q->clickhouse;
            buf_put_slice(&guest->text, buf_slice(&q->text));
            answer(guest);
        }
        answer(q);
    }
    buf_free(&text);
}

/* ---- threads ---- */

static void take_out(struct manage_query **list, struct manage_query *q)
{
    while (*list != q) {
        ensure(*list != NULL);
        list = &(*list)->next;
    }
    *list = q->next;
    q->next = NULL;
}

/* Counts the queries of viewers, or else of all others. A NULL project means any. */
static unsigned count_of(const struct manage_query *list, const char *project, bool viewer)
{
    unsigned n = 0;

    for (const struct manage_query *q = list; q != NULL; q = q->next) {
        n += q->viewer == viewer && (project == NULL || strcmp(q->project, project) == 0) ? 1 : 0;
    }
    return n;
}

static bool may_start(const struct manage *m, const struct manage_query *q)
{
    const struct manage_query_options *o = &m->query;
    bool engine = o->running_max != 0;

    if (m->running_count >= (engine ? o->running_max : MANAGE_QUERIES_MAX)) {
        return false;
    }
    if (q->viewer) {
        return count_of(m->running, NULL, true) == 0;
    }
    return count_of(m->running, q->project, false) <
           (engine ? o->project_running_max : MANAGE_QUERIES_PROJECT_MAX);
}

static void append(struct manage_query **list, struct manage_query *q)
{
    while (*list != NULL) {
        list = &(*list)->next;
    }
    *list = q;
}

static bool is_abandoned(const struct manage_query *q)
{
    return q->guests == NULL && http_client_has_left(q->call->request.carrier);
}

static void drop_abandoned_from(struct manage_query **list)
{
    while (*list != NULL) {
        struct manage_query *q = *list;

        if (is_abandoned(q)) {
            take_out(list, q);
            manage_query_fail(q, ERR_OVERLOADED,
                              "the client closed the connection while the query was waiting");
            answer(q);
        } else {
            list = &q->next;
        }
    }
}

static void drop_abandoned(struct manage *m)
{
    for (struct manage_query *q = m->running; q != NULL; q = q->next) {
        drop_abandoned_from(&q->guests);
    }
    for (struct manage_query *q = m->waiting; q != NULL; q = q->next) {
        drop_abandoned_from(&q->guests);
    }
    drop_abandoned_from(&m->waiting);
}

/* A query gets at least a second, because its client may have closed only the sending side. */
void manage_query_tick(struct manage *m)
{
    manage_shared_expire(m);
    drop_abandoned(m);
    for (struct manage_query *q = m->running; q != NULL; q = q->next) {
        if (is_abandoned(q) && os_clock_mono_ns() - q->started_ns >= NS_PER_S) {
            atomic_store(&q->cancel, true);
        }
    }
}

/* Moves the waiting queries of a project that has had its turn behind all others. */
static void end_turn(struct manage *m, const char *project)
{
    struct manage_query *own = NULL;

    for (struct manage_query *q = m->waiting, *next; q != NULL; q = next) {
        next = q->next;
        if (strcmp(q->project, project) == 0) {
            take_out(&m->waiting, q);
            append(&own, q);
        }
    }
    append(&m->waiting, own);
}

static unsigned rank_of(const struct manage *m, const struct manage_query *q)
{
    return q->viewer ? m->running_count + 1 : count_of(m->running, q->project, false);
}

/* The first query of the projects that have the fewest running; NULL if none may start. */
static struct manage_query *next_to_start(const struct manage *m)
{
    struct manage_query *best = NULL;

    for (struct manage_query *q = m->waiting; q != NULL; q = q->next) {
        if (may_start(m, q) && (best == NULL || rank_of(m, q) < rank_of(m, best))) {
            best = q;
        }
    }
    return best;
}

static void start_waiting(struct manage *m)
{
    drop_abandoned(m);
    for (struct manage_query *q = next_to_start(m); q != NULL; q = next_to_start(m)) {
        take_out(&m->waiting, q);
        start(q);
    }
}

static void finished(void *ctx)
{
    struct manage_query *q = ctx;
    struct manage *m = q->m;

    if (!q->joined) {
        thread_join(q->thread);
        take_out(&m->running, q);
        m->running_count--;
    }
    end_turn(m, q->project);
    start_waiting(m); /* first, so that a guest that needs its own query does not overtake them */
    answer_all(q);
}

static void *thread_main(void *ctx)
{
    struct manage_query *q = ctx;
    struct http_server *server = q->server;

    manage_query_run(q);
    q->back = (struct http_job){.done = finished, .ctx = q};
    http_post_job(server, &q->back);
    return NULL;
}

static void start(struct manage_query *q)
{
    struct manage *m = q->m;

    if (thread_start(&q->thread, "query", thread_main, q) != 0) {
        manage_query_fail(q, ERR_OVERLOADED, "cannot start a thread for the query");
        answer_all(q);
        return;
    }
    q->started_ns = os_clock_mono_ns();
    q->next = m->running;
    m->running = q;
    m->running_count++;
}

static bool may_wait(struct manage *m, const struct manage_query *q)
{
    drop_abandoned(m);
    unsigned own = count_of(m->waiting, q->project, q->viewer);
    bool full = count_of(m->waiting, NULL, q->viewer) >= MANAGE_QUERIES_WAIT_MAX;

    if (full) {
        return own < WAITING_RESERVED;
    }
    return own < (q->viewer ? VIEWER_WAITING_MAX : MANAGE_QUERIES_WAIT_PROJECT_MAX);
}

/* An entry whose time has passed equals a new one, so any project may reuse it. NULL without
 * memory. */
static struct viewer_rate *find_viewer_rate(struct buf *rates, int64_t project, uint64_t now)
{
    struct viewer_rate *all = (void *)rates->ptr, *unused = NULL;
    size_t count = rates->len / sizeof *all;

    for (size_t i = 0; i < count; i++) {
        if (all[i].project == project) {
            return &all[i];
        }
        unused = all[i].due_ns <= now ? &all[i] : unused;
    }
    if (unused != NULL) {
        return unused;
    }
    buf_put(rates, &(struct viewer_rate){0}, sizeof *all);
    if (rates->failed) {
        buf_free(rates);
        return NULL;
    }
    all = (void *)rates->ptr;
    return &all[count];
}

static bool take_viewer_token(struct manage *m, int64_t project)
{
    uint64_t now = os_clock_mono_ns();
    struct viewer_rate *rate = find_viewer_rate(&m->viewer_rates, project, now);

    if (rate == NULL || rate->due_ns >= now + VIEWER_BURST * NS_PER_S) {
        return false;
    }
    *rate = (struct viewer_rate){project, (rate->due_ns > now ? rate->due_ns : now) + NS_PER_S};
    return true;
}

static void enter(struct manage_query *q)
{
    struct manage *m = q->m;
    bool starts = may_start(m, q); /* nobody who waits may: finished has seen to that */

    if (!(starts || may_wait(m, q)) || (q->viewer && !take_viewer_token(m, q->call->project))) {
        manage_query_fail(q, ERR_OVERLOADED,
                          q->viewer ? TOO_MANY_VIEWERS : "too many queries are in progress");
        answer(q);
    } else if (starts) {
        start(q);
    } else {
        append(&m->waiting, q);
    }
}

/* The query whose response q can share, or NULL. */
static struct manage_query *find_host(const struct manage_query *q)
{
    struct manage_query *const lists[] = {q->m->running, q->m->waiting};

    for (size_t i = 0; i < sizeof lists / sizeof(struct manage_query *); i++) {
        for (struct manage_query *host = lists[i]; host != NULL; host = host->next) {
            if (host->shared && !atomic_load(&host->cancel) &&
                report_identity_eq(&host->identity, &q->identity)) {
                return host;
            }
        }
    }
    return NULL;
}

static bool has_space_for_guest(const struct manage *m)
{
    const struct manage_query *const lists[] = {m->running, m->waiting};
    size_t count = 0, bytes = 0;

    for (size_t i = 0; i < sizeof lists / sizeof(struct manage_query *); i++) {
        for (const struct manage_query *host = lists[i]; host != NULL; host = host->next) {
            for (const struct manage_query *q = host->guests; q != NULL; q = q->next) {
                count++;
                bytes += q->call->request.body.len + q->call->arena->used_bytes + q->sql.len;
            }
        }
    }
    return count < m->query.guests_max && bytes < GUESTS_BYTES_MAX;
}

/* False if q needs a run of its own. */
static bool join(struct manage_query *q)
{
    drop_abandoned(q->m);
    struct manage_query *host = find_host(q);

    if (host != NULL && has_space_for_guest(q->m)) {
        append(&host->guests, q);
    } else if (host != NULL) {
        manage_query_fail(q, ERR_OVERLOADED, TOO_MANY_VIEWERS);
        answer(q);
    }
    return host != NULL;
}

void manage_stopping(struct manage *m)
{
    m->stopping = true;
    manage_shared_expire(m);
    atomic_store(&m->cancel, true);
    for (struct manage_query *q = m->running; q != NULL; q = q->next) {
        atomic_store(&q->cancel, true);
    }
    while (m->waiting != NULL) {
        struct manage_query *q = m->waiting;

        take_out(&m->waiting, q);
        manage_query_fail(q, ERR_ENGINE_UNAVAILABLE, "the server is stopping");
        answer_all(q);
    }
}

void manage_end(struct manage *m)
{
    manage_stopping(m);
    while (m->running != NULL) {
        struct manage_query *q = m->running;
        thread_join(q->thread);
        take_out(&m->running, q);
        m->running_count--;
        q->joined = true;
    }
    buf_free(&m->viewer_rates);
}

/* ---- the request ---- */

/* Why no query can be answered here; NULL when one can. */
static const char *nowhere(const struct manage *m)
{
    if (m->query.outside) {
        return m->query.readers != NULL
                   ? NULL
                   : "events are delivered to an external ClickHouse (clickhouse_url); set "
                     "clickhouse_readers, or query it directly";
    }
    return m->query.engine_socket == NULL
               ? "the analytics engine is not available; see tallyman status"
               : NULL;
}

static bool engine_is_running(const struct manage *m)
{
    struct manage_engine st = {0};

    if (m->engine_status != NULL) {
        m->engine_status(m->engine_ctx, &st);
    }
    return strcmp(st.state, "running") == 0;
}

static void admit(struct manage_query *q)
{
    const char *why = atomic_load(&q->m->cancel) ? "the server is stopping" : nowhere(q->m);

    if (why != NULL || q->sql.failed || q->parameters.failed) {
        manage_query_fail(q, why != NULL ? ERR_ENGINE_UNAVAILABLE : ERR_NO_MEMORY,
                          why != NULL ? why : "out of memory for the query");
        answer(q);
    } else if (!q->shared || !join(q)) {
        q->engine_expected = engine_is_running(q->m);
        manage_delivery_begin(q->call, &q->delivery);
        manage_query_hurry(q);
        enter(q);
    }
}

int manage_query_submit(struct call *call, const struct query_request *request, struct err *e)
{
    if (call->request.carrier == NULL) { /* a report that is only checked, before it is saved */
        return 0;
    }
    if (request->parameters.len > QUERY_PARAMETER_BYTES_MAX) {
        return err_set(e, ERR_INVALID_QUERY, "the parameters exceed %u bytes when URL-encoded",
                       QUERY_PARAMETER_BYTES_MAX);
    }
    bool viewer = caller_is_viewer(call->caller);
    /* A saved report and a list of persons run on a changed copy of their operation. They have the
     * plain report's identity but another response, and the list has a work phase. */
    bool shared = viewer && request->max_age != NULL && request->max_age->given &&
                  call->op == operation_find(call->op->id);
    struct report_identity identity = {0};
    struct slice recent;

    if (shared) {
        identity = manage_shared_identify(call, request);
        if (manage_shared_find(call->m, &identity, request->max_age->number, &recent)) {
            manage_shared_respond(call, recent);
            return CALL_PENDING;
        }
    }
    struct manage_query *q = malloc(sizeof *q);
    if (q == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the query");
    }
    *q = (struct manage_query){.m = call->m,
                               .call = call,
                               .viewer = viewer,
                               .shared = shared,
                               .identity = identity,
                               .format = request->format,
                               .report = request->report,
                               .plan = request->plan,
                               .has_since = request->since_s != NULL,
                               .since_s = request->since_s != NULL ? *request->since_s : 0,
                               .raw_format = request->raw_format,
                               .encode = request->encode,
                               .encode_ctx = request->encode_ctx};
    q->server = http_server_of(call->request.carrier);
    buf_put_slice(&q->sql, request->sql);
    buf_put_slice(&q->parameters, request->parameters);
    memcpy(q->project, call_project(call)->name, sizeof q->project);
    ensure(q->project[0] != '\0'); /* without one the engine would answer as to its owner */
    admit(q);
    return CALL_PENDING;
}

int call_query(struct call *call, struct slice sql, struct err *e)
{
    return manage_query_submit(call, &(struct query_request){.sql = sql}, e);
}

int call_query_since(struct call *call, struct slice sql, int64_t since_s, struct err *e)
{
    return manage_query_submit(call, &(struct query_request){.sql = sql, .since_s = &since_s}, e);
}

static int start_query(struct call *call, struct err *e)
{
    struct slice sql = call_input(call, "sql")->text;

    if (sql.len == 0) {
        return err_set(e, ERR_INVALID_QUERY, "sql is empty");
    }
    struct query_request request = {
        .sql = sql, .format = (enum manage_query_format)call_input(call, "format")->number};
    struct buf parameters = {0};
    int r = call_input(call, "params")->given
                ? manage_query_put_parameters(&parameters, call_input(call, "params")->text, e)
                : 0;

    request.parameters = buf_slice(&parameters);
    r = r != 0 ? r : manage_query_submit(call, &request, e);
    buf_free(&parameters);
    return r;
}

static int send_result(struct call *call, struct err *e)
{
    (void)e;
    buf_free(call->out);
    *call->out = call->scratch;
    call->scratch = (struct buf){0};
    call->result.media_type = media_types[call_input(call, "format")->number];
    return 0;
}

static const struct field input[] = {
    FIELD(TEXT, "sql", "One read-only ClickHouse statement over the view events", .operand = true),
    FIELD(TEXT, "format",
          "The result's format; spreadsheet is CSV in which text cannot become a formula or number",
          .choices = format_names, .fallback = "json"),
    FIELD(OBJECT, "params", "A value for each {name:Type} in the statement", .optional = true),
    {0}};

static const struct field output[] = {
    FIELD(OBJECTS, "meta", "Name and type of each column"),
    FIELD(OBJECTS, "data", "The rows"),
    FIELD(OBJECT, "totals", "The row of WITH TOTALS", .optional = true),
    FIELD(INT, "rows", "The number of rows"),
    DELIVERY_FIELD,
    {0}};

const struct operation query_operations[] = {
    // clang-format off
    {.id = "query-events", .summary = "Query a project's delivered events with SQL",
     .method = HTTP_POST, .path = PROJECT_PATH "/query", .status = 200, .command = "query",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = input, .output = output, .media_types = &media_types[MANAGE_QUERY_NDJSON],
     .body_bytes_max = 512u << 10, /* ClickHouse takes statements of 256 KiB */
     .prepare = start_query, .reply = send_result},
    // clang-format on
    {0}};
