/* tallyman serve: the server process.
 *
 * Start: settings are checked before anything is touched; the journal is opened (lock, recovery),
 * then tallyman.sqlite; then the sockets are bound, so a client that can connect gets the truth;
 * then delivery begins. Stop (SIGINT, SIGTERM, SIGHUP): no new connections, open requests are
 * finished within grace_ms, the sink records what it delivered, the engine ends, the stores are
 * closed cleanly. A queue that cannot be opened for want of space is opened later: the journal's
 * readers need none. A poisoned store does not end the process: reads go on, and so does the other
 * store. */
#include "server/serve.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "api/checks/checks.h"
#include "api/operations/activity.h"
#include "auth/oauth.h"
#include "backup/backup.h"
#include "backup/data_loss.h"
#include "base/ensure.h"
#include "base/log.h"
#include "base/stall.h"
#include "base/text.h"
#include "base/thread.h"
#include "cluster/membership.h"
#include "events/ingest/unknown_endpoint.h"
#include "history/journal/journal.h"
#include "http/http.h"
#include "http/unmatched.h"
#include "jobs/jobs.h"
#include "os/os.h"
#include "os/owner.h"
#include "os/systemd.h"
#include "server/serve_capture.h"
#include "server/serve_disk.h"
#include "server/serve_internal.h"
#include "server/serve_memory.h"
#include "server/serve_sandbox.h"
#include "server/watchdog.h"
#include "store/disk_reserve.h"
#include "store/mutations/mutation.h"
#include "store/projects/cookieless.h"
#include "store/sharing.h"
#include "term/version.h"

#define GATHER_READS_MAX 4

#define REPLAYS_MAX      64
#define OPEN_SPACE_BYTES (1u << 20) /* free on the disk before the queue is opened late */

/* The queue is opened as soon as there is space; what then fails is tried again as well. */
static void open_late(struct serve *sv)
{
    struct err e = {0};
    uint64_t bytes = 0;
    if (os_free_space(sv->config->data, &bytes) != 0 || bytes < OPEN_SPACE_BYTES) {
        return;
    }
    stall_set_busy(STALL_LOOP, false); /* a migration may take long */
    if (serve_open_store(sv, &e) != 0) {
        sv->store_error = e;
        return;
    }
    sv->manage.store = sv->store;
    sv->manage.store_cause = NULL;
    capture_attach(sv->capture, sv->store);
    artifacts_attach(&sv->artifacts, sv->store);
    sv->delivery_due = true;
}

static void start_delivery_late(struct serve *sv)
{
    struct err e = {0};
    delivery_cancel(&sv->delivery);
    jobs_stop();
    delivery_stop(&sv->delivery); /* what a try before left */
    if (serve_start_delivery(sv, &e) == 0) {
        sv->delivery_due = false;
    } else {
        log_line(LOG_ERROR, "serve", "delivery cannot start yet: %s", e.text);
    }
}

/* Appends that arrived while others were being read share their sync. This never waits. */
static void gather_appends(struct serve *sv)
{
    for (int i = 0; history_take_small_append(sv->history) && i < GATHER_READS_MAX; i++) {
        (void)http_read_arrivals(sv->server);
    }
}

static void commit_queue(struct serve *sv)
{
    unsigned wait_ms = http_stopping(sv->server) ? 0 : sharing_wait_ms(sv->store);
    if (wait_ms != 0) {
        http_again_within(sv->server, wait_ms);
        return;
    }
    bool again = store_turn(sv->store);
    if (sharing_needs_arrivals(sv->store)) {
        again |= http_read_arrivals(sv->server);
    }
    sharing_count(sv->store);
    if (again) {
        http_again(sv->server);
    }
}

/* The journal's answers leave when its own sync has returned, the queue's when its commit has. */
static void on_turn(void *ctx)
{
    struct serve *sv = ctx;
    gather_appends(sv);
    stall_set_busy(STALL_LOOP, false);
    stall_set_busy(STALL_JOURNAL, true);
    history_turn(sv->history);
    stall_set_busy(STALL_JOURNAL, false);
    http_flush(sv->server);
    if (sv->store != NULL) {
        commit_queue(sv);
    }
    pipelines_turn(&sv->pipelines.all);
    if (sv->manage.node != NULL) {
        serve_node_turn(sv); /* not timed, because a takeover opens the stores */
    }
    stall_set_busy(STALL_LOOP, true);
}

