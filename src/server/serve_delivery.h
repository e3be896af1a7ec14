/* serve_delivery: where accepted events go. The embedded engine as a supervised child, or a
 * ClickHouse of the user's, and the sink that feeds it. Loop thread only.
 *
 * Nothing here can stop intake: without the engine's library, or while the destination is down,
 * events stay queued and status says why. */
#ifndef SERVER_SERVE_DELIVERY_H
#define SERVER_SERVE_DELIVERY_H

#include "api/manage.h"
#include "config/config.h"
#include "events/clickhouse/clickhouse.h"
#include "events/clickhouse/readers/readers.h"
#include "server/child.h"
#include "server/spawner.h"

#define DELIVERY_PATH_MAX 4300
#define DELIVERY_ARGS_MAX 26

struct delivery {
    const struct config *config;
    struct spawner *spawner; /* starts the engine; NULL: this process does */
    bool embedded;           /* the engine is ours to run */
    bool started;            /* child is in use */
    atomic_bool starting;    /* the engine's first start has neither succeeded nor failed yet */
    struct child child;
    uint64_t starts_seen;
    unsigned wakes_left; /* ticks in which the sink is told to try again */
    char program[DELIVERY_PATH_MAX];
    char library[DELIVERY_PATH_MAX];
    char data[DELIVERY_PATH_MAX]; /* of the engine */
    char socket[DELIVERY_PATH_MAX];
    char cold_args[3][DELIVERY_PATH_MAX], cold_days[24];
    char number_args[4][24];
    char *argv[DELIVERY_ARGS_MAX];
    struct clickhouse_options target;
    struct shards shards;
    struct adoption adoption;
    unsigned changes_seen;                     /* of the adoption */
    struct readers readers;                    /* queries may use it after delivery_stop */
    bool has_readers;                          /* clickhouse_readers is not off */
    struct clickhouse *clickhouse[SHARDS_MAX]; /* of the sinks */
    struct sink *sink; /* NULL: nothing is delivered (engine off and no clickhouse_url) */
};

/* Names the engine, with each place where its library may be, to the spawner. ERR_IO,
 * ERR_NO_MEMORY. */
int delivery_add_commands(const struct config *c, struct spawner *s, struct err *e) MUST_CHECK;
/* ERR_USAGE if the settings remove or reorder shards. */
int delivery_check_shards(const struct config *c, struct sqlite3 *db, struct err *e) MUST_CHECK;
/* Starts what the settings ask for. c and spawner (may be NULL) are borrowed for the life of d.
 * ERR_NO_MEMORY, ERR_IO (a thread, the reader of the store). */
int delivery_start(struct delivery *d, const struct config *c, struct spawner *spawner,
                   struct store *store, struct http_server *server, struct err *e) MUST_CHECK;
/* Starts only an engine on c->data, for a command. End it with child_end(&d->child). */
int delivery_start_engine(struct delivery *d, const struct config *c, struct err *e) MUST_CHECK;
/* Events were committed to the queue. */
void delivery_committed(struct delivery *d, const struct store *store);
/* About once a second. */
void delivery_tick(struct delivery *d);
/* Makes the sink agree with DATA/paused, after a pause or resume whose commit failed. */
void delivery_follow_pause(struct delivery *d);
/* For manage: how the engine is. ctx is a struct delivery. */
void delivery_engine_status(void *ctx, struct manage_engine *out);
/* Cancels the work that jobs share with requests. Call it before jobs_stop. */
void delivery_cancel(struct delivery *d);
/* The sink ends first (what it delivered is recorded), then the engine. After jobs_stop. */
void delivery_stop(struct delivery *d);

#endif
