/* request: reads the URL parameters, headers and statement of a ClickHouse client's request. */
#ifndef API_CLICKHOUSE_HTTP_REQUEST_H
#define API_CLICKHOUSE_HTTP_REQUEST_H

#include "api/clickhouse_http/encode.h"
#include "http/http.h"

struct client_error {
    unsigned code; /* ClickHouse's */
    char text[400];
};
/* Returns ERR_INVALID_QUERY. */
int client_fail(struct client_error *e, unsigned code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

struct client_query {
    struct buf sql;        /* without its FORMAT clause */
    struct buf parameters; /* as in struct query_request */
    const char *format;    /* one of ENGINE_PROJECT_FORMATS */
    struct slice id;       /* in the request's arena, and safe in a header */
    struct slice zone;     /* likewise */
    uint64_t rows_max;     /* the client's own limit; 0: none */
    struct encoding encoding;
};

/* *q must be zeroed, and needs client_query_free also after an error. `body` is decompressed. */
int client_query_read(struct client_query *q, struct http_request *req, struct slice body,
                      struct client_error *e) MUST_CHECK;
/* True if the URL has compress=1. Needs no valid request, because errors are compressed too. */
bool client_wants_frames(struct http_request *req);
/* Frees sql and parameters. */
void client_query_free(struct client_query *q);

#endif
