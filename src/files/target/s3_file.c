/* A signature covers the body's hash, so each part is read twice: the calling thread hashes the
 * parts in order, while up to SENDERS threads upload those before it. The whole file is compared
 * with the plan before the request that creates the object. */
#include "files/target/s3_file.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/blake3.h"
#include "base/md5_thread.h"
#include "base/thread.h"
#include "os/bulk.h"
#include "os/os.h"

#define PART_BYTES         (UINT64_C(64) << 20)
#define SENDERS            4
#define MULTIPART_RETRY_MS 300000 /* giving up on one request costs the whole upload */

struct parts {
    struct bulk reader;
    struct s3_file *f;
    struct s3_options patient; /* for a multipart upload */
    int fd;
    uint64_t part_bytes;
    unsigned count, hashed;
    struct blake3 whole;
    struct md5 digests;
};

struct sender {
    pthread_t thread;
    bool running;
    struct s3 *s3;
    const struct s3_upload *upload;
    unsigned number;
    struct s3_body body;
    struct s3_etag *etag;
    int result;
    struct err error;
};

static int local_differs(const struct parts *p, struct err *e)
{
    return err_set(e, ERR_CORRUPT, "the local file is missing or differs from the receipt: %s",
                   p->f->file->path);
}

static int check_whole(struct parts *p, struct err *e)
{
    uint8_t whole[BLAKE3_LEN], md5[MD5_LEN];
    char hex[BLAKE3_HEX_LEN + 1] = "";
    struct s3_etag *etag = &p->f->etag;

    md5_end(&p->digests, md5);
    hex_encode(hex, md5, sizeof md5);
    if (p->count == 1) {
        (void)snprintf(etag->text, sizeof etag->text, "%s", p->f->file->md5);
    } else {
        (void)snprintf(etag->text, sizeof etag->text, "%s-%u", hex, p->count);
    }
    blake3_end(&p->whole, whole);
    hex_encode(hex, whole, sizeof whole);
    return strcmp(hex, p->f->file->blake3) == 0 ? 0 : local_differs(p, e);
}

static int hash_pieces(struct parts *p, struct s3_body *body, struct md5_thread *md5, struct err *e)
{
    const struct artifact_job *job = p->f->job;
    uint64_t end = body->offset + body->size;
    struct sha256 sha256;

    sha256_start(&sha256);
    for (uint64_t at = body->offset; at < end; at += ARTIFACT_PIECE_BYTES) {
        size_t length = end - at < ARTIFACT_PIECE_BYTES ? (size_t)(end - at) : ARTIFACT_PIECE_BYTES;
        int64_t got = bulk_read(&p->reader, p->fd, job->piece, length, at);
        if (got != (int64_t)length) {
            return got < 0 ? err_os(e, (int)got, "read", p->f->file->path) : local_differs(p, e);
        }
        if (job->stopping(job->ctx)) {
            return err_set(e, ERR_REFUSED, "the delivery was cancelled");
        }
        md5_thread_add(md5, job->piece, length);
        sha256_add(&sha256, job->piece, length);
        blake3_add(&p->whole, job->piece, length);
    }
    sha256_end(&sha256, body->sha256);
    return 0;
}

static int hash_next_part(struct parts *p, struct s3_body *body, struct err *e)
{
    uint64_t at = p->hashed++ * p->part_bytes;
    uint64_t end = p->hashed == p->count ? p->f->file->size : at + p->part_bytes;
    struct md5_thread thread;
    struct md5 md5;

    *body = (struct s3_body){.fd = p->fd, .offset = at, .size = end - at};
    md5_start(&md5);
    md5_thread_start(&thread, &md5, body->size);
    int r = hash_pieces(p, body, &thread, e);
    md5_thread_join(&thread);
    md5_end(&md5, body->md5);
    md5_add(&p->digests, body->md5, MD5_LEN);
    return r == 0 && p->hashed == p->count ? check_whole(p, e) : r;
}

static void count_sent(const struct s3_file *f, uint64_t bytes)
{
    *f->sent_bytes += bytes;
    if (f->job->progress != NULL) {
        f->job->progress(f->job->ctx, *f->sent_bytes, f->file->name);
    }
}

static void *send_part(void *ctx)
{
    struct sender *s = ctx;

    s->result = s3_upload_part(s->s3, s->upload, s->number, &s->body, s->etag, &s->error);
    return NULL;
}

static void note_throttling(struct s3_file *f, const struct s3 *s3)
{
    if (s3_throttled_ms(s3) > f->throttled_ms) {
        f->throttled_ms = s3_throttled_ms(s3);
    }
}

static int join_sender(struct s3_file *f, struct sender *s, struct err *e)
{
    if (!s->running) {
        return 0;
    }
    thread_join(s->thread);
    s->running = false;
    if (s->result != 0) {
        note_throttling(f, s->s3);
        return err_set(e, s->result, "%s", s->error.text);
    }
    count_sent(f, s->body.size);
    return 0;
}

