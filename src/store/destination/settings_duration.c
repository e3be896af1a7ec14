/* Durations in project settings, which always have a unit. */
#include "base/ensure.h"
#include "base/units.h"
#include "store/destination/settings.h"

bool settings_duration(struct slice text, int64_t *ms)
{
    uint64_t value;

    if (!units_parse_duration(text, 0, &value)) {
        return false;
    }
    *ms = (int64_t)value;
    return true;
}

void settings_duration_put(struct buf *b, int64_t ms)
{
    ensure(ms > 0);
    if (ms % 86400000 == 0) {
        buf_printf(b, "%lldd", (long long)(ms / 86400000));
    } else if (ms % 3600000 == 0) {
        buf_printf(b, "%lldh", (long long)(ms / 3600000));
    } else if (ms % 60000 == 0) {
        buf_printf(b, "%lldm", (long long)(ms / 60000));
    } else if (ms % 1000 == 0) {
        buf_printf(b, "%llds", (long long)(ms / 1000));
    } else {
        buf_printf(b, "%lldms", (long long)ms);
    }
}
