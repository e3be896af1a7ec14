/* part_check: compares the files of one ClickHouse part with its checksums.txt. It needs no engine,
 * so it also works on a backup and while the server is stopped. */
#ifndef GUARD_PART_CHECK_H
#define GUARD_PART_CHECK_H

#include <stdatomic.h>

#include "base/buf.h"
#include "base/err.h"
#include "events/parts/city_hash.h"

enum part_depth { CHECK_SIZES, CHECK_CONTENTS };

/* ERR_CORRUPT names the damaged file. ERR_NOT_FOUND: the part was removed meanwhile, as after a
 * merge. ERR_UNSUPPORTED: an unknown codec. ERR_NOT_READY: cancelled. `cancel` may be NULL. */
int part_check(const char *dir, enum part_depth depth, const atomic_bool *cancel,
               struct err *e) MUST_CHECK;

/* Appends a small file of the engine and a NUL. ERR_NOT_FOUND; ERR_CORRUPT if it is unreadable. */
int part_read_file(const char *dir, const char *name, struct buf *out, struct err *e) MUST_CHECK;

/* Continues the checksum of a file, from zero. All pieces but the last are multiples of 2 KiB. */
struct city128 part_hash_add(struct city128 hash, struct slice piece);

struct part_file {
    char name[256];
    uint64_t size;
    struct city128 hash;
};
typedef int part_file_fn(void *ctx, const struct part_file *file, struct err *e);
/* Calls fn for each entry of a checksums.txt, until it fails. ERR_CORRUPT if it is malformed. */
int part_each_checksum(struct slice checksums, part_file_fn *fn, void *ctx,
                       struct err *e) MUST_CHECK;

#endif
