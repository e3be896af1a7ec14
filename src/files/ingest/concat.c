/* The final request of a tus concatenation copies complete parts into a new upload and accepts it.
 *
 * The upload's id is a hash of the parts' ids, the metadata and the project, so a repeated request
 * finds the upload of the first. The parts stay until they expire, because a client that retries
 * asks for their offsets first, and would upload missing parts again under new ids.
 *
 * No offset is saved during the copy. After a crash the final upload is empty, or complete and
 * verified by its declared checksum. The client learns its id only with the receipt. */
#include <string.h>

#include "base/hash.h"
#include "base/log.h"
#include "base/metrics.h"
#include "files/ingest/internal.h"

struct concat {
    struct op *op;
    struct upload_info declared;
    uint64_t offset[UPLOAD_PARTS_MAX]; /* of each part in the final upload */
};

static void derive_id(struct upload_info *info, bool project_in_url)
{
    static const char domain[] = "tallyman-concat-v1";
    uint8_t digest[BLAKE3_LEN];
    struct blake3 hash;

    blake3_start(&hash);
    blake3_add(&hash, domain, sizeof domain);
    blake3_add(&hash, info->metadata, strlen(info->metadata) + 1);
    blake3_add(&hash, info->parts.id, info->parts.count * sizeof info->parts.id[0]);
    if (project_in_url) {
        blake3_add(&hash, info->project, strlen(info->project));
    }
    blake3_end(&hash, digest);
    hex_encode(info->id, digest, UPLOAD_ID_LEN / 2);
    info->id[UPLOAD_ID_LEN] = '\0';
}

/* ERR_INVALID_REQUEST and ERR_CONCATENATION_UNSUPPORTED are the client's errors. */
static int check_part(const struct concat *c, unsigned index, uint64_t *size, struct err *e)
{
    struct uploads *us = c->op->a->uploads;
    struct slice id = slice_cstr(c->declared.parts.id[index]);
    char reason[UPLOAD_REASON_MAX];
    struct upload_info part;

    int r = upload_gone(us, id, reason) ? ERR_NOT_FOUND : upload_load(us, id, &part, e);
    r = r != 0 ? r : upload_synced_offset(us, id, size, e);
    if (r == ERR_NOT_FOUND || r == ERR_CORRUPT) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "Upload-Concat: part %u does not exist or has expired", index + 1);
    }
    if (r != 0) {
        return r;
    }
    if (!part.is_part) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "Upload-Concat: upload %u was not created as a partial one", index + 1);
    }
    if (part.project[0] != '\0' && strcmp(part.project, c->declared.project) != 0) {
        return err_set(e, ERR_INVALID_REQUEST, "Upload-Concat: part %u belongs to another project",
                       index + 1);
    }
    if (*size != part.size) {
        return err_set(e, ERR_CONCATENATION_UNSUPPORTED,
                       "Upload-Concat: part %u is unfinished; send all of it first", index + 1);
    }
    return 0;
}

static int check_parts(struct concat *c)
{
    uint64_t bytes_max = c->op->a->options.upload_bytes_max;
    struct err e = {0};
    int r = 0;

    c->declared.size = 0;
    for (unsigned i = 0; r == 0 && i < c->declared.parts.count; i++) {
        uint64_t size = 0;
        r = check_part(c, i, &size, &e);
        if (r == 0 && size > bytes_max - c->declared.size) {
            r = tus_too_large(bytes_max, &e);
        }
        c->offset[i] = c->declared.size;
        c->declared.size += size;
    }
    if (r == ERR_INVALID_REQUEST || r == ERR_CONCATENATION_UNSUPPORTED ||
        r == ERR_MAX_SIZE_EXCEEDED) {
        outcome_fail(&c->op->out, r, e.text);
    } else if (r != 0) {
        outcome_broken(&c->op->out, c->declared.id, &e, "the parts cannot be read now");
    }
    return r;
}

static void postpone_expiry(const struct concat *c)
{
    for (unsigned i = 0; i < c->declared.parts.count; i++) {
        attempts_note(&c->op->a->attempts, c->declared.parts.id[i]);
    }
}

/* Once the part is gone, a client that retries uploads it again. */
static void remove_damaged_part(struct artifact *a, const char *id)
{
    struct holder holder = {.removes = true};
    struct err e = {0};

    memcpy(holder.id, id, sizeof holder.id);
    if (registry_try(&a->registry, &holder) == 0 &&
        upload_remove(a->uploads, slice_cstr(id), &e) != 0) {
        log_line(LOG_WARN, "artifact", "upload %.8s: not removed: %s", id, e.text);
    }
    room_forget(&a->room, id);
    registry_leave(&a->registry, &holder);
}

static int copy_parts(const struct concat *c, struct upload *u, struct err *e)
{
    struct op *op = c->op;
    int r = 0;

    upload_hold(u);
    for (unsigned i = 0; r == 0 && i < c->declared.parts.count; i++) {
        r = upload_append_part(u, c->declared.parts.id[i], c->offset[i], e);
        if (r == ERR_CORRUPT) {
            remove_damaged_part(op->a, c->declared.parts.id[i]);
        }
        room_set(&op->a->room, op->promise, u->info.size - upload_blocks(u));
        postpone_expiry(c);
    }
    struct err why = {0};
    if (r == 0) {
        upload_release(u);
    } else if (!u->unsettled && upload_discard(u, &why) != 0) {
        log_line(LOG_WARN, "artifact", "upload %.8s: %s", u->info.id, why.text);
    }
    return r;
}

