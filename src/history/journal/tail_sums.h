/* tail_sums: the CRC32C of each block of a generation, computed from memory while the generation is
 * the tail. Reads are checked against them, including the read that makes its summary.
 *
 * One thread adds bytes and any thread may read. No other lock is taken under this one. */
#ifndef JOURNAL_TAIL_SUMS_H
#define JOURNAL_TAIL_SUMS_H

#include <stdint.h>

#include "base/err.h"
#include "base/slice.h"

struct tail_sums;

struct tail_sums *tail_sums_new(void); /* NULL when out of memory */
void tail_sums_free(struct tail_sums *s);
/* Allocates for a generation of `total` bytes, so that adding cannot fail. ERR_NO_MEMORY. */
int tail_sums_reserve(struct tail_sums *s, uint64_t total, struct err *e) MUST_CHECK;
void tail_sums_add(struct tail_sums *s, struct slice committed);
/* Returns the bytes added so far and, as of the same moment, the block's checksum if it exists. */
uint64_t tail_sums_get(struct tail_sums *s, uint64_t block, uint32_t *crc);

#endif
