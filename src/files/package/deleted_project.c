/* An unreadable cutoff is an error, never "not deleted". */
#include "files/package/deleted_project.h"

#include <errno.h>
#include <stdio.h>
#include <sys/param.h>

#include "files/package/delivery.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "files/package/proof.h"
#include "files/package/retention.h"
#include "files/upload/upload_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/projects/control.h"
#include "json/read.h"

#define PATH_BYTES         4400
#define CUTOFF_BYTES       24
#define FILES_PER_SNAPSHOT 1000 /* a long read would hold up checkpoints of the index */

static void make_path(char out[PATH_BYTES], const char *data, const char *name)
{
    (void)snprintf(out, PATH_BYTES, "%s/" DELETED_PROJECTS_FOLDER "%s%s", data,
                   name[0] != '\0' ? "/" : "", name);
}

int deleted_project_cutoff(const char *data, const char *name, int64_t *cutoff, struct err *e)
{
    char path[PATH_BYTES];
    struct buf text;
    uint64_t value = 0;

    *cutoff = 0;
    if (name[0] == '\0' || strlen(name) > PROJECT_NAME_MAX || strpbrk(name, "./") != NULL) {
        return 0;
    }
    make_path(path, data, name);
    int r = upload_read_file(path, CUTOFF_BYTES, &text, NULL, e);
    if (r != 0) {
        return r == ERR_NOT_FOUND ? 0 : r;
    }
    bool valid = text.len > 1 && text.ptr[text.len - 1] == '\n' &&
                 json_u64(slice_of(text.ptr, text.len - 1), &value) && value <= INT64_MAX;
    buf_free(&text);
    if (!valid) {
        return err_set(e, ERR_CORRUPT, DELETED_PROJECTS_FOLDER "/%s does not hold a time", name);
    }
    *cutoff = (int64_t)value;
    return 0;
}

int deleted_project_check_file(const char *data, const char *name, int64_t accepted_at,
                               struct err *e)
{
    int64_t cutoff;
    int r = deleted_project_cutoff(data, name, &cutoff, e);

    if (r == 0 && cutoff != 0 && accepted_at <= cutoff) {
        return err_set(e, ERR_NOT_FOUND, "the file's project was deleted");
    }
    return r;
}

bool deleted_project_hides_file(const char *data, const char *name, int64_t accepted_at)
{
    return deleted_project_check_file(data, name, accepted_at, &(struct err){0}) != 0;
}

int deleted_project_highest_cutoff(const char *data, const char *name, int64_t *cutoff,
                                   struct err *e)
{
    int64_t after = 0, through = 0;
    int r = deleted_project_cutoff(data, name, cutoff, e);

    r = r != 0 ? r : retention_ended_range(data, name, &after, &through, e);
    *cutoff = MAX(*cutoff, through);
    return r;
}

/* Writers share a temporary name, so they hold given_up_lock. */
static int write_cutoff(const char *data, const char *name, int64_t cutoff, struct err *e)
{
    char folder[PATH_BYTES], temporary[PATH_BYTES], path[PATH_BYTES], text[CUTOFF_BYTES];

    make_path(folder, data, "");
    make_path(temporary, data, ".new");
    make_path(path, data, name);
    (void)snprintf(text, sizeof text, "%lld\n", (long long)cutoff);
    return upload_commit_file(temporary, path, folder, slice_cstr(text), e);
}

int deleted_project_commit(const char *data, const char *name, int64_t cutoff, bool ends_retention,
                           struct err *e)
{
    char folder[PATH_BYTES];
    int lock = -1;

    make_path(folder, data, "");
    int r = os_mkdir_exist_ok(folder, UPLOAD_DIR_MODE);
    r = r != 0 ? r : os_sync_dir(data);
    r = r != 0 ? err_os(e, r, "create", folder) : given_up_lock(data, &lock, e);
    r = r != 0 ? r : retention_record_deletion(data, name, cutoff, ends_retention, e);
    r = r != 0 ? r : write_cutoff(data, name, cutoff, e);
    given_up_unlock(lock);
    return r;
}

int deleted_project_admit(const char *data, const char *name, int64_t accepted_at, struct err *e)
{
    int64_t cutoff = 0, after = 0, through = 0;
    int lock = -1, r = deleted_project_cutoff(data, name, &cutoff, e);

    if (r != 0 || accepted_at > cutoff) {
        return r;
    }
    r = retention_ended_range(data, name, &after, &through, e);
    if (r == 0 && (through < cutoff || accepted_at <= after)) {
        return err_set(e, ERR_CONFLICT,
                       "the server's clock is behind the deletion of an earlier project with this "
                       "ID, whose files remain; correct the clock, or use another project ID");
    }
    r = r != 0 ? r : given_up_lock(data, &lock, e);
    r = r != 0 ? r : write_cutoff(data, name, after, e);
    given_up_unlock(lock);
    return r;
}

