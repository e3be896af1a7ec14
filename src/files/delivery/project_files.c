/* Here a file's marker precedes its request, because a merged package is removed by one request,
 * once all its members have markers. After a crash in between, the next call leaves the request. */
#include "files/delivery/project_files.h"

#include <errno.h>
#include <stdio.h>

#include "files/ledger/ledger.h"
#include "files/package/delivery.h"
#include "files/package/delivery_reader.h"
#include "files/package/file_deletion.h"
#include "files/package/given_up.h"
#include "files/package/package_internal.h"
#include "files/package/request.h"
#include "files/upload/upload_internal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/sql_parts.h"

/* The rest of REQUESTS_MAX stays free for other projects' requests. */
constexpr int64_t PENDING_MAX = REQUESTS_MAX / 10;

SQL_FILE(project_files_sql, "src/files/delivery/project_files.sql");

static const struct sql_value no_values[] = {{}};
static const struct sql_scope parts = {project_files_sql, no_values, nullptr};

struct sweep {
    const struct project_files *p;
    struct project_files_left *left;
    struct ledger ledger;
    int64_t pending; /* requests to delete files of this project */
    struct err *e;
};

struct upload_found {
    struct file_deletion deletion;
    bool given_up, adopted, has_bytes;
    int64_t bytes;
};

/* The index lists all files that Tallyman has delivered. */
static int count_indexed(const struct project_files *p, struct project_files_left *out,
                         struct err *e)
{
    enum { FILES, LOCAL, LOCAL_BYTES, KEPT, UNSENT, COLUMNS };
    int64_t totals[COLUMNS] = {}, version = 0;
    struct sqlite3 *db = nullptr;
    int r = delivery_reader_begin(p->data, &db, &version, e);

    if (r == 0 && db != nullptr) {
        const struct sql_arg *args =
            SQL_ARGS(NAMED_TEXT(":project", slice_cstr(p->project)), NAMED_INT(":after", p->after));

        r = sql_parts_numbers(db, &parts, "{{totals}}", args, totals, e);
    }
    sqlite3_close(db);
    *out = (struct project_files_left){.files = totals[FILES],
                                       .local = totals[LOCAL],
                                       .local_bytes = totals[LOCAL_BYTES],
                                       .kept = totals[KEPT],
                                       .unsent = totals[UNSENT]};
    return r;
}

/* ---- one file ---- */

static int write_marker(const char *data, const struct file_deletion *deletion, struct err *e)
{
    int lock, r = given_up_lock(data, &lock, e);

    if (r == 0 && !file_is_deleted(data, deletion->object_id)) {
        r = file_deletion_commit(data, deletion, e);
    }
    given_up_unlock(lock);
    return r;
}

/* The ledger's transaction keeps the file from being archived meanwhile. One that has just been
 * archived leaves the index by itself. */
static int mark(struct sweep *s, struct file_deletion *deletion, struct err *e)
{
    const char *data = s->p->data;

    if (atomic_load(&s->p->uploads->stopping)) {
        return err_set(e, ERR_NOT_READY, "the server is stopping");
    }
    if (file_is_deleted(data, deletion->object_id)) {
        return 0;
    }
    (void)snprintf(deletion->project, sizeof deletion->project, "%s", s->p->project);
    deletion->deleted_ms = os_clock_real_ms();
    deletion->with_project = true;
    if (s->ledger.db == nullptr) {
        return write_marker(data, deletion, e);
    }
    int r = ledger_begin(&s->ledger, e);
    r = r != 0 ? r : ledger_is_archived(&s->ledger, deletion->object_id, e);
    r = r != 0 ? r : ledger_withdraw(&s->ledger, deletion->object_id, e);
    r = r != 0 ? r : write_marker(data, deletion, e);
    return ledger_end(&s->ledger, r < 0 ? r : 0, e);
}

static int request_removal(struct sweep *s, const char *object_id, struct err *e)
{
    struct request request = {.kind = REQUEST_DELETE, .ignores_limit = true};

    memcpy(request.object_id, object_id, sizeof request.object_id);
    if (request_waits(s->p->data, &request)) {
        return 0;
    }
    s->pending++;
    return request_put(s->p->data, &request, e);
}

/* ---- files in the index ---- */

