/* erase_cursor: how far an erasure has come, written as PHASE or PHASE:POSITION. A person's
 * distinct ids are searched in groups, so INDEX+COUNT/ may come first. INDEX/ is a group of one,
 * or one that has not begun; an index of 0 is then left out. */
#ifndef API_OPERATIONS_ERASE_CURSOR_H
#define API_OPERATIONS_ERASE_CURSOR_H

#include "base/slice.h"
#include "base/uuid.h"

#define ERASE_CURSOR_SIZE 96

enum erase_phase { ERASE_REJECTED, ERASE_QUEUED, ERASE_CORRECTED, ERASE_DELIVERED, ERASE_PHASES };

struct erase_cursor {
    int64_t id_index, id_count; /* the count is 0 if it is not stated */
    enum erase_phase phase;
    int64_t after;          /* the position in SQLite, or see erasure_find_delivered */
    struct uuid after_uuid; /* the position in ClickHouse */
};

bool erase_cursor_parse(struct slice text, struct erase_cursor *out);
/* The text of `cursor` if its phase has more rows; else of the next phase, or NULL at the end. */
const char *erase_cursor_next(const struct erase_cursor *cursor, bool more,
                              char text[ERASE_CURSOR_SIZE]);

#endif
