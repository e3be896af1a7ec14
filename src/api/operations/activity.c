/* GET /api/v1/activity: recent counters, free disk space and every project's backlog. */
#include "api/operations/activity.h"

#include "api/api.h"
#include "base/metrics.h"
#include "os/os.h"
#include "store/pipelines/pipelines.h"
#include "store/projects/project_deletion.h"
#include "store/reader.h"
#include "store/sql.h"

#define INTERVAL_MS 5000
#define SAMPLES_MAX 181
#define RECENT_MS   300000

#define SERIES(X)                                                               \
    X(events_accepted, CAPTURE_EVENTS, "Events accepted")                       \
    X(events_delivered, SINK_DELIVERED, "Events delivered to ClickHouse")       \
    X(events_rejected, CAPTURE_REJECTED, "Invalid events")                      \
    X(events_pending, STORE_QUEUE_EVENTS, "Queued events, counted each second") \
    X(requests_refused, CAPTURE_REFUSED, "Capture requests refused")            \
    X(queue_full, CAPTURE_QUEUE_FULL, "Capture requests that met a full queue") \
    X(history_batches, JOURNAL_BATCHES, "Batches appended to the history")      \
    X(upload_bytes, ARTIFACT_BYTES, "Bytes of files received")                  \
    X(unknown_keys, CAPTURE_UNKNOWN_KEY, "Capture requests with a revoked or unknown key")
#define MEMBER(name, metric, help)   uint64_t name;
#define READ(name, metric, help)     .name = metric_get(METRIC_##metric),
#define PUT(name, metric, help)      jw_uint(out, #name, sample.name);
#define DESCRIBE(name, metric, help) FIELD(INT, #name, help),

struct sample {
    uint64_t at_ms, uptime_ms;
    uint64_t requests, limited; /* only for activity_recent_refusals */
    SERIES(MEMBER)
};

static struct sample samples[SAMPLES_MAX]; /* a ring */
static size_t taken;

static struct sample sample_now(const struct manage *m)
{
    return (struct sample){.at_ms = os_clock_real_ms(),
                           .uptime_ms = (os_clock_mono_ns() - m->started_ns) / 1000000,
                           .requests = metric_get(METRIC_CAPTURE_POSTHOG_REQUESTS) +
                                       metric_get(METRIC_CAPTURE_POSTHOG_V1_REQUESTS) +
                                       metric_get(METRIC_CAPTURE_SEGMENT_REQUESTS) +
                                       metric_get(METRIC_CAPTURE_NATIVE_REQUESTS),
                           .limited = metric_get(METRIC_CAPTURE_LIMITED),
                           SERIES(READ)};
}

void activity_tick(const struct manage *m)
{
    struct sample now = sample_now(m);

    if (taken == 0) {
        samples[taken++] = (struct sample){.at_ms = now.at_ms - now.uptime_ms};
    }
    if (now.uptime_ms / INTERVAL_MS > samples[(taken - 1) % SAMPLES_MAX].uptime_ms / INTERVAL_MS) {
        samples[taken++ % SAMPLES_MAX] = now;
    }
}

struct activity_refusals activity_recent_refusals(const struct manage *m)
{
    struct sample now = sample_now(m), first = taken == 0 ? (struct sample){0} : now;

    for (size_t age = 1; age <= taken && age <= SAMPLES_MAX; age++) {
        const struct sample *sample = &samples[(taken - age) % SAMPLES_MAX];

        first = sample->uptime_ms + RECENT_MS >= now.uptime_ms ? *sample : first;
    }
    uint64_t queue_full = now.queue_full - first.queue_full;
    uint64_t explained = queue_full + now.limited - first.limited;
    uint64_t refused = now.requests_refused - first.requests_refused;
    uint64_t invalid = now.events_rejected - first.events_rejected;

    return (struct activity_refusals){.requests = refused > explained ? refused - explained : 0,
                                      .all_requests = now.requests - first.requests,
                                      .queue_full = queue_full,
                                      .events = invalid,
                                      .all_events =
                                          invalid + now.events_accepted - first.events_accepted};
}

static void put_sample(struct buf *out, struct sample sample)
{
    jw_object(out, NULL);
    jw_time(out, "at", (int64_t)sample.at_ms);
    jw_uint(out, "uptime_ms", sample.uptime_ms);
    SERIES(PUT)
    jw_end_object(out);
}

