/* The input is a database with small pages. The checkpoint's filter and the sweep only zero bytes,
 * and if SQLite finds the input intact, it reads the same rows afterwards. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/ensure.h"
#include "base/log.h"
#include "os/file.h"
#include "os/os.h"
#include "store/db.h"
#include "store/scrub/gap_filter.h"
#include "store/scrub/sweep.h"

static constexpr uint32_t PAGE_BYTES = 512;
static constexpr int INSTRUCTIONS_MAX = 1000000; /* the schema can hold any statement */

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static char folder[] = "/dev/shm/fuzz-sweep.XXXXXX", path[OS_PATH_BYTES];

static void remove_files(void)
{
    ensure(os_remove_in(folder, "db", nullptr) == 0 &&
           os_remove_in(folder, "db-wal", nullptr) == 0 &&
           os_remove_in(folder, "db-shm", nullptr) == 0);
}

static void remove_folder(void)
{
    remove_files();
    (void)rmdir(folder);
}

static void store(const uint8_t *bytes, size_t size)
{
    if (path[0] == '\0') {
        ensure(mkdtemp(folder) != nullptr && path_join(path, folder, "db", nullptr) == 0);
        ensure(atexit(remove_folder) == 0);
        log_set_level(LOG_ERROR);
    }
    remove_files();
    ensure(os_replace_in(folder, "db", slice_of(bytes, size), nullptr) == 0);
}

static int give_up(void *)
{
    return 1;
}

static bool append_rows(struct sqlite3 *db, const char *sql, struct buf *out)
{
    struct sqlite3_stmt *st = nullptr;
    int r = db_prepare(db, sql, &st, nullptr);

    while (r >= 0 && (r = db_step(st, "read", nullptr)) > 0) {
        for (int column = 0; column < sqlite3_column_count(st); column++) {
            buf_put_slice(out, db_column(st, column));
            buf_put_char(out, '|');
        }
    }
    sqlite3_finalize(st);
    return r == 0;
}

/* The tables are those of the corpus. False unless the file is intact. */
static bool read_rows(struct buf *out)
{
    struct sqlite3 *db;

    buf_clear(out);
    if (db_open(path, SQLITE_OPEN_READONLY, 100, &db, nullptr) != 0) {
        return false;
    }
    sqlite3_progress_handler(db, INSTRUCTIONS_MAX, give_up, nullptr);
    bool intact =
        append_rows(db, "PRAGMA integrity_check", out) && slice_eq(buf_slice(out), SLICE("ok|")) &&
        append_rows(db, "SELECT * FROM sqlite_master", out) &&
        append_rows(db, "SELECT rowid, * FROM t", out) && append_rows(db, "SELECT * FROM k", out);
    sqlite3_close(db);
    return intact;
}

static void check(const uint8_t *data, size_t size, const struct buf *rows)
{
    struct buf now = {};

    ensure(os_load_file(path, size + 1, &now, nullptr) == 0 && now.len == size);
    for (size_t i = 0; i < size; i++) {
        ensure(now.ptr[i] == 0 || (uint8_t)now.ptr[i] == data[i]);
    }
    ensure(rows == nullptr || (read_rows(&now) && slice_eq(buf_slice(&now), buf_slice(rows))));
    buf_free(&now);
}

static void run_sweep(void)
{
    const atomic_bool never = false;
    struct sweep *w = nullptr;

    if (sweep_open(path, true, &w, nullptr) == 0) {
        while (sweep_progress(w).next_page != 0 && sweep_hold(w, nullptr) == 0) {
            ensure(sweep_slice(w, UINT64_MAX, &never, nullptr) == 0);
        }
    }
    sweep_close(w);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    size -= size % PAGE_BYTES;
    if (size == 0 || data[16] != PAGE_BYTES >> 8) {
        return 0;
    }
    /* The file's header has the page size at 16, and the reserved bytes at 20. */
    const struct page_format format = {.page_bytes = PAGE_BYTES,
                                       .usable_bytes = PAGE_BYTES - data[20],
                                       .page_count = (uint32_t)(size / PAGE_BYTES),
                                       .has_pointer_maps = true};
    uint8_t *filtered = malloc(size), page[PAGE_BYTES];
    struct buf rows = {};

    store(data, size);
    bool intact = read_rows(&rows);
    run_sweep();
    check(data, size, intact ? &rows : nullptr);

    ensure(filtered != nullptr);
    for (size_t at = 0; at < size; at += PAGE_BYTES) {
        memcpy(page, data + at, PAGE_BYTES);
        gap_filter_page(&format, (uint32_t)(at / PAGE_BYTES + 1), page);
        memcpy(filtered + at, page, PAGE_BYTES);
    }
    store(filtered, size);
    check(data, size, intact ? &rows : nullptr);
    free(filtered);
    buf_free(&rows);
    return 0;
}
