/* run: what happens between a request and its answer.
 *
 * Every request has a connection of its own (0.2 ms), so that nothing one of them sets outlives it.
 *
 *   owner     [USE database] [SET settings] [SET readonly = 2 for GET]  the statement
 *   project   [a view of its working set]
 *             SET log_comment = 'project', limits, readonly = 1; SET ROLE NONE; USE q;
 *             a look whether that took; the gate; the statement
 *
 * A new connection is ClickHouse's user `default`, whatever is asked for: libchdb knows no other.
 * Its rights of its own are SELECT on q.events, and the role `writer` gives it all. A project's
 * connection lays the role down, and no SELECT can take it up again: only SET ROLE could, a
 * statement, which the gate refuses three times over.
 *
 * Invariant: no text of a request is run on a project's connection before the look has shown no
 * role, readonly = 1 and this project's name.
 *
 * Answers: every failure of a statement. Aborts: none. */
#include "events/engine/run.h"

#include <stdio.h>

#include "base/buf.h"
#include "base/ensure.h"
#include "events/engine/engine_protocol.h"
#include "events/engine/property_columns.h"
#include "events/engine/run_internal.h"
#include "events/engine/working_table.h"
#include "events/query/gate.h"
#include "events/query/timeline.h"
#include "events/schema/code.h"
#include "events/schema/sql.h"
#include "events/schema/views.h"
#include "os/os.h"

static char option_name[] = "tallyman-engine";
static char option_path[] = "--path=../data";
static char option_config[] = "--config-file=../config.xml";
char *const run_options[] = {option_name, option_path, option_config, NULL};

/* libchdb accepts no query ID, so a setting that has no effect on a SELECT carries one. */
#define SERIAL_SETTING "insert_keeper_fault_injection_seed"

/* Settings of a project's query beside its limits. The condition cache is off because it remembers
 * which granules matched a condition, and the view's condition is the same text for every project;
 * statistics are off because they count the rows read, other projects' too. */
static const char project_settings[] =
    ", result_overflow_mode = 'throw', timeout_overflow_mode = 'throw', "
    "use_query_condition_cache = 0, use_query_cache = 0, implicit_select = 0, "
    "allow_introspection_functions = 0, log_queries = 0, "
    "date_time_input_format = 'best_effort', cast_string_to_date_time_mode = 'best_effort', "
    "output_format_write_statistics = 0, output_format_json_validate_utf8 = 1, " QUICK_PLANNING;

/* These are slow rewrites that the reports, as they are written, do not need. */
static const char report_settings[] =
    ", optimize_aggregators_of_group_by_keys = 0, "
    "optimize_group_by_function_keys = 0, optimize_injective_functions_in_group_by = 0, "
    "optimize_limit_by_function_keys = 0, optimize_truncate_order_by_after_group_by_keys = 0, "
    "optimize_extract_common_expressions = 0";

/* The filter only keeps internal views out of schema listings. The self-test inspects them. */
#define LISTED                                                                                     \
    "'database != ''" PROPERTY_DATABASE "'' OR getSetting(''log_comment'') = ''" RUN_SELF_TEST "'" \
    "'"                                                                                            \
    "'"
static const char restrictions[] = ", allow_ddl = 0, readonly = 1, additional_table_filters = "
                                   "{'system.tables': " LISTED ", 'system.columns': " LISTED "}";

bool run_failed(const struct library_answer *a, struct query_error *e)
{
    struct slice head, tail;

    if (a->error.len == 0) {
        return false;
    }
    if (query_split_error(a->error, &head, &tail)) {
        query_fail(e, code_of(a->error), "%.*s" ERROR_GAP "%.*s", (int)head.len, head.ptr,
                   (int)tail.len, tail.ptr);
        return true;
    }
    query_fail(e, code_of(a->error), "%.*s", (int)a->error.len, a->error.ptr);
    return true;
}

bool run_command(struct library_conn *c, const struct buf *sql, struct query_error *e)
{
    struct library_answer a;
    bool ok;

    if (sql->failed) {
        query_fail(e, CODE_MEMORY_LIMIT, "out of memory for the statement");
        return false;
    }
    library_run(c, buf_slice(sql), SLICE("TSVRaw"), NULL, &a);
    ok = !run_failed(&a, e);
    library_answer_free(&a);
    return ok;
}

