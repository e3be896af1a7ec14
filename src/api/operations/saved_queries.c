/* Keeping a project's SQL statements and reports by name. Statements are not checked or run.
 * A report is the request of an analysis, kept as it was given, so `days` stays relative. */
#include "store/projects/saved_queries.h"

#include <stdio.h>

#include "api/api.h"
#include "os/os.h"

#define REPORTS_PATH PROJECT_PATH "/saved-reports"

static const char *const kinds[] = {"traffic", "trend", "funnel", "retention", NULL};
static const char *const measures[] = {
    "events",   "persons", "sum",      "mean",        "median",          "p75",
    "visitors", "views",   "sessions", "bounce_rate", "session_seconds", NULL};
enum { FIRST_OF_SUMS = 2, FIRST_OF_TRAFFIC = 6 }; /* indexes of measures */

static struct slice member_or_null(struct slice report, const char *name)
{
    struct slice value;

    return json_member(report, slice_cstr(name), &value) ? value : SLICE("null");
}

static bool is_about_reports(const struct call *call)
{
    return slice_starts(slice_cstr(call->op->path), SLICE(REPORTS_PATH));
}

static struct saved_query named_query(const struct call *call)
{
    return (struct saved_query){.project = call->project,
                                .is_report = is_about_reports(call),
                                .name = call_input(call, "name")->text};
}

static int put_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct buf *out = ctx;

    (void)e;
    jw_object(out, NULL);
    jw_text(out, "name", db_column(row, 0));
    jw_time(out, "updated_at", sqlite3_column_int64(row, 1));
    if (!slice_eq(db_column(row, 2), SLICE("sql"))) {
        jw_text(out, "kind", db_column(row, 2));
        jw_raw(out, "measure", member_or_null(db_column(row, 3), "measure"));
        jw_raw(out, "request", member_or_null(db_column(row, 3), "request"));
    }
    jw_end_object(out);
    return 0;
}

static int list_queries(struct call *call, struct err *e)
{
    bool reports = is_about_reports(call);
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    jw_array(call->out, reports ? "reports" : "queries");
    r = r != 0 ? r
               : saved_query_each(store_reader_db(reader), call->project, reports, put_row,
                                  call->out, e);
    jw_end_array(call->out);
    return r;
}

static int get_query(struct call *call, struct err *e)
{
    struct saved_query q = named_query(call);
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    r = r != 0 ? r : saved_query_load(store_reader_db(reader), &q, call->arena, e);
    if (r == 0) {
        jw_text(call->out, "name", q.name);
        jw_time(call->out, "updated_at", q.updated_ms);
        jw_text(call->out, "sql", q.text);
    }
    return r;
}

static int save_query(struct call *call, struct err *e)
{
    struct saved_query q = named_query(call);
    bool printable = q.name.len != 0;

    q.updated_ms = (int64_t)os_clock_real_ms();
    q.kind = q.is_report ? call_input(call, "kind")->text : SLICE("sql");
    q.text = q.is_report ? buf_slice(&call->scratch) : call_input(call, "sql")->text;
    for (size_t i = 0; i < q.name.len; i++) {
        printable = printable && (unsigned char)q.name.ptr[i] >= ' ' && q.name.ptr[i] != 0x7f;
    }
    if (!printable) {
        return err_set(e, ERR_INVALID_REQUEST, "name must not be empty or have control characters");
    }
    if (q.text.len == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "sql is empty");
    }
    jw_text(call->out, "name", q.name);
    jw_time(call->out, "updated_at", q.updated_ms);
    return saved_query_put(call->m->store, &q, call_input(call, "replace")->number != 0, e);
}

static int delete_query(struct call *call, struct err *e)
{
    const struct saved_query q = named_query(call);

    return saved_query_remove(call->m->store, &q, e);
}

static int send_result(struct call *call, struct err *e)
{
    jw_object(call->out, "result");
    int r = operation_find(call->op->id)->reply(call, e);
    jw_end_object(call->out);
    return r;
}

/* Turns the call into one of the analysis `kind`, whose response becomes the member `result`. */
static int become_report(struct call *call, struct slice kind, struct slice request, struct err *e)
{
    const char *const *known = kinds;
    char id[32];

    while (*known != NULL && !slice_eq(kind, slice_cstr(*known))) {
        known++;
    }
    if (*known == NULL) {
        return err_set(e, ERR_INVALID_REQUEST, "its kind is unknown");
    }
    (void)snprintf(id, sizeof id, "get-%s", *known);
    struct operation *op = arena_alloc(call->arena, sizeof *op);
    call->state = arena_calloc(call->arena, 1, operation_find(id)->state_size);
    if (op == NULL || call->state == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the request");
    }
    *op = *operation_find(id);
    op->reply = send_result;
    call->op = op;
    call->request.query = SLICE("");
    call->request.body = request;
    memset(call->inputs, 0, sizeof call->inputs);
    return call_read_inputs(call, e);
}

