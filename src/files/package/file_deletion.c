/* A marker names its own file, so a damaged or misplaced one never removes anything. */
#include "files/package/file_deletion.h"

#include <errno.h>
#include <stdio.h>

#include "base/problem.h"
#include "base/timefmt.h"
#include "files/package/given_up.h"
#include "files/package/package_internal.h"
#include "files/package/request.h"
#include "os/file.h"
#include "os/os.h"
#include "json/read.h"
#include "json/writer.h"

#define MARKER_BYTES_MAX 1024
#define ERROR_PREFIX     "error: "

/* ---- the marker ---- */

static void marker_path(char out[PACKAGE_PATH_BYTES], const char *data, const char *object_id)
{
    (void)snprintf(out, PACKAGE_PATH_BYTES, "%s/" GIVEN_UP_FOLDER "/%s", data, object_id);
}

bool file_is_deleted(const char *data, const char *object_id)
{
    char path[PACKAGE_PATH_BYTES];
    struct os_stat st;

    marker_path(path, data, object_id);
    return os_stat(path, &st) == 0 && st.size > 0;
}

static bool read_number(struct slice object, const char *name, uint64_t *out)
{
    struct slice value;

    return json_member(object, slice_cstr(name), &value) && json_u64(value, out) &&
           *out < TIMEFMT_MS_END;
}

int file_deletion_parse(struct slice marker, const char *object_id, struct file_deletion *out,
                        struct err *e)
{
    struct slice withheld, with_project;

    *out = (struct file_deletion){0};
    if (marker.len == 0) {
        return err_set(e, ERR_NOT_FOUND, "the file was not deleted");
    }
    bool valid =
        json_member_text(marker, SLICE("object_id"), out->object_id, sizeof out->object_id) &&
        json_member_text(marker, SLICE("project"), out->project, sizeof out->project) &&
        json_member_text(marker, SLICE("package_id"), out->package_id, sizeof out->package_id) &&
        read_number(marker, "accepted_at", &out->accepted_at) &&
        read_number(marker, "deleted_ms", &out->deleted_ms) &&
        json_member(marker, SLICE("receipt_withheld"), &withheld);

    if (!valid || strcmp(out->object_id, object_id) != 0 ||
        strspn(out->package_id, "0123456789abcdef") != DELIVERY_PACKAGE_LEN) {
        *out = (struct file_deletion){0};
        return err_set(e, ERR_CORRUPT, GIVEN_UP_FOLDER "/%s is damaged; copy it from a backup",
                       object_id);
    }
    out->receipt_withheld = !slice_eq(withheld, SLICE("false"));
    out->with_project = json_member(marker, SLICE("with_project"), &with_project);
    return 0;
}

int file_deletion_read_at(const char *path, const char *object_id, struct file_deletion *out,
                          struct err *e)
{
    char text[MARKER_BYTES_MAX];
    int64_t length = os_read_file(path, text, sizeof text);

    if (length < 0 && length != -ENOENT) {
        *out = (struct file_deletion){0};
        return err_os(e, (int)length, "read", path);
    }
    return file_deletion_parse(slice_of(text, length < 0 ? 0 : (size_t)length), object_id, out, e);
}

int file_deletion_read(const char *data, const char *object_id, struct file_deletion *out,
                       struct err *e)
{
    char path[PACKAGE_PATH_BYTES];

    marker_path(path, data, object_id);
    return file_deletion_read_at(path, object_id, out, e);
}

int file_deletion_commit(const char *data, const struct file_deletion *deletion, struct err *e)
{
    struct buf text = {0};

    jw_object(&text, NULL);
    jw_cstr(&text, "object_id", deletion->object_id);
    jw_cstr(&text, "project", deletion->project);
    jw_cstr(&text, "package_id", deletion->package_id);
    jw_uint(&text, "accepted_at", deletion->accepted_at);
    jw_uint(&text, "deleted_ms", deletion->deleted_ms);
    jw_bool(&text, "receipt_withheld", deletion->receipt_withheld);
    if (deletion->with_project) {
        jw_bool(&text, "with_project", true);
    }
    jw_end_object(&text);
    int r = text.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a deletion")
                        : given_up_write(data, deletion->object_id, buf_slice(&text), e);
    buf_free(&text);
    return r;
}

/* ---- the request ---- */

static void request_path(char out[PACKAGE_PATH_BYTES], const char *data, const char *object_id)
{
    (void)snprintf(out, PACKAGE_PATH_BYTES, "%s/" REQUESTS_FOLDER "/%s.delete", data, object_id);
}

bool file_deletion_is_pending(const char *data, const char *object_id,
                              char error[FILE_DELETION_ERROR_SIZE])
{
    char path[PACKAGE_PATH_BYTES], text[sizeof ERROR_PREFIX - 1 + FILE_DELETION_ERROR_SIZE] = "";

    request_path(path, data, object_id);
    int64_t length = os_read_file(path, text, sizeof text - 1);
    error[0] = '\0';
    if (slice_starts(slice_cstr(text), SLICE(ERROR_PREFIX))) {
        memcpy(error, text + strlen(ERROR_PREFIX), FILE_DELETION_ERROR_SIZE);
    }
    return length != -ENOENT;
}

/* It is written in place, which needs no space and does not wake the deliverer. */
bool file_deletion_set_error(const char *data, const char *object_id, const char *error)
{
    char path[PACKAGE_PATH_BYTES], text[sizeof ERROR_PREFIX - 1 + FILE_DELETION_ERROR_SIZE];

    if (!file_deletion_is_pending(data, object_id, text) ||
        strncmp(text, error, FILE_DELETION_ERROR_SIZE - 1) == 0) {
        return false;
    }
    request_path(path, data, object_id);
    (void)snprintf(text, sizeof text, ERROR_PREFIX "%s", error);
    int fd = os_open(path, O_WRONLY | O_NOFOLLOW, 0);
    if (fd >= 0) {
        if (os_pwrite_all(fd, text, strlen(text), 0, NULL) == 0) {
            (void)os_ftruncate(fd, strlen(text));
        }
        (void)os_close(fd);
    }
    return true;
}

static const struct problem_kind removal_failing = {
    .code = "file_purge_blocked",
    .title = "The local data of a deleted file cannot be removed",
    .remedy = "Fix the cause given here. The deletion then continues by itself."};

static int report_request(void *ctx, const char *name)
{
    const char *data = *(const char **)ctx;
    char error[FILE_DELETION_ERROR_SIZE];
    struct file_deletion deletion;
    struct request request;

    if (request_parse(name, &request) && request.kind == REQUEST_DELETE &&
        file_deletion_is_pending(data, request.object_id, error) && error[0] != '\0') {
        bool known = file_deletion_read(data, request.object_id, &deletion, &(struct err){0}) == 0;

        problem_raise(&removal_failing, known ? deletion.project : "", "%s", error);
    }
    return 0;
}

void file_deletion_report(const char *data)
{
    char folder[PACKAGE_PATH_BYTES];
    uint64_t sweep = problem_sweep_begin();

    package_path(folder, data, REQUESTS_FOLDER);
    if (os_list(folder, report_request, (void *)&data) == 0) {
        problem_sweep_end(sweep, &removal_failing);
    }
}
