/* Where the library is looked for: the setting; beside the program, where scripts/engine puts it
 * (engine/node_modules/...); in ../lib/tallyman of an installed program. It may arrive while the
 * server runs: it is looked for at every tick until the engine can be started.
 *
 * Power failure, kill -9: the engine sees the end of our pipe and ends. What it acknowledged is on
 * its disk; what we had not recorded is sent again. */
#include "server/serve_delivery.h"

#include <stdio.h>
#include <string.h>

#include "base/ensure.h"
#include "base/log.h"
#include "base/problem.h"
#include "events/engine/cold.h"
#include "events/engine/exit_reason.h"
#include "events/engine/library.h"
#include "events/parts/guard.h"
#include "events/table/query_table.h"
#include "os/file.h"
#include "os/os.h"
#include "os/processor.h"
#include "server/serve_destination.h"
#include "store/disk_reserve.h"
#include "store/paused.h"
#include "worker/job.h"

#define ENGINE_PROGRAM "tallyman-engine"
#define ENGINE_SOCKET  "engine.sock"
#define WAKES          30u /* ticks after a start of the engine in which the sink is hurried */

static bool exists(const char *path)
{
    struct os_stat st;
    return os_stat(path, &st) == 0;
}

/* DIR/name into out, where DIR is the folder of the program. */
static void beside_program(const struct delivery *d, const char *name, char *out, size_t size)
{
    const char *slash = strrchr(d->program, '/');
    int dir = slash == NULL ? 0 : (int)(slash - d->program) + 1;
    (void)snprintf(out, size, "%.*s%s", dir, d->program, name);
}

/* The n-th place where the library may be; false: there are no more. */
static bool library_place(struct delivery *d, size_t n)
{
    static const char *const places[] = {LIBRARY_BESIDE, LIBRARY_SYSTEM};
    if (d->config->engine_library[0] != '\0') {
        (void)snprintf(d->library, sizeof d->library, "%s", d->config->engine_library);
        return n == 0;
    }
    if (n >= sizeof places / sizeof *places) {
        return false;
    }
    beside_program(d, places[n], d->library, sizeof d->library);
    return true;
}

static bool find_library(struct delivery *d)
{
    for (size_t i = 0; library_place(d, i); i++) {
        if (exists(d->library)) {
            return true;
        }
    }
    return false;
}

/* What can be said before it is known where the library is. */
static int prepare(struct delivery *d, const struct config *c, struct err *e)
{
    *d = (struct delivery){.config = c, .embedded = c->clickhouse_url[0] == '\0' && c->engine};
    (void)snprintf(d->data, sizeof d->data, "%s/engine", c->data);
    (void)snprintf(d->socket, sizeof d->socket, "%s/engine/" ENGINE_SOCKET, c->data);
    int r = os_program(d->program, sizeof d->program);
    return r != 0 ? err_os(e, r, "find the program", "/proc/self/exe") : 0;
}

/* The first free place in the vector. */
static char **end_of_options(struct delivery *d)
{
    char **next = d->argv;

    while (*next != NULL) {
        next++;
    }
    return next;
}

static void add_number_options(struct delivery *d)
{
    static char flags[][24] = {"--memory-bytes", "--query-memory-bytes", "--threads",
                               "--uuid-order"};
    const struct config *c = d->config;
    const uint64_t values[] = {c->engine_memory_bytes, c->query_memory_bytes, c->engine_threads,
                               strcmp(c->query_table, "off") == 0};
    char **next = end_of_options(d);

    for (size_t i = 0; i < sizeof flags / sizeof *flags; i++) {
        (void)snprintf(d->number_args[i], sizeof d->number_args[i], "%llu",
                       (unsigned long long)values[i]);
        *next++ = flags[i];
        *next++ = d->number_args[i];
    }
    *next = NULL;
}

