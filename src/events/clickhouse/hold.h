/* hold: whether a background job may use ClickHouse now, and why not. script.h applies it to every
 * statement. */
#ifndef CLICKHOUSE_HOLD_H
#define CLICKHOUSE_HOLD_H

#include "events/clickhouse/clickhouse.h"

/* Each of the first three includes those before it. A request's own statements have none. */
enum clickhouse_use {
    USE_READ = 1,
    USE_WRITE = 2 | USE_READ,
    USE_DELETE = 4 | USE_WRITE,
    USE_SPACE = 8,       /* it takes disk space, and can wait for some */
    USE_LAST_SPACE = 32, /* the same, but it goes on for as long as events are delivered */
    USE_ALL_ROWS = 16    /* it must not miss rows that a recovery is inserting */
};

enum hold {
    HOLD_NONE,
    /* These need the operator. */
    HOLD_OFF,
    HOLD_PAUSED,
    HOLD_DISK,
    HOLD_UNADOPTED, /* set by script_require_adopted */
    /* These end by themselves. */
    HOLD_TAKEOVER,
    HOLD_RECOVERY,
    HOLD_COPY,    /* set by the step that would remove the copy */
    HOLD_STARTING /* known only once a statement has failed */
};

/* Any thread; blocks. `target` may be NULL. */
enum hold hold_of(const struct clickhouse_options *target, unsigned use);
/* Safe to show to any project. */
const char *hold_text(enum hold hold);

static inline bool hold_ends_by_itself(enum hold hold)
{
    return hold >= HOLD_TAKEOVER;
}

#endif
