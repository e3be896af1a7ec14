/* large_head: refuses a request whose head exceeds a limit (internal to http). */
#ifndef HTTP_LARGE_HEAD_H
#define HTTP_LARGE_HEAD_H

#include "base/slice.h"

struct http_conn;

/* Responds 431 and ends the connection. `received` starts with the request head. */
void http_conn_refuse_large_head(struct http_conn *c, struct slice received);

#endif