static void on_tick(void *ctx)
{
    struct serve *sv = ctx;
    if (!sv->manage.stopping && !sv->spawner_lost && spawner_ended(&sv->spawner)) {
        sv->spawner_lost = true;
        http_stop(sv->server);
    }
    if (manage_has_queue(&sv->manage)) {
        serve_disk_tick(sv->store, sv->delivery.embedded);
    }
    serve_memory_tick();
    activity_tick(&sv->manage);
    manage_query_tick(&sv->manage);
    checks_server(&sv->manage);
    if (sv->manage.node != NULL && node_role(sv->manage.node) != NODE_ACTIVE) {
        return; /* the node's threads write the stores */
    }
    journal_tick(sv->journal);
    history_tick(sv->history);
    artifacts_tick(&sv->artifacts);
    serve_head_tick(&sv->head, sv->history);
    if (sv->store == NULL) {
        if (!is_clustered(sv)) {
            open_late(sv);
        }
        return;
    }
    if (sv->delivery_due) {
        start_delivery_late(sv);
    }
    store_tick(sv->store);
    cookieless_expire_keys(sv->store);
    mutation_update_metrics(store_db(sv->store));
    delivery_tick(&sv->delivery);
    if (is_clustered(sv)) {
        serve_node_tick(sv);
    }
    if (!sv->delivery_due) {
        serve_pipelines_tick(&sv->pipelines, &sv->manage, sv->server);
    }
}

static void on_stopping(void *ctx)
{
    struct serve *sv = ctx;
    sv->manage.stopping = true;
    watchdog_note_stopping();
    capture_set_clickhouse(sv->capture, NULL);
    history_stopping(sv->history);
    manage_stopping(&sv->manage);
    delivery_cancel(&sv->delivery); /* the loop ends only once the requests' threads have */
    if (sv->artifacts.door != NULL) {
        artifacts_stopping(&sv->artifacts);
    }
    log_line(LOG_INFO, "serve", "stopping");
}

/* Events were committed. */
static void on_committed(void *ctx)
{
    struct serve *sv = ctx;
    delivery_committed(&sv->delivery, sv->store);
}

/* Stop signals are for the loop's signalfd: blocked before any thread is made, so that none of them
 * takes one. */
static void block_signals(void)
{
    sigset_t set;
    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGINT);
    (void)sigaddset(&set, SIGTERM);
    (void)sigaddset(&set, SIGHUP);
    int r = pthread_sigmask(SIG_BLOCK, &set, NULL);
    ensure(r == 0);
}

static void set_wake(struct serve *sv, struct http_server *server)
{
    mutex_lock(&sv->wake_lock);
    sv->wake_server = server;
    mutex_unlock(&sv->wake_lock);
}

static int make_server(struct serve *sv, const struct config *c, struct err *e)
{
    struct http_networks proxies;
    int r = http_networks_parse(c->trusted_proxies, &proxies, e);
    r = r != 0 ? r : serve_make_routes(sv, e);
    if (r != 0) {
        return r;
    }
    struct http_config hc = {.limits = serve_limits(c),
                             .token = buf_slice(&c->token),
                             .socket_requires_token = c->socket_requires_token,
                             .proxy_authenticates = c->proxy_authenticates,
                             .public_host = text_url_authority(c->public_url),
                             .routes = sv->routes,
                             .route_count = sv->route_count,
                             .hooks = {on_turn, on_tick, on_stopping, sv},
                             .authorize = auth_opens_route,
                             .must_verify = auth_must_verify,
                             .explain = is_clustered(sv) ? auth_explain_node_refusal
                                                         : auth_explain_refusal,
                             .authorize_ctx = &sv->store,
                             .unavailable = is_clustered(sv) ? serve_cluster_unavailable : NULL,
                             .unavailable_ctx = &sv->manage,
                             .handle_signals = true};
    sv->server = http_new(&hc, e);
    set_wake(sv, sv->server);
    if (sv->server == NULL) {
        return e->code;
    }
    http_set_proxies(sv->server, &proxies);
    return 0;
}

