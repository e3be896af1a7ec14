/* metrics_endpoint: most metrics live in memory. The backlog gauges are read from disk by a worker,
 * at most once a second and by one scrape at a time. Any other scrape gets the last values at once,
 * so monitoring keeps working when the disk or the workers are stuck. */
#include "api/metrics_endpoint.h"

#include "api/api.h"
#include "api/checks/checks.h"
#include "base/metrics.h"
#include "files/package/backlog.h"
#include "os/os.h"
#include "pipeline/lag.h"
#include "store/db.h"
#include "store/paused.h"
#include "store/pipelines/pipelines.h"

#define SAMPLE_INTERVAL_NS UINT64_C(1000000000)

static _Atomic uint64_t next_sample_ns; /* UINT64_MAX while a sample is being taken */

static uint64_t age_seconds(int64_t since_ms)
{
    int64_t now_ms = (int64_t)os_clock_real_ms();

    return since_ms > 0 && since_ms < now_ms ? (uint64_t)(now_ms - since_ms) / 1000 : 0;
}

static bool sample_files(const char *data)
{
    struct backlog files;
    struct err e = {0};

    if (backlog_read(data, "", &files, &e) < 0) {
        return false;
    }
    metric_set(METRIC_FILES_WAITING, files.waiting);
    metric_set(METRIC_FILES_WAITING_BYTES, files.waiting_bytes);
    metric_set(METRIC_FILES_RETRYING, files.retrying);
    metric_set(METRIC_FILES_LATE, files.late);
    metric_set(METRIC_FILES_PARKED, files.parked);
    metric_set(METRIC_FILES_OLDEST_AGE, age_seconds(files.oldest_accepted_at * 1000));
    return true;
}

static bool sample_pipelines(const struct pipelines *all, struct sqlite3 *db)
{
    static const enum metric gauges[] = {METRIC_PIPELINES, METRIC_PIPELINES_HALTED,
                                         METRIC_PIPELINES_FAILING, METRIC_WEBHOOK_DEAD_LETTERS,
                                         METRIC_WEBHOOK_HELD_BYTES};
    int64_t values[sizeof gauges / sizeof *gauges] = {0}, oldest_ms = 0;
    int r = sql_numbers(db,
                        "SELECT count(*), sum(paused NOT IN ('', '" PAUSED_BY_REQUEST "')),"
                        " sum(paused = '' AND error != ''), (SELECT count(*) FROM dead_letters),"
                        " (SELECT sum(bytes) FROM held_totals) FROM pipelines",
                        NULL, values, &(struct err){0});

    for (size_t i = 0; r == 0 && i < sizeof gauges / sizeof *gauges; i++) {
        metric_set(gauges[i], (uint64_t)values[i]);
    }
    r = r != 0 ? r : lag_find_oldest(all, db, &oldest_ms, &(struct err){0});
    if (r == 0) {
        metric_set(METRIC_PIPELINE_LAG, age_seconds(oldest_ms));
    }
    return r == 0;
}

static bool sample_events(const struct manage *m)
{
    static const char oldest[] =
        "SELECT ifnull(min(received_ms), 0) FROM events WHERE id IN"
        " (SELECT (SELECT min(id) FROM delivery_ready WHERE project = p.id) FROM projects p)";
    struct store_reader *reader = NULL;
    struct err e = {0};
    int64_t oldest_ms = 0;
    bool ok = store_reader_open(m->data, &reader, &e) == 0 &&
              db_number(store_reader_db(reader), oldest, 0, &oldest_ms, &e) == 0 &&
              sample_pipelines(m->pipelines, store_reader_db(reader));

    store_reader_close(reader);
    if (ok) {
        metric_set(METRIC_QUEUE_OLDEST_AGE, age_seconds(oldest_ms));
    }
    return ok;
}

static void sample(void *ctx)
{
    const struct manage *m = ctx;
    struct paused paused;
    bool files_read = sample_files(m->data);
    bool events_read = manage_has_queue(m) && sample_events(m);

    if (manage_has_queue(m)) {
        checks_stored(m->data);
    }
    paused_read(m->data, &paused);
    metric_set(METRIC_SINKS_PAUSED, paused.on);
    if (files_read && events_read) {
        metric_set(METRIC_BACKLOG_SAMPLED, os_clock_real_ms() / 1000);
    }
    atomic_store(&next_sample_ns, os_clock_mono_ns() + SAMPLE_INTERVAL_NS);
}

/* One series for each listed code. */
static void put_problems(struct buf *text)
{
    struct problem listed[PROBLEMS_MAX];
    unsigned count = problem_list(listed);

    buf_put_cstr(text, "# HELP tallyman_problem Problems listed in the status, by code.\n"
                       "# TYPE tallyman_problem gauge\n");
    for (unsigned i = 0; i < count; i++) {
        const struct problem_kind *kind = listed[i].kind;
        unsigned subjects = 0;

        for (unsigned k = i; kind != NULL && k < count; k++) {
            if (listed[k].kind != NULL && listed[k].kind->critical == kind->critical &&
                strcmp(listed[k].kind->code, kind->code) == 0) {
                listed[k].kind = NULL;
                subjects++;
            }
        }
        if (kind != NULL) {
            buf_printf(text, "tallyman_problem{code=\"%s\",critical=\"%s\"} %u\n", kind->code,
                       kind->critical ? "true" : "false", subjects);
        }
    }
}

/* The subjects of these problems are few, and an alert needs to say which job to look at. */
static void put_backup_problems(struct buf *text)
{
    struct problem listed[PROBLEMS_MAX];
    unsigned count = problem_list(listed);

    buf_put_cstr(text, "# HELP tallyman_backup_problem 1 for each problem of a backup's target.\n"
                       "# TYPE tallyman_backup_problem gauge\n");
    for (const struct problem *p = listed; p < listed + count; p++) {
        if (!slice_starts(slice_cstr(p->kind->code), SLICE("backup_")) || p->subject[0] == '\0') {
            continue;
        }
        buf_printf(text, "tallyman_backup_problem{code=\"%s\",target=\"", p->kind->code);
        for (const char *c = p->subject; *c != '\0'; c++) {
            buf_put_cstr(text, strchr("\\\"\n", *c) != nullptr ? "\\" : "");
            buf_put_char(text, *c == '\n' ? 'n' : *c);
        }
        buf_put_cstr(text, "\"} 1\n");
    }
}

static void respond(void *ctx, struct http_request *req)
{
    struct buf text = {0};

    checks_server(ctx);
    metrics_text(&text);
    put_problems(&text);
    put_backup_problems(&text);
    if (text.failed) {
        http_answer_error(req, ERR_INTERNAL_ERROR, "out of memory for the response",
                          (struct slice){0});
    } else {
        http_answer(req, 200, "text/plain; version=0.0.4; charset=utf-8", buf_slice(&text));
    }
    buf_free(&text);
}

void metrics_endpoint(void *ctx, struct http_request *req)
{
    const struct manage *m = ctx;

    if (m->data != NULL && os_clock_mono_ns() >= atomic_load(&next_sample_ns)) {
        atomic_store(&next_sample_ns, UINT64_MAX);
        if (http_work(req, sample, respond, ctx)) {
            return;
        }
        atomic_store(&next_sample_ns, 0);
    }
    respond(ctx, req);
}
