/* gap_filter: zeroes the gaps of each b-tree page as a checkpoint writes it into the database.
 *
 * SQLite leaves copies of the rows that it moves in those gaps, and never reads them. The filter
 * adds no write, and the WAL still holds the whole page until the database is synced, so a power
 * failure is repaired as before. A page that is not certainly a sound b-tree page is written as
 * it is. */
#ifndef STORE_GAP_FILTER_H
#define STORE_GAP_FILTER_H

#include "store/scrub/page_layout.h"

/* 112 GiB of 4 KiB pages. From here on, an index's inner page could be an overflow page too. */
constexpr uint32_t GAP_FILTER_PAGES_MAX = 7u << 22;

struct gap_filter;

/* Filters every write of this connection into its database file, which must be in WAL mode. Free
 * the filter after the connection is closed. */
int gap_filter_attach(struct sqlite3 *db, struct gap_filter **out, struct err *e) MUST_CHECK;
void gap_filter_free(struct gap_filter *g);
/* Before each checkpoint. */
void gap_filter_prepare(struct gap_filter *g);

/* Zeroes the gaps of one page in memory, if it is a sound b-tree page. */
void gap_filter_page(const struct page_format *f, uint32_t number, uint8_t *page);

#endif
