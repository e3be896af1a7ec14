/* Converts Canner's directory. Every step is durable and can be repeated. The last one renames
 * Canner's database, and until then the server refuses the directory.
 *
 * A first pass over the rows and uploads only checks them, so that a refusal changes nothing.
 *
 * Canner has two schemas: a row for each file, or packages. In the second, a file leaves uploads/
 * as soon as it is in a package, so the files of undelivered packages are copied back. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/log.h"
#include "files/adopt/canner_projects.h"
#include "files/package/delivery.h"
#include "files/package/given_up.h"
#include "files/upload/upload_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/sql.h"
#include "store/store.h"

#define FILE_OVERHEAD_BYTES 4096
#define DATABASE_BYTES      (2u << 20) /* of a new tallyman.sqlite and its log */
#define PROJECT_BYTES_MAX   (1u << 20)

enum column { OBJECT_ID, PROJECT, FILENAME, LOCATION, PACKAGE_FILE, PACKAGE_OFFSET };

#define LOCATION_OF(name, more)                                                            \
    "iif(d.state = 'delivered', json_object('from', 'canner', 'sink', 'internet_archive'," \
    " 'identifier', d.remote_id, 'name', " name more ", 'delivered_at',"                   \
    " strftime('%Y-%m-%dT%H:%M:%fZ', d.delivered_at, 'unixepoch')), NULL)"
#define PACKAGE_NAME "(SELECT key FROM json_each(d.plan, '$.files') WHERE value = p.filename)"

static const char file_rows[] = "SELECT object_id, project, filename, " LOCATION_OF(
    "d.remote_name", "") ", NULL, 0"
                         " FROM deliveries d WHERE state = 'delivered'";

static const char package_rows[] = "SELECT a.object_id, a.project, a.filename, " LOCATION_OF(
    PACKAGE_NAME,
    ", 'offset', m.offset_bytes") ", p.filename, m.offset_bytes"
                                  " FROM artifacts a JOIN package_members m USING (object_id)"
                                  " JOIN packages p ON p.package_id = m.package_id"
                                  " JOIN deliveries d ON d.package_id = p.package_id WHERE p.state "
                                  "= 'sealed'";

struct adoption {
    const char *data;
    const struct canner_options *options;
    bool checking;         /* the first pass */
    struct buf projects;   /* that it found */
    uint64_t needed_bytes; /* to unpack files */
    struct uploads *uploads;
    struct canner_counts *counts;
    struct err *e;
    int failed; /* in a listing */
};

/* ---- files that are only in a package ---- */

/* With a negative `to`, only verifies. */
static int copy_member(int from, uint64_t offset, int to, const struct receipt *receipt,
                       struct err *e)
{
    char piece[65536];
    uint8_t digest[BLAKE3_LEN];
    char hex[BLAKE3_HEX_LEN];
    struct blake3 hash;

    blake3_start(&hash);
    for (uint64_t at = 0; at < receipt->size_bytes;) {
        uint64_t left = receipt->size_bytes - at;
        int64_t got =
            os_pread_full(from, piece, left < sizeof piece ? left : sizeof piece, offset + at);
        if (got == 0) {
            break;
        }
        int r = got < 0 ? (int)got : 0;
        if (r == 0 && to >= 0) {
            r = os_pwrite_all(to, piece, (size_t)got, at, NULL);
        }
        if (r < 0) {
            return err_os(e, r, "copy", "a file out of its package");
        }
        blake3_add(&hash, piece, (size_t)got);
        at += (uint64_t)got;
    }
    blake3_end(&hash, digest);
    hex_encode(hex, digest, sizeof digest);
    if (memcmp(hex, receipt->checksum, sizeof hex) != 0) {
        return err_set(e, ERR_CORRUPT, "its bytes in packages/ do not match its receipt");
    }
    int r = to >= 0 ? os_fdatasync(to) : 0;
    return r < 0 ? err_os(e, r, "sync", "a file from a package") : 0;
}

static bool is_intact(const char *path, const struct receipt *receipt)
{
    struct err ignored;
    char extra;
    int fd = os_open(path, O_RDONLY, 0);

    if (fd < 0) {
        return false;
    }
    bool intact = copy_member(fd, 0, -1, receipt, &ignored) == 0 &&
                  os_pread_full(fd, &extra, 1, receipt->size_bytes) == 0;
    (void)os_close(fd); /* read only */
    return intact;
}

