/* A blocking S3 client. One client serves one thread and keeps its connection open.
 *
 * The region and keys are always explicit: neither the environment nor a metadata service is
 * consulted. Redirects are errors, and no call overwrites an object. If the server does not
 * implement If-None-Match, the client looks for the object and then writes without the condition.
 * It remembers that for its lifetime.
 *
 * Errors, whose texts hold the S3 error code but no other part of a response:
 *   ERR_NOT_FOUND  no such object or upload
 *   ERR_CONFLICT   the object exists already
 *   ERR_FORBIDDEN  the keys or their permissions were refused
 *   ERR_USAGE      a wrong bucket, region or endpoint
 *   ERR_UNSUPPORTED  no conditional writes, with `require_condition`
 *   ERR_REFUSED    `stopping` or the receiver of a download ended the request
 *   ERR_IO, ERR_CONNECT, ERR_NO_MEMORY  temporary; after ERR_IO a write may have succeeded */
#ifndef NET_S3_H
#define NET_S3_H

#include "base/hash.h"
#include "net/net.h"
#include "net/s3_attributes.h"
#include "net/s3_location.h"

#define S3_PARTS_MAX    10000
#define S3_DOCUMENT_MAX (8u << 20) /* of XML; a page of 1,000 escaped keys fits */

struct s3;
/* Open connections, which one thread's clients take over from each other. */
struct s3_connections;
void s3_connections_free(struct s3_connections *connections); /* NULL is fine */

/* A signed request, for a process that may not open connections itself. */
struct s3_message {
    const char *method, *url;
    struct slice headers; /* lines of "Name:value\n" */
    struct slice body;
    bool download; /* the response is an object instead of XML */
};
/* Returns 0 for a response of any status. Its errors are passed on. */
typedef int s3_transport_fn(void *ctx, const struct s3_message *message,
                            struct net_answer *response, struct err *e);

/* The pointers are borrowed for the client's lifetime. */
struct s3_options {
    const struct s3_location *location;
    const char *access_key, *secret_key;
    const char *session_token; /* NULL or "": none */
    /* Repeat a request after a temporary error for up to this long, with growing pauses and as
     * Retry-After asks. A repeated write can meet its own object: ERR_CONFLICT, or ERR_NOT_FOUND
     * from s3_upload_complete. A download is not repeated once it has begun. */
    uint64_t retry_ms;
    bool require_condition;              /* never write without If-None-Match */
    uint64_t stall_ms;                   /* give up after this much silence; 0: 60 s */
    bool (*stopping)(void *ctx);         /* optional; polled about every 100 ms */
    struct s3_connections **connections; /* optional; s3_open makes them if they are NULL */
    s3_transport_fn *transport;          /* optional; for bodies in memory, and without ETags */
    void *ctx;
};

/* A request body in memory or, if `memory` is NULL, in a file. The server checks both digests. */
struct s3_body {
    const char *memory;
    int fd;
    uint64_t offset, size;
    uint8_t md5[MD5_LEN], sha256[SHA256_LEN];
};

struct s3_etag {
    char text[128]; /* without quotes; "" if the server sent no usable one */
};

struct s3_object {
    uint64_t size;
    struct s3_etag etag;
};

struct s3_upload {
    const char *key;
    char id[1024];
};

/* Takes the next bytes of a download; false ends it. */
typedef bool s3_receive_fn(void *ctx, struct slice bytes);
/* Returns 0 to continue; any other value ends the listing and is returned. May use the client. */
typedef int s3_key_fn(void *ctx, const char *key, struct err *e);

int s3_open(struct s3 **out, const struct s3_options *options, struct err *e) MUST_CHECK;
void s3_close(struct s3 *s3);
/* Borrows the attributes for the objects that are created from now on. NULL: none. */
void s3_set_attributes(struct s3 *s3, const struct s3_attributes *attributes);
/* If the server throttled the last request (ERR_IO), how long to leave the bucket alone; else 0. */
uint64_t s3_throttled_ms(const struct s3 *s3);

/* Borrows and hashes the bytes. */
struct s3_body s3_body_of(struct slice bytes);
/* A receiver that appends to the struct buf in ctx, up to its limit. */
s3_receive_fn s3_receive_into_buf;

int s3_put_new(struct s3 *s3, const char *key, const struct s3_body *body,
               struct err *e) MUST_CHECK;
/* For a key that is named after its content: without conditional writes, it skips the lookup. */
int s3_put_by_content(struct s3 *s3, const char *key, const struct s3_body *body,
                      struct err *e) MUST_CHECK;
int s3_head(struct s3 *s3, const char *key, struct s3_object *out, struct err *e) MUST_CHECK;
int s3_get(struct s3 *s3, const char *key, s3_receive_fn *receive, void *ctx,
           struct err *e) MUST_CHECK;
/* Whether a deletion has left an old version, because the bucket is versioned. */
bool s3_keeps_versions(const struct s3 *s3);
/* Succeeds for an absent object too. */
int s3_delete(struct s3 *s3, const char *key, struct err *e) MUST_CHECK;
/* Visits every key that begins with the prefix, on all pages. */
int s3_list(struct s3 *s3, const char *prefix, s3_key_fn *fn, void *ctx, struct err *e) MUST_CHECK;
/* Visits one page of the keys that begin with the prefix and come after `after`. */
typedef int s3_object_fn(void *ctx, const char *key, uint64_t size_bytes, struct err *e);
int s3_list_page(struct s3 *s3, const char *prefix, const char *after, s3_object_fn *fn, void *ctx,
                 bool *more, struct err *e) MUST_CHECK;

/* Multipart uploads. Parts count from 1, and may be sent through different clients. */
int s3_upload_begin(struct s3 *s3, const char *key, struct s3_upload *out,
                    struct err *e) MUST_CHECK;
int s3_upload_part(struct s3 *s3, const struct s3_upload *upload, unsigned number,
                   const struct s3_body *body, struct s3_etag *out, struct err *e) MUST_CHECK;
/* Some servers ignore the condition that the key is new, so call s3_head just before. */
int s3_upload_complete(struct s3 *s3, const struct s3_upload *upload, const struct s3_etag *parts,
                       unsigned count, struct err *e) MUST_CHECK;
/* Aborts the unfinished uploads of exactly this key. */
int s3_upload_abort_all(struct s3 *s3, const char *key, struct err *e) MUST_CHECK;

#endif
