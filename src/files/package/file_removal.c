/* Removes the files of a deleted upload. Each step can be repeated. The parts of a concatenation go
 * first, and durably, because only the upload's metadata names them. */
#include <errno.h>
#include <stdio.h>

#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "files/package/package_internal.h"
#include "files/package/purge.h"
#include "files/package/request.h"
#include "files/upload/upload_internal.h"
#include "os/file.h"
#include "os/os.h"

/* Everything that can hold a file's bytes, name or metadata, grouped by folder. */
static const struct place {
    const char *folder, *suffix;
    bool of_package;
} places[] = {{"uploads", "", false},
              {"uploads", ".state", false},
              {"uploads", ".info", false},
              {PURGE_FOLDER, "", false},
              {DELIVERY_PACKAGES, DELIVERY_PAYLOAD_TAIL, true},
              {DELIVERY_PACKAGES, DELIVERY_MANIFEST_TAIL, true},
              {DELIVERY_PACKAGES, DELIVERY_PLAN_TAIL, true},
              {PROOF_FOLDER, ".info", false},
              {PROOF_FOLDER, PROOF_TAIL, true}};
#define PLACES (sizeof places / sizeof *places)

static const char *path_of(char out[PACKAGE_PATH_BYTES], const char *data, const char *folder,
                           const char *id, const char *suffix)
{
    (void)snprintf(out, PACKAGE_PATH_BYTES, "%s/%s/%s%s", data, folder, id, suffix);
    return out;
}

static const char *path_at(char out[PACKAGE_PATH_BYTES], const char *data,
                           const struct place *place, const struct file_deletion *deletion)
{
    const char *id = place->of_package ? deletion->package_id : deletion->object_id;

    return path_of(out, data, place->folder, id, place->suffix);
}

/* ---- removing ---- */

static int sync_folder(const char *data, const char *folder, struct err *e)
{
    char path[PACKAGE_PATH_BYTES];

    package_path(path, data, folder);
    int r = os_sync_dir(path);
    return r < 0 ? err_os(e, r, "sync", path) : 0;
}

/* Freeing a large file at once would delay every sync on the disk. A file with other links is left
 * whole, since they may belong to a backup or a destination. Returns false if time ran out. */
static bool shrink(const char *path, uint64_t until_ns)
{
    int fd = os_open(path, O_RDWR | O_NOFOLLOW | O_NONBLOCK, 0);
    bool in_time = true;
    struct os_stat st;

    if (fd < 0) {
        return true;
    }
    while (in_time && os_fstat(fd, &st) == 0 && st.links == 1 && st.size > UPLOAD_STEP_BYTES &&
           os_ftruncate(fd, st.size - UPLOAD_STEP_BYTES) == 0) {
        (void)os_poll_in(-1, UPLOAD_STEP_MS);
        in_time = os_clock_mono_ns() < until_ns;
    }
    (void)os_close(fd);
    return in_time;
}

static int remove_file(const char *path, uint64_t until_ns, struct err *e)
{
    if (!shrink(path, until_ns)) {
        return err_set(e, ERR_NOT_READY, "a large file is being freed");
    }
    int r = os_unlink(path);
    return r < 0 && r != -ENOENT ? err_os(e, r, "remove", path) : 0;
}

/* Without its .info, what is left of a part is no longer an upload. */
static int remove_part(const char *data, const char *id, uint64_t until_ns, struct err *e)
{
    char path[PACKAGE_PATH_BYTES];
    int r = remove_file(path_of(path, data, "uploads", id, ".info"), until_ns, e);

    r = r != 0 ? r : remove_file(path_of(path, data, "uploads", id, ".state"), until_ns, e);
    return r != 0 ? r : remove_file(path_of(path, data, "uploads", id, ""), until_ns, e);
}

/* If FOLDER/ID.info is damaged, the parts stay until they expire. `project` is NULL for any. */
static int remove_parts(const char *data, const char *folder, const char *object_id,
                        const char *project, uint64_t until_ns, struct err *e)
{
    char path[PACKAGE_PATH_BYTES];
    struct upload_info info;
    struct buf json;
    int r = upload_read_file(path_of(path, data, folder, object_id, ".info"), UPLOAD_INFO_MAX,
                             &json, NULL, e);

    if (r == 0) {
        r = upload_info_parse(buf_slice(&json), &info, e);
        buf_free(&json);
    }
    if (r != 0 || info.parts.count == 0 ||
        (project != nullptr && strcmp(info.project, project) != 0)) {
        return r == ERR_NOT_FOUND || r == ERR_CORRUPT ? 0 : r;
    }
    for (unsigned i = 0; r == 0 && i < info.parts.count; i++) {
        /* In a directory adopted from tusd, a part may be an accepted file of its own. */
        if (path_is_missing(path_of(path, data, "receipts", info.parts.id[i], ".json"))) {
            r = remove_part(data, info.parts.id[i], until_ns, e);
        }
    }
    return r != 0 ? r : sync_folder(data, "uploads", e);
}