bool run_command_text(struct library_conn *c, const char *sql, struct query_error *e)
{
    struct buf text = {0};
    bool ok;

    buf_put_cstr(&text, sql);
    ok = run_command(c, &text, e);
    buf_free(&text);
    return ok;
}

bool run_open(struct library_conn *c, struct query_error *e)
{
    struct err why = {0};

    if (library_open(c, run_options, &why) != 0) {
        query_fail(e, CODE_CANNOT_SCHEDULE_TASK, "%s", why.text);
        return false;
    }
    return true;
}

/* ---- a project's connection ---- */

static bool look(struct library_conn *c, const struct query *q, struct query_error *e)
{
    struct library_answer a;
    struct buf want = {0};
    bool ok;

    buf_printf(&want, "0\t1\t%.*s\tq\n", (int)q->project.len, q->project.ptr);
    library_run(c,
                SLICE("SELECT length(currentRoles()) + length(enabledRoles()), "
                      "getSetting('readonly'), getSetting('log_comment'), currentDatabase()"),
                SLICE("TSVRaw"), NULL, &a);
    ok = !run_failed(&a, e);
    if (ok && (want.failed || !slice_eq(a.data, buf_slice(&want)))) {
        query_fail(e, CODE_SUPPORT_IS_DISABLED, "the connection is not restricted to the project");
        ok = false;
    }
    library_answer_free(&a);
    buf_free(&want);
    return ok;
}

/* By default ClickHouse drops threads, and starts to spill, according to the engine's free memory
 * and not the query's limit. A join spills first, because its table stays in memory while the
 * later steps run, and their thresholds apply to the memory of the whole query. */
static void put_resources(struct buf *set, const struct query *q)
{
    unsigned long long bytes = q->budget->query_bytes;

    buf_printf(set,
               ", max_threads = %llu, max_final_threads = %llu, "
               "max_threads_min_free_memory_per_thread = 0, max_memory_usage = %llu, "
               "max_bytes_before_external_join = %llu, max_bytes_before_external_group_by = %llu, "
               "max_bytes_before_external_sort = %llu, max_bytes_ratio_before_external_join = 0, "
               "max_bytes_ratio_before_external_group_by = 0, "
               "max_bytes_ratio_before_external_sort = 0, "
               "grace_hash_join_initial_buckets = 16, prefer_external_sort_block_bytes = 1048576, "
               "max_temporary_data_on_disk_size_for_query = %llu",
               (unsigned long long)q->budget->threads, (unsigned long long)q->budget->threads,
               bytes, bytes / 4, bytes / 2, bytes / 4, (unsigned long long)q->spill_bytes);
    /* That limit applies only to grouping. Sorting obeys this one, and joins only files.c's. */
    uint64_t free_bytes = 0;
    uint64_t all_queries = q->spill_bytes * BUDGET_QUERIES_MAX;
    if (os_free_space(".", &free_bytes) == 0 && free_bytes > all_queries) {
        buf_printf(set, ", min_free_disk_space_for_temporary_data = %llu",
                   (unsigned long long)(free_bytes - all_queries));
    }
}

static bool set_project(struct library_conn *c, const struct query *q, struct query_error *e)
{
    struct buf set = {0};
    bool ok;

    ensure(q->project.len != 0);
    buf_put_cstr(&set, "SET log_comment = ");
    sql_put_string(&set, q->project);
    buf_printf(&set, ", " SERIAL_SETTING " = %llu", (unsigned long long)q->serial);
    if (q->user.len != 0) {
        buf_put_cstr(&set, ", " TIMELINE_SETTING " = ");
        sql_put_string(&set, q->user);
    }
    if (q->zone.len != 0) {
        buf_put_cstr(&set, ", session_timezone = ");
        sql_put_string(&set, q->zone);
    }
    if (q->strict) {
        buf_put_cstr(&set, ", " STRICT_SETTING " = 0");
    }
    if (q->report) {
        buf_put_cstr(&set, report_settings);
    }
    if (q->small) {
        buf_put_cstr(&set, ", " NO_COMPILING ", query_plan_merge_expressions = 0");
    }
    if (q->tiered) { /* a filter on received_at must skip cold months */
        buf_put_cstr(&set, ", defer_partition_pruning_after_final = 0");
    }
    buf_printf(&set,
               ", max_execution_time = '%llu.%03llu', max_result_rows = '%llu', "
               "max_result_bytes = '%llu'",
               (unsigned long long)(q->time_ms / 1000), (unsigned long long)(q->time_ms % 1000),
               (unsigned long long)q->rows_max, (unsigned long long)q->bytes_max);
    put_resources(&set, q);
    buf_put_cstr(&set, project_settings);
    buf_put_cstr(&set, restrictions);
    ok = run_command(c, &set, e);
    buf_free(&set);
    return ok;
}

