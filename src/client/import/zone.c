/* The offsets are read from the C library once, into a table. mktime would not do: its choice in a
 * repeated hour depends on earlier calls, and it follows TZ, which the Parquet reader changes. */
#include "client/import/zone.h"

#include <stdlib.h>
#include <time.h>

#include "os/file.h"
#include "os/tzdata.h"

#define US_PER_SECOND INT64_C(1000000)
#define FIRST_S       (-INT64_C(2208988800)) /* 1900 */
#define END_S         INT64_C(10413792000)   /* 2300 */
#define STEP_S        INT64_C(259200)        /* no offset has lasted less than three days */

struct period {
    int64_t local_start_us, offset_us;
};

static int64_t offset_s_at(time_t utc_s)
{
    struct tm local;

    return localtime_r(&utc_s, &local) != NULL ? local.tm_gmtoff : 0;
}

static void add_period(struct import_zone *zone, int64_t local_start_s, int64_t offset_s)
{
    const struct period period = {local_start_s * US_PER_SECOND, offset_s * US_PER_SECOND};

    buf_put(&zone->periods, &period, sizeof period);
}

static void read_periods(struct import_zone *zone)
{
    int64_t old_s = offset_s_at(FIRST_S);

    add_period(zone, FIRST_S, old_s);
    for (int64_t at_s = FIRST_S; at_s < END_S; at_s += STEP_S) {
        int64_t low_s = at_s, high_s = at_s + STEP_S, new_s = offset_s_at(high_s);

        if (new_s == old_s) {
            continue;
        }
        while (high_s - low_s > 1) {
            int64_t middle_s = low_s + (high_s - low_s) / 2;

            if (offset_s_at(middle_s) == old_s) {
                low_s = middle_s;
            } else {
                high_s = middle_s;
            }
        }
        /* The new offset applies from the end of the skipped or repeated hour. */
        add_period(zone, high_s + (new_s > old_s ? new_s : old_s), new_s);
        old_s = new_s;
    }
    add_period(zone, END_S, 0);
}

int import_zone_load(struct import_zone *zone, const char *name, struct err *e)
{
    char path[OS_PATH_BYTES];

    if (strcmp(name, "UTC") == 0) {
        return 0;
    }
    if (!tzdata_has_zone(name) || path_join(path, tzdata_directory(), name, NULL) != 0) {
        return err_set(e, ERR_USAGE, "--timezone \"%.64s\" is unknown; %s", name, tzdata_advice());
    }
    if (setenv("TZ", path, 1) != 0) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    tzset();
    read_periods(zone);
    return zone->periods.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

int64_t import_zone_to_utc(const struct import_zone *zone, int64_t local_us)
{
    const struct period *periods = (const void *)zone->periods.ptr;
    size_t low = 0, high = zone->periods.len / sizeof *periods;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (periods[middle].local_start_us <= local_us) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low == 0 ? local_us : local_us - periods[low - 1].offset_us;
}
