/* The open file gets a copy of its table of methods, in which only xWrite differs. So the filter
 * sees neither the WAL nor another connection's files, and works above any VFS. */
#include "store/scrub/gap_filter.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "store/db.h"

/* Far more pages than one WAL can add to the file. */
static constexpr uint32_t GROWTH_PAGES = (1u << 25) - GAP_FILTER_PAGES_MAX;

struct gap_filter {
    struct sqlite3_io_methods methods; /* first, so that the file leads to its filter */
    const struct sqlite3_io_methods *own;
    struct sqlite3_file *file;
    struct page_format format; /* its page_count is an upper bound */
    uint8_t page[];
};

void gap_filter_page(const struct page_format *f, uint32_t number, uint8_t *page)
{
    struct tree_page t;

    if (page_map_of(f, number) != number && tree_page_parse(f, number, page, &t)) {
        tree_page_zero_gaps(&t, page);
    }
}

static int write_filtered(struct sqlite3_file *file, const void *bytes, int length,
                          sqlite3_int64 at)
{
    struct gap_filter *g = (struct gap_filter *)(uintptr_t)file->pMethods;
    const uint32_t page_bytes = g->format.page_bytes;

    if (length == (int)page_bytes && at % page_bytes == 0) {
        bytes = memcpy(g->page, bytes, page_bytes);
        gap_filter_page(&g->format, (uint32_t)(at / page_bytes + 1), g->page);
    }
    return g->own->xWrite(file, bytes, length, at);
}

int gap_filter_attach(struct sqlite3 *db, struct gap_filter **out, struct err *e)
{
    struct sqlite3_file *file = nullptr;
    struct page_format format;
    int r = page_format_read(db, &format, e);

    if (r != 0) {
        return r;
    }
    r = sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, (void *)&file);
    ensure(r == SQLITE_OK && file->pMethods != nullptr);
    struct gap_filter *g = malloc(sizeof *g + format.page_bytes);
    if (g == nullptr) {
        return err_set(e, ERR_NO_MEMORY, "start the checkpointer: out of memory");
    }
    /* A VACUUM can add pointer maps at any time, so their places are always spared. */
    format.has_pointer_maps = true;
    format.page_count = (uint32_t)MIN((uint64_t)format.page_count + GROWTH_PAGES, UINT32_MAX);
    *g = (struct gap_filter){
        .methods = *file->pMethods, .own = file->pMethods, .file = file, .format = format};
    g->methods.iVersion = MIN(g->methods.iVersion, 3); /* that of the copied struct */
    g->methods.xWrite = write_filtered;
    file->pMethods = &g->methods;
    *out = g;
    return 0;
}

void gap_filter_free(struct gap_filter *g)
{
    free(g);
}

void gap_filter_prepare(struct gap_filter *g)
{
    sqlite3_int64 bytes = 0;

    if (g->own->xFileSize(g->file, &bytes) == SQLITE_OK) {
        g->format.page_count =
            (uint32_t)MIN(bytes / g->format.page_bytes + GROWTH_PAGES, UINT32_MAX);
    }
}
