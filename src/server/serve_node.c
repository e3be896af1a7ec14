/* A node of a cluster starts as a standby, without the store, and opens it when it has taken over.
 * It has no uploads. Any failure of a store ends it, so that another node can serve. A node
 * that can still serve reads has an obstacle instead, and ends only if a standby has none. */
#include "base/metrics.h"
#include "base/problem.h"
#include "history/proofs/head_key.h"
#include "http/admit.h"
#include "os/os.h"
#include "pipeline/secrets.h"
#include "server/serve_internal.h"
#include "store/disk_reserve.h"
#include "store/replication/takeover.h"

#define CHECK_MS 500

static const struct problem_kind other_destination = {
    .code = "cluster_destination_differs",
    .title = "After a takeover, this standby would deliver events to another place",
    .remedy = "Give all nodes the same `clickhouse_url` and `clickhouse_database`. If you are "
              "changing them on purpose, finish that on the other nodes."};

/* Another destination is only reported, because a deliberate change starts on a standby too. */
static int check_settings(const void *config, struct sqlite3 *db, struct err *e)
{
    const struct config *c = config;

    if (c->shard_count <= 1 &&
        clickhouse_was_elsewhere(c->data, c->clickhouse_url, c->clickhouse_database)) {
        problem_raise(&other_destination, "",
                      "the file " IDENTITY_FILE " names the active node's URL and database");
    } else {
        problem_clear(&other_destination, NULL);
    }
    int r = delivery_check_shards(c, db, e);
    return r != 0 ? r : pipeline_key_check(c->pipeline_key_file, db, e);
}

int serve_node_open(struct serve *sv, struct err *e)
{
    const struct config *c = sv->config;
    int r = head_key_open(c->data, &sv->head.key, &(bool){false}, e);

    if (r == 0) {
        serve_cluster_init(&sv->cluster, c, sv->head.key);
        r = serve_cluster_connect(&sv->cluster, c, e);
    }
    if (r == 0 && captures(sv)) {
        sv->cluster.queue.check = check_settings;
        sv->cluster.queue.check_ctx = c;
        disk_reserve_open(c->data, c->disk_reserve_bytes);
        disk_reserve_tick();
        r = pipeline_key_check(c->pipeline_key_file, NULL, e);
    }
    return r;
}

static uint64_t now_ms(void)
{
    return os_clock_mono_ns() / 1000000;
}

/* A standby needs more room than capture does. Otherwise the space that a node frees by restarting,
 * such as its WAL, could make two full nodes hand over to each other. */
static bool standby_lacks_space(void)
{
    struct disk_reserve r;

    disk_reserve_read(&r);
    return r.free_bytes < r.bytes + 3 * r.margin_bytes || r.free_inodes < r.inodes + r.inodes / 2;
}

static const char *find_obstacle(const struct serve *sv, const struct store_status *queue)
{
    struct journal_status journal;
    uint64_t probe_ms = sv->cluster.probe.since_ms;

    if (sv->store != NULL ? queue->no_space : standby_lacks_space()) {
        return "its disk is full";
    }
    if (probe_ms != 0 && now_ms() - probe_ms >= sv->config->takeover_ms) {
        return "its commits are stuck";
    }
    journal_get_status(sv->journal, &journal);
    return journal.index_full && !journal.indexing ? "it cannot write the history's index" : NULL;
}

/* After listening, so that a node that cannot serve never takes over. */
int serve_node_start(struct serve *sv, struct err *e)
{
    const struct node_options options = {.data = sv->config->data,
                                         .journal = sv->journal,
                                         .log = &sv->cluster.log,
                                         .queue = captures(sv) ? &sv->cluster.queue : NULL,
                                         .takeover_ms = sv->config->takeover_ms,
                                         .obstacle = find_obstacle(sv, &(struct store_status){0}),
                                         .wake = serve_wake,
                                         .ctx = sv};
    int r = node_start(&options, &sv->manage.node, e);

    http_set_outage_ms(options.takeover_ms);
    history_set_node(sv->history,
                     (struct history_replication){sv->manage.node, node_submit,
                                                  node_take_confirmation, node_serving});
    return r;
}

