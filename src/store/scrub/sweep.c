/* The file is read and written through SQLite's own descriptor, because closing another one would
 * drop the process's locks. Doubt is no error: the page stays as it is, and the sweep goes on. */
#include "store/scrub/sweep.h"

#include <stdlib.h>

#include "base/ensure.h"
#include "base/log.h"
#include "os/os.h"
#include "store/db.h"
#include "store/store.h"

static constexpr int CACHE_KIB = 64;
static constexpr uint32_t FRAGMENT_BYTES_MAX = 3;
static constexpr uint32_t CLOCK_PAGES = 64; /* between two looks at the clock */

struct sweep {
    struct sqlite3 *db;
    struct sqlite3_file *file;
    bool with_gaps;
    struct sweep_progress progress;
    /* of a slice */
    struct page_format format;
    int failure;         /* SQLite's code for a write that failed */
    bool has_written;    /* for the current page */
    uint32_t map_number; /* of the page in `map`; 0: none */
    uint8_t map[PAGE_BYTES_MAX], page[PAGE_BYTES_MAX];
};

int sweep_open(const char *path, bool with_gaps, struct sweep **out, struct err *e)
{
    struct sweep *w = calloc(1, sizeof *w);

    if (w == nullptr) {
        return err_set(e, ERR_NO_MEMORY, "scrub " STORE_FILE ": out of memory");
    }
    int r = db_open(path, SQLITE_OPEN_READWRITE, CACHE_KIB, &w->db, e);
    if (r != 0) {
        free(w);
        return r;
    }
    r = sqlite3_file_control(w->db, "main", SQLITE_FCNTL_FILE_POINTER, (void *)&w->file);
    ensure(r == SQLITE_OK && w->file->pMethods != nullptr);
    w->with_gaps = with_gaps;
    w->progress.next_page = 1;
    *out = w;
    return 0;
}

void sweep_close(struct sweep *w)
{
    if (w != nullptr) {
        sqlite3_close(w->db);
        free(w);
    }
}

struct sweep_progress sweep_progress(const struct sweep *w)
{
    return w->progress;
}

/* ---- the file ---- */

static sqlite3_int64 offset_of(const struct sweep *w, uint32_t number)
{
    return (sqlite3_int64)(number - 1) * w->format.page_bytes;
}

static bool read_page(struct sweep *w, uint32_t number, uint8_t *out)
{
    return number >= 1 && number <= w->format.page_count &&
           w->file->pMethods->xRead(w->file, out, (int)w->format.page_bytes,
                                    offset_of(w, number)) == SQLITE_OK;
}

/* A range as short as a fragment stays. That also keeps a single NUL away from write_page of db.c,
 * which would take it for the growth of the WAL's index, and zero the whole page. */
static void write_zeros(struct sweep *w, uint32_t number, uint32_t at, uint32_t bytes)
{
    static uint8_t zeros[PAGE_BYTES_MAX]; /* not const, so that the program does not carry them */

    ensure(at > 0 && at + bytes <= w->format.usable_bytes);
    if (bytes > FRAGMENT_BYTES_MAX && w->failure == SQLITE_OK) {
        w->has_written = true;
        w->failure =
            w->file->pMethods->xWrite(w->file, zeros, (int)bytes, offset_of(w, number) + at);
    }
}

/* Its role is 0 if the page has no entry, or the map cannot be read. */
static struct page_entry entry_of(struct sweep *w, uint32_t number)
{
    uint32_t map = page_map_of(&w->format, number);

    if (number == 1) {
        return (struct page_entry){.role = PAGE_ROOT};
    }
    if (map == 0 || map == number || number > w->format.page_count) {
        return (struct page_entry){};
    }
    if (w->map_number != map) {
        w->map_number = read_page(w, map, w->map) ? map : 0;
    }
    return w->map_number == map ? page_entry_in(&w->format, w->map, number) : (struct page_entry){};
}

/* ---- pages; false means doubt ---- */

static bool read_tree_page(struct sweep *w, uint32_t number, struct tree_page *out)
{
    enum page_role role = entry_of(w, number).role;

    return (role == PAGE_ROOT || role == PAGE_BRANCH_OR_LEAF) && read_page(w, number, w->page) &&
           tree_page_parse(&w->format, number, w->page, out) && tree_page_is_sound(out);
}

static bool zero_gaps(struct sweep *w, uint32_t number)
{
    struct tree_page t;

    if (!read_tree_page(w, number, &t)) {
        return false;
    }
    for (struct page_gap gap = {}; tree_page_next_remnant(&t, &gap);) {
        write_zeros(w, number, gap.at, gap.bytes);
    }
    return true;
}

