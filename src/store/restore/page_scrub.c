/* Walks the trees and the free list of a copy. page_layout.h finds each page's unused bytes. */
#include "store/restore/page_scrub.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/ensure.h"
#include "os/file.h"
#include "os/os.h"

static constexpr uint32_t FIRST_TRUNK_AT = 32; /* in the file's header */

struct page_scrub {
    struct page_format format;
    int fd;
    uint32_t map_number; /* of the latest pointer map; 0: none yet */
    uint8_t map[PAGE_BYTES_MAX], page[PAGE_BYTES_MAX], other[PAGE_BYTES_MAX];
    uint8_t overflows[]; /* a bit for each page number: one of its cells has overflow pages */
};

struct page_scrub *page_scrub_new(struct page_format format)
{
    ensure(format.page_bytes <= PAGE_BYTES_MAX && format.usable_bytes <= format.page_bytes &&
           format.usable_bytes >= 256);
    struct page_scrub *s = calloc(1, sizeof *s + format.page_count / 8 + 1);

    if (s != nullptr) {
        s->format = format;
    }
    return s;
}

void page_scrub_free(struct page_scrub *s)
{
    free(s);
}

/* ---- pages on their way ---- */

static bool has_overflow(const struct tree_page *t, uint32_t index, struct page_cell *cell)
{
    return tree_page_cell(t, index, cell) && cell->overflow_bytes != 0;
}

/* The bytes that the page would use as a trunk of the list of free pages. 0: it cannot be one. */
static uint32_t trunk_bytes(const struct page_format *f, const uint8_t *page)
{
    uint32_t leaves = page_get32(page + 4);

    return page_get32(page) <= f->page_count && leaves <= f->usable_bytes / 4 - 2 ? 8 + 4 * leaves
                                                                                  : 0;
}

void page_scrub_page(struct page_scrub *s, uint32_t number, uint8_t *page)
{
    const struct page_format *f = &s->format;
    uint32_t map = page_map_of(f, number);
    struct tree_page t;

    ensure(number >= 1 && number <= f->page_count);
    if (map == number) {
        s->map_number = map;
        memcpy(s->map, page, f->page_bytes);
    } else if (map != 0 && map == s->map_number && number > map &&
               page_entry_in(f, s->map, number).role == PAGE_FREE) {
        uint32_t used = trunk_bytes(f, page);

        memset(page + used, 0, f->usable_bytes - used);
    } else if (tree_page_parse(f, number, page, &t)) {
        tree_page_zero_gaps(&t, page);
        for (uint32_t index = 0; index < t.cell_count; index++) {
            if (has_overflow(&t, index, &(struct page_cell){})) {
                s->overflows[number / 8] |= (uint8_t)(1u << number % 8);
                break;
            }
        }
    }
}

/* ---- the complete copy ---- */

static bool can_be_linked(const struct page_scrub *s, uint32_t number)
{
    return number >= 2 && number <= s->format.page_count;
}

static uint64_t offset_of(const struct page_scrub *s, uint32_t number)
{
    return (uint64_t)(number - 1) * s->format.page_bytes;
}

static int read_start(const struct page_scrub *s, uint32_t number, uint8_t *out, uint32_t bytes)
{
    int64_t got = os_pread_full(s->fd, out, bytes, offset_of(s, number));

    return got < 0 ? (int)got : got == bytes ? 0 : -EIO;
}

static int zero_end(struct page_scrub *s, uint32_t number, uint32_t used)
{
    uint32_t count = s->format.usable_bytes - used;
    uint8_t *end = s->other + used;
    int r = read_start(s, number, s->other, s->format.usable_bytes);

    if (r != 0 || page_is_zeros(end, count)) {
        return r;
    }
    memset(end, 0, count);
    return os_pwrite_all(s->fd, end, count, offset_of(s, number) + used, nullptr);
}

/* A free page can look like the b-tree page that it was, with links to pages now in other use. */
static int zero_free_pages(struct page_scrub *s)
{
    int r = read_start(s, 1, s->page, PAGE_FILE_HEADER_BYTES);
    uint32_t trunk = page_get32(s->page + FIRST_TRUNK_AT);

    for (uint32_t left = s->format.page_count; r == 0 && left > 0 && can_be_linked(s, trunk);
         left--) {
        r = read_start(s, trunk, s->page, s->format.usable_bytes);
        uint32_t used = trunk_bytes(&s->format, s->page);

        if (r != 0 || used == 0) {
            break;
        }
        r = zero_end(s, trunk, used);
        for (uint32_t at = 8; r == 0 && at < used; at += 4) {
            uint32_t leaf = page_get32(s->page + at);

            r = can_be_linked(s, leaf) ? zero_end(s, leaf, 0) : 0;
        }
        trunk = page_get32(s->page);
    }
    return r;
}

static int zero_overflow_end(struct page_scrub *s, const struct page_cell *cell)
{
    uint32_t capacity = s->format.usable_bytes - PAGE_LINK_BYTES;
    uint32_t number = cell->first_overflow_page, bytes = cell->overflow_bytes;

    if (bytes % capacity == 0 || bytes / capacity > s->format.page_count) {
        return 0;
    }
    for (; can_be_linked(s, number); bytes -= capacity) {
        uint8_t next[PAGE_LINK_BYTES];
        int r = read_start(s, number, next, sizeof next);

        if (r != 0 || bytes < capacity) {
            return r == 0 && page_get32(next) == 0 ? zero_end(s, number, PAGE_LINK_BYTES + bytes)
                                                   : r;
        }
        number = page_get32(next);
    }
    return 0;
}

static int zero_overflow_ends(struct page_scrub *s, uint32_t number)
{
    struct page_cell cell;
    struct tree_page t;
    int r = read_start(s, number, s->page, s->format.usable_bytes);

    if (r != 0 || !tree_page_parse(&s->format, number, s->page, &t)) {
        return r;
    }
    for (uint32_t index = 0; r == 0 && index < t.cell_count; index++) {
        if (has_overflow(&t, index, &cell)) {
            r = zero_overflow_end(s, &cell);
        }
    }
    return r;
}

int page_scrub_finish(struct page_scrub *s, int fd)
{
    s->fd = fd;
    int r = zero_free_pages(s);

    for (uint64_t number = 1; r == 0 && number <= s->format.page_count; number++) {
        if ((s->overflows[number / 8] >> number % 8 & 1) != 0) {
            r = zero_overflow_ends(s, (uint32_t)number);
        }
    }
    return r;
}
