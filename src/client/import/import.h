/* Sends lines to a project's import endpoint, a few batches at a time, in constant memory.
 * Invalid lines and failures are reported on standard error. Call it from one thread. */
#ifndef CLIENT_IMPORT_IMPORT_H
#define CLIENT_IMPORT_IMPORT_H

#include <inttypes.h>

#include "client/client.h"
#include "client/import/messages.h"

#define IMPORT_TOTALS "%" PRIu64 " imported, %" PRIu64 " duplicates, %" PRIu64 " invalid"

constexpr size_t IMPORT_TOKEN_CHARS = 32;

struct import;

struct import_totals {
    uint64_t imported, duplicates, invalid, erased;
    char token[IMPORT_TOKEN_CHARS + 1]; /* names the server's record; empty until a line is sent */
    struct import_messages messages;
};

/* Borrows its arguments, and adds to *totals as the server acknowledges lines. `request` needs only
 * a path and a query. `client` must not retry by itself. Call import_close even after a failure. */
int import_open(struct import **out, const struct client *client, uint64_t retry_s,
                const struct client_request *request, struct import_totals *totals,
                struct err *e) MUST_CHECK;
void import_close(struct import *im);

/* These block while the server's queue is full, and return false if the import cannot continue.
 * `text` has no line feed. */
bool import_add(struct import *im, const char *file, uint64_t number, struct slice text);
/* Waits until every line is acknowledged or reported. */
bool import_finish(struct import *im);

#endif
