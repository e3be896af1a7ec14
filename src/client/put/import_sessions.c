/* Those releases kept three kinds of file in the session directory:
 *
 *   KEY.list   a command. NUL-terminated fields: optionally METADATA_TAG and the metadata; a format
 *              tag, the server and the project; then a path and an upload name for each file.
 *   HASH.json  an upload that was begun. A text that is not UTF-8 is also in NAME_base64.
 *   KEY.done   the same, once its receipt was printed
 *
 * The lists are read first, and then the uploads from the oldest to the newest. The files are
 * removed after the commit, so a crash repeats the import. */
#include "client/put/import_sessions.h"

#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>

#include "base/array.h"
#include "base/base64.h"
#include "client/tus/tus_client_internal.h"
#include "os/file.h"
#include "os/links.h"
#include "os/os.h"
#include "store/sql.h"
#include "term/output.h"
#include "json/field.h"

#define FORMAT_TAG   "tallyman put list 1"
#define VERIFIED_TAG "tallyman put list 2"
#define METADATA_TAG "tallyman put metadata"

constexpr size_t KEY_LEN = PUT_KEY_SIZE - 1;
constexpr size_t FILE_BYTES_MAX = 256 << 20;

struct old_file {
    char name[KEY_LEN + sizeof ".list"];
    uint64_t order; /* 0 for a list, else when it was written */
    bool imported;
};

struct import {
    struct put_state *state;
    struct old_file *old;
    size_t count, capacity;
    bool is_in_use; /* by a running command of an earlier release */
    struct put_target target;
    char uploads_key[PUT_KEY_SIZE]; /* of the target whose unlisted uploads the command has */
};

static bool has_suffix(const char *name, const char *suffix)
{
    return strlen(name) > KEY_LEN && strcmp(name + KEY_LEN, suffix) == 0;
}

static int collect(void *ctx, const char *name)
{
    struct import *im = ctx;
    char path[OS_PATH_BYTES];
    struct os_stat st;

    if (!(has_suffix(name, ".list") || has_suffix(name, ".json") || has_suffix(name, ".done")) ||
        !hex_is(slice_of(name, KEY_LEN)) ||
        path_join(path, im->state->dir, name, &(struct err){}) != 0) {
        return 0;
    }
    int fd = os_open(path, O_RDONLY | O_NONBLOCK, 0);
    if (fd < 0) {
        return fd == -ENOENT ? 0 : fd;
    }
    im->is_in_use = im->is_in_use || os_flock(fd, LOCK_SH | LOCK_NB) == -EWOULDBLOCK;
    int r = os_fstat(fd, &st);
    (void)os_close(fd);
    if (r != 0 || !ARRAY_RESERVE(im->old, im->count, im->capacity, 16)) {
        return r != 0 ? r : -ENOMEM;
    }
    struct old_file *old = &im->old[im->count++];
    *old = (struct old_file){.order = has_suffix(name, ".list") ? 0 : st.mtime_ms + 1};
    memcpy(old->name, name, sizeof old->name);
    return 0;
}

static int compare_order(const void *a, const void *b)
{
    const struct old_file *x = a, *y = b;

    return (x->order > y->order) - (x->order < y->order);
}

/* Adds the file to the state's command, unless it has one. *row is as it was before. */
static int want(struct import *im, struct put_files *files, const char *path, const char *name,
                struct put_row *row, struct err *e)
{
    struct put_state *s = im->state;
    struct put_file *file = put_files_add_path(files, &im->target, path, path, name);
    int64_t whole = 0;

    if (file == nullptr || files->failed) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    int r = put_state_add_folder(s, &im->target, file->folder, e);
    r = r != 0 ? r
               : sql_numbers(s->db, "SELECT whole FROM folders WHERE key = ?1",
                             SQL_ARGS(SQL_TEXT(slice_cstr(file->folder->key))), &whole, e);
    r = r != 0 ? r : put_state_find(s, file, row, e);
    file->is_forced = !whole;
    file->may_be_link = !whole || os_file_type(path) == S_IFLNK;
    return r != 0 || row->command != 0 ? r : put_state_want(s, file, files->count, false, e);
}

static bool take_field(struct slice *rest, char *out, size_t size)
{
    const char *end = rest->len > 0 ? memchr(rest->ptr, '\0', rest->len) : nullptr;

    if (end == nullptr || (size_t)(end - rest->ptr) >= size) {
        return false;
    }
    memcpy(out, rest->ptr, (size_t)(end - rest->ptr) + 1);
    *rest = slice_from(*rest, (size_t)(end - rest->ptr) + 1);
    return true;
}

/* Returns 1 if it is damaged. */
static int import_list(struct import *im, struct slice text, struct put_files *files, struct err *e)
{
    struct put_target *to = &im->target;
    char tag[sizeof METADATA_TAG], path[TUS_PATH_MAX], name[TUS_PATH_MAX];
    struct put_row row;
    bool valid = take_field(&text, tag, sizeof tag);
    int r = 0;

    put_state_new_command(im->state);
    if (valid && strcmp(tag, METADATA_TAG) == 0) {
        valid = take_field(&text, to->metadata, sizeof to->metadata) &&
                take_field(&text, tag, sizeof tag);
    }
    im->state->verified = valid && strcmp(tag, VERIFIED_TAG) == 0;
    valid = valid && (im->state->verified || strcmp(tag, FORMAT_TAG) == 0) &&
            take_field(&text, to->server, sizeof to->server) &&
            take_field(&text, to->project, sizeof to->project);
    while (r == 0 && valid && text.len > 0) {
        valid = take_field(&text, path, sizeof path) && take_field(&text, name, sizeof name);
        r = valid ? want(im, files, path, name, &row, e) : 0;
    }
    return r != 0 ? r : !valid;
}

