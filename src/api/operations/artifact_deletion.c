/* Deleting a file. This records the request durably, and the deliverer removes the data.
 *
 * The decision is made inside a transaction of the ledger and under given_up_lock. So the file is
 * not archived meanwhile, and no transfer begins to a place that the response does not name. */
#include "api/api.h"

#include "base/log.h"
#include "files/ledger/ledger.h"
#include "files/package/deleted_project.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "files/package/package_load.h"
#include "files/package/request.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define INDEX_WAIT_NS (2 * NS_PER_S) /* for a file that has only just been accepted */
#define INDEX_POLL_MS 50
#define NOT_INDEXED                                                                        \
    "the delivery process has not yet seen the file; nothing was deleted. Retry. If the "  \
    "setting `deliver` is off, run `tallyman sinks pause`, turn `deliver` on, delete the " \
    "file with --unverified or ?unverified=true, and run `tallyman sinks resume`"

struct deleting {
    char id[UPLOAD_ID_LEN + 1];
    struct ledger ledger;
    struct upload_info info; /* zeroed if it is purged or damaged */
    struct delivery_view view;
    struct file_deletion deletion;
    bool not_indexed; /* why the last attempt failed */
};

static int unknown(struct err *e)
{
    return err_set(e, ERR_NOT_FOUND, "there is no such artifact");
}

/* The project that the file must belong to, or NULL for any. */
static const char *required_project(const struct call *call)
{
    const struct input *named = call_input(call, "project");

    if (!caller_is_granted(call->caller, SCOPE_INSTANCE_ADMIN)) {
        return call->caller->project_name;
    }
    return named->given ? named->text.ptr : NULL;
}

static int check_owner(const struct call *call, const char *project, int64_t accepted_at,
                       struct err *e)
{
    const struct input *named = call_input(call, "project");
    const char *required = required_project(call);

    if (required == NULL) {
        return 0;
    }
    if (strcmp(project, required) != 0 ||
        (named->given && !slice_eq(named->text, slice_cstr(project)))) {
        return unknown(e);
    }
    int r = deleted_project_check_file(call->m->data, project, accepted_at, e);
    return r == ERR_NOT_FOUND ? unknown(e) : r;
}

/* ---- the first request ---- */

static int check_not_archived(const struct call *call, struct err *e)
{
    struct deleting *s = call->state;
    struct ledger_entry entry;
    int r = ledger_find(&s->ledger, s->id, &entry, e);

    if (r != 0 || entry.state != LEDGER_ARCHIVED) {
        return r;
    }
    r = ledger_check_owner(&s->ledger, &entry, required_project(call), e);
    return r != 0 ? r : err_set(e, ERR_CONFLICT, LEDGER_GONE_MESSAGE ", which never changes");
}

/* Only the index knows whether a file was merged, and the project of a purged one. It never lists
 * files that Canner delivered, or that were given up before their delivery. */
static int identify_unindexed(const struct call *call, struct delivery_artifact *file,
                              struct err *e)
{
    struct deleting *s = call->state;
    bool given_up = given_up_has(call->m->data, s->id);
    struct receipt receipt;
    int r = receipt_load(call->m->uploads, slice_cstr(s->id), &receipt, e);

    memcpy(file->project, s->info.project, sizeof file->project);
    if (given_up && (r == ERR_NOT_FOUND || r == ERR_CORRUPT)) {
        file->accepted_at = s->info.created_ms / 1000;
        return 0;
    }
    if (r == ERR_NOT_FOUND) {
        r = s->info.id[0] == '\0' ? unknown(e) : check_owner(call, file->project, INT64_MAX, e);
        return r != 0 ? r
                      : err_set(e, ERR_NOT_ACCEPTED,
                                "the upload is unfinished; cancel it with DELETE /files/ID");
    }
    if (r != 0) {
        return r;
    }
    if (!given_up && s->info.adopted[0] == '\0') {
        r = file->project[0] == '\0' ? 0 : check_owner(call, file->project, receipt.accepted_at, e);
        s->not_indexed = r == 0;
        return r != 0 ? r : err_set(e, ERR_STORE_BUSY, NOT_INDEXED);
    }
    memcpy(file->checksum, receipt.checksum, sizeof file->checksum);
    file->size_bytes = receipt.size_bytes;
    file->accepted_at = receipt.accepted_at;
    return 0;
}

static int identify(const struct call *call, struct delivery_artifact *file, struct err *e)
{
    const struct deleting *s = call->state;

    memcpy(file->object_id, s->id, sizeof file->object_id);
    if (!s->view.known) {
        return identify_unindexed(call, file, e);
    }
    memcpy(file->project, s->view.project, sizeof file->project);
    memcpy(file->checksum, s->view.checksum, sizeof file->checksum);
    file->size_bytes = s->view.size_bytes;
    file->accepted_at = s->view.accepted_at;
    return 0;
}

static bool is_of_deleted_project(const char *data, const struct delivery_artifact *file)
{
    return deleted_project_check_file(data, file->project, file->accepted_at, &(struct err){}) ==
           ERR_NOT_FOUND;
}