int serve_open_journal(const struct config *c, bool threads, struct journal **out, struct err *e)
{
    struct journal_options options = {
        .generation_bytes = c->generation_bytes,
        .group_bytes = c->group_bytes,
        .index_memory = c->index_memory_bytes,
        .seal_after_generations = (uint32_t)c->seal_after_generations,
        .threads = threads,
    };
    struct journal_status st;
    int r = journal_open(c->data, &options, out, e);
    if (r != 0) {
        return r;
    }
    journal_get_status(*out, &st);
    log_line(LOG_INFO, "serve", "tallyman %s+%s: %llu events in %u generations", version_number(),
             version_revision(), (unsigned long long)st.frontier.events, st.generations);
    return 0;
}

static void nothing(void *ctx)
{
    (void)ctx;
}

/* Another thread: turns that waited for a checkpoint or for PostgreSQL may go on. */
void serve_wake(void *ctx)
{
    struct serve *sv = ctx;
    mutex_lock(&sv->wake_lock);
    if (sv->wake_server != NULL) {
        (void)http_post(sv->wake_server, nothing, NULL); /* no memory: the next tick wakes it */
    }
    mutex_unlock(&sv->wake_lock);
}

int serve_open_store(struct serve *sv, struct err *e)
{
    const struct config *c = sv->config;
    struct store_options so = store_options_default;
    so.queue_events_max = c->queue_events_max;
    so.queue_bytes_max = c->queue_bytes_max;
    so.project_events_max = c->queue_events_max / 2 > 0 ? c->queue_events_max / 2 : 1;
    so.project_bytes_max = c->queue_bytes_max / 2;
    uint64_t wal_bytes = disk_reserve_wal_bytes_max(c->data);
    so.wal_bytes_max = wal_bytes < so.wal_bytes_max ? wal_bytes : so.wal_bytes_max;
    so.threads = true;
    so.log = sv->manage.node != NULL ? node_store_log(sv->manage.node) : NULL;
    so.wake = serve_wake;
    so.wake_ctx = sv;
    int r = store_open(c->data, &so, &sv->store, e);
    if (r == 0) {
        struct store_status st;
        store_get_status(sv->store, &st);
        log_line(LOG_INFO, "serve", "queue: %llu events wait for delivery",
                 (unsigned long long)st.pending_events);
    }
    return r;
}

/* NULL: this process starts its children itself. */
static struct spawner *spawner_of(struct serve *sv)
{
    return sv->spawner.fd >= 0 ? &sv->spawner : NULL;
}

int serve_start_delivery(struct serve *sv, struct err *e)
{
    int r = delivery_start(&sv->delivery, sv->config, spawner_of(sv), sv->store, sv->server, e);
    sv->manage.sink = sv->delivery.sink;
    sv->manage.clickhouse = r == 0 && sv->delivery.sink != NULL ? &sv->delivery.target : NULL;
    sv->manage.readers = &sv->delivery.readers;
    sv->manage.query.engine_socket = sv->delivery.embedded ? sv->delivery.socket : NULL;
    sv->manage.query.running_max = sv->config->engine_budget.queries;
    sv->manage.query.project_running_max = sv->config->engine_budget.project_queries;
    sv->manage.query.guests_max = (unsigned)(sv->config->connections_max / 2);
    sv->manage.query.readers = sv->delivery.has_readers ? &sv->delivery.readers : NULL;
    capture_set_clickhouse(sv->capture, sv->manage.clickhouse);
    struct job_env env = {.data = sv->config->data,
                          .store = sv->store,
                          .server = sv->server,
                          .clickhouse = sv->manage.clickhouse,
                          .sink = sv->manage.sink,
                          .readers = sv->manage.query.readers,
                          .capture = sv->capture,
                          .pipelines = sv->manage.pipelines,
                          .tus = sv->artifacts.door,
                          .uploads = sv->manage.uploads,
                          .tiered = sv->config->cold_url[0] != '\0',
                          .receipts_max = sv->config->receipts_max,
                          .receipts_min_age_ms = sv->config->receipts_min_age_ms};
    if (env.clickhouse != NULL && !sv->delivery.embedded) {
        r = capture_find_gaps(sv->capture, &env.restored, e);
    }
    return r != 0 ? r : jobs_start(&env, e);
}

