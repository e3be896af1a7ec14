/* Opening the journal takes the data directory's lock, which also guards tallyman.sqlite. */
#include "server/cluster_commands.h"

#include <stdio.h>

#include "backup/backup.h"
#include "backup/data_loss.h"
#include "cluster/membership.h"
#include "cluster/snapshot_keeper.h"
#include "history/proofs/head_key.h"
#include "os/owner.h"
#include "server/serve.h"
#include "server/serve_cluster.h"
#include "server/serve_destination.h"
#include "store/verify/verify.h"

/* Returns `r`, or else the result of closing. */
static int close_journal(struct journal *journal, int r, struct err *e)
{
    int closed = journal != NULL ? journal_close(journal, r == 0 ? e : &(struct err){0}) : 0;

    return r != 0 ? r : closed;
}

static int require_store(const struct config *c, struct err *e)
{
    return c->store[0] != '\0' ? 0 : err_set(e, ERR_USAGE, "--store and --instance are missing");
}

static void ignore_finding(void *ctx, const char *text)
{
    (void)ctx;
    (void)text;
}

static int verify_queue(const char *data, struct err *e)
{
    struct store_verify_result result;
    int r = store_verify(data, ignore_finding, NULL, &result, e);

    return r == 0 && result.violations > 0
               ? err_set(e, ERR_CORRUPT, STORE_FILE " is damaged; run `tallyman verify`")
               : r;
}

/* No node could query, erase or expire those events. */
static int refuse_embedded_events(const char *data, struct err *e)
{
    int r = engine_holds_events(data, e);

    if (r == 1) {
        r = err_set(e, ERR_REFUSED,
                    "engine/ holds delivered events, which a cluster cannot reach. Serve without "
                    "store and run `tallyman clickhouse copy --final`. Once they are copied, move "
                    "engine/ out of the data directory");
    }
    return r;
}

static int adopt(struct serve_cluster *cluster, const struct config *c, struct journal *journal,
                 bool *capture, bool member, struct err *e)
{
    struct journal_status status;
    struct shared_head head = {0};

    journal_get_status(journal, &status);
    if (status.poisoned) {
        return err_set(e, ERR_CORRUPT, "the history is damaged: %s", status.cause);
    }
    if (!*capture) {
        int r = membership_adopt(c->data, journal, &cluster->log, e);
        r = r != 0 ? r : shared_log_head(&cluster->log, &head, e);
        *capture = head.capture;
        return r;
    }
    int r = refuse_embedded_events(c->data, e);
    r = r != 0 ? r : verify_queue(c->data, e);
    r = r != 0 ? r : pg_connect(&cluster->log.pg, e);
    r = r != 0 ? r : shared_log_prepare(&cluster->log, e);
    r = r != 0 ? r : shared_log_head(&cluster->log, &head, e);
    if (r == 0 && head.capture && !member) {
        return err_set(e, ERR_REFUSED,
                       "instance \"%s\" already captures events; choose another name", c->instance);
    }
    /* A member's history may be behind; it catches up as a standby. Another head.key means that
     * the name is taken, which membership_adopt reports. */
    if ((!member && (r == 0 || r == ERR_UNSUPPORTED)) || r == ERR_NOT_FOUND) {
        r = membership_adopt(c->data, journal, &cluster->log, e);
    }
    return r != 0 ? r : queue_copy_adopt(&cluster->queue, &cluster->log, e);
}

int cluster_adopt(const struct config *c, bool capture, struct cluster_adopted *out, struct err *e)
{
    struct serve_cluster cluster = {0};
    struct journal *journal = NULL;
    struct ed25519_key *key = NULL;
    int r = require_store(c, e);

    if (r == 0 && capture && c->clickhouse_url[0] == '\0') {
        r = err_set(
            e, ERR_USAGE,
            "--capture needs clickhouse_url or clickhouse_shards, because the embedded engine is "
            "not replicated");
    }
    if (r != 0) {
        return r;
    }
    os_create_files_as_owner_of(c->data);
    int member = membership_check(c->data, c->instance, e);
    r = member < 0 ? member : restore_check(c->data, e);
    r = r != 0 ? r : data_loss_check_start(c->data, e);
    r = r != 0 ? r : serve_open_journal(c, false, &journal, e);
    r = r != 0 ? r : head_key_open(c->data, &key, &(bool){false}, e);
    if (r == 0) {
        *out = (struct cluster_adopted){journal_position(journal).events, capture};
        serve_cluster_init(&cluster, c, key);
        r = adopt(&cluster, c, journal, &out->capture, member == 1, e);
    }
    serve_cluster_close(&cluster);
    ed25519_free(key);
    return close_journal(journal, r, e);
}

