/* The layouts are those of https://www.sqlite.org/fileformat2.html. */
#include "store/restore/page_scrub.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/ensure.h"
#include "os/file.h"
#include "os/os.h"

static constexpr uint32_t PAGE_BYTES_MAX = 65536;
static constexpr uint32_t FILE_HEADER_BYTES = 100;
static constexpr uint32_t FIRST_TRUNK_AT = 32; /* in the file's header */
static constexpr uint32_t LOCK_BYTE_AT = 1u << 30;
static constexpr uint32_t MAP_ENTRY_BYTES = 5;
static constexpr uint8_t MAP_FREE_PAGE = 2;

enum page_type : uint8_t {
    INDEX_INTERIOR = 2,
    TABLE_INTERIOR = 5,
    INDEX_LEAF = 10,
    TABLE_LEAF = 13
};

struct page_scrub {
    struct page_format format;
    int fd;
    uint32_t map_number; /* of the latest pointer map; 0: none yet */
    uint8_t map[PAGE_BYTES_MAX], page[PAGE_BYTES_MAX], other[PAGE_BYTES_MAX];
    uint8_t overflows[]; /* a bit for each page number: one of its cells has overflow pages */
};

static uint32_t get16(const uint8_t *at)
{
    return (uint32_t)at[0] << 8 | at[1];
}

static uint32_t get32(const uint8_t *at)
{
    return get16(at) << 16 | get16(at + 2);
}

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

/* ---- b-tree pages ---- */

struct tree_page {
    enum page_type type;
    uint32_t pointers_at, cell_count, cells_at, first_free_block;
};

/* Overflow and trunk pages begin with a page number. Below 2^25, its first byte is no type. */
static bool parse_tree_page(const struct page_format *f, uint32_t number, const uint8_t *page,
                            struct tree_page *out)
{
    uint32_t header_at = number == 1 ? FILE_HEADER_BYTES : 0;
    const uint8_t *header = page + header_at;
    bool is_leaf = header[0] == INDEX_LEAF || header[0] == TABLE_LEAF;

    if ((!is_leaf && header[0] != INDEX_INTERIOR && header[0] != TABLE_INTERIOR) ||
        get32(page) <= f->page_count) {
        return false;
    }
    *out = (struct tree_page){.type = header[0],
                              .first_free_block = get16(header + 1),
                              .cell_count = get16(header + 3),
                              .cells_at = get16(header + 5) != 0 ? get16(header + 5) : 65536,
                              .pointers_at = header_at + (is_leaf ? 8 : 12)};
    return out->pointers_at + 2 * out->cell_count <= out->cells_at &&
           out->cells_at <= f->usable_bytes;
}

static void zero_gaps(const struct page_format *f, const struct tree_page *t, uint8_t *page)
{
    uint32_t gap_at = t->pointers_at + 2 * t->cell_count, end = t->cells_at;

    memset(page + gap_at, 0, t->cells_at - gap_at);
    for (uint32_t at = t->first_free_block; at >= end && at + 4 <= f->usable_bytes;
         at = get16(page + at)) {
        end = at + get16(page + at + 2);
        if (end < at + 4 || end > f->usable_bytes) {
            return;
        }
        memset(page + at + 4, 0, end - at - 4);
    }
}

static uint64_t take_varint(const uint8_t *page, uint32_t *at, uint32_t end)
{
    uint64_t value = 0;

    for (int length = 1; *at < end; length++) {
        uint8_t byte = page[(*at)++];

        if (length == 9) {
            return value << 8 | byte;
        }
        value = value << 7 | (byte & 0x7f);
        if (byte < 0x80) {
            break;
        }
    }
    return value;
}

struct overflow {
    uint32_t first_page;
    uint64_t bytes;
};

static bool find_overflow(const struct page_format *f, const struct tree_page *t,
                          const uint8_t *page, uint32_t cell, struct overflow *out)
{
    uint32_t usable = f->usable_bytes;
    uint32_t at = get16(page + t->pointers_at + 2 * cell) + (t->type == INDEX_INTERIOR ? 4 : 0);
    uint64_t payload = take_varint(page, &at, usable);
    uint32_t local_max = t->type == TABLE_LEAF ? usable - 35 : (usable - 12) * 64 / 255 - 23;

    if (t->type == TABLE_INTERIOR || payload <= local_max) {
        return false;
    }
    if (t->type == TABLE_LEAF) {
        (void)take_varint(page, &at, usable); /* the row's ID */
    }
    uint32_t local_min = (usable - 12) * 32 / 255 - 23;
    uint32_t local = local_min + (uint32_t)((payload - local_min) % (usable - 4));

    local = local <= local_max ? local : local_min;
    if (at + local + 4 > usable) {
        return false;
    }
    *out = (struct overflow){.first_page = get32(page + at + local), .bytes = payload - local};
    return true;
}