static int check_measure(const struct input *measure, const struct call *report, struct err *e)
{
    bool is_trend = strcmp(report->op->id, "get-trend") == 0;
    bool fits = strcmp(report->op->id, "get-traffic") == 0;
    const char *needs = "a traffic report";

    if (measure->number < FIRST_OF_SUMS) {
        fits |= is_trend;
        needs = "a trend or a traffic report";
    } else if (measure->number < FIRST_OF_TRAFFIC) {
        fits = is_trend && call_input(report, "sum")->given;
        needs = "a trend whose request names a property in sum";
    }
    return fits || !measure->given
               ? 0
               : err_set(e, ERR_INVALID_REQUEST, "measure %s needs %s", measure->text.ptr, needs);
}

/* Leaves the text to store in call->scratch. Without a carrier, the analysis writes its
 * statement but does not run it. */
static int check_report(struct call *call, struct err *e)
{
    struct slice request = call_input(call, "request")->text;
    struct call trial = {.m = call->m,
                         .request.path = call->request.path,
                         .caller = &(struct caller){.kind = CALLER_SOCKET},
                         .arena = call->arena,
                         .project = call->project};

    if (request.len > SAVED_REPORT_BYTES) {
        return err_set(e, ERR_INVALID_REQUEST, "request may have at most %d bytes",
                       SAVED_REPORT_BYTES);
    }
    int r = become_report(&trial, call_input(call, "kind")->text, request, e);
    if (r == 0 && trial.op != NULL) {
        *(struct input *)call->state = *call_input(&trial, "timezone");
        r = trial.op->prepare(&trial, e);
        r = r != 0 ? r : check_measure(call_input(call, "measure"), &trial, e);
    }
    buf_free(&trial.scratch);
    jw_object(&call->scratch, NULL);
    jw_cstr(&call->scratch, "measure", call_input(call, "measure")->text.ptr);
    jw_raw(&call->scratch, "request", request);
    jw_end_object(&call->scratch);
    return call->scratch.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : r;
}

static int check_report_zone(struct call *call, struct err *e)
{
    const struct input *zone = call->state;

    return zone->given ? manage_check_time_zone(zone, e) : 0;
}

/* A trend without rank_by is ranked by the measure that the console charts. The result's
 * pointer is NULL if memory runs out. */
static struct slice ranked_request(struct call *call, const struct saved_query *q)
{
    struct slice request = member_or_null(q->text, "request"), value;
    char measure[32] = "";
    size_t index = 0;

    (void)json_member_text(q->text, SLICE("measure"), measure, sizeof measure);
    while (index < FIRST_OF_TRAFFIC && strcmp(measure, measures[index]) != 0) {
        index++;
    }
    if (!slice_eq(q->kind, SLICE("trend")) || json_type_of(request) != JSON_OBJECT ||
        json_member(request, SLICE("rank_by"), &value) ||
        index >= (json_member(request, SLICE("sum"), &value) ? FIRST_OF_TRAFFIC : FIRST_OF_SUMS)) {
        return request;
    }
    struct buf ranked = {0};
    buf_put(&ranked, request.ptr, request.len - 1); /* without its closing brace */
    jw_cstr(&ranked, "rank_by", measure);
    jw_end_object(&ranked);
    request = (struct slice){ranked.failed ? NULL : arena_copy(call->arena, buf_slice(&ranked)),
                             ranked.len};
    buf_free(&ranked);
    return request;
}

static int run_report(struct call *call, struct err *e)
{
    struct saved_query q = named_query(call);
    int r = saved_query_load(store_db(call->m->store), &q, call->arena, e);

    if (r != 0) {
        return r;
    }
    jw_text(call->out, "kind", q.kind);
    struct slice request = ranked_request(call, &q);
    if (request.ptr == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the request");
    }
    r = become_report(call, q.kind, request, e);
    if (r == ERR_INVALID_REQUEST) {
        return err_set(e, ERR_CONFLICT, "cannot read this saved report; replace or delete it");
    }
    return r != 0 ? r : call->op->prepare(call, e);
}

#define SCOPES_SAVING (SCOPE_REPORTS_WRITE | SCOPE_PROJECT_MANAGE)
#define QUERIES_PATH  PROJECT_PATH "/saved-queries"
#define NAME_FIELD(place) \
    FIELD(TEXT, "name", "Its name", .max = SAVED_QUERY_NAME_BYTES, .operand = true, .in = (place))