static void add_cold_options(struct delivery *d)
{
    static char flags[][24] = {"--cold-url", "--cold-region", "--cold-credentials-file"};
    static char days[] = "--cold-after-days";
    const struct config *c = d->config;
    const char *const values[] = {c->cold_url, c->cold_region, c->cold_credentials_file};
    char **next = end_of_options(d);

    for (size_t i = 0; i < sizeof flags / sizeof *flags; i++) {
        (void)snprintf(d->cold_args[i], sizeof d->cold_args[i], "%s", values[i]);
        *next++ = flags[i];
        *next++ = d->cold_args[i];
    }
    (void)snprintf(d->cold_days, sizeof d->cold_days, "%u", (unsigned)c->cold_after_days);
    *next++ = days;
    *next = d->cold_days;
}

/* Path and vector of the engine, with d->library. */
static void make_command(struct delivery *d)
{
    char engine[DELIVERY_PATH_MAX];
    beside_program(d, ENGINE_PROGRAM, engine, sizeof engine);
    (void)snprintf(d->program, sizeof d->program, "%s", engine);
    static char name[] = ENGINE_PROGRAM;
    static char data[] = "--data";
    static char library[] = "--library";
    static char parent[] = "--parent-fd";
    static char parent_fd[] = "3";
    static char sandbox[] = "--sandbox";
    static char off[] = "0";
    static_assert(CHILD_PARENT_FD == 3, "parent_fd says so");
    char *const argv[DELIVERY_ARGS_MAX] = {
        name,       data,   d->data,   library,
        d->library, parent, parent_fd, d->config->sandbox ? NULL : sandbox,
        off,        NULL};
    memcpy(d->argv, argv, sizeof argv);
    add_number_options(d);
    if (d->config->cold_url[0] != '\0') {
        add_cold_options(d);
    }
}

int delivery_add_commands(const struct config *c, struct spawner *s, struct err *e)
{
    struct delivery d;
    int r = prepare(&d, c, e);
    for (size_t i = 0; r == 0 && d.embedded && library_place(&d, i); i++) {
        make_command(&d);
        r = spawner_add(s, d.program, d.argv, e);
    }
    return r;
}

static void explain_exit(void *ctx, int exit_code, char *out, size_t size)
{
    const struct delivery *d = ctx;

    exit_reason_read(d->data, exit_code, out, size);
    disk_reserve_release(); /* the next start needs space */
}

static void start_engine(struct delivery *d)
{
    if (d->started || !find_library(d)) {
        return;
    }
    make_command(d);
    child_init(&d->child, d->program, d->argv);
    d->child.explain = explain_exit;
    d->child.explain_ctx = d;
    if (d->spawner != NULL) {
        child_set_spawn(&d->child, spawner_spawn, d->spawner);
    }
    child_tick(&d->child); /* at once: the next tick may be a second away */
    d->started = true;
    log_line(LOG_INFO, "serve", "engine library %s", d->library);
}

int delivery_start_engine(struct delivery *d, const struct config *c, struct err *e)
{
    int r = prepare(d, c, e);
    if (r != 0) {
        return r;
    }
    start_engine(d);
    return d->started ? 0
                      : err_set(e, ERR_NOT_FOUND,
                                "reading a backup's events needs the engine's library; install it, "
                                "or set TALLYMAN_ENGINE_LIBRARY");
}

static int start_sink(struct delivery *d, struct store *store, struct http_server *server,
                      struct err *e)
{
    const struct config *c = d->config;
    struct paused paused;
    paused_read(c->data, &paused);
    atomic_store(&d->starting, d->started);
    d->target = (struct clickhouse_options){
        .data = c->data,
        .url = d->embedded ? "http://engine" : c->clickhouse_url,
        .unix_socket = d->embedded ? d->socket : NULL,
        .database = c->clickhouse_database,
        .user = c->clickhouse_user,
        .password = buf_slice(&c->clickhouse_password),
        .embedded = d->embedded,
        .adoption = d->embedded ? NULL : &d->adoption,
        .starting = &d->starting,
        .recovering = &guard_recovering,
    };
    struct sink_options so = {
        .data = c->data,
        .batch_events_max = (uint32_t)c->delivery_batch_events_max,
        .batch_bytes_soft = c->delivery_batch_bytes_soft,
        .backoff_min_ms = 1000,
        .backoff_max_ms = 30000,
        .paused = paused.on,
        .embedded = d->embedded,
        .shares_disk = d->embedded,
        .starting = d->started,
    };
    shards_init(&d->shards, &d->target, c->shard_urls, c->shard_count, c->clickhouse_cluster);
    query_table_open(&d->target, c->query_table);
    if (d->embedded) {
        guard_attach(&d->target);
    }
    int r = d->embedded ? 0 : adoption_open(&d->target, store_db(store), e);
    for (unsigned i = shard_count(&d->target); r == 0 && i-- > 0;) {
        const struct clickhouse_options *shard = shard_at(&d->target, i);
        struct sink *next = d->sink;

        so.shard = shard->shard;
        r = clickhouse_new(shard, &d->clickhouse[i], e);
        if (r == 0) {
            r = sink_start(&so, &clickhouse_adapter, d->clickhouse[i], store, server, &d->sink, e);
        }
        if (r == 0) {
            sink_link(d->sink, next);
        }
    }
    return r;
}

