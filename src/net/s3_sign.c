/* AWS Signature Version 4. The signer of libcurl 7.88 does not canonicalize paths and queries, so
 * servers refuse it for multipart uploads and for keys with '+', '=' or ':'. */
#include <openssl/hmac.h>
#include <stdio.h>

#include "base/base64.h"
#include "base/timefmt.h"
#include "net/net.h"
#include "net/s3_internal.h"
#include "net/transfer.h"

#define ALGORITHM  "AWS4-HMAC-SHA256"
#define DATE_LEN   8
#define EMPTY_HASH "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

struct signing {
    const struct s3_options *options;
    const struct s3_request *request;
    char time[sizeof "YYYYMMDDTHHMMSSZ"];
    char payload_hash[SHA256_HEX_LEN + 1];
    char scope[128];
    struct buf headers, header_names; /* canonical */
};

static void put_path(struct buf *out, const struct signing *s)
{
    const char *key = s->request->key;

    buf_put_slice(out, s3_location_base(s->options->location));
    if (s3_location_uses_path(s->options->location)) {
        buf_printf(out, "/%s", s->options->location->bucket);
    }
    buf_put_char(out, '/');
    net_put_encoded(out, slice_cstr(key != NULL ? key : ""), true);
}

/* The signed headers in canonical order, one on each line. */
static void put_headers(struct buf *out, const struct signing *s)
{
    const struct s3_attributes *attributes = s->request->attributes;
    const char *token = s->options->session_token;

    if (s->request->body != NULL) {
        buf_put_cstr(out, "content-md5:");
        base64_put(out, slice_of(s->request->body->md5, MD5_LEN), BASE64_STANDARD_PADDED);
        buf_put_char(out, '\n');
    }
    if (attributes != NULL && attributes->content_type[0] != '\0') {
        buf_printf(out, "content-type:%s\n", attributes->content_type);
    }
    buf_put_cstr(out, "host:");
    s3_location_put_host(out, s->options->location);
    buf_put_cstr(out, s->request->only_if_absent ? "\nif-none-match:*\n" : "\n");
    buf_printf(out, "x-amz-content-sha256:%s\nx-amz-date:%s\n", s->payload_hash, s->time);
    buf_put_cstr(out, attributes != NULL ? attributes->metadata : "");
    if (token != NULL && token[0] != '\0') {
        buf_put_cstr(out, "x-amz-security-token:");
        buf_put_cstr(out, token);
        buf_put_char(out, '\n');
    }
}

/* Appends each header as a string, and collects the names. */
static void split_headers(struct buf *out, struct signing *s)
{
    for (struct slice rest = buf_slice(&s->headers); !s->headers.failed && rest.len > 0;) {
        const char *colon = memchr(rest.ptr, ':', rest.len),
                   *end = memchr(rest.ptr, '\n', rest.len);
        buf_put_cstr(&s->header_names, s->header_names.len > 0 ? ";" : "");
        buf_put(&s->header_names, rest.ptr, (size_t)(colon - rest.ptr));
        buf_put(out, rest.ptr, (size_t)(end - rest.ptr));
        buf_put_char(out, '\0');
        rest = slice_from(rest, (size_t)(end - rest.ptr) + 1);
    }
    out->failed |= s->headers.failed || s->header_names.failed;
}

static bool hash_canonical_request(const struct signing *s, char hex[SHA256_HEX_LEN])
{
    struct buf text = {0};
    uint8_t hash[SHA256_LEN];

    buf_printf(&text, "%s\n", s->request->method);
    put_path(&text, s);
    buf_put_char(&text, '\n');
    if (s->request->query != NULL) {
        buf_put_slice(&text, buf_slice(s->request->query));
    }
    buf_put_char(&text, '\n');
    buf_put_slice(&text, buf_slice(&s->headers));
    buf_put_char(&text, '\n');
    buf_put_slice(&text, buf_slice(&s->header_names));
    buf_printf(&text, "\n%s", s->payload_hash);
    sha256_once(buf_slice(&text), hash);
    hex_encode(hex, hash, sizeof hash);
    bool ok = !text.failed;
    buf_free(&text);
    return ok;
}

static bool make_signature(const struct signing *s, char hex[SHA256_HEX_LEN + 1])
{
    char text[320], key[520];
    uint8_t mac[SHA256_LEN] = {0};
    int key_length = snprintf(key, sizeof key, "AWS4%s", s->options->secret_key);
    bool ok = (size_t)key_length < sizeof key && hash_canonical_request(s, hex);

    (void)snprintf(text, sizeof text, ALGORITHM "\n%s\n%s\n%s", s->time, s->scope, hex);
    const struct slice chain[] = {slice_of(s->time, DATE_LEN),
                                  slice_cstr(s->options->location->region), SLICE("s3"),
                                  SLICE("aws4_request"), slice_cstr(text)};
    for (size_t i = 0; ok && i < sizeof chain / sizeof *chain; i++) {
        ok = HMAC(EVP_sha256(), key, key_length, (const uint8_t *)chain[i].ptr, chain[i].len, mac,
                  NULL) != NULL;
        memcpy(key, mac, sizeof mac);
        key_length = sizeof mac;
    }
    explicit_bzero(key, sizeof key);
    hex_encode(hex, mac, sizeof mac);
    return ok;
}

void s3_sign(struct buf *out, const struct s3_options *options, const struct s3_request *request,
             uint64_t now_ms)
{
    struct signing s = {.options = options, .request = request, .payload_hash = EMPTY_HASH};
    char iso[TIMEFMT_MS_LEN + 1], signature[SHA256_HEX_LEN + 1] = "";

    timefmt_ms(iso, now_ms);
    (void)snprintf(s.time, sizeof s.time, "%.4s%.2s%.5s%.2s%.2sZ", iso, iso + 5, iso + 8, iso + 14,
                   iso + 17);
    (void)snprintf(s.scope, sizeof s.scope, "%.*s/%s/s3/aws4_request", DATE_LEN, s.time,
                   options->location->region);
    if (request->body != NULL) {
        hex_encode(s.payload_hash, request->body->sha256, SHA256_LEN);
    }

    buf_put_cstr(out, transfer_is_https(options->location->endpoint) ? "https://" : "http://");
    s3_location_put_host(out, options->location);
    put_path(out, &s);
    if (request->query != NULL) {
        buf_put_char(out, '?');
        buf_put_slice(out, buf_slice(request->query));
        out->failed |= request->query->failed;
    }
    buf_put_char(out, '\0');
    put_headers(&s.headers, &s);
    split_headers(out, &s);
    out->failed |= !make_signature(&s, signature);
    buf_printf(out,
               "Authorization: " ALGORITHM " Credential=%s/%s,SignedHeaders=", options->access_key,
               s.scope);
    buf_put_slice(out, buf_slice(&s.header_names));
    buf_printf(out, ",Signature=%s", signature);
    buf_free(&s.headers);
    buf_free(&s.header_names);
    buf_put_char(out, '\0');
}
