/* page_layout: says which bytes of a page of an SQLite database are unused, by the layouts of
 * https://www.sqlite.org/fileformat2.html. Any bytes may be given. */
#ifndef STORE_PAGE_LAYOUT_H
#define STORE_PAGE_LAYOUT_H

#include <stdint.h>

#include "base/err.h"

struct sqlite3;

constexpr uint32_t PAGE_BYTES_MAX = 65536;
constexpr uint32_t PAGE_FILE_HEADER_BYTES = 100;
constexpr uint32_t PAGE_LINK_BYTES = 4; /* the number of the next page, in an overflow page */

struct page_format {
    uint32_t page_bytes;
    uint32_t usable_bytes; /* without the reserved end of each page */
    uint32_t page_count;
    bool has_pointer_maps; /* with auto_vacuum */
};

/* Of the connection's main database. */
int page_format_read(struct sqlite3 *db, struct page_format *out, struct err *e) MUST_CHECK;

/* A page number or another big-endian number of four bytes. */
uint32_t page_get32(const uint8_t *at);

/* ---- pointer maps ---- */

enum page_role : uint8_t {
    PAGE_ROOT = 1,
    PAGE_FREE = 2,
    PAGE_FIRST_OVERFLOW = 3,
    PAGE_LATER_OVERFLOW = 4,
    PAGE_BRANCH_OR_LEAF = 5
};

struct page_entry {
    enum page_role role; /* any value in a damaged map */
    uint32_t parent;
};

/* The pointer map that has a page's entry. It is `number` for a map, and 0 for the first page, the
 * page with the locks, and in a file without maps. Pages are numbered from 1. */
uint32_t page_map_of(const struct page_format *f, uint32_t number);
/* `map` holds the page page_map_of(f, number), which is neither 0 nor `number`. */
struct page_entry page_entry_in(const struct page_format *f, const uint8_t *map, uint32_t number);

/* ---- b-tree pages ---- */

/* Borrows the format and the bytes. */
struct tree_page {
    const struct page_format *format;
    const uint8_t *bytes;
    uint8_t type, fragment_bytes;
    uint32_t pointers_at, cell_count, cells_at, first_free_block;
};

/* Reads the header. False for every overflow page and every trunk of the list of free pages, as
 * long as f->page_count is not too low. The caller must rule out a pointer map. */
bool tree_page_parse(const struct page_format *f, uint32_t number, const uint8_t *page,
                     struct tree_page *out);
/* Whether its cells, free blocks and fragments fill the content area exactly, with no overlap. */
bool tree_page_is_sound(const struct tree_page *t);

struct page_cell {
    uint32_t at, bytes;
    uint32_t first_overflow_page, overflow_bytes; /* 0 if the payload is all in the page */
};

/* False if the cell does not lie within the content area. */
bool tree_page_cell(const struct tree_page *t, uint32_t index, struct page_cell *out);

struct page_gap {
    uint32_t at, bytes;
    uint32_t next_block; /* 0: none */
};

/* Steps through the unused ranges that are not all zeros: the one behind the cell pointers, and the
 * free blocks without their headers. Start with a zeroed *gap. Fragments, of up to three bytes, are
 * left out. The ranges lie within the page, but are surely unused only if the page is sound. */
bool tree_page_next_remnant(const struct tree_page *t, struct page_gap *gap);

/* Zeroes those ranges if the page is sound. `page` is t->bytes. */
void tree_page_zero_gaps(const struct tree_page *t, uint8_t *page);

bool page_is_zeros(const uint8_t *at, uint32_t bytes);

#endif