/* ---- undelivered files ---- */

struct scan {
    const char *data, *project;
    struct uploads *uploads;
    struct delivery_look *index;
    unsigned long long files, undelivered;
    int64_t previous_cutoff, newest;
    struct err error;
};

/* A deletion removes unfinished uploads, so a file was created and accepted on the same side of
 * every cutoff. Without a readable receipt, the first of those times will do. */
static void describe_file(struct scan *scan, struct slice id, const struct upload_info *info,
                          struct delivery_view *view)
{
    struct receipt receipt;
    bool has_receipt = receipt_load(scan->uploads, id, &receipt, &(struct err){0}) == 0;

    memcpy(view->project, info->project, sizeof view->project);
    view->accepted_at = has_receipt ? receipt.accepted_at : info->created_ms / 1000;
}

/* The index can lag behind the receipts, so a file that it lacks is read from disk. */
static int read_file_state(struct scan *scan, struct slice id, struct delivery_view *view,
                           struct err *e)
{
    struct upload_info info;
    int r = 0;

    if (scan->files++ % FILES_PER_SNAPSHOT == 0) {
        delivery_look_close(scan->index);
        scan->index = NULL;
        r = delivery_look_open(scan->data, &scan->index, e);
    }
    r = r != 0 ? r : delivery_look_at(scan->index, id, view, e);
    if (r != 0 || view->known) {
        return r;
    }
    r = upload_load(scan->uploads, id, &info, e);
    if (r != 0) {
        return r == ERR_NOT_FOUND || r == ERR_CORRUPT ? 0 : r; /* it names no project */
    }
    if (info.adopted[0] != '\0') {
        view->known = true; /* Canner delivered it, so no delivery is outstanding */
        view->state = DELIVERY_VERIFIED;
    }
    describe_file(scan, id, &info, view);
    return 0;
}

static int count_file(void *ctx, const struct upload_seen *seen)
{
    struct scan *scan = ctx;
    struct delivery_view view = {0};

    if (atomic_load(&scan->uploads->stopping)) {
        return err_set(&scan->error, ERR_NOT_READY, "the server is stopping");
    }
    if (seen->kind != UPLOAD_ACCEPTED) {
        return 0;
    }
    scan->error.code = read_file_state(scan, slice_cstr(seen->id), &view, &scan->error);
    if (strcmp(view.project, scan->project) == 0) {
        scan->undelivered += view.accepted_at > scan->previous_cutoff &&
                             (!view.known || view.state != DELIVERY_VERIFIED) &&
                             !given_up_has(scan->data, seen->id);
        scan->newest = MAX(scan->newest, view.accepted_at);
    }
    return scan->error.code;
}

int deleted_project_check_delivered(const char *data, struct uploads *uploads, const char *name,
                                    int64_t *cutoff, struct err *e)
{
    struct scan scan = {.data = data,
                        .project = name,
                        .uploads = uploads,
                        .newest = (int64_t)(os_clock_real_ms() / 1000)};
    int64_t highest = 0;
    int r = deleted_project_cutoff(data, name, &scan.previous_cutoff, e);

    r = r != 0 ? r : deleted_project_highest_cutoff(data, name, &highest, e);
    r = r != 0 ? r : uploads_scan(uploads, count_file, &scan, e);
    delivery_look_close(scan.index);
    *cutoff = MAX(scan.newest, highest == CUTOFF_STUCK ? 0 : highest + 1);
    if (scan.error.code != 0) {
        *e = scan.error;
    }
    if (r == 0 && scan.undelivered > 0) {
        return err_set(e, ERR_CONFLICT,
                       "the project has %llu accepted file%s not yet verified at the destination;"
                       " see `tallyman deliveries --project %s`, then wait, change the destination,"
                       " or run `tallyman artifact delete ID --unverified`",
                       scan.undelivered, scan.undelivered == 1 ? "" : "s", name);
    }
    return r;
}

/* ---- upload metadata ---- */

/* 1 if the file was removed, 0 if it stays or does not exist, or an error. */
static int unlink_metadata(const char *data, const char *name, int64_t accepted_at,
                           const char *object_id, struct err *e)
{
    char path[PATH_BYTES];
    int64_t cutoff;
    int r = deleted_project_cutoff(data, name, &cutoff, e);

    if (r != 0 || cutoff == 0 || accepted_at > cutoff) {
        return r;
    }
    (void)snprintf(path, sizeof path, "%s/" PROOF_FOLDER "/%.*s.info", data, UPLOAD_ID_LEN,
                   object_id);
    r = os_unlink(path);
    return r == 0 || r == -ENOENT ? r == 0 : err_os(e, r, "remove a file in", PROOF_FOLDER);
}

static int sync_proofs(const char *data, struct err *e)
{
    char folder[PATH_BYTES];

    (void)snprintf(folder, sizeof folder, "%s/" PROOF_FOLDER, data);
    int r = os_sync_dir(folder);
    return r < 0 ? err_os(e, r, "sync", folder) : 0;
}

