/* What is known of an artifact: acceptance, upload, delivery and local bytes, side by side and
 * never merged; each as its own store tells it.
 *
 * Anyone who knows an id may ask: ids are 128 random bits (spec/artifacts.md, decisions). The
 * upload is read before the receipt, so that an acceptance between the two shows as what it is.
 * Everything that reads a disk runs on a worker. What cannot be read fails the request, but for
 * delivery.sqlite: it can be rebuilt, and an acceptance is told without it. */
#include "api/api.h"

#include <errno.h>
#include <stdio.h>

#include "base/ensure.h"
#include "base/log.h"
#include "files/ledger/ledger.h"
#include "files/package/deleted_project.h"
#include "files/package/delivery.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "files/package/request.h"
#include "files/upload/upload.h"
#include "os/os.h"
#include "store/paused.h"

#define PATH_MAX_BYTES 4200
#define SHOWN_ID       8
#define QUERY_NS       800000000u /* a query stops reading after this long */

struct look {
    struct manage *m;
    char id[UPLOAD_ID_LEN + 1];
    bool declared; /* info is there; offset and expires_ms, too, when it is not accepted */
    bool accepted;
    bool given_up;
    bool admin;           /* may see the server's paths, and errors of other files */
    bool local;           /* uploads/ID is there */
    bool retry_pending;   /* the delivery's state predates a requested retry */
    bool delivery_unread; /* delivery.sqlite could not be read now */
    struct paused paused; /* read only while its delivery is unfinished */
    uint64_t local_bytes, offset;
    int64_t expires_ms;
    struct upload_info info;
    struct receipt receipt;
    struct delivery_view delivery;
    struct ledger_entry entry;
    struct file_deletion deletion; /* zeroed unless it was deleted */
    char reason[UPLOAD_REASON_MAX];
    struct err e;
};

/* ---- reading, on a worker ---- */

/* 1: it is there, 0: it is not, or ERR_. */
static int stat_file(struct look *l, const char *tail, struct os_stat *st)
{
    char path[PATH_MAX_BYTES];
    int n = snprintf(path, sizeof path, "%s/uploads/%s%s", l->m->data, l->id, tail);
    int r;

    ensure(n > 0);
    ensure((size_t)n < sizeof path);
    r = os_stat(path, st);
    return r == 0 ? 1 : r == -ENOENT ? 0 : err_os(&l->e, r, "stat", path);
}

/* Bytes, and when an upload that stays as it is will be removed. */
static int read_files(struct look *l)
{
    static const char *const tails[] = {"", ".info", ".state"};
    uint64_t newest = 0;
    int r = 1;

    for (size_t i = 0; r >= 0 && i < sizeof tails / sizeof *tails; i++) {
        struct os_stat st;
        r = stat_file(l, tails[i], &st);
        if (r == 1) {
            newest = st.mtime_ms > newest ? st.mtime_ms : newest;
        }
        if (r == 1 && i == 0) {
            l->local = true;
            l->local_bytes = st.size;
        }
    }
    l->expires_ms = (int64_t)(newest + l->m->upload_retention_ms);
    return r < 0 ? r : 0;
}

/* A foreign or damaged .info of an accepted artifact leaves project and filename unknown. */
static int read_upload(struct look *l)
{
    int r = upload_load(l->m->uploads, slice_cstr(l->id), &l->info, &l->e);

    if (r != 0) {
        return r;
    }
    l->declared = true;
    r = upload_synced_offset(l->m->uploads, slice_cstr(l->id), &l->offset, &l->e);
    return r == 0 || r == ERR_CORRUPT ? 0 : r; /* without its state, nothing is promised */
}

/* views NULL: opened for this one. */
static int read_delivery(struct look *l, struct delivery_look *views, struct err *e)
{
    struct request retry = {.kind = REQUEST_RETRY};

    memcpy(retry.object_id, l->id, sizeof retry.object_id);
    /* A request moves from its file to the index, so the file is read first. */
    bool requested = request_waits(l->m->data, &retry);
    int r = views != NULL ? delivery_look_at(views, slice_cstr(l->id), &l->delivery, e)
                          : delivery_view_read(l->m->data, slice_cstr(l->id), &l->delivery, e);
    l->retry_pending = requested || (l->delivery.check_requested && l->delivery.purged_at == 0);
    return r;
}