static void fill_manage(struct serve *sv, const struct config *c)
{
    bool outside = c->clickhouse_url[0] != '\0';
    sv->manage = (struct manage){.journal = sv->journal,
                                 .version = version_number(),
                                 .revision = version_revision(),
                                 .started_ns = os_clock_mono_ns(),
                                 .store = sv->store,
                                 .store_cause = sv->store == NULL ? sv->store_error.text : NULL,
                                 .data = c->data,
                                 .sink_name = clickhouse_adapter.name,
                                 .engine_status = delivery_engine_status,
                                 .engine_ctx = &sv->delivery,
                                 .sandbox = &sv->sandbox,
                                 .artifact_status = artifacts_status,
                                 .artifact_partials = artifacts_partials,
                                 .artifact_ctx = &sv->artifacts,
                                 .query = {.outside = outside,
                                           .time_ms = c->query_time_ms,
                                           .slow_ms = c->slow_query_ms,
                                           .rows_max = c->query_rows_max,
                                           .bytes_max = c->query_bytes_max}};
    if (is_clustered(sv)) {
        sv->manage.store_cause = NULL;
        sv->manage.engine_status = NULL;
        sv->manage.artifact_status = NULL;
        sv->manage.artifact_partials = NULL;
    }
}

/* Followers stay; the others come and go, and must find a place. */
static uint32_t followers_max(const struct config *c)
{
    return (uint32_t)(c->connections_max - c->connections_max / 8);
}

static struct history *serve_new_history(const struct config *c, struct journal *journal,
                                         const struct ed25519_key *key, struct store **store)
{
    struct history_options ho = {.store = store,
                                 .replay_default_limit = (uint32_t)c->replay_default_limit,
                                 .replay_max_limit = (uint32_t)c->replay_max_limit,
                                 .replays_max = REPLAYS_MAX,
                                 .head_key = key,
                                 .data = c->data,
                                 .instance = c->instance,
                                 .followers_max = followers_max(c)};
    return history_new(journal, &ho);
}

static int make_doors(struct serve *sv, const struct config *c, struct err *e)
{
    fill_manage(sv, c);
    sv->history = serve_new_history(c, sv->journal, sv->head.key, &sv->store);
    sv->manage.history = sv->history;
    sv->capture = capture_new(sv->store, &sv->capture_options, on_committed, sv);
    if (sv->history == NULL || sv->capture == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the endpoints");
    }
    if (is_clustered(sv)) {
        return 0;
    }
    int r = artifacts_open(&sv->artifacts, c, sv->store, e);
    if (r == 0) {
        artifact_set_key(sv->artifacts.door, &sv->head.key);
        sv->manage.uploads = artifact_uploads(sv->artifacts.door);
        sv->manage.upload_retention_ms = c->partial_upload_retention_ms;
    }
    return r;
}

static void stop_workers(struct serve *sv)
{
    if (sv->store != NULL) {
        store_finish(sv->store); /* no loop is left to wake a turn that waits */
    }
    delivery_cancel(&sv->delivery);
    jobs_stop();
}

/* From open stores to the end of the loop. */
static int run(struct serve *sv, const struct config *c, struct err *e)
{
    int r = make_doors(sv, c, e);
    if (r == 0) {
        r = serve_pipelines_init(&sv->pipelines, c, spawner_of(sv), &sv->manage, e);
    }
    if (r == 0) {
        r = make_server(sv, c, e);
    }
    if (r == 0) {
        http_observe_unmatched(sv->server, unknown_endpoint_observe, sv->capture);
        r = serve_listen(sv->server, c, e);
    }
    if (r == 0 && captures(sv)) {
        r = oauth_start(&(struct oauth_options){c->oauth_issuer, c->oauth_jwks_url,
                                                c->oauth_audience_api, c->oauth_audience_mcp,
                                                c->oauth_mcp_scopes, c->oauth_scope_prefix},
                        e);
    }
    if (r == 0 && sv->store != NULL) {
        r = serve_start_delivery(sv, e);
    }
    if (r == 0) {
        sv->artifacts.spawner = spawner_of(sv);
        r = is_clustered(sv) ? serve_node_start(sv, e)
                             : artifacts_start(&sv->artifacts, sv->server, e);
    }
    if (r == 0) {
        systemd_notify("READY=1");
        r = http_run(sv->server, e);
        stall_set_busy(STALL_LOOP, false);
    }
    if (r == 0 && sv->spawner_lost) {
        r = err_set(e, ERR_IO,
                    "the helper process " SPAWNER_NAME
                    " has ended, so child processes cannot be restarted; start the server again");
    }
    stop_workers(sv);
    serve_pipelines_stop(&sv->pipelines);
    artifacts_stop(&sv->artifacts);
    delivery_stop(&sv->delivery);
    sv->manage.sink = NULL;
    manage_end(&sv->manage);
    if (sv->store != NULL) {
        /* What clients that were cut off had asked for: their requests go with the server. */
        while (store_turn(sv->store)) {
        }
    }
    if (sv->manage.node != NULL) {
        r = serve_node_stop(sv, r, e);
    }
    set_wake(sv, NULL);
    if (sv->capture != NULL) {
        capture_detach(sv->capture);
    }
    if (sv->artifacts.door != NULL) {
        artifact_detach(sv->artifacts.door);
    }
    if (sv->server != NULL) {
        http_free(sv->server);
    }
    if (sv->history != NULL) {
        history_free(sv->history);
    }
    oauth_stop();
    capture_free(sv->capture);
    artifacts_close(&sv->artifacts);
    free(sv->routes);
    return r;
}