static int take_over_queue(struct serve *sv, struct err *e)
{
    node_note_opening(sv->manage.node);
    queue_copy_lock(&sv->cluster.queue);
    int r = serve_open_store(sv, e);
    queue_copy_unlock(&sv->cluster.queue);
    if (r != 0) {
        return r;
    }
    takeover_begin(sv->store, sv->config->takeover_settle_ms);
    problem_clear(&other_destination, NULL);
    sv->manage.store = sv->store;
    sv->manage.engine_status = delivery_engine_status;
    capture_attach(sv->capture, sv->store);
    r = serve_start_delivery(sv, e);
    if (r == 0) {
        serve_pipelines_tick(&sv->pipelines, &sv->manage, sv->server);
    }
    return r;
}

static int run_probe(struct store_job *job, struct store *s, struct err *e)
{
    (void)job;
    (void)s;
    (void)e;
    return 0;
}

static void end_probe(struct store_job *job, int code, const struct err *e)
{
    (void)code;
    (void)e;
    ((struct store_probe *)job)->since_ms = 0;
}

/* The event loop keeps running while commits wait for a checkpoint, which may hang. Time without
 * PostgreSQL does not count. */
static void probe_store(struct serve *sv)
{
    struct store_probe *probe = &sv->cluster.probe;
    bool serving = node_serving(sv->manage.node);

    if (probe->since_ms == 0 && serving && !sv->manage.stopping && !store_is_waiting(sv->store)) {
        probe->job =
            (struct store_job){.run = run_probe, .done = end_probe, .weight = STORE_BACKGROUND};
        probe->since_ms = now_ms();
        store_submit(sv->store, &probe->job);
    } else if (probe->since_ms != 0 && !serving) {
        probe->since_ms = now_ms();
    }
}

void serve_node_tick(struct serve *sv)
{
    uint64_t entries = 0;

    probe_store(sv);
    delivery_follow_pause(&sv->delivery);
    if (node_state_erased(store_db(sv->store), &entries, &(struct err){0}) == 0) {
        sv->cluster.queue.erased_entries = entries;
    }
}

void serve_node_turn(struct serve *sv)
{
    enum node_role role = node_role(sv->manage.node);
    struct store_status queue = {0};
    bool running = !sv->manage.stopping && sv->node_error.code == 0;

    if (running && role == NODE_ACTIVE && captures(sv) && sv->store == NULL) {
        sv->node_error.code = take_over_queue(sv, &sv->node_error);
        http_again(sv->server);
    }
    if (sv->store != NULL) {
        store_get_status(sv->store, &queue);
    }
    node_note_progress(sv->manage.node);
    if (now_ms() >= sv->cluster.next_check_ms) {
        sv->cluster.next_check_ms = now_ms() + CHECK_MS;
        node_set_obstacle(sv->manage.node, find_obstacle(sv, &queue));
    }
    if (running && queue.poisoned) {
        err_set(&sv->node_error, ERR_IO, "this node cannot write its queue: %s", queue.cause);
    }
    if (running && (role == NODE_ENDED || sv->node_error.code != 0)) {
        http_stop(sv->server);
    }
    if (role == NODE_ENDED && sv->store != NULL) {
        store_finish(sv->store); /* nothing more will be confirmed */
        (void)store_turn(sv->store);
    }
    metric_set(METRIC_CLUSTER_ACTIVE, manage_is_serving(&sv->manage));
}

/* Returns why the node ended, or else `r`. */
int serve_node_stop(struct serve *sv, int r, struct err *e)
{
    takeover_end();
    history_abandon(sv->history);
    int ended = node_stop(sv->manage.node, e);

    sv->manage.node = NULL;
    if (ended == 0 && sv->node_error.code != 0) {
        *e = sv->node_error;
        ended = e->code;
    }
    return ended != 0 ? ended : r;
}