int deleted_project_remove_file_metadata(const char *data, const char *name, int64_t accepted_at,
                                         const char *object_id, struct err *e)
{
    int r = unlink_metadata(data, name, accepted_at, object_id, e);

    return r == 1 ? sync_proofs(data, e) : r;
}

/* For a purged file that the index lacks. Leaves *view alone if the copy is unreadable. */
static void read_kept_copy(struct scan *scan, struct slice id, struct delivery_view *view)
{
    char path[PATH_BYTES];
    struct upload_info info;
    struct err ignored = {0};
    struct buf json;

    (void)snprintf(path, sizeof path, "%s/" PROOF_FOLDER "/%.*s.info", scan->data, (int)id.len,
                   id.ptr);
    if (upload_read_file(path, UPLOAD_INFO_MAX, &json, NULL, &ignored) == 0) {
        if (upload_info_parse(buf_slice(&json), &info, &ignored) == 0) {
            describe_file(scan, id, &info, view);
        }
        buf_free(&json);
    }
}

static bool names_file(const char *name, const char *suffix)
{
    return strspn(name, "0123456789abcdef") == UPLOAD_ID_LEN &&
           strcmp(name + UPLOAD_ID_LEN, suffix) == 0;
}

static int check_running(struct scan *scan)
{
    bool stopping = atomic_load(&scan->uploads->stopping);

    return stopping ? err_set(&scan->error, ERR_NOT_READY, "the server is stopping") : 0;
}

/* The index names the project, so a damaged file is removed too. */
static int visit_metadata(void *ctx, const char *name)
{
    struct scan *scan = ctx;
    struct delivery_view view = {0};
    struct err *e = &scan->error;

    if (!names_file(name, ".info")) {
        return 0;
    }
    struct slice id = slice_of(name, UPLOAD_ID_LEN);
    int r = check_running(scan);
    r = r != 0 ? r : read_file_state(scan, id, &view, e);
    if (r == 0 && view.project[0] == '\0') {
        read_kept_copy(scan, id, &view);
    }
    if (r == 0) {
        r = unlink_metadata(scan->data, view.project, view.accepted_at, name, e);
        r = r == ERR_CORRUPT ? 0 : r; /* verify reports that cutoff; other projects go on */
    }
    return r < 0;
}

/* The file's name stays. */
static int clear_metadata(struct scan *scan, struct slice id, struct err *e)
{
    struct delivery_view view = {0};
    struct upload_info info;
    int64_t cutoff = 0;
    int r = upload_load(scan->uploads, id, &info, e);

    if (r == 0 && info.metadata[0] != '\0') {
        describe_file(scan, id, &info, &view);
        r = deleted_project_cutoff(scan->data, view.project, &cutoff, e);
    }
    if (r != 0 || cutoff == 0 || view.accepted_at > cutoff) {
        return r == ERR_NOT_FOUND || r == ERR_CORRUPT ? 0 : r;
    }
    info.metadata[0] = '\0';
    return upload_store_info(scan->uploads, &info, e);
}

/* The lock keeps this from bringing back the .info of a file that is being deleted. */
static int visit_given_up(void *ctx, const char *name)
{
    struct scan *scan = ctx;

    if (!names_file(name, "")) {
        return 0;
    }
    int lock = -1, r = check_running(scan);
    r = r != 0 ? r : given_up_lock(scan->data, &lock, &scan->error);
    if (r == 0 && !file_is_deleted(scan->data, name)) {
        r = clear_metadata(scan, slice_cstr(name), &scan->error);
    }
    given_up_unlock(lock);
    return r < 0;
}

/* `visit` returns 1 after it has set scan->error. */
static int visit_folder(struct scan *scan, const char *name, int (*visit)(void *, const char *),
                        struct err *e)
{
    char folder[PATH_BYTES];

    (void)snprintf(folder, sizeof folder, "%s/%s", scan->data, name);
    int r = os_list(folder, visit, scan);
    if (r > 0) {
        *e = scan->error;
        return e->code;
    }
    return r < 0 ? err_os(e, r, "list", folder) : 0;
}

int deleted_project_remove_metadata(const char *data, struct uploads *uploads, struct err *e)
{
    struct scan scan = {.data = data, .uploads = uploads};
    int r = 0;

    if (os_is_missing(data, DELETED_PROJECTS_FOLDER)) {
        return 0;
    }
    if (!os_is_missing(data, PROOF_FOLDER)) {
        r = visit_folder(&scan, PROOF_FOLDER, visit_metadata, e);
        delivery_look_close(scan.index);
        r = r != 0 ? r : sync_proofs(data, e);
    }
    if (r == 0 && !os_is_missing(data, GIVEN_UP_FOLDER)) {
        r = visit_folder(&scan, GIVEN_UP_FOLDER, visit_given_up, e);
    }
    return r;
}