static int unpack(struct adoption *a, struct sqlite3_stmt *row, const struct receipt *receipt,
                  struct err *e)
{
    char package[OS_PATH_BYTES], temp[UPLOADS_PATH_MAX], path[UPLOADS_PATH_MAX];
    struct slice name = db_column(row, PACKAGE_FILE);

    upload_path(a->uploads, path, receipt->object_id, "");
    if (is_intact(path, receipt)) {
        return 0;
    }
    if (name.len == 0 || name.len > 255 || memchr(name.ptr, '/', name.len) != NULL) {
        return err_set(e, ERR_CORRUPT, "its package has an invalid file name");
    }
    (void)snprintf(package, sizeof package, "%s/packages/%.*s", a->data, (int)name.len, name.ptr);
    upload_temp_path(a->uploads, temp, ".unpack-", receipt->object_id);
    int from = os_open(package, O_RDONLY, 0);
    if (from < 0) {
        return err_os(e, from, "open", package);
    }
    uint64_t offset = (uint64_t)sqlite3_column_int64(row, PACKAGE_OFFSET);
    int to = a->checking ? -1 : os_open(temp, O_WRONLY | O_CREAT | O_TRUNC, UPLOAD_FILE_MODE);
    int r = to < 0 && !a->checking ? err_os(e, to, "create", temp) : 0;
    r = r != 0 ? r : copy_member(from, offset, to, receipt, e);
    (void)os_close(from); /* read only */
    if (a->checking) {
        a->needed_bytes += receipt->size_bytes + FILE_OVERHEAD_BYTES;
        return r;
    }
    if (to >= 0) {
        (void)os_close(to); /* synced, or removed below */
    }
    if (r != 0) {
        (void)os_unlink(temp);
        return r;
    }
    r = os_rename(temp, path);
    return r < 0 ? err_os(e, r, "rename", temp) : 0;
}

/* ---- rows ---- */

static bool copy_column(struct sqlite3_stmt *row, enum column column, char *out, size_t size)
{
    struct slice text = db_column(row, (int)column);

    (void)snprintf(out, size, "%.*s", (int)text.len, text.len > 0 ? text.ptr : "");
    return text.len < size;
}

/* Canner removes the .info together with the file. */
static int rebuild_info(struct sqlite3_stmt *row, const struct receipt *receipt,
                        struct upload_info *info, struct err *e)
{
    *info = (struct upload_info){.size = receipt->size_bytes,
                                 .created_ms = receipt->accepted_at * 1000};
    memcpy(info->id, receipt->object_id, sizeof info->id);
    memcpy(info->checksum, receipt->checksum, sizeof info->checksum);
    if (!copy_column(row, PROJECT, info->project, sizeof info->project) ||
        !copy_column(row, FILENAME, info->filename, sizeof info->filename)) {
        return err_set(e, ERR_CORRUPT, "its project or file name is too long");
    }
    return 0;
}

/* Stores the .info under its project's new name. The first pass only validates it. */
static int store_info(struct adoption *a, struct upload_info *info, struct err *e)
{
    const char *name = canner_projects_new_name(a->options, info->project);
    struct buf json = {.limit = UPLOAD_INFO_MAX};

    if (!a->checking) {
        memmove(info->project, name, strlen(name) + 1);
        return upload_store_info(a->uploads, info, e);
    }
    canner_projects_add(&a->projects, info->project);
    a->needed_bytes += FILE_OVERHEAD_BYTES;
    upload_info_format(a->uploads, info, &json);
    int r = upload_info_parse(buf_slice(&json), info, e);
    buf_free(&json);
    return r;
}

static int adopt_file(struct adoption *a, struct sqlite3_stmt *row, struct err *e)
{
    struct slice id = db_column(row, OBJECT_ID);
    struct upload_info info;
    struct receipt receipt;

    int r = receipt_load(a->uploads, id, &receipt, e);
    if (r != 0) {
        return r == ERR_NOT_FOUND ? err_set(e, r, "its receipt is missing") : r;
    }
    r = upload_load(a->uploads, id, &info, e);
    if (r == 0 && info.adopted[0] != '\0') {
        return 0;
    }
    if (r == ERR_NOT_FOUND || r == ERR_CORRUPT) {
        r = rebuild_info(row, &receipt, &info, e);
    }
    if (r == 0 && !copy_column(row, LOCATION, info.adopted, sizeof info.adopted)) {
        r = err_set(e, ERR_CORRUPT, "its remote name is too long");
    }
    if (r == 0 && info.adopted[0] == '\0') {
        r = unpack(a, row, &receipt, e);
    }
    return r != 0 ? r : store_info(a, &info, e);
}

