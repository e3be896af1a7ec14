/* The input is a database with small pages. Whatever it holds, the scrub only zeroes bytes. */
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "base/ensure.h"
#include "os/file.h"
#include "os/os.h"
#include "store/restore/page_scrub.h"

static constexpr uint32_t PAGE_BYTES = 512;

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size < PAGE_BYTES) {
        return 0;
    }
    /* The file's header has the reserved bytes at 20, and a page number at 52 with auto_vacuum. */
    const struct page_format format = {.page_bytes = PAGE_BYTES,
                                       .usable_bytes = PAGE_BYTES - data[20],
                                       .page_count = (uint32_t)(size / PAGE_BYTES),
                                       .has_pointer_maps = data[55] != 0};
    struct page_scrub *scrub = page_scrub_new(format);
    uint8_t page[PAGE_BYTES];
    int fd = memfd_create("database", 0);

    ensure(scrub != nullptr && fd >= 0);
    for (size_t at = 0; at + PAGE_BYTES <= size; at += PAGE_BYTES) {
        memcpy(page, data + at, PAGE_BYTES);
        page_scrub_page(scrub, (uint32_t)(at / PAGE_BYTES + 1), page);
        ensure(os_pwrite_all(fd, page, PAGE_BYTES, at, nullptr) == 0);
    }
    ensure(page_scrub_finish(scrub, fd) == 0);
    for (size_t at = 0; at + PAGE_BYTES <= size; at += PAGE_BYTES) {
        ensure(os_pread_full(fd, page, PAGE_BYTES, at) == PAGE_BYTES);
        for (size_t i = 0; i < PAGE_BYTES; i++) {
            ensure(page[i] == 0 || page[i] == data[at + i]);
        }
    }
    page_scrub_free(scrub);
    ensure(os_close(fd) == 0);
    return 0;
}