#define SUMMARY_FIELDS \
    FIELD(TEXT, "name", "Its name"), FIELD(TIME, "updated_at", "When it was last saved")
#define KIND_FIELD FIELD(TEXT, "kind", "The analysis", .choices = kinds, .operand = true)

static const struct field summary[] = {SUMMARY_FIELDS, {0}};
static const struct field report[] = {
    SUMMARY_FIELDS,
    KIND_FIELD,
    FIELD(TEXT, "measure", "What the console charts", .nullable = true),
    FIELD(OBJECT, "request", "As it was saved; null if it is damaged", .nullable = true),
    {0}};

const struct operation saved_queries_operations[] = {
    // clang-format off
    {.id = "list-saved-queries", .summary = "List a project's saved queries",
     .method = HTTP_GET, .path = QUERIES_PATH, .status = 200, .command = "saved-query list",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ | SCOPE_PROJECT_MANAGE,
     .effect = EFFECT_READ,
     .output = FIELDS(FIELD(OBJECTS, "queries", "In order of name", .members = summary)),
     .work = list_queries},
    {.id = "get-saved-query", .summary = "Show the SQL of a saved query",
     .method = HTTP_GET, .path = QUERIES_PATH "/query", .status = 200,
     .command = "saved-query show",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ | SCOPE_PROJECT_MANAGE,
     .effect = EFFECT_READ, .input = FIELDS(NAME_FIELD(IN_QUERY)),
     .output = FIELDS(SUMMARY_FIELDS, FIELD(TEXT, "sql", "The statement")), .work = get_query},
    {.id = "save-query", .summary = "Save an SQL statement under a name",
     .method = HTTP_POST, .path = QUERIES_PATH, .status = 200, .command = "saved-query save",
     .access = ACCESS_PROJECT, .scopes = SCOPES_SAVING, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT, .body_bytes_max = 512u << 10,
     .input = FIELDS(NAME_FIELD(IN_BODY),
                     FIELD(TEXT, "sql", "The statement", .max = SAVED_QUERY_SQL_BYTES,
                           .operand = true),
                     FIELD(BOOL, "replace", "Overwrite a query of this name", .optional = true)),
     .output = summary, .write = save_query},
    {.id = "delete-saved-query", .summary = "Delete a saved query",
     .method = HTTP_DELETE, .path = QUERIES_PATH, .status = 204, .command = "saved-query delete",
     .access = ACCESS_PROJECT, .scopes = SCOPES_SAVING, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(NAME_FIELD(IN_QUERY)), .write = delete_query},
    {.id = "list-saved-reports", .summary = "List a project's saved reports",
     .method = HTTP_GET, .path = REPORTS_PATH, .status = 200, .command = "saved-report list",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ | SCOPE_PROJECT_MANAGE,
     .effect = EFFECT_READ,
     .output = FIELDS(FIELD(OBJECTS, "reports", "In order of name", .members = report)),
     .work = list_queries},
    {.id = "run-saved-report", .summary = "Run a saved report",
     .method = HTTP_GET, .path = REPORTS_PATH "/result", .status = 200,
     .command = "saved-report run",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(NAME_FIELD(IN_QUERY)),
     .output = FIELDS(KIND_FIELD, FIELD(OBJECT, "result", "The response of get-KIND")),
     .prepare = run_report},
    {.id = "save-report", .summary = "Save a traffic, trend, funnel or retention report",
     .method = HTTP_POST, .path = REPORTS_PATH, .status = 200, .command = "saved-report save",
     .access = ACCESS_PROJECT, .scopes = SCOPES_SAVING, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT,
     .input = FIELDS(NAME_FIELD(IN_BODY), KIND_FIELD,
                     FIELD(OBJECT, "request", "The body of get-KIND, as in {\"days\":7}"),
                     FIELD(TEXT, "measure", "What the console charts of a trend or of traffic",
                           .choices = measures, .optional = true),
                     FIELD(BOOL, "replace", "Overwrite a report of this name", .optional = true)),
     .output = summary, .state_size = sizeof(struct input),
     .prepare = check_report, .work = check_report_zone, .write = save_query},
    {.id = "delete-saved-report", .summary = "Delete a saved report",
     .method = HTTP_DELETE, .path = REPORTS_PATH, .status = 204, .command = "saved-report delete",
     .access = ACCESS_PROJECT, .scopes = SCOPES_SAVING, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(NAME_FIELD(IN_QUERY)), .write = delete_query},
    // clang-format on
    {0}};