static int adopt_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    char id[UPLOAD_ID_LEN + 1];
    struct err why = {0};

    if (!upload_id_copy(id, db_column(row, OBJECT_ID))) {
        return err_set(e, ERR_CORRUPT, DELIVERY_FILE " has a row with an invalid object id");
    }
    int r = adopt_file(ctx, row, &why);
    return r != 0 ? err_set(e, r, "file %s: %.250s", id, why.text) : 0;
}

/* Leaving WAL mode makes the database one file, and fails while another process has it open. */
static int adopt_rows(struct adoption *a, const char *path, struct err *e)
{
    struct sqlite3 *db = NULL;
    int64_t packaged = 0;
    /* An interrupted change of mode leaves a journal, which only a writer can roll back. */
    bool read_only = a->checking && os_is_missing(a->data, DELIVERY_FILE "-journal");

    int r = db_open(path, read_only ? SQLITE_OPEN_READONLY : SQLITE_OPEN_READWRITE, 2048, &db, e);
    r = r != 0 ? r
               : db_number(db, "SELECT count(*) FROM sqlite_master WHERE name = 'packages'", 0,
                           &packaged, e);
    r = r != 0 || a->checking ? r : db_exec(db, "PRAGMA journal_mode=DELETE", e);
    if (r == ERR_STORE_BUSY) {
        r = err_set(e, ERR_LOCKED, DELIVERY_FILE " is in use; stop Canner first");
    }
    r = r != 0 ? r : sql_each(db, packaged ? package_rows : file_rows, NULL, adopt_row, a, e);
    sqlite3_close(db);
    return r;
}

/* ---- the folders ---- */

static bool is_canners_marker(const char *name)
{
    const char *suffix = strlen(name) > UPLOAD_ID_LEN ? name + UPLOAD_ID_LEN : "";

    return strncmp(name, ".attempt-", strlen(".attempt-")) == 0 ||
           strcmp(suffix, ".attempt") == 0 || strcmp(suffix, ".lock") == 0 ||
           strcmp(suffix, ".stop") == 0;
}

static int remove_marker(void *ctx, const char *name)
{
    struct adoption *a = ctx;

    a->failed = is_canners_marker(name) ? os_remove_in(a->uploads->uploads, name, a->e) : 0;
    return a->failed != 0;
}

/* Finds or renames the project of an upload, whether or not the database knows it. */
static int visit_info(void *ctx, const char *name)
{
    struct adoption *a = ctx;
    char id[UPLOAD_ID_LEN + 1];
    struct upload_info info;

    if (strlen(name) < UPLOAD_ID_LEN || strcmp(name + UPLOAD_ID_LEN, ".info") != 0 ||
        !upload_id_copy(id, slice_of(name, UPLOAD_ID_LEN))) {
        return 0;
    }
    int r = upload_load(a->uploads, slice_cstr(id), &info, a->e);
    if (r == 0) {
        canner_projects_add(&a->projects, info.project);
        bool renamed = canner_projects_new_name(a->options, info.project) != info.project;
        r = renamed ? store_info(a, &info, a->e) : 0;
    }
    a->failed = r == ERR_NOT_FOUND || r == ERR_CORRUPT ? 0 : r;
    return a->failed != 0;
}