int delivery_check_shards(const struct config *c, struct sqlite3 *db, struct err *e)
{
    int r = shard_layout_check(db, c->shard_urls, c->shard_count, e);
    const char *database = c->clickhouse_database;

    /* One server has no layout, but its URL is known. */
    for (unsigned i = 1; r == 0 && i < c->shard_count; i++) {
        if (clickhouse_was_elsewhere(c->data, c->shard_urls[0], database) &&
            !clickhouse_was_elsewhere(c->data, c->shard_urls[i], database)) {
            r = err_set(e, ERR_USAGE,
                        "%.100s has the earlier events, so it must be first in clickhouse_shards",
                        c->shard_urls[i]);
        }
    }
    return r;
}

static void prepare_readers(struct delivery *d)
{
    const struct config *c = d->config;

    d->has_readers = strcmp(c->clickhouse_readers, "off") != 0;
    d->readers.writer = d->target;
    d->readers.limits =
        (struct reader_limits){c->query_time_ms, c->query_rows_max, c->query_bytes_max};
    d->readers.managed = strcmp(c->clickhouse_readers, "sql") == 0;
}

/* A library is tried on any processor, since it can be the operator's own build. */
static void warn_of_engine(const struct delivery *d)
{
    const char *fault = library_processor_fault();

    if (fault != nullptr && (!d->started || processor_lacks_avx2())) {
        log_line(LOG_WARN, "serve",
                 "%s. Without the engine, events stay queued until you set clickhouse_url; see "
                 "\"The processor\" in docs/install.md",
                 fault);
    } else if (!d->started) {
        log_line(LOG_WARN, "serve",
                 "the engine's library is missing (libchdb.so; see docs/install.md): events stay "
                 "queued");
    }
}

int delivery_start(struct delivery *d, const struct config *c, struct spawner *spawner,
                   struct store *store, struct http_server *server, struct err *e)
{
    int r = prepare(d, c, e);
    r = r != 0 ? r : delivery_check_shards(c, store_db(store), e);
    r = r != 0 ? r : destination_check(c, store_db(store), e);
    if (r != 0) {
        return r;
    }
    d->spawner = spawner;
    if (d->embedded) {
        guard_open(c->data, store);
        start_engine(d);
        warn_of_engine(d);
    } else if (c->clickhouse_url[0] == '\0') {
        log_line(LOG_INFO, "serve",
                 "the engine is off and there is no clickhouse_url: events stay "
                 "queued");
        return 0;
    } else {
        guard_retire(c->data);
    }
    r = start_sink(d, store, server, e);
    prepare_readers(d);
    return r;
}

void delivery_committed(struct delivery *d, const struct store *store)
{
    const struct config *c = d->config;
    struct store_status queue;

    if (d->sink == NULL) {
        return;
    }
    sink_wake(d->sink);
    store_get_status(store, &queue);
    /* Holding events back must not fill a small queue. */
    if (queue.pending_events >= c->delivery_batch_events_max ||
        queue.pending_bytes >= c->delivery_batch_bytes_soft ||
        queue.pending_events >= c->queue_events_max / 8 ||
        queue.pending_bytes >= c->queue_bytes_max / 8) {
        (void)sink_hurry(d->sink);
    }
}

static const struct problem_kind cold_failing = {
    .code = "cold_tier_failing",
    .title = "The cold tier does not work",
    .remedy = "Fix the cause given here. The engine notices a working bucket or a new key file by "
              "itself; after any other change, restart the server. Until then old events stay on "
              "the local disk, and requests that read moved events fail."};