/* An interrupted attempt may have left the upload, or only some of its files. */
static int open_final(struct concat *c, struct upload **u, struct err *e)
{
    struct artifact *a = c->op->a;
    struct slice id = slice_cstr(c->declared.id);

    int r = upload_open(a->uploads, id, u, e);
    if (r != ERR_NOT_FOUND) {
        return r;
    }
    r = upload_remove(a->uploads, id, e);
    r = r != 0 ? r : upload_create(a->uploads, &c->declared, true, e);
    if (r != 0) {
        return r;
    }
    metric_add(METRIC_ARTIFACT_CREATED, 1);
    return upload_open_new(a->uploads, &c->declared, u, e);
}

/* The parts stay on the disk while they are joined. One that is listed twice is stored once. */
static int check_capacity(const struct concat *c, struct err *e)
{
    const struct upload_info *info = &c->declared;
    const struct op *op = c->op;
    uint64_t bytes =
        info->size * (1 + copies_needed(op->a->options.data, op->merges, op->directory));

    for (unsigned i = 0; i < info->parts.count; i++) {
        unsigned first = 0;
        while (strcmp(info->parts.id[first], info->parts.id[i]) != 0) {
            first++;
        }
        if (first == i) {
            bytes += (i + 1 < info->parts.count ? c->offset[i + 1] : info->size) - c->offset[i];
        }
    }
    return room_check_capacity(&op->a->room, bytes + ROOM_OTHER_BYTES, e);
}

static void assemble(struct concat *c)
{
    struct op *op = c->op;
    struct upload *u = NULL;
    struct err e = {0};

    postpone_expiry(c);
    room_forget(&op->a->room, c->declared.id);
    if (check_capacity(c, &e) != 0 || op_reserve(op, &c->declared, c->declared.size, &e) != 0) {
        outcome_no_room(&op->out, c->declared.id, &e);
        return;
    }
    int r = open_final(c, &u, &e);
    if (r == 0 && artifact_is_abandoned(op->a, op->project)) {
        r = ERR_INVALID_PROJECT;
    }
    if (r == 0 && u->written < u->info.size) {
        r = copy_parts(c, u, &e);
    }
    if (r == 0) {
        op->info = u->info;
        op->has_info = true;
        op->location = find_accept(op->a, u, &op->out) == 0;
    } else if (r == ERR_INVALID_PROJECT) {
        outcome_fail(&op->out, r, "there is no such project");
    } else if (r == ERR_NOT_READY) {
        outcome_fail(&op->out, ERR_SERVER_SHUTDOWN, "the server is stopping; retry later");
        op->out.retry_after_s = SHUTDOWN_RETRY_S;
    } else {
        outcome_broken(&op->out, c->declared.id, &e,
                       "the parts could not be concatenated; retry the upload");
    }
    upload_close(u);
    op_promise_end(op, NULL);
}

/* A crash during the creation can leave a torn .info, which must not block a retry. */
static void remove_torn(struct op *op)
{
    struct slice id = slice_cstr(op->holder.id);
    struct err e = {0};

    if (upload_load(op->a->uploads, id, &op->info, &e) == ERR_CORRUPT &&
        upload_remove(op->a->uploads, id, &e) != 0) {
        log_line(LOG_WARN, "artifact", "upload %.8s: not removed: %s", op->holder.id, e.text);
    }
}

void concat_work(void *ctx, struct http_body *body)
{
    struct op *op = ctx;
    struct concat c = {.op = op, .declared = op->info};

    derive_id(&c.declared, op->project_in_url);
    memcpy(op->holder.id, c.declared.id, sizeof op->holder.id);
    op->holder.body = body;
    op->holder.address = op->address;
    op->holder.writer = true;
    int r = registry_hold(&op->a->registry, &op->holder, NULL);
    if (r != 0) {
        outcome_fail(&op->out, ERR_UPLOADS_BUSY,
                     r == ERR_LOCKED ? "the parts are being concatenated; retry the request"
                                     : "too many uploads are in progress; retry later");
        op->out.retry_after_s = 1;
        postpone_expiry(&c);
        return;
    }
    remove_torn(op);
    r = find_upload(op);
    if (r == FOUND_ACCEPTED) {
        op->location = true;
        postpone_expiry(&c);
    } else if (r == 0 || r == ERR_UPLOAD_NOT_FOUND) {
        op->out = (struct outcome){.low_space_status = op->out.low_space_status};
        if (check_parts(&c) == 0) {
            assemble(&c);
        }
    }
    for (unsigned i = 0; op->out.accepted && i < c.declared.parts.count; i++) {
        attempts_end_waiting(&op->a->attempts, c.declared.parts.id[i]);
    }
    registry_leave(&op->a->registry, &op->holder);
    memcpy(op->info.id, c.declared.id, sizeof op->info.id);
    op->out.has_offset = op->out.accepted;
}
