/* The rules for all background work in ClickHouse. */
#include "events/clickhouse/hold.h"

#include "store/disk_reserve.h"
#include "store/paused.h"
#include "store/replication/takeover.h"

enum hold hold_of(const struct clickhouse_options *target, unsigned use)
{
    bool deletes = (use & USE_DELETE) == USE_DELETE;
    struct paused paused = {0};

    /* A deposed node's late insert would outlive a deletion, and its late deletion could hit rows
     * that were written since. */
    if (deletes && takeover_unsettled_ms() > 0) {
        return HOLD_TAKEOVER;
    }
    if (target == NULL) {
        return HOLD_OFF;
    }
    /* A restored server starts paused, and may share its ClickHouse with the original. */
    if ((use & USE_WRITE) == USE_WRITE) {
        paused_read(target->data, &paused);
    }
    if (paused.on) {
        return HOLD_PAUSED;
    }
    /* A recovery could insert rows again that a deletion has just removed. */
    if ((deletes || (use & USE_ALL_ROWS) != 0) && target->recovering != NULL &&
        atomic_load(target->recovering)) {
        return HOLD_RECOVERY;
    }
    if ((use & USE_SPACE) != 0 && target->embedded && disk_reserve_below_bulk_floor()) {
        return HOLD_DISK;
    }
    if ((use & USE_LAST_SPACE) != 0 && target->embedded && disk_reserve_reached()) {
        return HOLD_DISK;
    }
    return HOLD_NONE;
}

const char *hold_text(enum hold hold)
{
    static const char *const texts[] = {
        [HOLD_NONE] = "",
        [HOLD_OFF] = "the engine is off and clickhouse_url is not set",
        [HOLD_PAUSED] = "deliveries are paused; run `tallyman sinks resume`",
        [HOLD_DISK] = "the disk is full up to its reserve",
        [HOLD_UNADOPTED] = ("this server has not adopted the ClickHouse table; check the settings, "
                            "then run `tallyman sinks adopt`"),
        [HOLD_TAKEOVER] = ("the previous active node's inserts may still arrive; it continues "
                           "takeover_settle_ms after the takeover"),
        [HOLD_RECOVERY] = "`tallyman engine recover` is running",
        [HOLD_COPY] = "a backup or `tallyman engine recover` is using a copy of the events",
        [HOLD_STARTING] = "the engine is starting"};

    return texts[hold];
}