/* What the worker needs to know from the event loop. */
struct state {
    bool has_store, has_sink;
};

static int put_samples(struct call *call, struct err *e)
{
    (void)e;
    *(struct state *)call->state = (struct state){call->m->store != NULL, call->m->sink != NULL};
    jw_array(call->out, "samples");
    for (size_t i = taken > SAMPLES_MAX ? taken - SAMPLES_MAX : 0; i < taken; i++) {
        put_sample(call->out, samples[i % SAMPLES_MAX]);
    }
    put_sample(call->out, sample_now(call->m));
    jw_end_array(call->out);
    return 0;
}

static int put_project(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct call *call = ctx;
    const struct state *state = call->state;
    struct manage_delivery d = {sqlite3_column_int64(row, 0), .enabled = state->has_sink};
    struct store_reader *reader;

    if (db_column(row, 1).len > PROJECT_NAME_MAX) {
        return err_set(e, ERR_CORRUPT, "a project's name is damaged");
    }
    if (!call_page_add_key(call, db_column(row, 1))) {
        return 1;
    }
    int r = call_reader(call, &reader, e);
    r = r != 0 ? r : reader_begin(reader, e);
    if (r != 0) {
        return r;
    }
    r = queue_project_status(reader, d.project, &d.status, e);
    r = r != 0 ? r : mutation_count(store_reader_db(reader), d.project, &d.mutations, e);
    reader_end(reader);
    jw_object(call->out, NULL);
    jw_text(call->out, "project", db_column(row, 1));
    jw_uint(call->out, "pipelines_failing", (uint64_t)sqlite3_column_int64(row, 2));
    json_put_name(call->out, "delivery");
    manage_put_delivery(call->out, &d);
    jw_end_object(call->out);
    return r;
}

static int read_disk(struct call *call, struct err *e)
{
    static const char sql[] =
        "SELECT id, name, (SELECT count(*) FROM pipelines p WHERE p.project = projects.id"
        " AND p.paused <> '" PAUSED_BY_REQUEST "' AND (p.paused <> '' OR p.error <> ''"
        " OR EXISTS(SELECT 1 FROM dead_letters WHERE pipeline = p.id)))"
        " FROM projects WHERE " PROJECT_IS_LIVE("id") " AND name > ?1 ORDER BY name";
    const struct state *state = call->state;
    const struct input *after = call_input(call, "after");
    struct store_reader *reader;
    uint64_t free_bytes;
    int r = 0;

    if (os_free_space(call->m->data, &free_bytes) == 0) {
        jw_uint(call->out, "disk_free_bytes", free_bytes);
    }
    jw_array(call->out, "projects");
    if (state->has_store) {
        r = call_reader(call, &reader, e);
        r = r != 0 ? r
                   : sql_each(store_reader_db(reader), sql,
                              SQL_ARGS(SQL_TEXT(after->given ? after->text : SLICE(""))),
                              put_project, call, e);
    }
    call_page_end(call);
    return r;
}

static const struct field sample_fields[] = {FIELD(TIME, "at", "When it was taken"),
                                             FIELD(INT, "uptime_ms", "Time since startup"),
                                             SERIES(DESCRIBE){0}};

static const struct field output[] = {
    FIELD(OBJECTS, "samples", "Totals since startup: every 5 seconds for 15 minutes, and now",
          .members = sample_fields),
    FIELD(INT, "disk_free_bytes", "Free space for the data directory", .optional = true),
    FIELD(OBJECTS, "projects", "Each project's backlog; get-project-status adds the error",
          .members = FIELDS(FIELD(TEXT, "project", "The project's id"),
                            FIELD(INT, "pipelines_failing",
                                  "Pipelines with an error, dead letters or an automatic pause"),
                            DELIVERY_FIELD)),
    NEXT_AFTER_FIELD(TEXT),
    {0}};

const struct operation activity_operations[] = {
    // clang-format off
    {.id = "get-activity", .summary = "Show recent traffic, free disk space and all backlogs",
     .method = HTTP_GET, .path = "/api/v1/activity", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .input = FIELDS(OPTIONAL_PAGE_FIELDS(TEXT, "projects")),
     .flags = OPERATION_WITHOUT_STORE, .output = output, .state_size = sizeof(struct state),
     .prepare = put_samples, .work = read_disk},
    // clang-format on
    {0}};