static int require_end(const char *what, uint64_t local, uint64_t shared, struct err *e)
{
    return local >= shared
               ? 0
               : err_set(e, ERR_CONFLICT,
                         "this directory is behind: it has %llu of the instance's %llu %s",
                         (unsigned long long)local, (unsigned long long)shared, what);
}

static int compare_queue(struct queue_copy *q, struct err *e)
{
    struct shared_head head;
    int r = pg_connect(&q->log.pg, e);

    r = r != 0 ? r : shared_log_head(&q->log, &head, e);
    r = r != 0 ? r : replica_open(&q->replica, e);
    if (r == 0 && q->replica.db == NULL) {
        return err_set(e, ERR_CONFLICT,
                       STORE_FILE
                       " is missing or was restored from a backup, so it may lack recent events");
    }
    return r != 0 ? r
                  : require_end("queue entries", q->replica.position.entries, head.end.events, e);
}

/* ERR_CONFLICT: the directory is behind, or soon may be. Any other error leaves that unknown. */
static int compare_with_store(const struct config *c, uint64_t events, struct err *e)
{
    struct serve_cluster cluster = {0};
    struct ed25519_key *key = NULL;
    struct shared_head head;
    int r = require_store(c, e);

    if (r == 0 && membership_check(c->data, c->instance, e) != 1) {
        r = err_set(e, ERR_REFUSED, "it does not belong to instance \"%s\"", c->instance);
    }
    r = r != 0 ? r : serve_cluster_check(c, e);
    r = r != 0 ? r : head_key_open(c->data, &key, &(bool){false}, e);
    if (r != 0) {
        return r;
    }
    serve_cluster_init(&cluster, c, key);
    r = pg_connect(&cluster.log.pg, e);
    r = r != 0 ? r : shared_log_head(&cluster.log, &head, e);
    r = r != 0 ? r : require_end("history events", events, head.end.events, e);
    r = r != 0 || !head.capture ? r : compare_queue(&cluster.queue, e);
    if (r == 0 && !head.vacant) {
        r = err_set(e, ERR_CONFLICT,
                    "a node is still active, or did not stop cleanly; this directory will lack "
                    "whatever the instance accepts from now on");
    }
    serve_cluster_close(&cluster);
    ed25519_free(key);
    return r;
}

int cluster_leave(const struct config *c, bool confirmed, struct cluster_left *out, struct err *e)
{
    struct journal *journal = NULL;

    if (backup_exists(c->data, MEMBERSHIP_FILE, NULL) == 0) {
        return err_set(e, ERR_REFUSED, "%.200s %s", c->data,
                       backup_exists(c->data, ".", NULL) == 0 ? "does not exist"
                                                              : "belongs to no instance");
    }
    os_create_files_as_owner_of(c->data);
    int r = restore_check(c->data, e);
    r = r != 0 ? r : serve_open_journal(c, false, &journal, e);
    if (r == 0) {
        *out = (struct cluster_left){.events = journal_position(journal).events};
        bool is_current = compare_with_store(c, out->events, &out->unverified) == 0;
        r = is_current || confirmed
                ? replica_end(c->data, e)
                : err_set(e, ERR_REFUSED,
                          "nothing was changed. Stop all nodes, and run this with --store and "
                          "--instance on the one that was active last; or add --yes to leave with "
                          "only this directory's data");
    }
    r = r != 0 ? r : membership_leave(c->data, e);
    return close_journal(journal, r, e);
}

int cluster_snapshot(const struct config *c, uint64_t *entries, struct err *e)
{
    struct serve_cluster cluster = {0};
    int r = require_store(c, e);

    if (r == 0) {
        serve_cluster_init(&cluster, c, NULL);
        r = pg_connect(&cluster.queue.log.pg, e);
    }
    r = r != 0 ? r : snapshot_keeper_request(&cluster.queue.log, entries, e);
    serve_cluster_close(&cluster);
    return r;
}