static int count_receipt(void *ctx, const char *name)
{
    struct adoption *a = ctx;
    char id[UPLOAD_ID_LEN + 1], path[UPLOADS_PATH_MAX];
    struct upload_info info;

    if (strlen(name) != UPLOAD_ID_LEN + strlen(".json") ||
        !upload_id_copy(id, slice_of(name, UPLOAD_ID_LEN))) {
        return 0;
    }
    int r = upload_load(a->uploads, slice_cstr(id), &info, a->e);
    upload_path(a->uploads, path, id, "");
    if (r != 0 && r != ERR_NOT_FOUND && r != ERR_CORRUPT) {
        a->failed = r;
    } else if (r == 0 && info.adopted[0] != '\0') {
        a->counts->delivered++;
    } else if (r == 0 && !path_is_missing(path)) {
        a->counts->undelivered++;
    } else {
        a->counts->untraced++;
        log_line(LOG_WARN, "adopt",
                 "receipt %s: its upload is missing, and Canner has no record of a delivery", id);
        a->failed = given_up_commit(a->data, id, a->e);
    }
    return a->failed != 0;
}

static int count_unfinished(void *ctx, const struct upload_seen *seen)
{
    struct adoption *a = ctx;

    a->counts->unfinished += seen->kind == UPLOAD_PARTIAL || seen->kind == UPLOAD_COMPLETE;
    return 0;
}

static int list(struct adoption *a, const char *folder, os_list_fn *each)
{
    int r = os_list(folder, each, a);
    return r < 0 ? err_os(a->e, r, "list", folder) : a->failed;
}

static int create_database(const char *data, struct err *e)
{
    struct store_options options = store_options_default;
    struct store *store = NULL;

    options.threads = false;
    int r = store_open(data, &options, &store, e);
    return r != 0 ? r : store_close(store, e);
}

static int check(struct adoption *a, const char *index, struct err *e)
{
    uint64_t free_bytes = UINT64_MAX;

    a->checking = true;
    int r = index != NULL ? adopt_rows(a, index, e) : 0;
    r = r != 0 ? r : list(a, a->uploads->uploads, visit_info);
    r = r != 0 ? r : canner_projects_check(&a->projects, a->options, e);
    if (r == 0 && os_free_space(a->uploads->uploads, &free_bytes) == 0 &&
        free_bytes < a->needed_bytes + DATABASE_BYTES) {
        r = err_set(e, ERR_NO_SPACE, "the conversion needs %" PRIu64 " MiB of free space",
                    ((a->needed_bytes + DATABASE_BYTES) >> 20) + 1);
    }
    for (size_t at = 0; r == 0 && at < a->projects.len; at += strlen(a->projects.ptr + at) + 1) {
        const char *name = a->projects.ptr + at;
        a->options->project(name, canner_projects_new_name(a->options, name));
    }
    a->checking = false;
    return r;
}

static int convert(struct adoption *a, struct err *e)
{
    char index[OS_PATH_BYTES], kept[OS_PATH_BYTES];

    int r = path_join(index, a->data, DELIVERY_FILE, e);
    r = r != 0 ? r : path_join(kept, a->data, CANNER_INDEX_KEPT, e);
    bool has_index = r == 0 && !path_is_missing(index);
    if (has_index && !path_is_missing(kept)) {
        r = err_set(e, ERR_REFUSED, CANNER_INDEX_KEPT " exists already; move it away");
    }
    r = r != 0 ? r : check(a, has_index ? index : NULL, e);
    r = r != 0 || !has_index ? r : adopt_rows(a, index, e);
    r = r != 0 ? r : list(a, a->uploads->uploads, visit_info);
    r = r != 0 ? r : list(a, a->uploads->uploads, remove_marker);
    r = r != 0 ? r : list(a, a->uploads->receipts, count_receipt);
    r = r != 0 ? r : uploads_scan(a->uploads, count_unfinished, a, e);
    r = r != 0 ? r : create_database(a->data, e);
    if (r != 0) {
        return r;
    }
    r = has_index ? os_rename(index, kept) : 0;
    r = r != 0 ? r : os_sync_dir(a->data);
    return r < 0 ? err_os(e, r, "rename", index) : 0;
}

int canner_adopt(const char *data, const struct canner_options *options, struct canner_counts *out,
                 struct err *e)
{
    const struct uploads_options storage = {.data = data, .issuer = ""};
    struct adoption a = {.data = data,
                         .options = options,
                         .projects.limit = PROJECT_BYTES_MAX,
                         .counts = out,
                         .e = e};

    *out = (struct canner_counts){0};
    int r = uploads_open(&storage, &a.uploads, e);
    r = r != 0 ? r : convert(&a, e);
    uploads_close(a.uploads);
    buf_free(&a.projects);
    return r;
}
