/* api_query: one query on its way to the engine and back (internal to api/). */
#ifndef API_API_QUERY_H
#define API_API_QUERY_H

#include <pthread.h>

#include "api/api.h"
#include "http/pool.h"
#include "net/net.h"

#define QUERY_GRACE_MS 1000u /* in which the engine ends a query by itself */

/* X(symbol, name in the API, ClickHouse's name, content type) */
#define MANAGE_QUERY_FORMATS(X)                                \
    X(JSON, "json", "JSON", "application/json")                \
    X(NDJSON, "ndjson", "JSONEachRow", "application/x-ndjson") \
    X(CSV, "csv", "CSVWithNames", "text/csv; charset=utf-8")   \
    X(SPREADSHEET, "spreadsheet", "CSVWithNames", "text/csv; charset=utf-8; header=present")

enum manage_query_format {
#define X(sym, name, clickhouse, type) MANAGE_QUERY_##sym,
    MANAGE_QUERY_FORMATS(X)
#undef X
        MANAGE_QUERY_FORMAT_COUNT
};

#define QUERY_PARAMETER_BYTES_MAX 15000u /* so that they fit into a URL to the engine */

#define SHARED_SECONDS_MAX 30         /* for which viewers can get the same response */
#define SHARED_BYTES_MAX   (1u << 20) /* of such a response, because each viewer gets a copy */

/* With REPORT_RESOLVED, `parts` has the columns `linked` and `opened` of a working set. */
enum { REPORT_MANY_PARTS = 1, REPORT_NO_PAUSES = 2, REPORT_RESOLVED = 4, REPORT_VARIANTS = 6 };

/* A report's SQL continues a WITH clause that defines `share`, `earliest_day`, `links`, `zone` and
 * `parts`. */
struct query_report {
    /* With exclusions, these define `parts` from `all_parts`, the second for single events. */
    struct slice kept_parts, kept_events;
    struct slice period;                    /* more of the WITH clause */
    struct slice on_events;                 /* empty: on_parts, with each event as a part */
    struct slice on_parts;                  /* empty if the session table cannot serve */
    struct slice variants[REPORT_VARIANTS]; /* optional: faster forms of on_parts, by those flags */
    struct slice on_visits; /* optional: an approximate form, for rows with visit_rules */
    uint64_t visit_rules;
    struct slice columns;     /* a text that names the part columns that it reads */
    struct slice matches;     /* as in struct session_period */
    int64_t since_s, until_s; /* they enclose the times that it reads */
    unsigned cost;            /* of reading an event, in those of a trend */
    char zone[PROJECT_ZONE_MAX + 1];
    const char *wanted_column; /* a property that gets a column even if the report is fast */
    bool exact;
    bool joins_parts; /* on_events reads `parts` too */
};

enum report_source { FROM_EVENTS, FROM_PARTS, FROM_VISITS };

/* How a report is run. Once it has ended, this is the plan that gave its result. */
struct report_plan {
    enum report_source source;
    unsigned share;        /* one in this many persons is counted */
    int64_t as_of_ms;      /* if the result is approximate: the Unix time up to which it counts */
    int64_t earliest_day;  /* as in struct session_source */
    uint64_t working_set;  /* the number of the one that has its parts, or 0 */
    bool is_reduced;       /* to a smaller sample, after a limit was met */
    bool uses_system_zone; /* instead of ClickHouse's built-in rules for the report's zone */
    bool is_small;         /* the period has few events in the session table */
    bool parses_json;      /* events_v2 has no property columns */
    bool on_shards;        /* which must select a sample themselves, or they would send all parts */
};
struct session_source;
/* Appends the whole statement: on the source, or on the events if that is NULL. */
void query_report_put(struct buf *sql, const struct query_report *report,
                      const struct report_plan *plan, const struct session_source *source);

struct query_request {
    struct slice sql;
    /* A report sets both, and they must stay valid until the call ends. */
    const struct query_report *report;
    struct report_plan *plan;
    /* If set, the SQL continues a WITH clause that defines `earliest_day` for the events that
     * happened at this Unix time or later. */
    const int64_t *since_s;
    struct slice parameters; /* param_NAME=VALUE pairs and session_timezone, as in a URL */
    enum manage_query_format format;
    const struct input *max_age; /* of a report; if it is given, a viewer shares the response */
    /* If set, ClickHouse's name of a format to use instead. The result is not examined, and encode
     * replaces it on the query's thread. Both pointers must stay valid until the call ends. */
    const char *raw_format;
    int (*encode)(void *ctx, uint64_t rows, struct buf *body, struct err *e);
    void *encode_ctx;
};
/* Return this from an operation's prepare. The later phases find the result in call->scratch. */
int manage_query_submit(struct call *call, const struct query_request *request,
                        struct err *e) MUST_CHECK;
/* Appends the members of a JSON object as parameters. */
int manage_query_put_parameters(struct buf *out, struct slice object, struct err *e) MUST_CHECK;

/* Of the key, the project, the operation, its inputs and the prepared report. */
struct report_identity {
    uint8_t hash[SHA256_LEN];
};

