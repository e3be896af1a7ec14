/* The running pipelines of a server: one thread for each row of the table `pipelines`. */
#ifndef PIPELINE_PIPELINES_H
#define PIPELINE_PIPELINES_H

#include <pthread.h>

#include "net/address_guard.h"
#include "worker/worker.h"

struct source;

struct pipelines {
    struct store_job trim_job; /* first, so that a job pointer is a pointer to this struct */
    /* Set by the server before any pipeline starts. Any thread may read these. */
    const char *data, *key_file;
    struct guard guard;
    uint64_t held_bytes_max;
    struct journal *journal;
    const struct clickhouse_options *clickhouse; /* NULL: events are not delivered */
    struct sink *sink;                           /* likewise */
    struct store *store;                         /* NULL until pipelines may run */
    struct http_server *server;

    pthread_mutex_t relay_lock; /* guards relay; no other lock is taken under it */
    int relay;                  /* the control socket, or -1 */

    /* For the watcher (watch.h). Any thread. */
    atomic_bool watched;            /* a pipeline has started */
    atomic_bool waiting_for_resume; /* a pipeline found all deliveries paused */
    atomic_bool reads_artifacts;    /* a pipeline has that source */

    /* Event loop only. */
    struct pipeline_run *runs; /* by falling id */
    int64_t store_changes;     /* when the runs were last compared with their rows */
    uint64_t history_events;
    int64_t started_through; /* ids only rise */
    bool trimming;
};

/* ---- event loop, outside a transaction ---- */
/* About once a second: starts, wakes and reaps threads, and trims held events. */
void pipelines_tick(struct pipelines *all);
/* After the commits of each iteration: tells idle pipelines of new events and history. */
void pipelines_turn(struct pipelines *all);
/* Tells the idle pipelines of a source that it may have new records. */
void pipelines_notify(struct pipelines *all, const struct source *source);
void pipelines_wake_all(struct pipelines *all);
/* After a commit that changed a pipeline. */
void pipelines_changed(struct pipelines *all, int64_t id);
/* Takes the control socket of a new relay process, or -1, and closes the previous one. */
void pipelines_set_relay(struct pipelines *all, int control);
void pipelines_stop(struct pipelines *all);

/* Any thread. Returns a new channel to the relay, or -1. */
int pipelines_open_channel(struct pipelines *all);

#endif