/* A package that a rebuilt index lists as unbuilt may have a plan, and may have been sent.
 * A deleted project's file may leave a package of Canner, since nothing else can remove it. */
static bool is_merged(const char *data, const struct deleting *s,
                      const struct delivery_artifact *file)
{
    if (s->info.adopted[0] != '\0') {
        return json_member(slice_cstr(s->info.adopted), SLICE("offset"), &(struct slice){0}) &&
               !is_of_deleted_project(data, file);
    }
    return strcmp(s->view.packager, DELIVERY_MERGEWARC) == 0 &&
           (s->view.built || package_planned(data, s->view.package_id));
}

static int decide(const struct call *call, struct err *e)
{
    struct deleting *s = call->state;
    bool verified = s->view.state == DELIVERY_VERIFIED || s->info.adopted[0] != '\0';
    struct delivery_artifact file = {0};
    int r = check_not_archived(call, e);

    r = r != 0 ? r : identify(call, &file, e);
    r = r != 0 ? r : check_owner(call, file.project, file.accepted_at, e);
    if (r != 0) {
        return r;
    }
    bool merged = is_merged(call->m->data, s, &file);
    if (merged && (s->view.purged_at != 0 || !is_of_deleted_project(call->m->data, &file))) {
        return err_set(e, ERR_CONFLICT,
                       "the file is part of a merged package, and cannot be deleted from it");
    }
    if (merged && call_input(call, "unverified")->number == 0) {
        return err_set(e, ERR_CONFLICT,
                       "this deletes all files of its merged package (%u), and may be their only "
                       "copy; to delete them anyway, pass unverified=true (--unverified)",
                       s->view.members);
    }
    if (!verified && call_input(call, "unverified")->number == 0) {
        return err_set(e, ERR_CONFLICT,
                       "the file is not verified at its destination, so this may be its only copy; "
                       "to delete it anyway, pass unverified=true (--unverified)");
    }
    s->deletion =
        (struct file_deletion){.accepted_at = (uint64_t)file.accepted_at,
                               .deleted_ms = os_clock_real_ms(),
                               .receipt_withheld = s->info.withhold_receipt && !verified && !merged,
                               .with_project = merged};
    memcpy(s->deletion.object_id, s->id, sizeof s->id);
    memcpy(s->deletion.project, file.project, sizeof file.project);
    if (merged) {
        memcpy(s->deletion.package_id, s->view.package_id, sizeof s->deletion.package_id);
    } else {
        delivery_package_id(&file, s->deletion.package_id);
    }
    return 0;
}

static int commit(const struct call *call, struct err *e)
{
    const struct deleting *s = call->state;
    struct request request = {.kind = REQUEST_DELETE};

    memcpy(request.object_id, s->id, sizeof s->id);
    int r = request_put(call->m->data, &request, e);
    r = r != 0 ? r : file_deletion_commit(call->m->data, &s->deletion, e);
    if (r == 0) {
        log_line(LOG_INFO, "manage", "the deletion of the file %.8s was requested", s->id);
    }
    return r;
}

/* ---- the response ---- */

static void put_names(struct buf *b, const char *sink, const char *identifier, const char *file,
                      const char *manifest)
{
    const char *const names[] = {file, manifest};

    jw_cstr(b, "sink", sink);
    jw_cstr(b, "identifier", identifier);
    jw_array(b, "files");
    for (size_t i = 0; i < DELIVERY_FILES_MAX && names[i] != NULL; i++) {
        jw_object(b, NULL);
        jw_cstr(b, "name", names[i]);
        jw_end_object(b);
    }
    jw_end_array(b);
}

static void put_adopted(struct buf *b, struct slice adopted)
{
    static const char *const members[] = {"sink", "identifier", "name"};
    char text[3][UPLOAD_ADOPTED_MAX];

    for (size_t i = 0; i < sizeof members / sizeof *members; i++) {
        if (!json_member_text(adopted, slice_cstr(members[i]), text[i], sizeof text[i])) {
            text[i][0] = '\0';
        }
    }
    put_names(b, text[0], text[1], text[2], NULL);
}

static void put_destination(const struct call *call)
{
    const struct deleting *s = call->state;
    const struct delivery_view *v = &s->view;
    bool indexed = v->built && strcmp(v->package_id, s->deletion.package_id) == 0;
    struct delivery_plan plan;
    bool planned =
        package_read_plan(call->m->data, s->deletion.package_id, &plan, &(struct err){0}) == 0;

    if (!indexed && !planned && s->info.adopted[0] == '\0') {
        jw_cstr(call->out, "destination", NULL);
        return;
    }
    jw_object(call->out, "destination");
    if (indexed) {
        put_names(call->out, v->sink, v->identifier, v->file[0].name, v->file[1].name);
    } else if (planned) {
        put_names(call->out, plan.to.sink, plan.identifier, plan.file[0].name, plan.file[1].name);
    } else {
        put_adopted(call->out, slice_cstr(s->info.adopted));
    }
    if (indexed && v->location[0] != '\0' && caller_has(call->caller, SCOPE_INSTANCE_ADMIN)) {
        jw_cstr(call->out, "location", v->location);
    }
    jw_end_object(call->out);
}

