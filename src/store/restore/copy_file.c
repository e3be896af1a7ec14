/* A VFS with one file. The journal is in memory, and stays empty because every page is new. */
#include "store/restore/copy_file.h"

#include <sys/param.h>

#include "base/ensure.h"
#include "os/bulk.h"
#include "os/os.h"
#include "store/db.h"
#include "store/restore/page_scrub.h"
#include "store/verify/verify_internal.h"

#define VFS_NAME     "tallyman-copy"
#define COPY_MODE    0600u
#define CACHE_KIB    2048
#define SECTOR_BYTES 4096
#define WINDOW_BYTES (128u << 10) /* a multiple of every page size */

#define PRAGMAS "PRAGMA journal_mode=MEMORY; PRAGMA synchronous=OFF; PRAGMA locking_mode=EXCLUSIVE"

static struct copy_file {
    const char *path; /* NULL while none is open */
    int fd;
    int failure; /* the first negative errno */
    uint64_t size, old_size;
    struct sqlite3_vfs vfs;
    struct bulk reader;
    uint64_t window_at, window_end;
    struct page_scrub *scrub; /* or NULL */
    uint32_t page_bytes;
} copy;
static char window[WINDOW_BYTES]; /* that range of the file */

static void note_result(int result)
{
    if (result < 0 && copy.failure == 0) {
        copy.failure = result;
    }
}

/* The file's present bytes in this range, or NULL if it has none or they cannot be read. */
static char *stored_bytes(uint64_t at, size_t n)
{
    uint64_t start = at - at % WINDOW_BYTES;

    ensure(at + n <= start + WINDOW_BYTES);
    if (at + n > copy.old_size) {
        return NULL;
    }
    if (start != copy.window_at) {
        int64_t got = bulk_read(&copy.reader, copy.fd, window, sizeof window, start);

        copy.window_at = start;
        copy.window_end = start + (uint64_t)MAX(got, 0);
    }
    return at + n <= copy.window_end ? window + (at - start) : NULL;
}

static int file_write(struct sqlite3_file *f, const void *page, int length, sqlite3_int64 offset)
{
    size_t n = (size_t)length;
    uint64_t at = (uint64_t)offset;
    char *stored = stored_bytes(at, n);

    (void)f;
    if (copy.scrub != NULL) {
        static uint8_t scrubbed[WINDOW_BYTES];

        ensure(n == copy.page_bytes && at % n == 0);
        page = memcpy(scrubbed, page, n);
        page_scrub_page(copy.scrub, (uint32_t)(at / n + 1), scrubbed);
    }
    copy.size = MAX(copy.size, at + n);
    if (stored != NULL) {
        if (memcmp(stored, page, n) == 0) {
            return SQLITE_OK;
        }
        memcpy(stored, page, n);
    }
    note_result(os_pwrite_all(copy.fd, page, n, at, NULL));
    return copy.failure == 0 ? SQLITE_OK : SQLITE_IOERR_WRITE;
}

static int file_read(struct sqlite3_file *f, void *out, int length, sqlite3_int64 offset)
{
    uint64_t at = (uint64_t)offset;
    int64_t got = 0;

    (void)f;
    memset(out, 0, (size_t)length);
    if (at < copy.size) {
        got = os_pread_full(copy.fd, out, MIN((size_t)length, copy.size - at), at);
    }
    if (got < 0) {
        note_result((int)got);
        return SQLITE_IOERR_READ;
    }
    return got == length ? SQLITE_OK : SQLITE_IOERR_SHORT_READ;
}

static int file_truncate(struct sqlite3_file *f, sqlite3_int64 size)
{
    (void)f;
    copy.size = (uint64_t)size;
    return SQLITE_OK;
}

static int file_size(struct sqlite3_file *f, sqlite3_int64 *out)
{
    (void)f;
    *out = (sqlite3_int64)copy.size;
    return SQLITE_OK;
}

/* ---- what the copy does not need ---- */