bool run_open_project(struct library_conn *c, const struct query *q, struct query_error *e)
{
    bool ok = run_open(c, e) && (q->working_set == 0 || working_table_attach(c, q, e)) &&
              set_project(c, q, e) && run_command_text(c, "SET ROLE NONE", e) &&
              run_command_text(c, "USE q", e) && look(c, q, e);

    if (!ok) {
        library_close(c);
    }
    return ok;
}

static bool gate_class(struct library_conn *c, struct slice sql, struct query_error *e)
{
    struct library_class class;

    if (!library_classify(c, sql, &class) || class.statements > 1 ||
        (class.statements == 1 && !class.read_only)) {
        query_fail(e, CODE_ACCESS_DENIED, "only one read-only statement is allowed");
        return false;
    }
    return true; /* text that does not parse has no statement: EXPLAIN says where it is wrong */
}

bool run_gate(struct library_conn *c, struct slice sql, const struct library_params *params,
              struct query_error *e)
{
    char reason[GATE_REASON_BYTES];
    struct library_answer a;
    struct buf explain = {0};
    unsigned code;
    bool ok;

    if (!gate_text(sql, reason, &code)) {
        query_fail(e, code, "%s", reason);
        return false;
    }
    if (!gate_class(c, sql, e)) {
        return false;
    }
    buf_put_cstr(&explain, GATE_EXPLAIN);
    buf_put_slice(&explain, sql);
    if (explain.failed) {
        buf_free(&explain);
        query_fail(e, CODE_MEMORY_LIMIT, "out of memory for the statement");
        return false;
    }
    library_run(c, buf_slice(&explain), SLICE("TSVRaw"), params, &a);
    ok = !run_failed(&a, e);
    if (!ok) {
        gate_correct_position(e->text);
    } else if (!gate_tree(a.data, reason)) {
        query_fail(e, CODE_ACCESS_DENIED, "%s", reason);
        ok = false;
    }
    library_answer_free(&a);
    buf_free(&explain);
    return ok;
}

bool run_join(const struct query *q, struct buf *sql, struct query_error *e)
{
    buf_put_slice(sql, q->sql);
    if (q->sql.len != 0 && q->body.len != 0) {
        buf_put_char(sql, '\n');
    }
    buf_put_slice(sql, q->body);
    if (sql->failed) {
        query_fail(e, CODE_MEMORY_LIMIT, "out of memory for the statement");
    } else if (sql_trim(buf_slice(sql)).len == 0) {
        query_fail(e, CODE_SYNTAX_ERROR, "Syntax error: the statement is empty");
    } else {
        return true;
    }
    return false;
}

/* ---- the engine's side of loop.h ---- */

/* Each attempt has a connection of its own. All share the query's time limit. */
struct attempt {
    struct query q; /* with the time that is left */
    struct run_result *out;
    struct library_params params;
    struct library_conn c;
    uint64_t start_ns, time_ms;
};

static bool begin(void *ctx, bool strict, struct slice *sql, bool *columns)
{
    struct attempt *a = ctx;

    (void)sql;
    (void)columns;
    a->q.strict = strict;
    library_answer_free(&a->out->answer);
    a->out->error = (struct query_error){0};
    return true;
}

/* The result limits also apply to the syntax tree. If it exceeds them, it is read again on a
 * connection with the default limits. */
static bool admit(void *ctx, struct slice sql)
{
    struct attempt *a = ctx;
    struct query_error *e = &a->out->error;
    struct library_conn second = {0};
    struct query defaults = a->q;

    if (a->c.handle == NULL && !run_open_project(&a->c, &a->q, e)) {
        return false;
    }
    bool ok = run_gate(&a->c, sql, &a->params, e);
    if (ok || e->code != CODE_TOO_MANY_ROWS_OR_BYTES) {
        return ok;
    }
    *e = (struct query_error){0};
    defaults.rows_max = ENGINE_ROWS_MAX_DEFAULT;
    defaults.bytes_max = ENGINE_BYTES_MAX_DEFAULT;
    if (run_open_project(&second, &defaults, e)) {
        ok = run_gate(&second, sql, &a->params, e);
        library_close(&second);
    }
    return ok;
}

