/* The S3 operations on objects, listings and multipart uploads. */
#include "base/text.h"
#include "net/net.h"
#include "net/s3_internal.h"

#define TOKEN_MAX 4096

enum { LISTED = 1, UNLISTED };

struct s3_body s3_body_of(struct slice bytes)
{
    struct s3_body body = {.memory = bytes.len > 0 ? bytes.ptr : "", .size = bytes.len};
    struct md5 md5;

    md5_start(&md5);
    md5_add(&md5, bytes.ptr, bytes.len);
    md5_end(&md5, body.md5);
    sha256_once(bytes, body.sha256);
    return body;
}

bool s3_receive_into_buf(void *ctx, struct slice bytes)
{
    struct buf *out = ctx;

    buf_put_slice(out, bytes);
    return !out->failed;
}

static int malformed(struct err *e)
{
    return err_set(e, ERR_IO, "the endpoint did not send a valid S3 response");
}

static int get_object(struct s3 *s3, const char *key, s3_receive_fn *receive, void *ctx,
                      struct err *e)
{
    return s3_send(
        s3, &(struct s3_request){.method = "GET", .key = key, .receive = receive, .ctx = ctx}, e);
}

/* The key sorts before all others that begin with it, so the first one decides. */
static int compare_first(void *wanted, const char *key, struct err *e)
{
    (void)e;
    return strcmp(*(const char **)wanted, key) == 0 ? LISTED : UNLISTED;
}

int s3_get(struct s3 *s3, const char *key, s3_receive_fn *receive, void *ctx, struct err *e)
{
    struct err why = {0};
    int r = get_object(s3, key, receive, ctx, &why);

    /* Keys that may list only a prefix get 403 for a missing object. */
    if (r == ERR_FORBIDDEN) {
        int listed = s3_list(s3, key, compare_first, (void *)&key, &(struct err){0});
        if (listed == 0 || listed == UNLISTED) {
            return err_set(e, ERR_NOT_FOUND, "the object does not exist");
        }
    }
    return r == 0 ? 0 : err_set(e, r, "%s", why.text);
}

/* Like HEAD, but a failure has a body with the reason, and it works through a transport. */
static int look_up(struct s3 *s3, const char *key, struct err *e)
{
    struct buf accepts_nothing = {.failed = true};
    int r = s3_get(s3, key, s3_receive_into_buf, &accepts_nothing, e);

    return r == ERR_REFUSED ? 0 : r;
}

/* A lookup that was cancelled looks like one that found the object. */
static int taken(const struct s3 *s3, struct err *e)
{
    const struct s3_options *options = s3_options_of(s3);

    return options->stopping != NULL && options->stopping(options->ctx)
               ? err_set(e, ERR_REFUSED, "the request was cancelled")
               : err_set(e, ERR_CONFLICT, "the object exists already");
}

static int send_if_absent(struct s3 *s3, struct s3_request request, struct err *e)
{
    struct err why = {0};

    request.only_if_absent = true;
    int r = s3_send(s3, &request, &why);
    if (r == ERR_UNSUPPORTED && !s3_options_of(s3)->require_condition) {
        why = (struct err){0};
        r = request.by_content ? ERR_NOT_FOUND : look_up(s3, request.key, &why);
        request.only_if_absent = false;
        if (r == 0 || r == ERR_NOT_FOUND) {
            return r == 0 ? taken(s3, e) : s3_send(s3, &request, e);
        }
    }
    return r == 0 ? 0 : err_set(e, r, "%s", why.text);
}

int s3_put_new(struct s3 *s3, const char *key, const struct s3_body *body, struct err *e)
{
    return send_if_absent(
        s3, (struct s3_request){.method = "PUT", .key = key, .body = body, .begins_object = true},
        e);
}

int s3_put_by_content(struct s3 *s3, const char *key, const struct s3_body *body, struct err *e)
{
    const struct s3_request request = {
        .method = "PUT", .key = key, .body = body, .begins_object = true, .by_content = true};

    return send_if_absent(s3, request, e);
}

