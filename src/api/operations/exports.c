/* The settings and status of scheduled exports, and the list of their runs. */
#include "store/pipelines/exports.h"

#include <stdio.h>
#include <stdlib.h>

#include "api/operations/pipelines.h"
#include "base/timefmt.h"
#include "base/units.h"
#include "os/os.h"
#include "pipeline/export.h"

#define DAY_MS              86400000
#define MINUTE_MS           60000
#define BACKLOG_WINDOWS_MAX 100000
#define ENV_SHORT_WINDOWS   "TALLYMAN_EXPORT_SHORT_WINDOWS" /* for tests: allows whole seconds */

static int copy_text(struct slice text, const char *name, char *out, size_t size, struct err *e)
{
    if (text.len == 0) {
        return err_set(e, ERR_INVALID_REQUEST, "an export needs %s", name);
    }
    if (text.len >= size || memchr(text.ptr, '\0', text.len) != NULL) {
        return err_set(e, ERR_INVALID_REQUEST, "%s: expected text of at most %zu bytes", name,
                       size - 1);
    }
    (void)snprintf(out, size, "%.*s", (int)text.len, text.ptr);
    return 0;
}

#define COPY_INPUT(name) \
    copy_text(call_input(call, #name)->text, #name, at->name, sizeof at->name, e)

static int read_location(struct call *call, struct s3_location *at, struct err *e)
{
    struct guard_url url;
    struct err why = {0};
    int r = COPY_INPUT(endpoint);

    r = r != 0 ? r : COPY_INPUT(region);
    r = r != 0 ? r : COPY_INPUT(bucket);
    at->path_style = call_input(call, "path_style")->number != 0;
    if (r == 0 && s3_location_check(at, &why) != 0) {
        return err_set(e, ERR_INVALID_REQUEST, "%s", why.text);
    }
    return r != 0 ? r : guard_check_url(&call->m->pipelines->guard, at->endpoint, &url, e);
}

static int read_prefix(struct call *call, struct export_settings *out, struct err *e)
{
    struct slice prefix = call_input(call, "prefix")->text;

    if (prefix.len > 0 && prefix.ptr[prefix.len - 1] == '/') {
        prefix.len--;
    }
    if (prefix.len > 0 && !s3_key_valid(prefix)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "prefix: expected a path such as data/events, without a leading slash, "
                       "empty or dot segments, backslashes or control characters");
    }
    return prefix.len == 0 ? 0 : copy_text(prefix, "prefix", out->prefix, sizeof out->prefix, e);
}

/* A date, or a time in UTC. Its fraction is dropped. */
static bool parse_start(struct slice text, uint64_t *ms)
{
    char full[] = "YYYY-MM-DDT00:00:00.000Z";
    bool is_date = text.len == strlen("YYYY-MM-DD");

    if (!is_date && !timefmt_valid_occurred_at(text)) {
        return false;
    }
    memcpy(full, text.ptr, is_date ? text.len : strcspn(full, "."));
    return timefmt_parse_ms(slice_cstr(full), ms);
}

static int read_schedule(struct call *call, struct export_settings *out, struct err *e)
{
    const struct input *every = call_input(call, "every"), *start = call_input(call, "start");
    uint64_t unit_ms = getenv(ENV_SHORT_WINDOWS) != NULL ? 1000 : MINUTE_MS;
    uint64_t every_ms, now_ms = os_clock_real_ms(), start_ms = now_ms;

    if (!units_parse_duration(every->given ? every->text : SLICE("1h"), 0, &every_ms) ||
        every_ms == 0 || every_ms % unit_ms != 0 || DAY_MS % every_ms != 0) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "every: expected whole minutes that divide a day, such as 5m, 1h or 1d");
    }
    if (start->given && (!parse_start(start->text, &start_ms) || start_ms < DAY_MS)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "start: expected a date or a UTC time, such as 2026-01-31T12:00:00Z");
    }
    if (start_ms + BACKLOG_WINDOWS_MAX * every_ms < now_ms) {
        return err_set(e, ERR_INVALID_REQUEST, "start: it may be at most %d windows ago",
                       BACKLOG_WINDOWS_MAX);
    }
    out->every_ms = (int64_t)every_ms;
    out->start_ms = (int64_t)(start_ms - start_ms % every_ms);
    return 0;
}

static int append_key(struct call *call, const char *name, size_t max, struct buf *out,
                      struct err *e)
{
    struct slice key = call_input(call, name)->text;
    bool valid = key.len > 0 && key.len <= max;

    for (size_t i = 0; valid && i < key.len; i++) {
        valid = key.ptr[i] > ' ' && key.ptr[i] <= '~';
    }
    if (!valid) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "%s: expected 1 to %zu ASCII characters without spaces", name, max);
    }
    buf_put(out, key.ptr, key.len + 1);
    return 0;
}

static int store_credentials(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    char bytes[2 * (EXPORT_KEY_MAX + 1) + EXPORT_TOKEN_MAX + 1];
    struct buf keys = {.ptr = bytes, .cap = sizeof bytes, .limit = sizeof bytes};
    int r = append_key(call, "access_key_id", EXPORT_KEY_MAX, &keys, e);

    r = r != 0 ? r : append_key(call, "secret_access_key", EXPORT_KEY_MAX, &keys, e);
    if (r == 0 && call_input(call, "session_token")->given) {
        r = append_key(call, "session_token", EXPORT_TOKEN_MAX, &keys, e);
    }
    r = r != 0 ? r
               : secret_put(c->db, &c->key, &c->row, EXPORT_CREDENTIALS, buf_slice(&keys), 0, e);
    explicit_bzero(bytes, sizeof bytes);
    return r;
}

