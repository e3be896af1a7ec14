/* A page may be damaged, so each offset is checked before it is followed. */
#include "store/scrub/page_layout.h"

#include <string.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "store/sql.h"

static constexpr uint32_t LOCK_BYTE_AT = 1u << 30;
static constexpr uint32_t MAP_ENTRY_BYTES = 5;
static constexpr uint32_t BLOCK_HEADER_BYTES = 4; /* also the least that a cell takes */
static constexpr uint32_t WORD_BITS = 64;

enum page_type : uint8_t {
    INDEX_INTERIOR = 2,
    TABLE_INTERIOR = 5,
    INDEX_LEAF = 10,
    TABLE_LEAF = 13
};

int page_format_read(struct sqlite3 *db, struct page_format *out, struct err *e)
{
    static const char sql[] = "SELECT page_size, page_count, auto_vacuum"
                              " FROM pragma_page_size, pragma_page_count, pragma_auto_vacuum";
    int64_t found[3] = {};
    int reserved_bytes = -1; /* asks without changing it */
    int r = sql_numbers(db, sql, nullptr, found, e);

    if (r != 0) {
        return r;
    }
    (void)sqlite3_file_control(db, "main", SQLITE_FCNTL_RESERVE_BYTES, &reserved_bytes);
    *out = (struct page_format){.page_bytes = (uint32_t)found[0],
                                .usable_bytes = (uint32_t)(found[0] - MAX(reserved_bytes, 0)),
                                .page_count = (uint32_t)MAX(found[1], 1),
                                .has_pointer_maps = found[2] != 0};
    ensure(out->page_bytes <= PAGE_BYTES_MAX && out->usable_bytes <= out->page_bytes);
    return 0;
}

static uint32_t get16(const uint8_t *at)
{
    return (uint32_t)at[0] << 8 | at[1];
}

uint32_t page_get32(const uint8_t *at)
{
    return get16(at) << 16 | get16(at + 2);
}

bool page_is_zeros(const uint8_t *at, uint32_t bytes)
{
    return bytes == 0 || (at[0] == 0 && memcmp(at, at + 1, bytes - 1) == 0);
}

/* ---- pointer maps ---- */

uint32_t page_map_of(const struct page_format *f, uint32_t number)
{
    uint32_t span = f->usable_bytes / MAP_ENTRY_BYTES + 1;
    uint32_t lock_page = LOCK_BYTE_AT / f->page_bytes + 1;

    if (!f->has_pointer_maps || number < 2 || number == lock_page) {
        return 0;
    }
    uint32_t map = (number - 2) / span * span + 2;
    return map == lock_page ? map + 1 : map;
}

struct page_entry page_entry_in(const struct page_format *f, const uint8_t *map, uint32_t number)
{
    uint32_t map_number = page_map_of(f, number);

    ensure(map_number != 0 && map_number < number);
    const uint8_t *entry = map + (size_t)MAP_ENTRY_BYTES * (number - map_number - 1);
    return (struct page_entry){.role = entry[0], .parent = page_get32(entry + 1)};
}

/* ---- b-tree pages ---- */

/* Overflow and trunk pages begin with a page number. Below 2^25, its first byte is no type. */
bool tree_page_parse(const struct page_format *f, uint32_t number, const uint8_t *page,
                     struct tree_page *out)
{
    uint32_t header_at = number == 1 ? PAGE_FILE_HEADER_BYTES : 0;
    const uint8_t *header = page + header_at;
    bool is_leaf = header[0] == INDEX_LEAF || header[0] == TABLE_LEAF;

    if ((!is_leaf && header[0] != INDEX_INTERIOR && header[0] != TABLE_INTERIOR) ||
        page_get32(page) <= f->page_count) {
        return false;
    }
    *out = (struct tree_page){.format = f,
                              .bytes = page,
                              .type = header[0],
                              .first_free_block = get16(header + 1),
                              .cell_count = get16(header + 3),
                              .cells_at = get16(header + 5) != 0 ? get16(header + 5) : 65536,
                              .fragment_bytes = header[7],
                              .pointers_at = header_at + (is_leaf ? 8 : 12)};
    return out->pointers_at + 2 * out->cell_count <= out->cells_at &&
           out->cells_at <= f->usable_bytes;
}

/* False if it does not end before `end`. */
static bool take_varint(const uint8_t *page, uint32_t *at, uint32_t end, uint64_t *value)
{
    *value = 0;
    for (int length = 1; *at < end; length++) {
        uint8_t byte = page[(*at)++];

        *value = length == 9 ? *value << 8 | byte : *value << 7 | (byte & 0x7f);
        if (length == 9 || byte < 0x80) {
            return true;
        }
    }
    return false;
}

/* The part of a payload that stays in the b-tree page. */
static uint32_t local_bytes(const struct tree_page *t, uint32_t payload)
{
    uint32_t usable = t->format->usable_bytes;
    uint32_t local_max = t->type == TABLE_LEAF ? usable - 35 : (usable - 12) * 64 / 255 - 23;
    uint32_t local_min = (usable - 12) * 32 / 255 - 23;

    if (payload <= local_max) {
        return payload;
    }
    uint32_t local = local_min + (payload - local_min) % (usable - PAGE_LINK_BYTES);
    return local <= local_max ? local : local_min;
}