struct indexed_file {
    char package_id[DELIVERY_PACKAGE_LEN + 1], object_id[UPLOAD_ID_LEN + 1];
    int64_t accepted_at;
    bool is_last;
};

static int copy_indexed(void *list, struct sqlite3_stmt *row, struct err *e)
{
    struct indexed_file file = {.accepted_at = sqlite3_column_int64(row, 2),
                                .is_last = sqlite3_column_int(row, 3) != 0};
    struct buf *files = list;

    delivery_reader_take(file.package_id, sizeof file.package_id, db_column(row, 0));
    delivery_reader_take(file.object_id, sizeof file.object_id, db_column(row, 1));
    buf_put(files, &file, sizeof file);
    return files->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a list of files") : 0;
}

/* The list is copied, since a reader that waits for syncs would hold up checkpoints. */
static int list_indexed(const struct project_files *p, struct buf *files, struct err *e)
{
    struct sqlite3 *db = nullptr;
    int64_t version = 0;
    int r = delivery_reader_begin(p->data, &db, &version, e);

    if (r == 0 && db != nullptr) {
        const struct sql_arg *args =
            SQL_ARGS(NAMED_TEXT(":project", slice_cstr(p->project)), NAMED_INT(":after", p->after),
                     NAMED_INT(":discards", p->discards), NAMED_INT(":limit", PENDING_MAX));

        r = sql_parts_each(db, &parts, "{{files to delete}}", args, copy_indexed, files, e);
    }
    sqlite3_close(db);
    return r;
}

static int delete_indexed(struct sweep *s, struct err *e)
{
    struct buf files = {};
    struct indexed_file file;
    int r = list_indexed(s->p, &files, e);

    for (size_t at = 0; r == 0 && at < files.len && s->pending < PENDING_MAX; at += sizeof file) {
        memcpy(&file, files.ptr + at, sizeof file);
        struct file_deletion deletion = {.accepted_at = (uint64_t)file.accepted_at};

        memcpy(deletion.object_id, file.object_id, sizeof file.object_id);
        memcpy(deletion.package_id, file.package_id, sizeof file.package_id);
        r = mark(s, &deletion, e);
        r = r != 0 || !file.is_last ? r : request_removal(s, file.object_id, e);
    }
    buf_free(&files);
    return r;
}

/* ---- other files ---- */

/* A given-up file may lack a readable receipt. */
static void describe(const struct project_files *p, const char *id, const struct upload_info *info,
                     struct file_deletion *out)
{
    struct delivery_artifact file = {.accepted_at = info->created_ms / 1000};
    struct receipt receipt;

    memcpy(file.object_id, id, sizeof file.object_id);
    memcpy(file.project, info->project, sizeof file.project);
    if (receipt_load(p->uploads, slice_cstr(id), &receipt, &(struct err){}) == 0) {
        memcpy(file.checksum, receipt.checksum, sizeof file.checksum);
        file.size_bytes = receipt.size_bytes;
        file.accepted_at = receipt.accepted_at;
    }
    *out = (struct file_deletion){.accepted_at = (uint64_t)file.accepted_at,
                                  .receipt_withheld =
                                      info->withhold_receipt && info->adopted[0] == '\0'};
    memcpy(out->object_id, id, sizeof out->object_id);
    delivery_package_id(&file, out->package_id);
}

/* Returns 1 for an accepted file of the project, 0 for any other upload, or an error. */
static int read_upload(struct sweep *s, const struct upload_seen *seen, struct upload_found *out)
{
    const struct project_files *p = s->p;
    char path[UPLOADS_PATH_MAX];
    struct upload_info info;
    struct os_stat st = {};

    if (seen->kind != UPLOAD_ACCEPTED) {
        return 0;
    }
    int r = upload_load(p->uploads, slice_cstr(seen->id), &info, s->e);
    if (r != 0 || strcmp(info.project, p->project) != 0) {
        return r == ERR_NOT_FOUND || r == ERR_CORRUPT ? 0 : r; /* it names no project */
    }
    describe(p, seen->id, &info, &out->deletion);
    upload_path(p->uploads, path, seen->id, "");
    out->given_up = given_up_has(p->data, seen->id);
    out->adopted = info.adopted[0] != '\0';
    out->has_bytes = os_stat(path, &st) != -ENOENT;
    out->bytes = (int64_t)st.size;
    return (int64_t)out->deletion.accepted_at > p->after;
}