int file_removal_run(const char *data, const struct file_deletion *deletion, uint64_t until_ns,
                     struct err *e)
{
    char path[PACKAGE_PATH_BYTES];
    /* The server may have been killed before it synced the marker. */
    int r = sync_folder(data, GIVEN_UP_FOLDER, e);

    r = r != 0 ? r : remove_parts(data, "uploads", deletion->object_id, nullptr, until_ns, e);
    r = r != 0 ? r : remove_parts(data, PROOF_FOLDER, deletion->object_id, nullptr, until_ns, e);
    for (size_t i = 0; r == 0 && i < PLACES; i++) {
        r = remove_file(path_at(path, data, &places[i], deletion), until_ns, e);
        if (r == 0 && (i + 1 == PLACES || strcmp(places[i].folder, places[i + 1].folder) != 0)) {
            r = sync_folder(data, places[i].folder, e);
        }
    }
    return r;
}

static int unlink_bytes(void *ctx, const char *name)
{
    const char *data = *(const char **)ctx;
    char path[PACKAGE_PATH_BYTES];
    struct file_deletion deletion;
    struct request request;

    if (request_parse(name, &request) && request.kind == REQUEST_DELETE &&
        file_deletion_read(data, request.object_id, &deletion, &(struct err){}) == 0) {
        (void)os_unlink(path_of(path, data, "uploads", deletion.object_id, ""));
    }
    return 0;
}

/* The server may have been killed before it synced a marker. */
void file_removal_free_space(const char *data)
{
    char folder[PACKAGE_PATH_BYTES];

    package_path(folder, data, REQUESTS_FOLDER);
    if (sync_folder(data, GIVEN_UP_FOLDER, &(struct err){}) == 0) {
        (void)os_list(folder, unlink_bytes, (void *)&data);
        (void)sync_folder(data, "uploads", &(struct err){}); /* some free blocks only at a commit */
    }
}

struct project_parts {
    const char *data, *project, *folder;
    struct err *e;
};

static int remove_parts_of_entry(void *ctx, const char *name)
{
    const struct project_parts *p = ctx;
    char id[UPLOAD_ID_LEN + 1] = "";

    if (strlen(name) <= UPLOAD_ID_LEN || strcmp(name + UPLOAD_ID_LEN, ".info") != 0) {
        return 0;
    }
    memcpy(id, name, UPLOAD_ID_LEN);
    return remove_parts(p->data, p->folder, id, p->project, UINT64_MAX, p->e) != 0;
}

/* A purge moves the metadata from the first folder to the second. */
int file_removal_remove_parts(const char *data, const char *project, struct err *e)
{
    static const char *const folders[] = {"uploads", PROOF_FOLDER};
    char path[PACKAGE_PATH_BYTES];

    for (size_t i = 0; i < sizeof folders / sizeof *folders; i++) {
        package_path(path, data, folders[i]);
        int r = os_list(path, remove_parts_of_entry,
                        &(struct project_parts){data, project, folders[i], e});
        if (r != 0 && r != -ENOENT) {
            return r > 0 ? e->code : err_os(e, r, "list", path);
        }
    }
    return 0;
}

/* ---- resuming ---- */

int file_removal_resume(const char *data, const struct file_deletion *deletion, struct err *e)
{
    struct request request = {.kind = REQUEST_DELETE, .ignores_limit = true};
    char path[PACKAGE_PATH_BYTES];

    memcpy(request.object_id, deletion->object_id, sizeof request.object_id);
    if (request_waits(data, &request)) {
        return sync_folder(data, GIVEN_UP_FOLDER, e); /* the marker's own sync may have failed */
    }
    for (size_t i = 0; i < PLACES; i++) {
        if (!path_is_missing(path_at(path, data, &places[i], deletion))) {
            return request_put(data, &request, e);
        }
    }
    return 0;
}

struct sweep {
    const char *data;
    struct err *e;
};

static int resume_marker(void *ctx, const char *name)
{
    const struct sweep *sweep = ctx;
    struct file_deletion deletion;

    if (!upload_id_ok(slice_cstr(name))) {
        return 0;
    }
    int r = file_deletion_read(sweep->data, name, &deletion, sweep->e);
    if (r == ERR_NOT_FOUND || r == ERR_CORRUPT) { /* verify reports a damaged marker */
        return 0;
    }
    return r != 0 || file_removal_resume(sweep->data, &deletion, sweep->e) != 0;
}

int file_removal_resume_all(const char *data, struct err *e)
{
    char folder[PACKAGE_PATH_BYTES];

    package_path(folder, data, GIVEN_UP_FOLDER);
    int r = os_list(folder, resume_marker, &(struct sweep){data, e});
    if (r > 0) {
        return e->code;
    }
    return r == 0 || r == -ENOENT ? 0 : err_os(e, r, "list", folder);
}
