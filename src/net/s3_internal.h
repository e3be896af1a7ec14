/* Requests, signatures and XML, shared by the files of the S3 client. */
#ifndef NET_S3_INTERNAL_H
#define NET_S3_INTERNAL_H

#include "net/s3.h"

struct s3_request {
    const char *method;
    const char *key;            /* NULL: the bucket */
    const struct buf *query;    /* optional; from net_put_query, sorted by name */
    const struct s3_body *body; /* optional */
    bool only_if_absent, by_content;
    bool begins_object;                     /* it carries the client's attributes */
    const struct s3_attributes *attributes; /* set by s3_send */
    s3_receive_fn *receive;                 /* optional; takes a successful response's body */
    void *ctx;
    struct buf *document;     /* optional; gets the XML response, to be freed on success */
    struct s3_object *object; /* optional; gets the response's length and ETag */
};

/* With only_if_absent, ERR_UNSUPPORTED means that the server does not implement the condition. */
int s3_send(struct s3 *s3, const struct s3_request *request, struct err *e) MUST_CHECK;
const struct s3_options *s3_options_of(const struct s3 *s3);

/* Appends the URL and then each header, Authorization last, as NUL-terminated strings. */
void s3_sign(struct buf *out, const struct s3_options *options, const struct s3_request *request,
             uint64_t now_ms);

/* Finds the next element of this name, and moves *rest past it. */
bool s3_xml_next(struct slice *rest, const char *name, struct slice *content);
/* Decodes the first element of this name. False, with "" in out, if absent, invalid or too long. */
bool s3_xml_text(struct slice xml, const char *name, char *out, size_t size);

#endif