/* The index never lists files that were given up, or that Canner delivered. Any other file that it
 * lacks is about to be indexed again. */
static int delete_unindexed(void *ctx, const struct upload_seen *seen)
{
    struct sweep *s = ctx;
    struct upload_found file = {};
    int r = read_upload(s, seen, &file);

    if (r <= 0) {
        return r;
    }
    s->left->files++;
    if (file.given_up || (file.adopted && (!file.has_bytes || s->p->discards))) {
        r = s->pending >= PENDING_MAX ? 0 : mark(s, &file.deletion, s->e);
        return r != 0 || s->pending >= PENDING_MAX ? r : request_removal(s, seen->id, s->e);
    }
    s->left->local++;
    if (file.adopted) {
        s->left->kept++;
        memcpy(s->left->unchecked, seen->id, sizeof s->left->unchecked);
    }
    return 0;
}

/* A file that was given up after its delivery stays in the index. */
static int count_unindexed(void *ctx, const struct upload_seen *seen)
{
    struct sweep *s = ctx;
    struct delivery_view view = {};
    struct upload_found file = {};
    int r = read_upload(s, seen, &file);

    if (r <= 0 || (!file.given_up && !file.adopted) || file_is_deleted(s->p->data, seen->id)) {
        return r < 0 ? r : 0;
    }
    r = file.adopted ? 0 : delivery_view_read(s->p->data, slice_cstr(seen->id), &view, s->e);
    if (r != 0 || (view.known && view.state == DELIVERY_VERIFIED)) {
        return r;
    }
    s->left->files += !view.known;
    if (file.has_bytes && file.given_up) {
        s->left->given_up++;
        s->left->given_up_bytes += file.bytes;
    } else if (file.has_bytes) {
        s->left->local++;
        s->left->kept++;
        s->left->local_bytes += file.bytes;
    }
    return 0;
}

static int scan_uploads(struct sweep *s, int (*visit)(void *, const struct upload_seen *),
                        struct err *e)
{
    int r = uploads_scan(s->p->uploads, visit, s, e);

    return r != 0 && s->e->code != 0 ? err_set(e, r, "%s", s->e->text) : r;
}

/* ---- all files ---- */

static int count_request(void *ctx, const char *name)
{
    struct sweep *s = ctx;
    struct file_deletion deletion;
    struct request request;

    s->pending +=
        request_parse(name, &request) && request.kind == REQUEST_DELETE &&
        file_deletion_read(s->p->data, request.object_id, &deletion, &(struct err){}) == 0 &&
        strcmp(deletion.project, s->p->project) == 0;
    return 0;
}

static int count_pending(struct sweep *s, struct err *e)
{
    char folder[PACKAGE_PATH_BYTES];

    package_path(folder, s->p->data, REQUESTS_FOLDER);
    int r = os_list(folder, count_request, s);
    return r == 0 || r == -ENOENT ? 0 : err_os(e, r, "list", folder);
}

int project_files_preview(const struct project_files *p, struct project_files_left *out,
                          struct err *e)
{
    struct sweep s = {.p = p, .left = out, .e = &(struct err){}};
    int r = count_indexed(p, out, e);

    return r != 0 ? r : scan_uploads(&s, count_unindexed, e);
}

/* A file leaves the index before its request goes, so they are counted in that order. */
int project_files_delete(const struct project_files *p, struct project_files_left *out,
                         struct err *e)
{
    struct err unindexed = {};
    struct sweep s = {.p = p, .left = out, .ledger = {.data = p->data}, .e = &unindexed};
    int r = count_indexed(p, out, e);

    r = r != 0 ? r : count_pending(&s, e);
    r = r != 0 ? r : ledger_open(&s.ledger, e);
    if (r == 0 && out->files > (p->discards ? 0 : out->local)) {
        r = delete_indexed(&s, e);
    } else if (r == 0 && out->files == 0 && s.pending == 0) {
        r = scan_uploads(&s, delete_unindexed, e);
    } else if (out->files == out->kept) {
        out->files += s.pending;
    }
    ledger_close(&s.ledger);
    return r;
}