/* An absent member gives "". */
static bool take_member(struct slice object, const char *name, char *out, size_t size)
{
    char encoded_name[32];
    struct slice value;
    size_t length = 0;

    (void)snprintf(encoded_name, sizeof encoded_name, "%s_base64", name);
    out[0] = '\0';
    if (json_field_raw(object, encoded_name, &value)) {
        bool valid = base64_decode(value, BASE64_STANDARD_PADDED, out, size - 1, &length);
        out[valid ? length : 0] = '\0';
        return valid && strlen(out) == length;
    }
    return !json_member(object, slice_cstr(name), &value) ||
           json_member_text(object, slice_cstr(name), out, size);
}

/* Returns 1 if it is damaged. */
static int import_upload(struct import *im, struct slice text, bool is_done,
                         struct put_files *files, struct err *e)
{
    struct put_state *s = im->state;
    struct put_target *to = &im->target;
    char path[TUS_PATH_MAX], name[TUS_FILENAME_MAX + 1], id[TUS_ID_MAX];
    struct put_row upload = {.state = is_done ? ROW_ACCEPTED : ROW_UPLOADING}, before;
    struct slice flag;

    if (json_type_of(text) != JSON_OBJECT ||
        !take_member(text, "server", to->server, sizeof to->server) || to->server[0] == '\0' ||
        !take_member(text, "project", to->project, sizeof to->project) ||
        !take_member(text, "metadata", to->metadata, sizeof to->metadata) ||
        !take_member(text, "file", path, sizeof path) || path[0] != '/' ||
        !take_member(text, "filename", name, sizeof name) ||
        !take_member(text, "upload_url", upload.upload_url, sizeof upload.upload_url) ||
        !take_member(text, "object_id", upload.object_id, sizeof upload.object_id) ||
        !take_member(text, "checksum", upload.checksum, sizeof upload.checksum) ||
        !json_field_u64(text, "size_bytes", &upload.size_bytes) || upload.size_bytes > INT64_MAX ||
        !tus_object_id(upload.upload_url, id) || strcmp(id, upload.object_id) != 0) {
        return 1;
    }
    bool was_verified =
        json_member(text, SLICE("verified"), &flag) && slice_eq(flag, SLICE("true"));
    s->verified = was_verified;
    put_key(to, "", "", id);
    if (strcmp(id, im->uploads_key) != 0) {
        memcpy(im->uploads_key, id, PUT_KEY_SIZE);
        put_state_new_command(s);
    }
    int r = want(im, files, path, name, &before, e);
    if (r != 0) {
        return r;
    }
    const int64_t own = s->command;
    if (before.command != 0) {
        s->command = before.command;
        s->verified = before.verified;
    }
    if (is_done && s->verified && !was_verified) {
        upload.state = ROW_UNVERIFIED;
    }
    (void)put_state_save(s, &files->item[0], &upload);
    r = put_state_write_queue(s, e);
    s->command = own;
    return r;
}

static int import_all(struct import *im, const char *verb, struct err *e)
{
    char path[OS_PATH_BYTES];
    int r = put_state_begin(im->state, true, e);

    for (struct old_file *old = im->old; r == 0 && old < im->old + im->count; old++) {
        struct put_files files = {};
        struct buf text = {};

        im->target = (struct put_target){};
        r = path_join(path, im->state->dir, old->name, e);
        if (r == 0 && !path_is_missing(path)) { /* else another command has just imported it */
            r = os_load_file(path, FILE_BYTES_MAX, &text, e);
            r = r != 0            ? r
                : text.len == 0   ? 1
                : old->order == 0 ? import_list(im, buf_slice(&text), &files, e)
                                  : import_upload(im, buf_slice(&text),
                                                  has_suffix(old->name, ".done"), &files, e);
        }
        old->imported = r == 0;
        if (r > 0) {
            output_error(verb, "%s: is damaged; repeat its put command, and remove it", path);
            r = 0;
        }
        put_files_free(&files);
        buf_free(&text);
    }
    return put_state_end(im->state, r, e);
}

int put_import_sessions(struct put_state *s, const char *verb, struct err *e)
{
    struct import im = {.state = s};
    char path[OS_PATH_BYTES];
    int r = os_list(s->dir, collect, &im), left = 0;

    r = r == 0 || r == -ENOENT ? 0 : err_os(e, r, "list", s->dir);
    if (r == 0 && im.is_in_use) {
        output_error(verb, "%s: another tallyman, of an earlier version, is working in it", s->dir);
        left = 1;
    } else if (r == 0 && im.count > 0) {
        qsort(im.old, im.count, sizeof *im.old, compare_order);
        r = s->db != nullptr ? 0 : put_state_open(s, true, e);
        r = r != 0 ? r : import_all(&im, verb, e);
        for (size_t i = 0; r == 0 && i < im.count; i++) {
            if (im.old[i].imported && path_join(path, s->dir, im.old[i].name, e) == 0) {
                (void)os_unlink(path);
            }
            left += !im.old[i].imported;
        }
        (void)os_sync_dir(s->dir); /* a file that returns is imported again */
        s->command = 0;
    }
    free(im.old);
    return r != 0 ? r : left;
}
