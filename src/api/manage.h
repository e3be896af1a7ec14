/* manage: what operators and machines ask about the server (/healthz, /readyz, /metrics) and the
 * management API under /api/v1/: projects, keys, status, rejected events, queries.
 *
 * The management routes come from the operation table (operation.h). */
#ifndef API_MANAGE_H
#define API_MANAGE_H

#include <stdatomic.h>

#include "events/delivery/sink.h"
#include "history/journal/journal.h"
#include "http/http.h"
#include "os/sandbox.h"
#include "store/store.h"

#define MANAGE_ROUTES_MAX 192
/* Queries under way, each on a thread of its own, and those behind them; more are answered 429. Of
 * both a part is for the others when one project asks for everything. */
#define MANAGE_QUERIES_MAX              4u
#define MANAGE_QUERIES_PROJECT_MAX      3u
#define MANAGE_QUERIES_WAIT_MAX         32u
#define MANAGE_QUERIES_WAIT_PROJECT_MAX 24u

struct manage_engine {
    char state[24]; /* "off", "running", ... : the supervisor's words */
    uint64_t restarts;
    char detail[336]; /* why it is not running, with room for a whole error text; "" */
};

/* The artifact door, as far as this process knows; what was delivered is in delivery.sqlite. */
struct manage_artifacts {
    unsigned writers;                        /* uploads that are receiving now */
    uint64_t partial_uploads, partial_bytes; /* as of the last look; meaningless before the first */
    uint64_t reserved_bytes;                 /* promised to uploads that are under way */
    int64_t scanned_ms;                      /* when that look ended */
    bool low_space;
    bool scanned; /* there was a look */
    char
        deliver_state[24]; /* of the process `tallyman deliver`: the supervisor's words, or "off" */
    uint64_t deliver_restarts;
    char deliver_detail[200];
};

struct manage_query_options {
    const char *engine_socket; /* of the embedded engine; NULL: there is none */
    bool outside;              /* a ClickHouse of the user's has the events */
    struct readers *readers;   /* to query it; NULL: clickhouse_readers is off */
    uint64_t slow_ms;          /* from which a query gets property columns; 0: never */
    uint64_t time_ms, rows_max, bytes_max;
    unsigned running_max, project_running_max; /* of the embedded engine; 0: there is none */
    unsigned guests_max; /* requests that wait for an identical report, each on its connection */
};

struct manage_query;
struct shared_response;
struct uploads;

struct operation_route {
    struct manage *m;
    const struct operation *op;
    char path[96];
};

/* Filled by serve, borrowed for the server's life; zero what is not there. */
struct manage {
    struct journal *journal;
    struct history *history;
    struct node *node; /* NULL without the setting `store` */
    const char *version, *revision;
    uint64_t started_ns; /* monotonic */
    bool stopping;
    struct store *store;     /* NULL: no queue, and nothing under /api/v1/ but status */
    const char *store_cause; /* store NULL: why it could not be opened yet; else NULL */
    const char *data;        /* the data directory, for readers of the store */
    struct sink *sink;       /* NULL: nothing is delivered */
    const char *sink_name;   /* of its adapter */
    const struct clickhouse_options *clickhouse; /* NULL when sink is */
    struct readers *readers;                     /* even while queries do not use them */
    struct pipelines *pipelines;
    struct capture *capture;
    /* How the embedded engine is; NULL: there is none. */
    void (*engine_status)(void *ctx, struct manage_engine *out);
    void *engine_ctx;
    const struct sandbox_state *sandbox; /* of this process; NULL: none is known */
    /* How the artifact door is; NULL: there is none, and no artifact either. */
    void (*artifact_status)(void *ctx, struct manage_artifacts *out);
    /* What waits there, by project: members of an object that has some. NULL: it is not told. */
    void (*artifact_partials)(void *ctx, struct buf *out);
    void *artifact_ctx;
    struct uploads *uploads;      /* to ask about artifacts; NULL: there are none */
    uint64_t upload_retention_ms; /* of partial uploads */
    struct manage_query_options query;
    /* manage's own: queries under way and behind them, in order. */
    struct manage_query *running, *waiting;
    unsigned running_count;
    struct buf viewer_rates;        /* an array of struct viewer_rate */
    struct shared_response *shared; /* the newest first */
    /* The size of each running build of persons' next page, by project modulo the length. */
    struct {
        int64_t project;
        size_t events;
    } build_pages[16];
    atomic_bool cancel;
    struct operation_route routes[MANAGE_ROUTES_MAX];
};

/* False on a standby, and while PostgreSQL confirms nothing. */
bool manage_is_serving(const struct manage *m);
/* False on a node whose tallyman.sqlite is unused, or is a standby's and may be replaced. */
bool manage_has_queue(const struct manage *m);

/* Fills at most MANAGE_ROUTES_MAX routes and returns their number. */
size_t manage_routes(struct manage *m, struct http_route *out);
/* Once a second: ends the queries whose clients have closed their connections, and frees old
 * shared responses. */
void manage_query_tick(struct manage *m);
/* The server is stopping: queries under way end soon, those behind them at once. */
void manage_stopping(struct manage *m);
/* Joins the threads of queries. After http_run, before http_free. */
void manage_end(struct manage *m);

#endif
