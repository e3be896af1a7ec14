/* Remembers rows by their identity, to find those that an import would keep only once. It is exact
 * at any distance. Memory is bounded, and the rest goes to a temporary file, without values. */
#ifndef CLIENT_IMPORT_REPEATS_H
#define CLIENT_IMPORT_REPEATS_H

#include "base/err.h"
#include "base/uuid.h"

/* Start with a zeroed one. */
struct import_repeats {
    struct sqlite3 *db;
    struct sqlite3_stmt *add, *count;
};

struct import_sighting {
    int64_t file, line, checksum; /* the caller's */
    int64_t repeats;              /* how often the identity has come again */
};

/* `identity` is a hash or random. If it is new, *row is stored and stays as it is. Otherwise *row
 * becomes the first row that had it, with this one counted in `repeats`. */
int import_repeats_add(struct import_repeats *seen, const struct uuid *identity,
                       struct import_sighting *row, struct err *e) MUST_CHECK;
void import_repeats_close(struct import_repeats *seen);

#endif