static bool ask_reader(void *ctx, struct slice sql, struct buf *rows)
{
    struct attempt *a = ctx;

    ensure(a->c.handle != NULL);
    return property_ask(&a->c, &a->params, sql, rows);
}

static void run_restricted(void *ctx, struct slice sql)
{
    struct attempt *a = ctx;
    struct run_result *out = a->out;

    ensure(a->c.handle != NULL);
    library_run(&a->c, sql, a->q.format, &a->params, &out->answer);
    if (!run_failed(&out->answer, &out->error) && out->answer.data.len > a->q.bytes_max) {
        query_fail(&out->error, CODE_TOO_MANY_ROWS_OR_BYTES,
                   "Limit for result exceeded: the response has %zu bytes, at most %llu",
                   out->answer.data.len, (unsigned long long)a->q.bytes_max);
    }
    out->answer.rows_read = 0; /* of all projects */
    out->answer.bytes_read = 0;
}

static struct query_outcome end(void *ctx, bool planned)
{
    struct attempt *a = ctx;

    (void)planned;
    library_close(&a->c);
    uint64_t spent_ms = (os_clock_mono_ns() - a->start_ns) / 1000000;
    a->q.time_ms = spent_ms < a->time_ms ? a->time_ms - spent_ms : 1;
    return (struct query_outcome){.code = a->out->error.code, .text = a->out->error.text};
}

/* Repeats a statement that ran out of memory, if it reads one user's events. A table in UUID order
 * has no such view, so the first error stands. */
static bool run_timeline(void *ctx, struct slice sql)
{
    struct attempt *first = ctx, a = *first;
    struct buf rewritten = {0};
    struct run_result second = {.format = first->out->format};

    if (first->out->error.code != CODE_MEMORY_LIMIT || first->q.strict) {
        return false;
    }
    a.out = &second;
    bool admitted =
        timeline_rewrite(sql, &a.q.user, &rewritten) && admit(&a, buf_slice(&rewritten));
    if (admitted) {
        run_restricted(&a, buf_slice(&rewritten));
    }
    bool stands = !needs_strict_run(end(&a, false).code) && admitted;
    first->q.time_ms = a.q.time_ms;
    library_answer_free(stands ? &first->out->answer : &second.answer);
    if (stands) {
        *first->out = second;
    }
    buf_free(&rewritten);
    return stands;
}

static void run_project(const struct query *q, struct run_result *out)
{
    static const struct query_backend embedded = {.begin = begin,
                                                  .admit = admit,
                                                  .run = run_restricted,
                                                  .end = end,
                                                  .recover = run_timeline,
                                                  .ask_reader = ask_reader,
                                                  .ask_owner = property_ask_owner};
    struct attempt a = {.q = *q,
                        .out = out,
                        .params = {q->param, q->param_count},
                        .start_ns = os_clock_mono_ns(),
                        .time_ms = q->time_ms};
    struct buf sql = {0};

    if (run_join(q, &sql, &out->error)) {
        query_loop(&embedded, &a, q->project, &sql, q->strict);
    }
    buf_free(&sql);
}

void run_query(struct query *q, struct run_result *out)
{
    *out = (struct run_result){0};
    if (q->format.len == 0) {
        q->format = SLICE("TabSeparated");
    }
    out->format = q->format;
    if (q->project.len != 0) {
        run_project(q, out);
    } else {
        run_owner(q, out);
    }
    if (out->error.code != 0) {
        library_answer_free(&out->answer);
    }
}

bool run_cancel(uint64_t serial, struct query_error *e)
{
    struct library_conn c = {0};
    char sql[128];

    (void)snprintf(sql, sizeof sql,
                   "KILL QUERY WHERE Settings['" SERIAL_SETTING "'] = '%llu' ASYNC",
                   (unsigned long long)serial);
    bool ok = run_open(&c, e) && run_command_text(&c, sql, e);
    library_close(&c);
    return ok;
}

void run_result_free(struct run_result *out)
{
    library_answer_free(&out->answer);
}