static int send_parts(struct parts *p, const struct s3_upload *upload, struct s3_etag *etags,
                      struct err *e)
{
    struct sender senders[SENDERS] = {0};
    int r = 0;

    for (unsigned i = 0; r == 0 && i < p->count; i++) {
        struct sender *s = &senders[i % SENDERS];
        struct s3_body body;
        r = hash_next_part(p, &body, e);
        r = r != 0 ? r : join_sender(p->f, s, e);
        if (r == 0 && s->s3 == NULL) {
            r = s3_open(&s->s3, &p->patient, e);
        }
        if (r == 0) {
            *s = (struct sender){
                .s3 = s->s3, .upload = upload, .number = i + 1, .body = body, .etag = &etags[i]};
            s->running = thread_start(&s->thread, "s3-part", send_part, s) == 0;
            r = s->running ? 0 : err_set(e, ERR_NO_MEMORY, "cannot start an upload thread");
        }
    }
    for (unsigned i = 0; i < SENDERS; i++) {
        int joined = join_sender(p->f, &senders[i], r == 0 ? e : NULL);
        r = r != 0 ? r : joined;
        s3_close(senders[i].s3);
    }
    return r;
}

static int require_absent(struct s3 *s3, const char *key, struct err *e)
{
    struct s3_object object;
    int r = s3_head(s3, key, &object, e);

    if (r == 0) {
        return err_set(e, ERR_CONFLICT, "the object appeared during the upload");
    }
    return r == ERR_NOT_FOUND || r == ERR_FORBIDDEN ? 0 : r; /* see deliver_file */
}

static int complete_parts(struct parts *p, struct s3 *s3, const struct s3_upload *upload,
                          struct s3_etag *etags, struct err *e)
{
    int r = send_parts(p, upload, etags, e);

    r = r != 0 ? r : require_absent(s3, upload->key, e);
    r = r != 0 ? r : s3_upload_complete(s3, upload, etags, p->count, e);
    if (r == ERR_CONFLICT || r == ERR_CORRUPT) {
        /* No retry follows that would remove the parts. */
        int aborted = s3_upload_abort_all(s3, upload->key, e);
        r = aborted != 0 ? aborted : r;
    }
    note_throttling(p->f, s3);
    return r;
}

static int upload_multipart(struct parts *p, struct err *e)
{
    const struct s3_file *f = p->f;
    struct s3_etag *etags = calloc(p->count, sizeof *etags);
    struct s3_upload upload;
    struct s3 *s3 = NULL;

    if (etags == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a multipart upload");
    }
    p->patient = *f->options;
    p->patient.connections = NULL; /* other threads use these options */
    p->patient.retry_ms = MULTIPART_RETRY_MS;
    int r = s3_upload_abort_all(f->s3, f->key, e);
    r = r != 0 ? r : s3_upload_begin(f->s3, f->key, &upload, e);
    r = r != 0 ? r : s3_open(&s3, &p->patient, e);
    r = r != 0 ? r : complete_parts(p, s3, &upload, etags, e);
    s3_close(s3);
    free(etags);
    return r;
}

static int upload_single(struct parts *p, struct err *e)
{
    struct s3_body body;
    int r = hash_next_part(p, &body, e);

    r = r != 0 ? r : s3_put_new(p->f->s3, p->f->key, &body, e);
    count_sent(p->f, r == 0 ? body.size : 0);
    return r;
}

static int hash_only(struct parts *p, struct err *e)
{
    struct s3_body body;
    int r = 0;

    while (r == 0 && p->hashed < p->count) {
        r = hash_next_part(p, &body, e);
    }
    return r;
}

static int with_parts(struct s3_file *f, int (*action)(struct parts *, struct err *), struct err *e)
{
    struct parts p = {.f = f, .fd = os_open(f->file->path, O_RDONLY, 0), .part_bytes = PART_BYTES};

    if (p.fd < 0) {
        return p.fd == -ENOENT ? local_differs(&p, e) : err_os(e, p.fd, "open", f->file->path);
    }
    uint64_t last_byte = f->file->size == 0 ? 0 : f->file->size - 1;
    while (last_byte / p.part_bytes >= S3_PARTS_MAX) {
        p.part_bytes *= 2;
    }
    p.count = (unsigned)(last_byte / p.part_bytes) + 1;
    blake3_start(&p.whole);
    md5_start(&p.digests);
    int r = action(&p, e);
    (void)os_close(p.fd);
    return r;
}

int s3_file_upload(struct s3_file *f, struct err *e)
{
    count_sent(f, 0);
    s3_set_attributes(f->s3, f->attributes);
    return with_parts(f, f->file->size > PART_BYTES ? upload_multipart : upload_single, e);
}

int s3_file_hash(struct s3_file *f, struct err *e)
{
    return with_parts(f, hash_only, e);
}