int s3_head(struct s3 *s3, const char *key, struct s3_object *out, struct err *e)
{
    int r = s3_send(s3, &(struct s3_request){.method = "HEAD", .key = key, .object = out}, e);

    if (r == ERR_FORBIDDEN || r == ERR_USAGE) {
        /* A response to HEAD has no body, so only a GET reveals the reason. */
        struct err reason = {0};
        int again = look_up(s3, key, &reason);
        if (again != 0) {
            return err_set(e, again, "%s", reason.text);
        }
    }
    return r;
}

int s3_delete(struct s3 *s3, const char *key, struct err *e)
{
    int r = s3_send(s3, &(struct s3_request){.method = "DELETE", .key = key}, e);

    return r == ERR_NOT_FOUND ? 0 : r;
}

/* Sends the request with the query, and frees the query. */
static int send_query(struct s3 *s3, struct s3_request request, struct buf *query, struct err *e)
{
    request.query = query;
    int r = s3_send(s3, &request, e);
    buf_free(query);
    return r;
}

/* Leaves the next page's token in `token`, or "" after the last page. */
static int visit_page(struct slice xml, const char *prefix, char token[TOKEN_MAX], s3_key_fn *fn,
                      void *ctx, struct err *e)
{
    char key[S3_KEY_MAX + 1], truncated[8];
    struct slice page, entry;
    int r = 0;

    token[0] = '\0';
    if (!s3_xml_next(&xml, "ListBucketResult", &page) ||
        !s3_xml_text(page, "IsTruncated", truncated, sizeof truncated) ||
        (strcmp(truncated, "true") == 0 &&
         !s3_xml_text(page, "NextContinuationToken", token, TOKEN_MAX))) {
        return malformed(e);
    }
    while (r == 0 && s3_xml_next(&page, "Contents", &entry)) {
        /* Callers delete what is listed, so a key outside the prefix must not reach them. */
        bool valid = s3_xml_text(entry, "Key", key, sizeof key) &&
                     slice_starts(slice_cstr(key), slice_cstr(prefix));
        r = valid ? fn(ctx, key, e) : malformed(e);
    }
    return r;
}

int s3_list(struct s3 *s3, const char *prefix, s3_key_fn *fn, void *ctx, struct err *e)
{
    char token[TOKEN_MAX] = "";
    int r;

    do {
        struct buf query = {0}, xml = {0};
        if (token[0] != '\0') {
            net_put_query(&query, "continuation-token", slice_cstr(token));
        }
        net_put_query(&query, "list-type", SLICE("2"));
        net_put_query(&query, "prefix", slice_cstr(prefix));
        r = send_query(s3, (struct s3_request){.method = "GET", .document = &xml}, &query, e);
        r = r != 0 ? r : visit_page(buf_slice(&xml), prefix, token, fn, ctx, e);
        buf_free(&xml);
    } while (r == 0 && token[0] != '\0');
    return r;
}

int s3_list_page(struct s3 *s3, const char *prefix, const char *after, s3_object_fn *fn, void *ctx,
                 bool *more, struct err *e)
{
    char key[S3_KEY_MAX + 1], text[24] = "";
    struct buf query = {}, xml = {};
    struct slice page = {}, entry;
    uint64_t size_bytes;

    net_put_query(&query, "list-type", SLICE("2"));
    net_put_query(&query, "prefix", slice_cstr(prefix));
    net_put_query(&query, "start-after", slice_cstr(after));
    int r = send_query(s3, (struct s3_request){.method = "GET", .document = &xml}, &query, e);
    struct slice rest = buf_slice(&xml);
    if (r == 0 && (!s3_xml_next(&rest, "ListBucketResult", &page) ||
                   !s3_xml_text(page, "IsTruncated", text, sizeof text))) {
        r = malformed(e);
    }
    *more = strcmp(text, "true") == 0;
    while (r == 0 && s3_xml_next(&page, "Contents", &entry)) {
        bool valid = s3_xml_text(entry, "Key", key, sizeof key) &&
                     s3_xml_text(entry, "Size", text, sizeof text) &&
                     text_number(slice_cstr(text), 19, &size_bytes);
        r = valid ? fn(ctx, key, size_bytes, e) : malformed(e);
    }
    buf_free(&xml);
    return r;
}

