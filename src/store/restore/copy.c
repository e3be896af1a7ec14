/* copy: SQLite's online backup of a database that another process may be writing.
 *
 * The source is opened as verify opens it: nothing of it is changed, with a server (its log's index
 * is read) or without one (the log that a kill left is read through an index in memory). One read
 * transaction spans the whole copy: SQLite's backup would otherwise begin anew after every commit
 * of the server's, for ever under load. While it lasts the server's log cannot begin anew, so the
 * copy is written without a sync and with no journal on the disk, and synced afterwards: what it
 * holds up is bounded by reading the database and its previous copy once.
 *
 * A server that starts during the copy cannot see a reader with an index in memory, and may
 * overwrite pages that are still to be read. Such a copy counts only if the files did not change.
 *
 * The copy's unused space is zeroed, so that it holds no deleted text (page_scrub.h).
 *
 * Power failure: a copy that was cut is a file that nobody names. Answers: all errors; a server
 * that comes or goes meanwhile is waited for. */
#include "store/restore/copy.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "os/bulk.h"
#include "os/os.h"
#include "store/db.h"
#include "store/restore/copy_file.h"
#include "store/restore/page_scrub.h"
#include "store/verify/verify_internal.h"

#define PATIENCE_NS UINT64_C(10000000000)
#define PAUSE_MS    20
#define STEP_PAGES  1024

struct copying {
    struct sqlite3 *from, *into;
    struct page_scrub *scrub;
    store_copy_progress_fn *progress;
    void *ctx;
    struct err *e;
};

/* Page after page of the view that is held; an error of either side. */
static int copy_pages(struct copying *c)
{
    sqlite3_backup *b = sqlite3_backup_init(c->into, "main", c->from, "main");
    int rc = SQLITE_OK;
    if (b == NULL) {
        return store_err(c->e, c->into, "begin a copy");
    }
    /* Never busy: the view is held, and the copy is ours alone. */
    while (rc == SQLITE_OK) {
        rc = sqlite3_backup_step(b, STEP_PAGES);
        uint64_t total = (uint64_t)sqlite3_backup_pagecount(b);
        uint64_t left = (uint64_t)sqlite3_backup_remaining(b);
        if (c->progress != NULL) {
            c->progress(c->ctx, total - left, total);
        }
    }
    int end = sqlite3_backup_finish(b); /* the step's error once more, and into's */
    if (rc == SQLITE_DONE && end == SQLITE_OK) {
        return 0;
    }
    if (verify_vfs_unread(c->from)) {
        return err_set(c->e, ERR_IO, "it could not be read");
    }
    return store_err(c->e, c->into, "copy the database");
}

static int begin_scrub(struct copying *c)
{
    struct page_format format;
    int r = page_format_read(c->from, &format, c->e);
    if (r != 0) {
        return r;
    }
    page_scrub_free(c->scrub); /* of an earlier attempt */
    c->scrub = page_scrub_new(format);
    copy_file_scrub(c->scrub, format.page_bytes);
    return c->scrub != nullptr ? 0 : err_set(c->e, ERR_NO_MEMORY, "out of memory for a copy");
}

/* A view, then its pages. 1 (VERIFY_AGAIN): somebody came or went, look anew. */
static int copy_view(struct copying *c, const char *to)
{
    if (sqlite3_exec(c->from, "BEGIN; SELECT count(*) FROM sqlite_master", NULL, NULL, NULL) !=
        SQLITE_OK) {
        return verify_unreadable(c->from, "read the database", c->e);
    }
    int r = copy_file_open(to, &c->into, c->e);
    r = r != 0 ? r : begin_scrub(c);
    r = r != 0 ? r : copy_pages(c);
    return copy_file_close(c->into, r, c->e);
}

static int copy_once(struct copying *c, const char *path, const char *name, const char *to)
{
    struct verify_signature before;
    int r = verify_sign(path, &before, c->e);
    if (r != 0) {
        return r;
    }
    r = verify_open_read_only(path, name, &c->from, c->e);
    if (r == 0) {
        r = copy_view(c, to);
    }
    bool shared_index = c->from != NULL && verify_vfs_live(c->from);
    (void)sqlite3_close(c->from);
    c->into = NULL;
    c->from = NULL;
    return !shared_index && verify_files_changed(path, &before) ? VERIFY_AGAIN : r;
}

static int finish_file(struct page_scrub *scrub, const char *to, struct err *e)
{
    int fd = os_open(to, O_RDWR, 0);
    if (fd < 0) {
        return err_os(e, fd, "open", to);
    }
    struct os_stat st;
    int r = os_fstat(fd, &st);
    if (r == 0) {
        r = page_scrub_finish(scrub, fd);
    }
    if (r == 0) {
        r = bulk_write_back(&(struct bulk){0}, fd, st.size);
    }
    if (r == 0) {
        r = os_fsync(fd);
    }
    int closed = os_close(fd);
    r = r < 0 ? r : closed;
    return r < 0 ? err_os(e, r, "sync", to) : 0;
}

int store_copy(const char *data, const char *name, const char *to, store_copy_progress_fn *progress,
               void *ctx, struct err *e)
{
    char path[VERIFY_PATH_MAX];
    struct copying c = {.progress = progress, .ctx = ctx, .e = e};
    struct os_stat st = {0};
    uint64_t deadline_ns = 0; /* counts from the first failed attempt, which may be long */
    int n = snprintf(path, sizeof path, "%s/%s", data, name);
    if (n < 0 || (size_t)n >= sizeof path) {
        return err_set(e, ERR_IO, "the path of the data directory is too long");
    }
    int r = os_stat(path, &st);
    if (r == -ENOENT || (r == 0 && st.size == 0)) {
        return err_set(e, ERR_NOT_FOUND, "%s does not exist", name);
    }
    if (r < 0) {
        return err_os(e, r, "stat", path);
    }
    while ((r = copy_once(&c, path, name, to)) == VERIFY_AGAIN) {
        if (deadline_ns == 0) {
            deadline_ns = os_clock_mono_ns() + PATIENCE_NS;
        } else if (os_clock_mono_ns() > deadline_ns) {
            r = err_set(e, ERR_STORE_BUSY,
                        "%s is in use and could not be read; if the server keeps restarting, "
                        "stop it or wait until it stays up, then try again",
                        name);
            break;
        }
        (void)sqlite3_sleep(PAUSE_MS);
    }
    r = r == 0 ? finish_file(c.scrub, to, e) : r;
    page_scrub_free(c.scrub);
    return r;
}