static int return_zero(struct sqlite3_file *f)
{
    (void)f;
    return 0;
}

static int skip_request(struct sqlite3_file *f, int level)
{
    (void)f;
    (void)level;
    return SQLITE_OK;
}

static int file_is_reserved(struct sqlite3_file *f, int *out)
{
    (void)f;
    *out = 0;
    return SQLITE_OK;
}

static int file_control(struct sqlite3_file *f, int operation, void *argument)
{
    (void)f;
    (void)operation;
    (void)argument;
    return SQLITE_NOTFOUND;
}

static int file_sector_size(struct sqlite3_file *f)
{
    (void)f;
    return SECTOR_BYTES;
}

/* ---- opening and closing ---- */

static int vfs_open(struct sqlite3_vfs *vfs, const char *name, struct sqlite3_file *f, int flags,
                    int *flags_out)
{
    static const struct sqlite3_io_methods methods = {
        .iVersion = 1,
        .xClose = return_zero,
        .xRead = file_read,
        .xWrite = file_write,
        .xTruncate = file_truncate,
        .xSync = skip_request,
        .xFileSize = file_size,
        .xLock = skip_request,
        .xUnlock = skip_request,
        .xCheckReservedLock = file_is_reserved,
        .xFileControl = file_control,
        .xSectorSize = file_sector_size,
        .xDeviceCharacteristics = return_zero,
    };

    (void)vfs;
    (void)name;
    if (flags_out != NULL) {
        *flags_out = flags;
    }
    f->pMethods = (flags & SQLITE_OPEN_MAIN_DB) != 0 ? &methods : NULL;
    return f->pMethods != NULL ? SQLITE_OK : SQLITE_CANTOPEN;
}

static int open_database(struct sqlite3 **db, struct err *e)
{
    const struct sqlite3_vfs *standard = sqlite3_vfs_find(NULL);
    char uri[VERIFY_PATH_MAX];

    if (standard != NULL) {
        copy.vfs = *standard;
        copy.vfs.zName = VFS_NAME;
        copy.vfs.xOpen = vfs_open;
    }
    if (standard == NULL || sqlite3_vfs_register(&copy.vfs, 0) != SQLITE_OK) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the copy of a database");
    }
    int r = verify_make_uri(copy.path, "the copy", "?vfs=" VFS_NAME, uri, sizeof uri, e);
    r = r != 0 ? r : db_open(uri, SQLITE_OPEN_READWRITE | SQLITE_OPEN_URI, CACHE_KIB, db, e);
    return r != 0 ? r : db_exec(*db, PRAGMAS, e);
}

int copy_file_open(const char *path, struct sqlite3 **db, struct err *e)
{
    struct os_stat st = {0};

    ensure(copy.path == NULL);
    *db = NULL;
    copy = (struct copy_file){.path = path,
                              .fd = os_open(path, O_RDWR | O_CREAT | O_NOFOLLOW, COPY_MODE),
                              .window_at = UINT64_MAX};
    int r = copy.fd < 0 ? copy.fd : os_fstat(copy.fd, &st);
    copy.old_size = st.size;
    return r < 0 ? err_os(e, r, "open", path) : open_database(db, e);
}

void copy_file_scrub(struct page_scrub *scrub, uint32_t page_bytes)
{
    copy.scrub = scrub;
    copy.page_bytes = page_bytes;
}

int copy_file_close(struct sqlite3 *db, int result, struct err *e)
{
    const char *path = copy.path;
    int closed = sqlite3_close(db);

    ensure(closed == SQLITE_OK);
    (void)sqlite3_vfs_unregister(&copy.vfs);
    if (result == 0 && copy.size < copy.old_size) {
        note_result(os_ftruncate(copy.fd, copy.size));
    }
    if (copy.fd >= 0) {
        note_result(os_close(copy.fd));
    }
    copy.path = NULL;
    return copy.failure < 0 ? err_os(e, copy.failure, "write", path) : result;
}
