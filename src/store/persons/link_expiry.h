/* link_expiry: the last day on which an event can need the link from an ID to its person.
 *
 * Invariant: every event with the ID arrived or happened on that day or before it. So a report on a
 * recent period leaves out the links of old daily IDs (docs/internals/links.md). The value changes
 * only to LINK_LASTS, through person_keep_link. Days count from 1970 in UTC. */
#ifndef STORE_LINK_EXPIRY_H
#define STORE_LINK_EXPIRY_H

#include <stdint.h>

#define PERSON_DAILY_ID_PREFIX "cookieless_"

#define LINK_LASTS      65535
#define LINK_LASTS_TEXT "65535"

constexpr int64_t LINK_DAY_US = INT64_C(86'400'000'000);

/* For a daily ID that is in use at this time. Its date lasts 50 hours, over all time zones. */
static inline int64_t link_expiry_after(int64_t time_us)
{
    int64_t day = time_us / LINK_DAY_US + 2;

    return day < LINK_LASTS ? day : LINK_LASTS;
}

/* In SQL, for a row of person_ids. One from before schema 37 gets its value with its next change.
 * Until then it follows from the version, which is a time. */
#define LINK_EXPIRES(row)                                                                 \
    "ifnull(" row ".expires, iif(" row ".distinct_id GLOB '" PERSON_DAILY_ID_PREFIX "*'," \
    " min(" row ".version / 86400000000 + 2, " LINK_LASTS_TEXT "), " LINK_LASTS_TEXT "))"

#endif