/* A deleted file shows only its receipt and project, even before the rest is removed. */
static int read_deletion(struct look *l)
{
    int r = file_deletion_read(l->m->data, l->id, &l->deletion, &l->e);

    if (r == 0) {
        l->declared = true;
        l->delivery = (struct delivery_view){0};
        l->info.filename[0] = l->info.adopted[0] = '\0';
        memcpy(l->info.project, l->deletion.project, sizeof l->info.project);
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}

static int read_all(struct look *l, struct delivery_look *views)
{
    struct err e;
    int info = read_upload(l);
    int r = receipt_load(l->m->uploads, slice_cstr(l->id), &l->receipt, &e);

    l->accepted = r == 0;
    if (r != 0 && r != ERR_NOT_FOUND) {
        l->e = e;
        return r;
    }
    if (!l->accepted && upload_gone(l->m->uploads, slice_cstr(l->id), l->reason)) {
        return err_set(&l->e, ERR_GONE, "%s", l->reason);
    }
    if (!l->accepted && info == ERR_NOT_FOUND) {
        return err_set(&l->e, ERR_NOT_FOUND, "there is no such artifact");
    }
    if (info != 0 && !(l->accepted && (info == ERR_NOT_FOUND || info == ERR_CORRUPT))) {
        return info;
    }
    l->given_up = given_up_has(l->m->data, l->id);
    r = read_files(l);
    if (r == 0 && l->accepted && read_delivery(l, views, &e) != 0) {
        memset(&l->delivery, 0, sizeof l->delivery);
        l->delivery_unread = true;
        log_line(LOG_WARN, "manage", "read the delivery of an artifact: %s", e.text);
    }
    if (l->accepted && l->info.adopted[0] == '\0' && !l->given_up &&
        (l->delivery.verified_at == 0 || l->retry_pending)) {
        paused_read(l->m->data, &l->paused);
    }
    return r == 0 && l->given_up ? read_deletion(l) : r;
}

/* The names at the destination are made from the file's, and errors may quote them. */
static void hide_names(struct look *l)
{
    struct delivery_view *d = &l->delivery;

    l->info.filename[0] = l->info.adopted[0] = '\0';
    d->filename[0] = d->identifier[0] = d->error[0] = d->way_out[0] = d->purge_error[0] = '\0';
    d->file_count = 0;
}

/* ---- telling ---- */

static void put_text_or_null(struct buf *b, const char *name, const char *text)
{
    jw_cstr(b, name, text[0] != '\0' ? text : NULL);
}

static void put_accepted(struct buf *b, const struct look *l)
{
    json_put_name(b, "accepted");
    if (!l->accepted) {
        buf_put_cstr(b, "null");
        return;
    }
    buf_put_char(b, '{');
    jw_time(b, "at", l->receipt.accepted_at * 1000);
    jw_uint(b, "size_bytes", l->receipt.size_bytes);
    json_put_name(b, "checksum");
    buf_printf(b, "\"blake3:%s\"", l->receipt.checksum);
    jw_cstr(b, "issuer", l->receipt.issuer);
    json_put_name(b, "receipt_id");
    buf_printf(b, "\"receipt:%s\"}", l->id);
}

static void put_upload(struct buf *b, const struct look *l)
{
    json_put_name(b, "upload");
    if (l->accepted) {
        buf_put_cstr(b, "null");
        return;
    }
    buf_put_char(b, '{');
    jw_uint(b, "offset", l->offset);
    if (l->info.size == UPLOAD_SIZE_DEFERRED) {
        json_put_name(b, "length");
        buf_put_cstr(b, "null");
    } else {
        jw_uint(b, "length", l->info.size);
    }
    jw_time(b, "expires_at", l->expires_ms);
    jw_end_object(b);
}

void manage_put_files(struct buf *b, const struct delivery_view *d)
{
    jw_array(b, "files");
    for (unsigned i = 0; i < d->file_count; i++) {
        buf_put_cstr(b, i == 0 ? "{" : ",{");
        jw_cstr(b, "name", d->file[i].name);
        jw_uint(b, "size", d->file[i].size);
        jw_cstr(b, "md5", d->file[i].md5);
        jw_end_object(b);
    }
    jw_end_array(b);
}

/* The package, and where in it the artifact is; or what it waits for. */
static void put_package(struct buf *b, const struct delivery_view *d)
{
    jw_object(b, "package");
    jw_cstr(b, "state", d->package_state);
    if (strcmp(d->package_state, "waiting") == 0) {
        jw_time(b, "since", d->accepted_at * 1000);
        jw_uint(b, "artifacts", d->waiting_artifacts);
        jw_uint(b, "bytes", d->waiting_bytes);
        if (d->waiting_until != 0) {
            jw_uint(b, "trigger_bytes", d->trigger_bytes);
            jw_time(b, "until", d->waiting_until * 1000);
        }
    } else {
        jw_cstr(b, "package_id", d->package_id);
        jw_cstr(b, "packager", d->packager);
        jw_uint(b, "members", d->members);
        jw_uint(b, "offset", d->offset);
        jw_uint(b, "size", d->size_bytes);
    }
    jw_end_object(b);
}

static void put_delivery(struct buf *b, const struct look *l)
{
    const struct delivery_view *d = &l->delivery;

    json_put_name(b, "delivery");
    if (!l->accepted || !d->known) {
        buf_put_cstr(b, "null");
        return;
    }
    buf_put_char(b, '{');
    jw_cstr(b, "state", delivery_state_name(d->state));
    put_text_or_null(b, "sink", d->sink);
    put_text_or_null(b, "identifier", d->identifier);
    jw_uint(b, "attempts", d->attempts);
    if (l->retry_pending) {
        jw_bool(b, "retry_pending", true);
    }
    if (d->next_attempt_at != 0) {
        jw_time(b, "next_attempt_at", d->next_attempt_at * 1000);
    }
    if (d->error[0] != '\0') {
        jw_cstr(b, "error", d->error);
    }
    if (d->way_out[0] != '\0') {
        jw_cstr(b, "way_out", d->way_out);
    }
    if (d->hold_until != 0) {
        jw_object(b, "hold");
        jw_cstr(b, "scope", d->hold_scope);
        jw_time(b, "until", d->hold_until * 1000);
        if (l->admin) {
            jw_cstr(b, "error", d->hold_error);
        }
        jw_end_object(b);
    }
    if (l->admin && d->location[0] != '\0') {
        jw_cstr(b, "location", d->location);
    }
    if (d->sent_at != 0) {
        jw_time(b, "sent_at", d->sent_at * 1000);
    }
    if (d->verified_at != 0) {
        jw_time(b, "verified_at", d->verified_at * 1000);
    }
    manage_put_files(b, d);
    put_package(b, d);
    jw_end_object(b);
}

/* When local bytes went, or are due to go; nothing where they stay. */
static void put_purge(struct buf *b, const struct delivery_view *d)
{
    if (d->purged_at != 0) {
        jw_time(b, "purged_at", d->purged_at * 1000);
    } else if (d->purge_at != 0) {
        jw_time(b, "purge_after", d->purge_at * 1000);
    }
    if (d->purge_error[0] != '\0') {
        jw_cstr(b, "purge_error", d->purge_error);
    }
}

/* An id is the right to ask, so logs have only its beginning; errors name paths with all of it. */
static void shorten_id(char *text, const char *id)
{
    char *at = strstr(text, id);

    if (at != NULL) {
        memmove(at + SHOWN_ID, at + UPLOAD_ID_LEN, strlen(at + UPLOAD_ID_LEN) + 1);
    }
}

static void put_artifact(struct buf *b, const struct look *l)
{
    jw_cstr(b, "object_id", l->id);
    put_accepted(b, l);
    put_upload(b, l);
    /* Of one whose local bytes are gone, delivery knows. */
    put_text_or_null(b, "project", l->declared ? l->info.project : l->delivery.project);
    put_text_or_null(b, "filename", l->declared ? l->info.filename : l->delivery.filename);
    put_delivery(b, l);
    if (l->declared && l->info.adopted[0] != '\0') {
        jw_raw(b, "adopted", slice_cstr(l->info.adopted));
    }
    if (l->given_up) {
        jw_bool(b, "given_up", true);
    }
    if (l->deletion.deleted_ms != 0) {
        jw_time(b, "deleted_at", (int64_t)l->deletion.deleted_ms);
    }
    if (l->delivery_unread) {
        jw_text(b, "delivery_error", SLICE(DELIVERY_FILE " cannot be read now"));
    }
    jw_object(b, "local");
    jw_bool(b, "present", l->local);
    jw_uint(b, "size_bytes", l->local_bytes);
    put_purge(b, &l->delivery);
    jw_end_object(b);
    if (l->entry.state == LEDGER_RELEASED) {
        jw_object(b, "release");
        jw_time(b, "released_at", l->entry.released_ms);
        jw_end_object(b);
    } else {
        jw_cstr(b, "release", NULL);
    }
    jw_cstr(b, "archive", NULL);
    if (l->paused.on) { /* without the reason, since anyone with the id may ask */
        jw_bool(b, "deliveries_paused", true);
    }
}

/* Read last, so that a record that is archived meanwhile is found in one place or the other. For an
 * archived file: ERR_GONE, with its record and location in call->details. */
static int read_ledger(struct call *call, const char *only_project, struct ledger *ledger,
                       struct err *e)
{
    struct look *l = call->state;
    int r = ledger_open(ledger, e);

    r = r != 0 ? r : ledger_find(ledger, l->id, &l->entry, e);
    if (r != 0 || l->entry.state != LEDGER_ARCHIVED) {
        return r;
    }
    r = ledger_check_owner(ledger, &l->entry, only_project, e);
    r = r != 0 ? r : ledger_put_archived(ledger, l->id, &l->entry, l->admin, call->details, e);
    return r != 0 ? r : err_set(e, ERR_GONE, LEDGER_GONE_MESSAGE);
}

/* Appends an artifact's members. With only_project, any other artifact is ERR_NOT_FOUND. */
static int describe(struct call *call, struct slice id, const char *only_project,
                    struct delivery_look *views, struct ledger *ledger, struct err *e)
{
    struct look *l = call->state;

    id = upload_id_from_receipt_id(id);
    if (call->m->uploads == NULL || !upload_id_ok(id)) {
        return err_set(e, ERR_NOT_FOUND, "there is no such artifact");
    }
    *l =
        (struct look){.m = call->m, .admin = caller_is_granted(call->caller, SCOPE_INSTANCE_ADMIN)};
    memcpy(l->id, id.ptr, UPLOAD_ID_LEN);
    int r = read_all(l, views);
    int archived = read_ledger(call, only_project, ledger, e);
    if (archived != 0) {
        return archived;
    }
    const char *project = l->declared ? l->info.project : l->delivery.project;
    if ((r == 0 || r == ERR_GONE) && only_project != NULL && strcmp(project, only_project) != 0) {
        return err_set(e, ERR_NOT_FOUND, "there is no such artifact");
    }
    if (r == 0 && only_project != NULL && l->accepted) {
        r = deleted_project_check_file(call->m->data, project, l->receipt.accepted_at, &l->e);
    }
    if (r == 0 && l->accepted && !l->admin &&
        deleted_project_hides_file(call->m->data, project, l->receipt.accepted_at)) {
        hide_names(l);
    }
    if (r == 0) {
        put_artifact(call->out, l);
    } else {
        shorten_id(l->e.text, l->id);
        *e = l->e;
    }
    return r;
}

static int get_artifact(struct call *call, struct err *e)
{
    struct ledger ledger = {.data = call->m->data};
    int r = describe(call, call_input(call, "object_id")->text, NULL, NULL, &ledger, e);

    ledger_close(&ledger);
    return r;
}

/* An artifact that cannot be read does not hide the others. */
static void put_result(struct call *call, struct slice json_id, struct delivery_look *views,
                       struct ledger *ledger)
{
    struct slice id = slice_of(json_id.ptr + 1, json_id.len - 2); /* a valid id has no escapes */
    bool all = caller_is_granted(call->caller, SCOPE_INSTANCE_ADMIN);
    struct err e = {0};

    jw_object(call->out, NULL);
    int r = describe(call, id, all ? NULL : call->caller->project_name, views, ledger, &e);
    if (r != 0 && r != ERR_NOT_FOUND && r != ERR_GONE) {
        log_line(LOG_ERROR, "manage", "read an artifact: %s", e.text);
        r = err_set(&e, ERR_INTERNAL_ERROR, "it could not be read");
    }
    if (r != 0) {
        jw_raw(call->out, "object_id", json_id);
        jw_cstr(call->out, "error", err_name(r));
        jw_cstr(call->out, "message", e.text);
    }
    if (r == ERR_GONE && call->details->len > 0) {
        jw_raw(call->out, NULL, buf_slice(call->details));
    }
    buf_clear(call->details);
    jw_end_object(call->out);
}

static int query_artifacts(struct call *call, struct err *e)
{
    struct json_iter ids = json_iter_array(call_input(call, "object_ids")->text);
    uint64_t end_ns = os_clock_mono_ns() + QUERY_NS;
    struct delivery_look *views = NULL;
    struct ledger ledger = {.data = call->m->data};
    struct slice id;

    /* Without it, each result reports that its delivery could not be read. */
    if (delivery_look_open(call->m->data, &views, e) != 0) {
        log_line(LOG_WARN, "manage", "read deliveries: %s", e->text);
    }
    jw_array(call->out, "artifacts");
    for (bool room = true; room && json_next_element(&ids, &id);) {
        put_result(call, id, views, &ledger);
        room = call->out->len < CALL_PAGE_BYTES && os_clock_mono_ns() <= end_ns;
    }
    delivery_look_close(views);
    ledger_close(&ledger);
    jw_end_array(call->out);
    jw_array(call->out, "not_read");
    while (json_next_element(&ids, &id)) {
        jw_raw(call->out, NULL, id);
    }
    jw_end_array(call->out);
    return 0;
}

static const struct field artifact[] = {
    FIELD(TEXT, "object_id", "The file's id"),
    FIELD(OBJECT, "accepted", "Time, size and checksum from its receipt", .nullable = true),
    FIELD(OBJECT, "upload", "Progress of an unfinished upload", .nullable = true),
    FIELD(TEXT, "project", "Its project", .nullable = true),
    FIELD(TEXT, "filename", "Its declared name", .nullable = true),
    FIELD(OBJECT, "delivery", "State, destination and package", .nullable = true),
    FIELD(TEXT, "delivery_error", "Why the delivery cannot be shown", .optional = true),
    FIELD(OBJECT, "adopted", "Where and when Canner delivered it", .optional = true),
    FIELD(BOOL, "given_up", "True if the file was given up or deleted", .optional = true),
    FIELD(TIME, "deleted_at", "When its deletion was requested", .optional = true),
    FIELD(OBJECT, "local", "The copy on this server"),
    FIELD(OBJECT, "release", "When it was released", .nullable = true),
    FIELD(OBJECT, "archive", "Null; an archived file gets 410 with record and archive",
          .nullable = true),
    FIELD(BOOL, "deliveries_paused", "True if its delivery waits for `tallyman sinks resume`",
          .optional = true),
    {0}};

static const struct field query_output[] = {
    FIELD(OBJECTS, "artifacts", "As get-artifact, or object_id with error and message"),
    FIELD(TEXTS, "not_read", "Ids left out at the time or size limit; ask for them again"),
    {0}};

const struct operation artifacts_operations[] = {
    // clang-format off
    {.id = "get-artifact", .summary = "Show the state of an uploaded file", .command = "artifact",
     .method = HTTP_GET, .path = "/api/v1/artifacts/{object_id}", .status = 200,
     .access = ACCESS_PUBLIC, .effect = EFFECT_READ, .flags = OPERATION_CORS,
     .input = FIELDS(PATH_FIELD(TEXT, "object_id", "The file's id")), .output = artifact,
     .state_size = sizeof(struct look), .work = get_artifact},
    {.id = "query-artifacts", .summary = "Show the state of up to 1,000 files",
     .method = HTTP_POST, .path = "/api/v1/artifacts/query", .status = 200,
     .access = ACCESS_FILTERED, .scopes = SCOPE_DELIVERIES_READ, .effect = EFFECT_READ,
     .flags = OPERATION_WITHOUT_STORE,
     .input = FIELDS(FIELD(TEXTS, "object_ids", "The files' ids", .max = 1000)),
     .output = query_output, .state_size = sizeof(struct look), .work = query_artifacts},
    // clang-format on
    {0}};
