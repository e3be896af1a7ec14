/* POST /api/v1/artifacts/ID/retry: a person says that what stood in the way of a delivery is gone;
 * and /identity: that an artifact which cannot be in a merged package is to be sent as it is.
 *
 * The deliverer owns its database, so a request is left for it (package/request.h), durably,
 * and answered 202; it acts within moments, or when it runs again. Asking twice is asking once. For
 * the administrator on the Unix socket, and service keys with instance:admin.
 *
 * Answers: no such artifact, or none that is accepted, is 404 or 409; too many requests that wait
 * are 429; a disk that fails is 500, and nothing was promised. */
#include "api/api.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "files/package/delivery.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "files/package/package_internal.h"
#include "files/package/request.h"
#include "os/os.h"

#define SHOWN_ID             8
#define LISTED_IDS_BYTES_MAX (64u << 20)

/* If the delivery cannot be read now, the request is left and the deliverer decides. */
static bool is_sent_alone(const char *data, struct slice id)
{
    struct delivery_view v;
    struct err ignored;

    return delivery_view_read(data, id, &v, &ignored) >= 0 && strcmp(v.packager, "identity") == 0;
}

/* A retry of a verified file checks the destination, and needs the local copy to send it again. */
static int check_retry(const char *data, struct slice id, bool *verified, struct err *e)
{
    struct delivery_view v;
    struct err ignored;

    *verified =
        delivery_view_read(data, id, &v, &ignored) >= 0 && v.known && v.state == DELIVERY_VERIFIED;
    if (*verified && v.purged_at != 0) {
        return err_set(e, ERR_CONFLICT,
                       "the file cannot be sent again, because its local copy was deleted after "
                       "the retention; upload the original with `tallyman put`");
    }
    return 0;
}

static int leave_request(struct call *call, enum request_kind kind, struct err *e)
{
    struct slice id = upload_id_from_receipt_id(call_input(call, "object_id")->text);
    struct request request = {.kind = kind};
    struct manage *m = call->m;
    struct receipt receipt;
    struct upload_info info;
    bool possible = m->uploads != NULL && upload_id_ok(id);
    int r = possible ? receipt_load(m->uploads, id, &receipt, e) : ERR_NOT_FOUND;

    if (r == ERR_NOT_FOUND) {
        return possible && upload_load(m->uploads, id, &info, e) == 0
                   ? err_set(e, ERR_NOT_ACCEPTED, "the upload is not accepted yet")
                   : err_set(e, ERR_NOT_FOUND, "there is no such artifact");
    }
    if (r == 0 && upload_load(m->uploads, id, &info, &(struct err){0}) == 0 &&
        info.adopted[0] != '\0') {
        return err_set(
            e, ERR_CONFLICT,
            "Canner delivered this file; to send it again, upload it with `tallyman put`");
    }
    if (r == 0 && kind == REQUEST_IDENTITY && is_sent_alone(m->data, id)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "the file already uses the identity packager; check its delivery status, "
                       "then retry it");
    }
    bool verified = false;
    if (r == 0 && kind == REQUEST_RETRY) {
        r = check_retry(m->data, id, &verified, e);
    }
    memcpy(request.object_id, id.ptr, UPLOAD_ID_LEN);
    if (r == 0 && file_is_deleted(m->data, request.object_id)) {
        return err_set(e, ERR_CONFLICT, "the file was deleted");
    }
    if (r == 0 && given_up_has(m->data, request.object_id)) {
        return err_set(e, ERR_CONFLICT, "the file was given up; upload it with `tallyman put`");
    }
    r = r != 0 ? r : request_put(m->data, &request, e);
    if (r == 0) {
        log_line(LOG_INFO, "manage", "%s of %.*s was requested",
                 kind == REQUEST_RETRY ? "a retry" : "an identity package", SHOWN_ID, id.ptr);
        jw_text(call->out, "object_id", id);
        jw_cstr(call->out, "asked_for", kind == REQUEST_RETRY ? "retry" : "identity");
        if (verified) {
            jw_bool(call->out, "check_first", true);
        }
    }
    return r;
}

static int retry(struct call *call, struct err *e)
{
    return leave_request(call, REQUEST_RETRY, e);
}

static int send_alone(struct call *call, struct err *e)
{
    return leave_request(call, REQUEST_IDENTITY, e);
}

/* A file that can still reach its destination is not given up. */
static int check_lost(const struct manage *m, const char *id, struct err *e)
{
    char name[sizeof "uploads/" + UPLOAD_ID_LEN];
    struct delivery_view v = {0};
    struct upload_info info;
    struct receipt receipt;
    int r = delivery_view_read(m->data, slice_cstr(id), &v, e);

    if (r != 0 || (v.known && v.state == DELIVERY_PARKED) || given_up_has(m->data, id)) {
        return r;
    }
    r = receipt_load(m->uploads, slice_cstr(id), &receipt, e);
    if (r == ERR_NOT_FOUND && !v.known) {
        return err_set(e, r, "there is no such artifact");
    }
    if (v.built && v.state != DELIVERY_VERIFIED && strcmp(v.packager, "identity") != 0) {
        return err_set(e, ERR_CONFLICT, "the file is in a package that is still being delivered");
    }
    if (r == 0 && v.purged_at == 0) {
        (void)snprintf(name, sizeof name, "uploads/%s", id);
        r = upload_load(m->uploads, slice_cstr(id), &info, e);
        r = r != 0 ? r
                   : upload_check_content(m->data, name, receipt.size_bytes, receipt.checksum, e);
    }
    if (r == 0) {
        return err_set(e, ERR_CONFLICT, "the file is neither lost, damaged nor parked");
    }
    return r == ERR_NOT_FOUND || r == ERR_CORRUPT ? 0 : r;
}