bool tree_page_cell(const struct tree_page *t, uint32_t index, struct page_cell *out)
{
    const bool is_table = t->type == TABLE_LEAF || t->type == TABLE_INTERIOR;
    const bool has_child = t->type == INDEX_INTERIOR || t->type == TABLE_INTERIOR;
    const uint32_t usable = t->format->usable_bytes;
    uint64_t payload = 0, row_id;

    ensure(index < t->cell_count);
    const uint32_t start = get16(t->bytes + t->pointers_at + (size_t)2 * index);
    uint32_t at = start + (has_child ? PAGE_LINK_BYTES : 0);
    if (start < t->cells_at ||
        (t->type != TABLE_INTERIOR && !take_varint(t->bytes, &at, usable, &payload)) ||
        (is_table && !take_varint(t->bytes, &at, usable, &row_id)) || payload > INT32_MAX) {
        return false;
    }
    uint32_t local = local_bytes(t, (uint32_t)payload);
    uint32_t end = at + local + (local < payload ? PAGE_LINK_BYTES : 0);

    *out = (struct page_cell){.at = start,
                              .bytes = MAX(end - start, BLOCK_HEADER_BYTES),
                              .overflow_bytes = (uint32_t)payload - local};
    if (start + out->bytes > usable) {
        return false;
    }
    out->first_overflow_page = local < payload ? page_get32(t->bytes + at + local) : 0;
    return true;
}

/* The size of the free block at `at`, or 0 if it does not lie between `from` and the page's end. */
static uint32_t block_bytes(const struct tree_page *t, uint32_t from, uint32_t at)
{
    uint32_t usable = t->format->usable_bytes;

    if (at < from || at + BLOCK_HEADER_BYTES > usable) {
        return 0;
    }
    uint32_t bytes = get16(t->bytes + at + 2);
    return bytes >= BLOCK_HEADER_BYTES && at + bytes <= usable ? bytes : 0;
}

/* Sets a bit for each byte of the range. False if one was set before. */
static bool occupy(uint64_t *occupied, uint32_t at, uint32_t bytes)
{
    while (bytes > 0) {
        uint32_t count = MIN(bytes, WORD_BITS - at % WORD_BITS);
        uint64_t bits = UINT64_MAX >> (WORD_BITS - count) << at % WORD_BITS;

        if ((occupied[at / WORD_BITS] & bits) != 0) {
            return false;
        }
        occupied[at / WORD_BITS] |= bits;
        at += count;
        bytes -= count;
    }
    return true;
}

bool tree_page_is_sound(const struct tree_page *t)
{
    const uint32_t usable = t->format->usable_bytes;
    uint64_t occupied[PAGE_BYTES_MAX / WORD_BITS] NOT_ZEROED;
    uint32_t total = t->fragment_bytes;
    struct page_cell cell;

    memset(occupied, 0, howmany(usable, WORD_BITS) * sizeof *occupied);
    for (uint32_t index = 0; index < t->cell_count; index++) {
        if (!tree_page_cell(t, index, &cell) || !occupy(occupied, cell.at, cell.bytes)) {
            return false;
        }
        total += cell.bytes;
    }
    for (uint32_t from = t->cells_at, at = t->first_free_block; at != 0;
         at = get16(t->bytes + at)) {
        uint32_t bytes = block_bytes(t, from, at);

        if (bytes == 0 || !occupy(occupied, at, bytes)) {
            return false;
        }
        total += bytes;
        from = at + bytes;
    }
    return total == usable - t->cells_at;
}

static bool next_gap(const struct tree_page *t, struct page_gap *gap)
{
    if (gap->at == 0) {
        uint32_t at = t->pointers_at + 2 * t->cell_count;

        *gap = (struct page_gap){at, t->cells_at - at, t->first_free_block};
        return true;
    }
    uint32_t at = gap->next_block, bytes = block_bytes(t, gap->at + gap->bytes, at);
    if (bytes != 0) {
        *gap = (struct page_gap){at + BLOCK_HEADER_BYTES, bytes - BLOCK_HEADER_BYTES,
                                 get16(t->bytes + at)};
    }
    return bytes != 0;
}

bool tree_page_next_remnant(const struct tree_page *t, struct page_gap *gap)
{
    while (next_gap(t, gap)) {
        if (!page_is_zeros(t->bytes + gap->at, gap->bytes)) {
            return true;
        }
    }
    return false;
}

/* Most pages have no remnant, and so need no check. */
void tree_page_zero_gaps(const struct tree_page *t, uint8_t *page)
{
    struct page_gap gap = {};

    ensure(page == t->bytes);
    if (tree_page_next_remnant(t, &gap) && tree_page_is_sound(t)) {
        do {
            memset(page + gap.at, 0, gap.bytes);
        } while (tree_page_next_remnant(t, &gap));
    }
}