/* Closes a store; its failure is the verb's when nothing failed before. */
static void note_close(int closed, const char *what, const struct err *closing, int *r,
                       struct err *e)
{
    if (closed == 0) {
        return;
    }
    log_line(LOG_ERROR, "serve", "the %s could not be closed cleanly: %s", what, closing->text);
    if (*r == 0) {
        *r = closed;
        *e = *closing;
    }
}

static int open_single(struct serve *sv, struct err *e)
{
    serve_head_open(&sv->head, sv->config->data, sv->journal);
    disk_reserve_tick();
    int r = serve_open_store(sv, &sv->store_error);
    if (r == ERR_NO_SPACE) {
        log_line(LOG_WARN, "serve", "the queue is waiting for disk space: %s",
                 sv->store_error.text);
        return 0;
    }
    if (r != 0) {
        *e = sv->store_error;
    }
    return r;
}

static int serve(struct serve *sv, const struct config *c, struct err *e)
{
    struct err closing = {0};
    sv->config = c;
    int r = restore_check(c->data, e);
    if (r == 0 && membership_check(c->data, c->instance, e) < 0) {
        r = e->code;
    }
    if (r == 0) {
        r = is_clustered(sv) ? serve_cluster_check(c, e) : data_loss_check_start(c->data, e);
    }
    if (r == 0) {
        r = serve_capture_options(c, &sv->capture_options, e);
    }
    if (r == 0) {
        os_create_files_as_owner_of(c->data);
        r = serve_sandbox(c, &sv->spawner, &sv->sandbox, e);
    }
    if (r == 0) {
        r = watchdog_start(c->grace_ms, e);
    }
    if (r == 0 && !is_clustered(sv)) {
        disk_reserve_open(c->data, c->disk_reserve_bytes);
    }
    if (r == 0) {
        r = serve_open_journal(c, true, &sv->journal, e);
    }
    if (r != 0) {
        return r;
    }
    r = is_clustered(sv) ? serve_node_open(sv, e) : open_single(sv, e);
    if (r == 0) {
        r = run(sv, c, e);
        stall_set_busy(STALL_QUEUE, true);
        note_close(store_close(sv->store, &closing), "queue", &closing, &r, e);
        stall_set_busy(STALL_QUEUE, false);
    }
    serve_cluster_close(&sv->cluster);
    stall_set_busy(STALL_JOURNAL, true);
    note_close(journal_close(sv->journal, &closing), "journal", &closing, &r, e);
    serve_head_close(&sv->head);
    if (r == 0) {
        log_line(LOG_INFO, "serve", "stopped");
    }
    return r;
}

int serve_run(const struct config *c, struct err *e)
{
    struct serve sv = {.wake_lock = PTHREAD_MUTEX_INITIALIZER};
    spawner_init(&sv.spawner); /* also for a start that ends before the sandbox */
    log_set_level(c->log_level);
    block_signals();
    const struct problem_kind *problems[CONFIG_PROBLEMS_MAX];
    for (size_t i = 0, n = config_problems(c, problems); i < n; i++) {
        problem_raise(problems[i], "", "public_url is %s", c->public_url);
    }
    int r = systemd_open(e);
    if (r == 0) {
        r = serve(&sv, c, e);
    }
    if (r != 0) {
        systemd_report_failure(e);
    }
    watchdog_stop();
    spawner_stop(&sv.spawner);
    country_close(sv.capture_options.countries);
    zone_countries_free(sv.capture_options.zone_countries);
    return r;
}