static inline bool report_identity_eq(const struct report_identity *a,
                                      const struct report_identity *b)
{
    return memcmp(a->hash, b->hash, sizeof a->hash) == 0;
}

struct manage_query {
    struct manage_query *next;   /* of the running, of those behind them, or of the guests */
    struct manage_query *guests; /* identical reports, which wait for this one's response */
    bool shared;                 /* it has an identity, and accepts guests */
    struct report_identity identity;
    struct manage *m;
    struct call *call;          /* loop thread only */
    struct http_server *server; /* to come back to the loop */
    struct http_job back;
    pthread_t thread;
    bool joined;
    atomic_bool cancel; /* its client has left, or the server is stopping */
    uint64_t started_ns;
    bool engine_expected; /* its process is running, so wait for its socket */
    bool awaits_persons;
    bool viewer;          /* see caller_is_viewer */
    int64_t submitted_ms; /* Unix time */
    enum manage_query_format format;
    char project[PROJECT_NAME_MAX + 1];
    const char *raw_format; /* these three as in query_request */
    int (*encode)(void *ctx, uint64_t rows, struct buf *body, struct err *e);
    void *encode_ctx;
    const struct query_report *report;
    struct report_plan *plan;
    bool has_since;
    int64_t since_s; /* as in query_request */
    struct buf sql, parameters;
    struct manage_delivery delivery;
    struct buf body;    /* of the engine's answer */
    uint64_t engine_ms; /* how long ClickHouse took */
    bool too_long, timed_out;
    bool damaged;    /* ClickHouse could not read stored data */
    int code;        /* 0, or the ERR_ of the answer */
    int clickhouse;  /* ClickHouse's own number; 0: none */
    struct buf text; /* why, for people; ends in a NUL when it is not empty */
};

/* ---- reports/shared.c. A response's text lacks the closing brace, as call->out does. ---- */
struct report_identity manage_shared_identify(const struct call *call,
                                              const struct query_request *request);
/* Runs the reply of a query that succeeded, without ending its call. The caller frees *text. */
int manage_shared_make(struct manage_query *q, struct buf *text, struct err *e) MUST_CHECK;
/* Ends a pending call with that text, unless its key or project has gone. */
void manage_shared_respond(struct call *call, struct slice text);
/* Keeps a copy if memory allows, in place of the oldest if need be. */
void manage_shared_keep(struct manage *m, const struct report_identity *identity,
                        struct slice text);
/* *text is valid until the next response is kept or expires. */
bool manage_shared_find(const struct manage *m, const struct report_identity *identity,
                        int64_t max_age_s, struct slice *text);
/* Frees the responses that are too old, or all once the server is stopping. */
void manage_shared_expire(struct manage *m);

/* Event loop, after manage_delivery_begin: has persons that are held back sent now. */
void manage_query_hurry(struct manage_query *q);
/* The query's thread: waits up to two seconds for events and persons that were held back. */
void manage_query_await(const struct manage_query *q);
/* Both steps for a project's events, on the thread of an operation that reads them itself. */
void manage_flush_events(struct manage *m, int64_t project);

/* The query's own thread: reads the delivery state, asks the engine, and makes code, text and
 * body of what comes. Blocks, at most as long as a query may take and a second, after
 * waiting for an engine that is starting. */
void manage_query_run(struct manage_query *q);
/* Its part that chooses between the session table and the events, and a sample of persons. */
void manage_query_choose(struct manage_query *q);
void manage_query_run_report(struct manage_query *q);
/* NULL if there is no ClickHouse. */
struct query_table *manage_query_table(const struct manage_query *q);
/* Runs `sql`, which reads the session table, in place of q->sql, and frees it. */
void manage_query_run_on_parts(struct manage_query *q, struct buf *sql);
/* Whether the outcome of such a run is the one to report. */
bool manage_query_stands(const struct manage_query *q, const struct session_source *source);
/* Runs q->sql, and replaces any earlier outcome. */
void manage_query_execute(struct manage_query *q);
/* Its part for an external ClickHouse. `format` is ClickHouse's name. */
void manage_query_run_external(struct manage_query *q, const char *format);
/* A query_ask_fn for the rows that all shards return. */
bool manage_ask_writer(void *manage, struct slice sql, struct buf *rows);

uint64_t manage_query_time_ms(const struct manage_query *q); /* its time limit */
/* Classify a complete response, whose body is in q->body if it is a 200, or net_do's error `r`. */
void manage_query_judge(struct manage_query *q, const struct net_answer *a);
void manage_query_judge_loss(struct manage_query *q, int r, uint64_t ms, const struct err *e);
/* Makes the result of a whole body of the right format, or says why not. */
void manage_query_shape(struct manage_query *q);
/* What an error text of ClickHouse means: sets code, clickhouse and text. number 0: as the text
 * says. */
void manage_query_refused(struct manage_query *q, unsigned status, int number, struct slice text);
/* True if a reader lacks a grant. The SQL allowlist refuses statements with the same code. */
bool manage_query_lacks_grant(const struct manage_query *q);
void manage_query_fail(struct manage_query *q, int code, const char *text);

#endif
