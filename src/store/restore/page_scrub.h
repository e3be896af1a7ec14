/* page_scrub: zeroes the unused space in a database's copy, where deleted text can remain.
 *
 * That space is the gap and the free blocks of a b-tree page, the end of a row's last overflow
 * page, and the free pages. Fragments of up to three bytes stay. Whatever contradicts the file
 * format is left for the verification to report. Never use this on a database that is in use. */
#ifndef STORE_PAGE_SCRUB_H
#define STORE_PAGE_SCRUB_H

#include "store/scrub/page_layout.h"

struct page_scrub;

/* nullptr without memory. It needs a bit for each page. */
struct page_scrub *page_scrub_new(struct page_format format);
/* Changes a page on its way into the copy, as far as the page and those before it allow. A copy
 * that skips unchanged pages then need not write them twice. Pages are numbered from 1. */
void page_scrub_page(struct page_scrub *s, uint32_t number, uint8_t *page);
/* Does the rest in the complete copy. Returns 0 or -errno. */
int page_scrub_finish(struct page_scrub *s, int fd) MUST_CHECK;
void page_scrub_free(struct page_scrub *s);

#endif