static int create_export(struct call *call, struct err *e)
{
    struct export_settings settings = {
        .parquet = !slice_eq(call_input(call, "format")->text, SLICE("jsonl")),
        .hidden_manifest = slice_starts(call_input(call, "manifest_name")->text, SLICE("_")),
        .allow_unconditional = call_input(call, "allow_unconditional_writes")->number != 0};
    int r = read_location(call, &settings.location, e);

    r = r != 0 ? r : read_prefix(call, &settings, e);
    r = r != 0 ? r : read_schedule(call, &settings, e);
    r = r != 0 ? r : store_credentials(call, e);
    if (r != 0) {
        return r;
    }
    ((struct pipeline_call *)call->state)->row.source = "events";
    export_settings_put(&call->scratch, &settings);
    return pipeline_call_keep_settings(call, e);
}

static int resume_export(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;

    /* A plain resume, which ends a backoff, lets an adoption continue. A review decides again. */
    return sql_run(c->db,
                   "UPDATE pipelines SET adopting = ?2 OR (adopting AND NOT ?3) WHERE id = ?1",
                   SQL_ARGS(SQL_INT(c->row.id), SQL_INT(call_input(call, "adopt")->number),
                            SQL_INT(call_input(call, "reviewed")->number)),
                   e);
}

static int describe_export(struct call *call, bool thorough, struct err *e)
{
    struct pipeline_call *c = call->state;
    struct export_run run = {0};
    struct arena arena = {0};
    const char *obstacle = NULL;

    if (!thorough) {
        return 0;
    }
    int r = export_run_latest(c->db, c->row.id, &arena, &run, e);
    if (r == 0 && run.pipeline != 0 && run.published_ms == 0) {
        r = export_run_obstacle(c->db, call->project, &run, &obstacle, e);
    }
    jw_cstr(call->out, "waiting_for", obstacle);
    arena_free(&arena);
    return r;
}

static const char *const inputs[] = {"endpoint",
                                     "region",
                                     "bucket",
                                     "prefix",
                                     "path_style",
                                     "access_key_id",
                                     "secret_access_key",
                                     "format",
                                     "every",
                                     "start",
                                     "session_token",
                                     "manifest_name",
                                     "allow_unconditional_writes",
                                     NULL};

const struct pipeline_handlers export_handlers = {.inputs = inputs,
                                                  .create = create_export,
                                                  .update = store_credentials,
                                                  .resume = resume_export,
                                                  .describe = describe_export};

static int add_run(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct call *call = ctx;

    (void)e;
    if (!call_page_add(call, sqlite3_column_int64(row, 1))) {
        return 1;
    }
    jw_object(call->out, NULL);
    jw_time(call->out, "window_start", sqlite3_column_int64(row, 0));
    jw_time(call->out, "window_end", sqlite3_column_int64(row, 1));
    jw_text(call->out, "state", db_column(row, 2));
    jw_id(call->out, "mark", sqlite3_column_int64(row, 3));
    jw_uint(call->out, "rows", (uint64_t)sqlite3_column_int64(row, 4));
    jw_uint(call->out, "files", (uint64_t)sqlite3_column_int64(row, 5));
    jw_uint(call->out, "bytes", (uint64_t)sqlite3_column_int64(row, 6));
    jw_time(call->out, "published_at", sqlite3_column_int64(row, 7));
    jw_end_object(call->out);
    return 0;
}

static int list_runs(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = pipeline_call_read(call, e);

    if (r != 0 || strcmp(c->row.kind, export_kind.name) != 0) {
        return r != 0 ? r : err_set(e, ERR_CONFLICT, "only exports have runs");
    }
    jw_array(call->out, "runs");
    r = sql_each(c->db,
                 "SELECT start_ms, end_ms, CASE WHEN published_ms THEN 'published'"
                 " WHEN manifest <> '' THEN 'publishing' ELSE 'writing' END,"
                 " mark, row_count, file_count, bytes, published_ms"
                 " FROM export_runs WHERE pipeline = ?1 AND end_ms > ?2 ORDER BY end_ms",
                 SQL_ARGS(SQL_INT(c->row.id), SQL_INT(call_input(call, "after")->number)), add_run,
                 call, e);
    call_page_end(call);
    return r;
}

static const struct field run_fields[] = {
    FIELD(TIME, "window_start", "The first receipt time of the window"),
    FIELD(TIME, "window_end", "The start of the next window"),
    FIELD(TEXT, "state", "writing, publishing or published"),
    FIELD(ID, "mark", "The highest event id that the run covers"),
    FIELD(INT, "rows", "Events written"),
    FIELD(INT, "files", "Files written"),
    FIELD(INT, "bytes", "Their total size"),
    FIELD(TIME, "published_at", "When the manifest was read back", .nullable = true),
    {0}};

const struct operation exports_operations[] = {
    // clang-format off
    {.id = "list-export-runs", .summary = "List an export's latest 1,000 windows",
     .method = HTTP_GET, .path = PIPELINE_PATH "/runs", .status = 200,
     .command = "pipeline runs", PIPELINE_OPERATION, .effect = EFFECT_READ,
     .input = FIELDS(PIPELINE_FIELD, LIMIT_FIELD,
                     QUERY_FIELD(ID, "after", "next_after of the previous page", .fallback = "0")),
     .output = FIELDS(FIELD(OBJECTS, "runs", "Oldest first", .members = run_fields),
                      FIELD(ID, "next_after", "Null on the last page", .nullable = true)),
     .cursor = "after", .work = list_runs},
    // clang-format on
    {0}};
