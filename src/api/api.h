/* api: what the files of the management API share (internal to api/). */
#ifndef API_API_H
#define API_API_H

#include "api/call.h"
#include "store/mutations/mutation.h"
#include "store/queue/queue.h"

/* Completes *route, whose m and op are set, and returns the HTTP route that refers to it. */
struct http_route operation_http_route(struct operation_route *route);
/* Sends a result as the response to ctx, an HTTP request. */
void operation_respond(void *ctx, struct call_result *result);

/* ---- delivery of a project: what the loop knows, then what the store does ---- */
struct manage_delivery {
    int64_t project;
    bool enabled;
    bool lost;       /* ClickHouse lacks some of the project's events or corrections */
    bool paced;      /* events may have been held back until now */
    char error[200]; /* why rows do not go out now */
    struct queue_project_status status;
    struct mutation_counts mutations;
};
void manage_delivery_begin(const struct call *call, struct manage_delivery *d);
/* Any thread; blocks. */
int manage_delivery_read(const char *data, struct manage_delivery *d, struct err *e) MUST_CHECK;
int manage_delivery_read_with(struct store_reader *reader, struct manage_delivery *d,
                              struct err *e) MUST_CHECK;
void manage_put_delivery(struct buf *b, const struct manage_delivery *d); /* one JSON object */
/* For a call that keeps a manage_delivery as its state. */
operation_fn manage_delivery_prepare;
extern const struct field manage_delivery_fields[];
#define DELIVERY_FIELD \
    FIELD(OBJECT, "delivery", "Progress of event delivery", .members = manage_delivery_fields)

/* ---- settings of a project's artifacts, given as the input "artifacts" ---- */
/* A work phase: validates them into the call's state, a struct artifact_sink. */
operation_fn manage_settings_check;
/* A line of the log that says who did what. */
void manage_settings_log(const struct call *call, const char *what);
/* One JSON object with all members, or null. */
void manage_put_artifacts(struct buf *b, const struct artifact_destination *d);

/* Append the members "files" and "keys". */
struct delivery_view;
void manage_put_files(struct buf *b, const struct delivery_view *v);
void manage_put_keys(struct call *call, int64_t after);
extern const struct field manage_key_fields[];

struct project_deletion;
void manage_put_deletion(struct buf *b, const struct project_deletion *d);

/* In work: refuses a time zone that the system does not know. */
int manage_check_time_zone(const struct input *zone, struct err *e) MUST_CHECK;

#endif