/* The payload of the chain from `first`. 0 unless exactly one cell of `owner` names it. */
static uint32_t chain_bytes(struct sweep *w, uint32_t owner, uint32_t first)
{
    uint32_t bytes = 0, found = 0;
    struct page_cell cell;
    struct tree_page t;

    if (!read_tree_page(w, owner, &t)) {
        return 0;
    }
    for (uint32_t index = 0; index < t.cell_count; index++) {
        if (tree_page_cell(&t, index, &cell) && cell.first_overflow_page == first) {
            bytes = cell.overflow_bytes;
            found++;
        }
    }
    return found == 1 ? bytes : 0;
}

/* SQLite does not clear a free page before it becomes an overflow page. */
static bool zero_chain_end(struct sweep *w, uint32_t owner, uint32_t first)
{
    const uint32_t capacity = w->format.usable_bytes - PAGE_LINK_BYTES;
    uint32_t bytes = chain_bytes(w, owner, first), number = first;

    if (bytes % capacity == 0) {
        return bytes != 0;
    }
    for (; bytes > capacity; bytes -= capacity) {
        uint32_t next = read_page(w, number, w->page) ? page_get32(w->page) : 0;
        struct page_entry entry = entry_of(w, next);

        if (entry.role != PAGE_LATER_OVERFLOW || entry.parent != number) {
            return false;
        }
        number = next;
    }
    if (!read_page(w, number, w->page) || page_get32(w->page) != 0) {
        return false;
    }
    if (!page_is_zeros(w->page + PAGE_LINK_BYTES + bytes, capacity - bytes)) {
        write_zeros(w, number, PAGE_LINK_BYTES + bytes, capacity - bytes);
    }
    return true;
}

static bool visit(struct sweep *w, uint32_t number)
{
    uint32_t map = page_map_of(&w->format, number);

    if (map == number || (map == 0 && number != 1)) { /* a map, or the page with the locks */
        return true;
    }
    struct page_entry entry = entry_of(w, number);
    switch (entry.role) {
    case PAGE_ROOT:
    case PAGE_BRANCH_OR_LEAF:
        return !w->with_gaps || zero_gaps(w, number);
    case PAGE_FIRST_OVERFLOW:
        return zero_chain_end(w, entry.parent, number);
    case PAGE_LATER_OVERFLOW:
    case PAGE_FREE:
        return true;
    default:
        return false;
    }
}

/* ---- slices ---- */

static int release(struct sweep *w, struct err *e)
{
    return sqlite3_get_autocommit(w->db) != 0 ? 0 : db_exec(w->db, "ROLLBACK", e);
}

/* The WAL is measured after the transaction has begun, and cannot be emptied while that lasts. */
int sweep_hold(struct sweep *w, struct err *e)
{
    struct os_stat wal;
    int r = db_exec(w->db, "BEGIN", e);

    r = r != 0 ? r : page_format_read(w->db, &w->format, e);
    if (r == 0) {
        ensure(sqlite3_txn_state(w->db, "main") == SQLITE_TXN_READ);
        const char *path = sqlite3_filename_wal(sqlite3_db_filename(w->db, "main"));
        r = os_stat(path, &wal) == 0 && wal.size == 0 ? 0 : 1;
    }
    if (r != 0) {
        int released = release(w, r < 0 ? nullptr : e);
        return r < 0 || released == 0 ? r : released;
    }
    w->map_number = 0;
    w->progress.page_count = w->format.page_count;
    return 0;
}

static void note_doubt(struct sweep *w, uint32_t number)
{
    if (!w->progress.has_doubts) {
        log_line(LOG_WARN, "store",
                 "page %u of " STORE_FILE " is unreadable or damaged, so deleted text may stay in "
                 "it; run `tallyman verify`",
                 number);
    }
    w->progress.has_doubts = true;
}

int sweep_slice(struct sweep *w, uint64_t until_ns, const atomic_bool *cancel, struct err *e)
{
    const uint32_t last = w->format.has_pointer_maps ? w->format.page_count : 0;
    uint32_t number = w->progress.next_page, first_changed = 0;

    ensure(number != 0 && sqlite3_txn_state(w->db, "main") == SQLITE_TXN_READ);
    w->progress.has_doubts |= !w->format.has_pointer_maps;
    while (number <= last && w->failure == SQLITE_OK) {
        w->has_written = false;
        if (!visit(w, number)) {
            note_doubt(w, number);
        }
        first_changed = first_changed == 0 && w->has_written ? number : first_changed;
        if (number++ % CLOCK_PAGES == 0 && (*cancel || os_clock_mono_ns() >= until_ns)) {
            break;
        }
    }
    if (first_changed != 0 && w->failure == SQLITE_OK) {
        w->failure = w->file->pMethods->xSync(w->file, SQLITE_SYNC_NORMAL);
    }
    w->progress.next_page = first_changed != 0 ? first_changed : number <= last ? number : 0;
    int r = release(w, e);
    return w->failure == SQLITE_OK
               ? r
               : err_set(e, w->failure == SQLITE_FULL ? ERR_NO_SPACE : ERR_IO,
                         "overwrite deleted text in " STORE_FILE ": %s (SQLite code %d)",
                         sqlite3_errstr(w->failure), w->failure);
}