/* Any request makes the deliverer remove a file that was given up. */
static int give_up(struct call *call, struct err *e)
{
    struct slice id = upload_id_from_receipt_id(call_input(call, "object_id")->text);
    struct request request = {.kind = REQUEST_RETRY};
    const struct manage *m = call->m;

    if (m->uploads == NULL || !upload_id_ok(id)) {
        return err_set(e, ERR_NOT_FOUND, "there is no such artifact");
    }
    memcpy(request.object_id, id.ptr, UPLOAD_ID_LEN);
    int r = check_lost(m, request.object_id, e);
    r = r != 0 ? r : given_up_commit(m->data, request.object_id, e);
    r = r != 0 ? r : request_put(m->data, &request, e);
    if (r == 0) {
        log_line(LOG_WARN, "manage", "the file %.*s was given up", SHOWN_ID, id.ptr);
        jw_text(call->out, "object_id", id);
        jw_cstr(call->out, "asked_for", "give-up");
    }
    return r;
}

static int collect_id(void *ctx, const char *name)
{
    struct buf *ids = ctx;

    if (upload_id_ok(slice_cstr(name))) {
        buf_put_cstr(ids, name);
    }
    return ids->failed ? -ENOMEM : 0;
}

static int compare_ids(const void *a, const void *b)
{
    return memcmp(a, b, UPLOAD_ID_LEN);
}

static int list_given_up(struct call *call, struct err *e)
{
    const struct input *project = call_input(call, "project"), *after = call_input(call, "after");
    struct buf ids = {.limit = LISTED_IDS_BYTES_MAX};
    char folder[PACKAGE_PATH_BYTES];

    package_path(folder, call->m->data, GIVEN_UP_FOLDER);
    int r = os_list(folder, collect_id, &ids);
    if (ids.len > 0) {
        qsort(ids.ptr, ids.len / UPLOAD_ID_LEN, UPLOAD_ID_LEN, compare_ids);
    }
    jw_array(call->out, "files");
    for (size_t at = 0; r == 0 && at < ids.len; at += UPLOAD_ID_LEN) {
        struct slice id = slice_of(ids.ptr + at, UPLOAD_ID_LEN);
        char name[UPLOAD_ID_LEN + 1] = "";
        struct upload_info info;

        memcpy(name, id.ptr, UPLOAD_ID_LEN);
        if ((after->given && slice_cmp(id, after->text) <= 0) ||
            file_is_deleted(call->m->data, name)) {
            continue;
        }
        bool known = call->m->uploads != NULL &&
                     upload_load(call->m->uploads, id, &info, &(struct err){0}) == 0;
        if (project->given && !(known && slice_eq(project->text, slice_cstr(info.project)))) {
            continue;
        }
        if (!call_page_add_key(call, id)) {
            break;
        }
        jw_object(call->out, NULL);
        jw_text(call->out, "object_id", id);
        jw_cstr(call->out, "project", known ? info.project : NULL);
        jw_cstr(call->out, "filename", known ? info.filename : NULL);
        jw_end_object(call->out);
    }
    call_page_end(call);
    buf_free(&ids);
    return r == 0 || r == -ENOENT ? 0 : err_os(e, r, "list", folder);
}

static const struct field given_up_file[] = {
    FIELD(TEXT, "object_id", "The file's id"),
    FIELD(TEXT, "project", "Null if the upload's metadata is lost", .nullable = true),
    FIELD(TEXT, "filename", "The declared name", .nullable = true),
    {0}};

static const struct field input[] = {PATH_FIELD(TEXT, "object_id", "The file's id"), {0}};

static const struct field output[] = {
    FIELD(TEXT, "object_id", "The file's id"),
    FIELD(TEXT, "asked_for", "retry, identity or give-up"),
    FIELD(BOOL, "check_first", "The file is verified, and is sent again only if a check fails",
          .optional = true),
    {0}};

const struct operation parked_operations[] = {
    // clang-format off
    {.id = "retry-artifact", .summary = "Retry a file's delivery with the current settings",
     .method = HTTP_POST, .path = "/api/v1/artifacts/{object_id}/retry", .status = 202,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT | OPERATION_WITHOUT_STORE,
     .input = input, .output = output, .work = retry},
    {.id = "send-artifact-alone", .summary = "Deliver a file alone if it cannot be merged",
     .method = HTTP_POST, .path = "/api/v1/artifacts/{object_id}/identity", .status = 202,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT | OPERATION_WITHOUT_STORE,
     .input = input, .output = output, .work = send_alone},
    {.id = "give-up-artifact", .summary = "Give up a file that is lost, damaged or parked",
     .method = HTTP_POST, .path = "/api/v1/artifacts/{object_id}/give-up", .status = 202,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_IDEMPOTENT | OPERATION_WITHOUT_STORE,
     .input = input, .output = output, .work = give_up},
    {.id = "list-given-up-artifacts", .summary = "List the files that were given up",
     .method = HTTP_GET, .path = "/api/v1/given-up-artifacts", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .flags = OPERATION_WITHOUT_STORE,
     .input = FIELDS(LIMIT_FIELD, AFTER_FIELD(TEXT),
                     QUERY_FIELD(TEXT, "project", "Only this project", .optional = true)),
     .output = FIELDS(FIELD(OBJECTS, "files", "Ordered by id", .members = given_up_file),
                      FIELD(TEXT, "next_after", "Null on the last page", .nullable = true)),
     .cursor = "after", .work = list_given_up},
    // clang-format on
    {0}};
