/* parts: the embedded engine's tables and parts, as its directories show them.
 *
 * Each insert gets a block number, and a part's name gives its partition and range of blocks. The
 * engine keeps an empty part wherever all rows were deleted (engine/files.c), so neither merges nor
 * deletions ever uncover a block. A block that was in a part and no longer is, is lost. */
#ifndef GUARD_PARTS_H
#define GUARD_PARTS_H

#include "base/buf.h"
#include "base/err.h"
#include "base/uuid.h"
#include "events/parts/part_check.h"
#include "os/file.h"

/* Only the first holds data that exists nowhere else. */
enum engine_table {
    ENGINE_EVENTS,
    ENGINE_PERSONS,
    ENGINE_IDS,
    ENGINE_SESSIONS,
    ENGINE_TABLES,
    /* These belong to a migration, and are not in the inventory. */
    ENGINE_NEXT = ENGINE_TABLES,
    ENGINE_RETIRED,
    ENGINE_SORTED,
    ENGINE_REPLACED,
    ENGINE_TABLE_NAMES
};
extern const char *const engine_table_names[ENGINE_TABLE_NAMES];

enum part_state { PART_SOUND, PART_MISSING, PART_DAMAGED };
enum part_place { PLACE_LOCAL, PLACE_COLD, PLACE_DETACHED };

struct part {
    enum engine_table table;
    char table_id[UUID_TEXT_LEN + 1];
    enum part_place place;
    enum part_state state;
    char name[112]; /* of its directory; a detached one has a prefix */
    char partition[40];
    uint64_t first, last, level;
    uint64_t mutation;    /* the last one applied, or 0 */
    uint64_t fingerprint; /* of checksums.txt; a lost part's name can be given to a new one */
};

/* A list of parts is a struct buf of them. */
static inline struct part *parts_begin(const struct buf *list)
{
    return (struct part *)(void *)list->ptr;
}
static inline size_t parts_count(const struct buf *list)
{
    return list->len / sizeof(struct part);
}
static inline bool parts_include(const struct buf *list, const struct part *p)
{
    return p != NULL && (size_t)(p - parts_begin(list)) < parts_count(list);
}
#define FOR_EACH_PART(p, list) for (struct part *p = parts_begin(list); parts_include(list, p); p++)
void parts_add(struct buf *list, const struct part *p);

/* Fills the name and the fields that it gives. False if it is not the name of a part. */
bool part_parse_name(const char *name, struct part *p);
bool part_contains(const struct part *outer, const struct part *inner);
bool part_overlaps(const struct part *a, const struct part *b);
/* True if attached parts of the list hold the first and the last block of p. Other partitions and
 * mutations use numbers in between. */
bool parts_cover(const struct buf *list, const struct part *p);
/* True if no other attached part of the list has replaced p. */
bool part_is_active(const struct buf *list, const struct part *p);

/* `data` is a data directory, or the tree of a backup. */
/* Sets the `table` and `table_id` of *out and clears the rest. The id is "" without a table. */
int parts_find_table(const char *data, const char *database, const char *name, struct part *out,
                     struct err *e) MUST_CHECK;
/* True if p belongs to a table of events or of IDs that a migration has replaced. */
bool part_was_migrated(const char *data, const struct part *p);
/* The directory of the part, or of all parts in its place if it has no name. */
void part_path(char out[OS_PATH_BYTES], const char *data, const struct part *p);
/* Appends the table's parts in all places, including replaced ones, in order of their blocks. */
int parts_list(const char *data, enum engine_table table, struct buf *out,
               struct err *e) MUST_CHECK;
/* The number of rows, or -1 if it is unknown. */
int64_t part_rows(const char *data, const struct part *p);
/* The size of its files, of those that can be read. */
uint64_t part_bytes(const char *data, const struct part *p);
uint64_t part_fingerprint(const char *data, const struct part *p);
int part_remove(const char *data, const struct part *p, struct err *e) MUST_CHECK;
/* Compares the part's day or month with the one that has this time, as strcmp does. */
int part_compare_time(const struct part *p, uint64_t ms);
/* part_check, which a part in the cold tier passes unread. */
int part_check_files(const char *data, const struct part *p, enum part_depth depth,
                     const atomic_bool *cancel, struct err *e) MUST_CHECK;

#endif