static bool read_cold_error(const struct delivery *d, char *text, size_t size)
{
    int64_t length = os_read_in(d->data, COLD_ERROR_FILE, text, size - 1);

    text[length > 0 ? length : 0] = '\0';
    return length > 0;
}

static void report_cold_tier(const struct delivery *d)
{
    char text[sizeof((struct problem *)0)->detail];

    if (read_cold_error(d, text, sizeof text)) {
        problem_raise(&cold_failing, "", "%s", text);
    } else {
        problem_clear(&cold_failing, NULL);
    }
}

void delivery_tick(struct delivery *d)
{
    struct sink_status st;
    if (d->changes_seen != d->adoption.changes) { /* an idle sink reports a replaced table too */
        d->changes_seen = d->adoption.changes;
        sink_recheck(d->sink);
    }
    if (!d->embedded) {
        return;
    }
    start_engine(d);
    if (!d->started) {
        return;
    }
    child_tick(&d->child);
    if (d->config->cold_url[0] != '\0') {
        report_cold_tier(d);
    }
    if (d->child.starts != d->starts_seen) {
        d->starts_seen = d->child.starts;
        d->wakes_left = WAKES;
    }
    if (d->sink != NULL && (d->wakes_left == 0 || d->child.last_exit[0] != '\0')) {
        sink_end_startup(d->sink);
        atomic_store(&d->starting, false);
    }
    if (d->wakes_left > 0 && d->sink != NULL) {
        d->wakes_left--;
        jobs_wake();
        sink_get_status(d->sink, &st);
        if (!st.connected) {
            sink_retry_now(d->sink);
        } else {
            d->wakes_left = 0;
        }
    }
}

void delivery_follow_pause(struct delivery *d)
{
    struct paused paused;

    if (d->sink != NULL) {
        paused_read(d->config->data, &paused);
        sink_pause(d->sink, paused.on);
    }
}

void delivery_engine_status(void *ctx, struct manage_engine *out)
{
    struct delivery *d = ctx;
    *out = (struct manage_engine){0};
    if (d->config == NULL) {
        (void)snprintf(out->state, sizeof out->state, "starting");
        (void)snprintf(out->detail, sizeof out->detail, "waiting until the queue can be opened");
        return;
    }
    if (!d->embedded) {
        (void)snprintf(out->state, sizeof out->state, "off");
        (void)snprintf(out->detail, sizeof out->detail, "%s",
                       d->config->clickhouse_url[0] != '\0' ? "events go to clickhouse_url"
                                                            : "switched off (engine = off)");
        return;
    }
    if (!d->started) {
        (void)snprintf(out->state, sizeof out->state, "absent");
        (void)snprintf(out->detail, sizeof out->detail,
                       "libchdb.so is missing; checking for it every second");
        return;
    }
    (void)snprintf(out->state, sizeof out->state, "%s", child_state_name(d->child.state));
    out->restarts = d->child.restarts;
    struct job_status probe = job_status(JOB_PROBE);
    if (d->child.state == CHILD_RUNNING && probe.error[0] != '\0') {
        (void)snprintf(out->detail, sizeof out->detail, "%s", probe.error);
    } else if (d->child.last_exit[0] != '\0') {
        (void)snprintf(out->detail, sizeof out->detail, "last exit: %s", d->child.last_exit);
        char text[sizeof out->detail - sizeof "cold tier: "];
        if (read_cold_error(d, text, sizeof text)) {
            (void)snprintf(out->detail, sizeof out->detail, "cold tier: %s", text);
        }
    }
}

void delivery_cancel(struct delivery *d)
{
    guard_stop();
    query_table_stop(d->target.query_table);
}

void delivery_stop(struct delivery *d)
{
    if (d->sink != NULL) {
        sink_stop(d->sink);
        d->sink = NULL;
    }
    for (size_t i = 0; i < SHARDS_MAX; i++) {
        clickhouse_free(d->clickhouse[i]);
        d->clickhouse[i] = NULL;
    }
    if (d->started) {
        child_end(&d->child);
        d->started = false;
    }
    guard_close();
}
