/* The address of a bucket, its clients, and requests for single objects. */
#include "backup/offsite/bucket.h"

#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>

#include "net/transfer.h"
#include "term/output.h"

#define SCHEME "s3://"

static bool copy_field(char *out, size_t size, struct slice text)
{
    return (size_t)snprintf(out, size, "%.*s", (int)text.len, text.ptr) < size;
}

static int parse_target(const struct offsite_target *target, struct s3_location *at,
                        char prefix[BUCKET_PREFIX_MAX + 2], struct err *e)
{
    struct slice path = slice_from(slice_cstr(target->url), strlen(SCHEME));
    size_t bucket_len = strcspn(path.ptr, "/");

    if (target->endpoint == NULL || target->region == NULL || target->credentials_file == NULL) {
        return err_set(e, ERR_USAGE,
                       "an s3:// URL needs --endpoint, --region and "
                       "--credentials-file");
    }
    path.len -= path.len > 0 && path.ptr[path.len - 1] == '/';
    if (!s3_key_valid(path) || path.len - bucket_len > BUCKET_PREFIX_MAX ||
        !copy_field(at->bucket, sizeof at->bucket, slice_of(path.ptr, bucket_len))) {
        return err_set(e, ERR_USAGE,
                       "expected s3://BUCKET/PREFIX, with a prefix of up to 800 bytes that has no "
                       "empty, \".\" or \"..\" part");
    }
    prefix[0] = '\0';
    if (path.len > bucket_len) {
        (void)snprintf(prefix, BUCKET_PREFIX_MAX + 2, "%.*s/", (int)(path.len - bucket_len - 1),
                       path.ptr + bucket_len + 1);
    }
    if (!copy_field(at->endpoint, sizeof at->endpoint, slice_cstr(target->endpoint)) ||
        !copy_field(at->region, sizeof at->region, slice_cstr(target->region))) {
        return err_set(e, ERR_USAGE, "--endpoint or --region is too long");
    }
    at->path_style = target->path_style;
    int r = s3_location_check(at, e);
    if (r == 0 && strncmp(at->endpoint, "https://", 8) != 0 && target->key_file == NULL &&
        !transfer_is_loopback(at->endpoint)) {
        return err_set(e, ERR_USAGE,
                       "a backup holds secrets: use an https:// endpoint or --encryption-key-file");
    }
    return r;
}

int bucket_check(const struct offsite_target *target, struct err *e)
{
    struct s3_location at = {0};
    char prefix[BUCKET_PREFIX_MAX + 2];

    return parse_target(target, &at, prefix, e);
}

static int open_clients(struct bucket *b, const struct offsite_target *target, struct err *e)
{
    const struct s3_options options = {.location = &b->location,
                                       .access_key = b->credentials.access,
                                       .secret_key = b->credentials.secret,
                                       .session_token = b->credentials.token,
                                       .retry_ms = target->retry_s * 1000};
    bool open_to_others = false;
    int r =
        key_file_read(target->credentials_file, &key_file_aws, &b->credentials, &open_to_others, e);

    if (open_to_others) {
        output_error("backup", "other users can read %s (chmod 600)", target->credentials_file);
    }
    for (unsigned i = 0; i < BUCKET_CLIENTS && r == 0; i++) {
        r = s3_open(&b->clients[i], &options, e);
    }
    return r;
}

int bucket_open(struct bucket **out, const struct offsite_target *target, struct err *e)
{
    struct bucket *b = calloc(1, sizeof *b);

    *out = NULL;
    if (b == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    b->url = target->url;
    int r = parse_target(target, &b->location, b->prefix, e);
    if (r == 0 && target->key_file != NULL) {
        r = object_keys_load(target->key_file, &b->keys, e);
    }
    r = r != 0 ? r : open_clients(b, target, e);
    if (r != 0) {
        bucket_close(b);
        return r;
    }
    *out = b;
    return 0;
}

void bucket_close(struct bucket *b)
{
    if (b == NULL) {
        return;
    }
    for (unsigned i = 0; i < BUCKET_CLIENTS; i++) {
        s3_close(b->clients[i]);
    }
    for (unsigned i = 0; i < BATCH_TRANSFERS; i++) {
        buf_free(&b->batch[i].plain);
    }
    OPENSSL_cleanse(b, sizeof *b);
    free(b);
}

static const char *key_of(const struct bucket *b, const char *path, char key[S3_KEY_MAX])
{
    (void)snprintf(key, S3_KEY_MAX, "%s%s", b->prefix, path);
    return key;
}

/* Adds the request to the text of an S3 error. */
static int describe(const struct bucket *b, int r, const char *action, const char *path,
                    struct err *e)
{
    if (r == 0) {
        return 0;
    }
    const struct err cause = *e;
    return err_set(e, r, "cannot %s %.20s in %.80s: %.190s", action, path, b->url, cause.text);
}

int bucket_put(const struct bucket *b, struct s3 *client, const char *path, struct slice plain,
               size_t *sent_bytes, struct err *e)
{
    char key[S3_KEY_MAX];
    struct buf stored = {0};
    int r = object_encode(&b->keys, path, plain, &stored, e);

    if (r == 0) {
        const struct s3_body body = s3_body_of(buf_slice(&stored));
        r = slice_starts(slice_cstr(path), SLICE("backups/"))
                ? s3_put_new(client, key_of(b, path, key), &body, e)
                : s3_put_by_content(client, key_of(b, path, key), &body, e);
        r = describe(b, r, "write", path, e);
    }
    *sent_bytes = r == 0 ? stored.len : 0;
    buf_free(&stored);
    return r;
}

int bucket_get(const struct bucket *b, struct s3 *client, const char *path, size_t plain_max,
               struct buf *plain, struct err *e)
{
    char key[S3_KEY_MAX];
    struct buf stored;
    unsigned attempts = 0;
    int r;

    buf_init(&stored, object_stored_max(plain_max));
    do { /* the client does not repeat a download that broke off */
        buf_clear(&stored);
        r = s3_get(client, key_of(b, path, key), s3_receive_into_buf, &stored, e);
    } while (r == ERR_IO && stored.len > 0 && ++attempts < 3);
    if (stored.failed) {
        r = stored.no_memory ? err_set(e, ERR_NO_MEMORY, "out of memory for %s", path)
                             : err_set(e, ERR_CORRUPT, "the object %s is too large", path);
    } else if (r != 0) {
        r = describe(b, r, "read", path, e);
    } else {
        r = object_decode(&b->keys, path, &stored, plain_max, plain, e);
    }
    buf_free(&stored);
    return r;
}

int bucket_delete(const struct bucket *b, struct s3 *client, const char *path, struct err *e)
{
    char key[S3_KEY_MAX];

    return describe(b, s3_delete(client, key_of(b, path, key), e), "delete", path, e);
}

struct listing {
    size_t skip;
    s3_key_fn *fn;
    void *ctx;
    int result; /* of fn */
};

static int visit_key(void *ctx, const char *key, struct err *e)
{
    struct listing *l = ctx;

    l->result = l->fn(l->ctx, key + l->skip, e);
    return l->result;
}

int bucket_list(struct bucket *b, const char *folder, s3_key_fn *fn, void *ctx, struct err *e)
{
    char key[S3_KEY_MAX];
    struct listing l = {.skip = strlen(key_of(b, folder, key)), .fn = fn, .ctx = ctx};
    int r = s3_list(b->clients[0], key, visit_key, &l, e);

    return l.result != 0 ? r : describe(b, r, "list", folder, e);
}