int s3_upload_begin(struct s3 *s3, const char *key, struct s3_upload *out, struct err *e)
{
    struct buf query = {0}, xml = {0};
    struct s3_body empty = s3_body_of(SLICE(""));
    struct s3_request request = {
        .method = "POST", .key = key, .body = &empty, .begins_object = true, .document = &xml};

    out->key = key;
    net_put_query(&query, "uploads", SLICE(""));
    int r = send_query(s3, request, &query, e);
    if (r == 0 && !s3_xml_text(buf_slice(&xml), "UploadId", out->id, sizeof out->id)) {
        r = malformed(e);
    }
    buf_free(&xml);
    return r;
}

int s3_upload_part(struct s3 *s3, const struct s3_upload *upload, unsigned number,
                   const struct s3_body *body, struct s3_etag *out, struct err *e)
{
    struct buf query = {0};
    struct s3_object part = {0};
    struct s3_request request = {
        .method = "PUT", .key = upload->key, .body = body, .object = &part};

    buf_printf(&query, "partNumber=%u", number);
    net_put_query(&query, "uploadId", slice_cstr(upload->id));
    int r = send_query(s3, request, &query, e);
    *out = part.etag;
    return r == 0 && out->text[0] == '\0' ? malformed(e) : r;
}

int s3_upload_complete(struct s3 *s3, const struct s3_upload *upload, const struct s3_etag *parts,
                       unsigned count, struct err *e)
{
    struct buf query = {0}, list = {0}, xml = {0};

    buf_put_cstr(&list, "<CompleteMultipartUpload>");
    for (unsigned i = 0; i < count; i++) {
        buf_printf(&list, "<Part><PartNumber>%u</PartNumber><ETag>\"%s\"</ETag></Part>", i + 1,
                   parts[i].text);
    }
    buf_put_cstr(&list, "</CompleteMultipartUpload>");
    net_put_query(&query, "uploadId", slice_cstr(upload->id));
    query.failed |= list.failed;

    struct s3_body body = s3_body_of(buf_slice(&list));
    struct s3_request request = {
        .method = "POST", .key = upload->key, .body = &body, .query = &query, .document = &xml};
    int r = send_if_absent(s3, request, e);
    struct slice rest = buf_slice(&xml), result;
    if (r == 0 && !s3_xml_next(&rest, "CompleteMultipartUploadResult", &result)) {
        r = malformed(e);
    }
    buf_free(&query);
    buf_free(&list);
    buf_free(&xml);
    return r;
}

int s3_upload_abort_all(struct s3 *s3, const char *key, struct err *e)
{
    struct buf query = {0}, xml = {0};
    struct s3_upload upload;
    char found[S3_KEY_MAX + 1];

    /* One page is enough: the key sorts before all others that begin with it. */
    net_put_query(&query, "prefix", slice_cstr(key));
    net_put_query(&query, "uploads", SLICE(""));
    int r = send_query(s3, (struct s3_request){.method = "GET", .document = &xml}, &query, e);
    struct slice rest = buf_slice(&xml), entry;
    while (r == 0 && s3_xml_next(&rest, "Upload", &entry)) {
        if (s3_xml_text(entry, "Key", found, sizeof found) && strcmp(found, key) == 0 &&
            s3_xml_text(entry, "UploadId", upload.id, sizeof upload.id) && upload.id[0] != '\0') {
            net_put_query(&query, "uploadId", slice_cstr(upload.id));
            r = send_query(s3, (struct s3_request){.method = "DELETE", .key = key}, &query, e);
            r = r == ERR_NOT_FOUND ? 0 : r;
        }
    }
    buf_free(&xml);
    return r;
}
