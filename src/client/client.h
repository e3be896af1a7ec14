/* client: HTTP to a Tallyman server, for the verbs that talk to one.
 *
 * Where: the Unix socket DIR/tallyman.sock, or a URL with a bearer token (from a file or
 * TALLYMAN_TOKEN; never in argv, a URL, a log or an error text). Proxies of the environment and
 * redirects are never followed: the token goes to the named server only.
 *
 * Waiting and repeating: a request fails when no byte has moved for timeout_s. 429, and 503 with
 * Retry-After, are waited out as Retry-After says; a lost connection is tried again with growing
 * pauses, for requests that say they may be repeated. All pauses and failed tries after the first
 * failure together are bounded by retry_s. Everything blocks; one thread. */
#ifndef CLIENT_CLIENT_H
#define CLIENT_CLIENT_H

#include <stdbool.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/err.h"
#include "base/slice.h"

struct client;

struct client_target {
    const char *verb;       /* for notes on standard error */
    const char *data;       /* --data, NULL: config_default_data() */
    const char *url;        /* --url, NULL: the Unix socket */
    const char *token_file; /* --token-file, NULL: TALLYMAN_TOKEN */
    uint64_t timeout_s, retry_s;
};

#define CLIENT_TIMEOUT_S 60
#define CLIENT_RETRY_S   120

/* Rows for a verb's option table. */
#define CLIENT_OPTION_DATA(t) \
    OPTION_TEXT("data", &(t).data, "DIR", "data directory; connects to DIR/tallyman.sock")
#define CLIENT_OPTIONS_URL(t)                                                                 \
    OPTION_TEXT("url", &(t).url, "URL", "connect to http://HOST:PORT instead of the socket"), \
        OPTION_TEXT("token-file", &(t).token_file, "FILE",                                    \
                    "file with the token or key (else TALLYMAN_TOKEN)")
#define CLIENT_OPTION_TIMEOUT(t)                                   \
    OPTION_SECONDS("timeout", &(t).timeout_s, "SECONDS", 1, 86400, \
                   "abort an attempt after this long without data (default 60)")
#define CLIENT_OPTION_RETRY(t)                                 \
    OPTION_SECONDS("retry", &(t).retry_s, "SECONDS", 0, 86400, \
                   "retry a busy server or a broken connection for this long (default 120)")
#define CLIENT_OPTIONS(t) \
    CLIENT_OPTION_DATA(t), CLIENT_OPTIONS_URL(t), CLIENT_OPTION_TIMEOUT(t), CLIENT_OPTION_RETRY(t)

/* Makes a client; connects to nothing yet. ERR_USAGE (URL, token, socket path, with the option's
 * name), ERR_NO_MEMORY. */
int client_open(struct client **out, const struct client_target *target, struct err *e) MUST_CHECK;
/* A client for another thread. It does not reread the token, which may have come from a pipe. */
int client_copy(struct client **out, const struct client *from, struct err *e) MUST_CHECK;
void client_close(struct client *c); /* NULL is fine */

struct client_request {
    const char *path;           /* "/v1/events" */
    const char *query;          /* encoded, without '?'; NULL or "": none */
    const char *accept;         /* NULL: application/json */
    bool post;                  /* with body, as application/json; else GET */
    const char *method;         /* NULL: POST or GET */
    const char *const *headers; /* optional extra lines; ends with NULL */
    struct slice body;
    bool repeatable; /* may be sent again after a lost connection: the server knows repeats, or it
                        only reads */
    bool is_query;   /* the server's query_bytes_max bounds the answer instead of CLIENT_BODY_MAX */
    /* Takes the body of a 200 as it comes; false ends the request (ERR_REFUSED). NULL: it is kept
     * in answer->body. */
    bool (*sink)(void *ctx, struct slice bytes);
    void *sink_ctx;
};

struct client_answer {
    unsigned status;
    struct buf body;           /* what no sink took, at most CLIENT_BODY_MAX; of the last try */
    char delivery[1024];       /* the Tallyman-Delivery header, or "" */
    bool cursor_unknown;       /* the Tallyman-Cursor header; set before a sink is called */
    char snapshot_through[40]; /* likewise Tallyman-Snapshot-Through, or "" */
    bool rolled_back;          /* likewise Tallyman-Rolled-Back */
};
#define CLIENT_CURSOR_UNKNOWN                                                                   \
    "the history has no event %s. If it was restored or rolled back, rebuild what you derived " \
    "from it"
#define CLIENT_BODY_MAX (16u << 20)

/* Sends and waits. 0: a whole answer of any status is in *answer (client_answer_free it).
 * ERR_CONNECT: nobody listens there. ERR_IO: the connection was lost or silent, or the answer cut;
 * a request that changes something may have happened or not. ERR_REFUSED: the sink ended it.
 * ERR_NO_MEMORY. e->text is for people and names the server. */
int client_do(struct client *c, const struct client_request *req, struct client_answer *answer,
              struct err *e) MUST_CHECK;
void client_answer_free(struct client_answer *answer);

/* Typically from a proxy that sends http:// to https://. */
#define CLIENT_REDIRECT_HINT "redirects are not followed; check the URL, which may need https://"

/* Turns an answer that is no 200 into an error: ERR_REFUSED, "SERVER answered 409
 * batch_id_conflict: message". */
int client_refusal(const struct client *c, const struct client_answer *answer,
                   struct err *e) MUST_CHECK;
/* Prints the same on standard error, with the whole message. */
void client_print_refusal(const struct client *c, const struct client_answer *answer);
/* True when the answer's body is a JSON error of that code. */
bool client_answer_is(const struct client_answer *answer, unsigned status, const char *code);
/* "data/tallyman.sock" or the URL; for messages. */
const char *client_where(const struct client *c);

#endif
