/* Delivers each file of a package to the key IDENTIFIER/NAME.
 *
 * S3 shows a write at once, so one call sends and verifies. It checks for the object first, which
 * makes it safe to repeat after a crash or a lost response. The manifest goes last, so a reader
 * that finds it also finds the payload. */
#include "files/target/s3_sink.h"

#include <stdio.h>

#include "base/log.h"
#include "files/target/s3_file.h"
#include "files/target/s3_metadata.h"
#include "net/key_file.h"
#include "net/net.h"
#include "store/destination/destination.h"

#define STALL_MS 240000
#define RETRY_MS 2000 /* longer outages are left to the delivery's own backoff */

static int other_object(const struct s3_file *f, struct err *e)
{
    return err_set(e, ERR_CONFLICT, "a different object exists at s3://%s/%s", f->job->s3->bucket,
                   f->key);
}

static bool add_to_sha1(void *ctx, struct slice bytes)
{
    sha1_add(ctx, bytes.ptr, bytes.len);
    return true;
}

static int compare_download(const struct s3_file *f, struct err *e)
{
    char hex[SHA1_HEX_LEN + 1] = "";
    uint8_t digest[SHA1_LEN];
    struct sha1 sha1;

    sha1_start(&sha1);
    int r = s3_get(f->s3, f->key, add_to_sha1, &sha1, e);
    sha1_end(&sha1, digest);
    hex_encode(hex, digest, sizeof digest);
    return r == 0 && strcmp(hex, f->file->sha1) != 0 ? other_object(f, e) : r;
}

/* 0: the object has the file's content. ERR_NOT_FOUND, ERR_CONFLICT: it is absent or differs. */
static int verify_object(struct s3_file *f, struct err *e)
{
    struct s3_object object;
    int r = s3_head(f->s3, f->key, &object, e);

    if (r != 0) {
        return r;
    }
    if (object.size != f->file->size) {
        return other_object(f, e);
    }
    if (strcasecmp(object.etag.text, f->file->md5) == 0) {
        return 0;
    }
    bool known = f->etag.text[0] != '\0' || s3_file_hash(f, e) == 0;
    /* Encryption and other part sizes give the same content another ETag. */
    return known && strcasecmp(object.etag.text, f->etag.text) == 0 ? 0 : compare_download(f, e);
}

static int check_file(struct s3_file *f, struct artifact_verdict *out, struct err *e)
{
    int r = verify_object(f, e);

    /* HEAD returns the same 404 for a missing bucket. Only the body of a GET tells them apart. */
    r = r == ERR_NOT_FOUND ? compare_download(f, e) : r;
    if (r == ERR_NOT_FOUND && !out->missing) {
        out->missing = true;
        out->outcome = ARTIFACT_RETRY;
        (void)snprintf(out->text, sizeof out->text, "s3://%s/%.800s", f->job->s3->bucket, f->key);
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}

static int deliver_file(struct s3_file *f, struct err *e)
{
    int r = verify_object(f, e);

    /* Keys that may not list get 403 for a missing object. The write is conditional anyway. */
    if (r != ERR_NOT_FOUND && r != ERR_FORBIDDEN) {
        return r;
    }
    r = s3_file_upload(f, e);
    /* The last two are also what a repeated request gets if the first one succeeded. */
    return r == 0 || r == ERR_CONFLICT || r == ERR_NOT_FOUND ? verify_object(f, e) : r;
}

static int deliver_files(const struct artifact_job *job, const struct archive_keys *keys,
                         bool check_only, struct artifact_verdict *out, struct err *e)
{
    const struct s3_options options = {.location = job->s3,
                                       .connections = job->connections,
                                       .access_key = keys->access,
                                       .secret_key = keys->secret,
                                       .session_token = keys->token,
                                       .retry_ms = RETRY_MS,
                                       .stall_ms = STALL_MS,
                                       .stopping = job->stopping,
                                       .ctx = job->ctx};
    struct s3_attributes attributes;
    struct s3 *s3 = NULL;
    int r = check_only ? 0 : s3_metadata_of(job, &attributes, e);

    r = r != 0 ? r : s3_open(&s3, &options, e);
    for (unsigned i = 0; r == 0 && i < job->file_count; i++) {
        struct s3_file f = {.job = job,
                            .file = &job->file[i],
                            .options = &options,
                            .s3 = s3,
                            .attributes = i == 0 && !check_only ? &attributes : NULL,
                            .sent_bytes = &out->bytes};
        (void)snprintf(f.key, sizeof f.key, "%s/%s", job->identifier, f.file->name);
        r = check_only ? check_file(&f, out, e) : deliver_file(&f, e);
        out->wait_ms = f.throttled_ms > s3_throttled_ms(s3) ? f.throttled_ms : s3_throttled_ms(s3);
    }
    s3_close(s3);
    return r;
}

static void report_failure(const struct artifact_job *job, int code, const struct err *e,
                           struct artifact_verdict *out)
{
    bool maybe_sandbox = code == ERR_CONNECT && net_url_port(job->s3->endpoint) != 443;

    (void)snprintf(out->text, sizeof out->text, "%s%s", e->text,
                   maybe_sandbox ? "; if it is running, check the setting delivery_s3_port" : "");
    if (code == ERR_CONFLICT || code == ERR_CORRUPT) {
        out->outcome = ARTIFACT_PARKED;
        (void)snprintf(out->way_out, sizeof out->way_out, "%s",
                       code == ERR_CONFLICT
                           ? "move the other object away, then: tallyman park retry ID"
                           : WAY_OUT_LOCAL);
    } else {
        out->outcome = code == ERR_REFUSED ? ARTIFACT_STOPPED : ARTIFACT_RETRY;
        out->scope = code == ERR_IO && out->wait_ms == 0 ? ARTIFACT_THIS : ARTIFACT_PLACE;
    }
}

static void run_job(const struct artifact_job *job, bool check_only, struct artifact_verdict *out)
{
    struct archive_keys keys;
    struct err e = {0};
    bool open_to_others;
    int r = key_file_read(job->credentials_file, &key_file_aws, &keys, &open_to_others, &e);

    *out = (struct artifact_verdict){.outcome = ARTIFACT_VERIFIED};
    if (open_to_others) {
        log_line(LOG_WARN, "deliver", "other users can read the key file %s (chmod 600)",
                 job->credentials_file);
    }
    r = r != 0 ? ERR_FORBIDDEN : deliver_files(job, &keys, check_only, out, &e);
    explicit_bzero(&keys, sizeof keys);
    if (r != 0) {
        out->missing = false;
        report_failure(job, r, &e, out);
    }
}

static void deliver_package(const struct artifact_job *job, struct artifact_verdict *out)
{
    run_job(job, false, out);
}

static void check_package(const struct artifact_job *job, struct artifact_verdict *out)
{
    run_job(job, true, out);
}

const struct artifact_adapter artifact_s3 = {.name = DESTINATION_S3,
                                             .send = deliver_package,
                                             .verify = deliver_package,
                                             .check = check_package};