/* ---- pages on their way ---- */

static uint32_t map_of(const struct page_format *f, uint32_t number)
{
    uint32_t span = f->usable_bytes / MAP_ENTRY_BYTES + 1;

    if (!f->has_pointer_maps || number < 2) {
        return 0;
    }
    uint32_t map = (number - 2) / span * span + 2;
    return map == LOCK_BYTE_AT / f->page_bytes + 1 ? map + 1 : map;
}

/* The bytes that the page would use as a trunk of the list of free pages. 0: it cannot be one. */
static uint32_t trunk_bytes(const struct page_format *f, const uint8_t *page)
{
    uint32_t leaves = get32(page + 4);

    return get32(page) <= f->page_count && leaves <= f->usable_bytes / 4 - 2 ? 8 + 4 * leaves : 0;
}

void page_scrub_page(struct page_scrub *s, uint32_t number, uint8_t *page)
{
    const struct page_format *f = &s->format;
    uint32_t map = map_of(f, number);
    struct tree_page t;

    ensure(number >= 1 && number <= f->page_count);
    if (map == number) {
        s->map_number = map;
        memcpy(s->map, page, f->page_bytes);
    } else if (map != 0 && map == s->map_number && number > map &&
               s->map[MAP_ENTRY_BYTES * (number - map - 1)] == MAP_FREE_PAGE) {
        uint32_t used = trunk_bytes(f, page);

        memset(page + used, 0, f->usable_bytes - used);
    } else if (parse_tree_page(f, number, page, &t)) {
        zero_gaps(f, &t, page);
        for (uint32_t cell = 0; cell < t.cell_count; cell++) {
            if (find_overflow(f, &t, page, cell, &(struct overflow){})) {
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

    if (r != 0 || count == 0 || (end[0] == 0 && memcmp(end, end + 1, count - 1) == 0)) {
        return r;
    }
    memset(end, 0, count);
    return os_pwrite_all(s->fd, end, count, offset_of(s, number) + used, nullptr);
}

/* A free page can look like the b-tree page that it was, with links to pages now in other use. */
static int zero_free_pages(struct page_scrub *s)
{
    int r = read_start(s, 1, s->page, FILE_HEADER_BYTES);
    uint32_t trunk = get32(s->page + FIRST_TRUNK_AT);

    for (uint32_t left = s->format.page_count; r == 0 && left > 0 && can_be_linked(s, trunk);
         left--) {
        r = read_start(s, trunk, s->page, s->format.usable_bytes);
        uint32_t used = trunk_bytes(&s->format, s->page);

        if (r != 0 || used == 0) {
            break;
        }
        r = zero_end(s, trunk, used);
        for (uint32_t at = 8; r == 0 && at < used; at += 4) {
            uint32_t leaf = get32(s->page + at);

            r = can_be_linked(s, leaf) ? zero_end(s, leaf, 0) : 0;
        }
        trunk = get32(s->page);
    }
    return r;
}

static int zero_overflow_end(struct page_scrub *s, struct overflow rest)
{
    uint32_t capacity = s->format.usable_bytes - 4, number = rest.first_page;

    if (rest.bytes % capacity == 0 || rest.bytes / capacity > s->format.page_count) {
        return 0;
    }
    for (; can_be_linked(s, number); rest.bytes -= capacity) {
        uint8_t next[4];
        int r = read_start(s, number, next, sizeof next);

        if (r != 0 || rest.bytes < capacity) {
            return r == 0 && get32(next) == 0 ? zero_end(s, number, 4 + (uint32_t)rest.bytes) : r;
        }
        number = get32(next);
    }
    return 0;
}

static int zero_overflow_ends(struct page_scrub *s, uint32_t number)
{
    struct overflow overflow;
    struct tree_page t;
    int r = read_start(s, number, s->page, s->format.usable_bytes);

    if (r != 0 || !parse_tree_page(&s->format, number, s->page, &t)) {
        return r;
    }
    for (uint32_t cell = 0; r == 0 && cell < t.cell_count; cell++) {
        if (find_overflow(&s->format, &t, s->page, cell, &overflow)) {
            r = zero_overflow_end(s, overflow);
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