static void respond(struct call *call)
{
    const struct deleting *s = call->state;
    char error[FILE_DELETION_ERROR_SIZE];

    if (!file_deletion_is_pending(call->m->data, s->id, error)) {
        call->status = 204;
        return;
    }
    jw_cstr(call->out, "object_id", s->id);
    jw_cstr(call->out, "project", s->deletion.project);
    jw_time(call->out, "deleted_at", (int64_t)s->deletion.deleted_ms);
    put_destination(call);
    if (error[0] != '\0') {
        jw_cstr(call->out, "last_error", error);
    }
}

/* ---- any request ---- */

static int read_file_state(const struct call *call, struct err *e)
{
    struct deleting *s = call->state;
    int r = upload_load(call->m->uploads, slice_cstr(s->id), &s->info, e);

    if (r == ERR_NOT_FOUND || r == ERR_CORRUPT) {
        s->info = (struct upload_info){0};
        r = 0;
    }
    return r != 0 ? r : delivery_view_read(call->m->data, slice_cstr(s->id), &s->view, e);
}

static int begin_or_resume(const struct call *call, struct err *e)
{
    struct deleting *s = call->state;
    int r = file_deletion_read(call->m->data, s->id, &s->deletion, e);

    if (r == ERR_NOT_FOUND) {
        r = decide(call, e);
        return r != 0 ? r : commit(call, e);
    }
    r = r != 0 ? r : check_owner(call, s->deletion.project, (int64_t)s->deletion.accepted_at, e);
    return r != 0 ? r : file_removal_resume(call->m->data, &s->deletion, e);
}

static int attempt(struct call *call, struct err *e)
{
    struct deleting *s = call->state;
    int lock = -1;

    s->not_indexed = false;
    s->ledger = (struct ledger){.data = call->m->data};
    int r = ledger_open(&s->ledger, e);
    r = r != 0 || s->ledger.db == NULL ? r : ledger_begin(&s->ledger, e);
    r = r != 0 ? r : given_up_lock(call->m->data, &lock, e);
    r = r != 0 ? r : read_file_state(call, e);
    r = r != 0 ? r : begin_or_resume(call, e);
    if (r == 0) {
        respond(call);
    }
    given_up_unlock(lock);
    ledger_close(&s->ledger); /* ends the transaction, which has written nothing */
    return r;
}

static int delete_artifact(struct call *call, struct err *e)
{
    struct slice id = upload_id_from_receipt_id(call_input(call, "object_id")->text);
    uint64_t until_ns = os_clock_mono_ns() + INDEX_WAIT_NS;
    struct deleting *s = call->state;

    if (call->m->uploads == NULL || !upload_id_ok(id)) {
        return unknown(e);
    }
    memcpy(s->id, id.ptr, UPLOAD_ID_LEN);
    disk_reserve_release();
    int r = attempt(call, e);
    while (r == ERR_STORE_BUSY && os_clock_mono_ns() < until_ns) {
        (void)os_poll_in(-1, INDEX_POLL_MS);
        r = attempt(call, e);
    }
    if (s->not_indexed) {
        call->result.message = NOT_INDEXED;
    }
    return r;
}

static const struct field input[] = {
    PATH_FIELD(TEXT, "object_id", "The file's id"),
    QUERY_FIELD(BOOL, "unverified", "Delete it even if it is not verified at its destination",
                .optional = true),
    QUERY_FIELD(TEXT, "project", "Only if it is in this project; selects an access token's grant",
                .optional = true),
    {0}};

static const struct field remote_file[] = {FIELD(TEXT, "name", "Below the identifier"), {0}};

static const struct field destination[] = {
    FIELD(TEXT, "sink", "The kind of destination"),
    FIELD(TEXT, "identifier", "The folder, key prefix or item"),
    FIELD(OBJECTS, "files", "The file and its manifest", .members = remote_file),
    FIELD(TEXT, "location", "The directory or bucket, for instance administrators",
          .optional = true),
    {0}};

static const struct field output[] = {
    FIELD(TEXT, "object_id", "The file's id"),
    FIELD(TEXT, "project", "Its project"),
    FIELD(TIME, "deleted_at", "When the deletion was requested"),
    FIELD(OBJECT, "destination",
          "Where it may have been delivered; remove it there after the 204. Keep the first "
          "response's value",
          .members = destination, .nullable = true),
    FIELD(TEXT, "last_error", "Why the local data cannot be removed yet", .optional = true),
    {0}};

const struct operation artifact_deletion_operations[] = {
    // clang-format off
    {.id = "delete-artifact", .summary = "Delete a file's local bytes, name and metadata",
     .method = HTTP_DELETE, .path = "/api/v1/artifacts/{object_id}", .status = 202,
     .other_status = 204, .command = "artifact delete",
     .access = ACCESS_FILTERED, .scopes = SCOPE_ARTIFACTS_DELETE, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_IDEMPOTENT | OPERATION_SLOW_WORK | OPERATION_WITHOUT_STORE,
     .input = input, .output = output, .state_size = sizeof(struct deleting),
     .work = delete_artifact},
    // clang-format on
    {0}};
