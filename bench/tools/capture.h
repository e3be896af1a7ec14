/* capture: the events that W3 and W7 send, from one fixed seed.
 *
 * Events are numbered. Number g is an event of traffic.h and its uuid, both functions of g, so
 * whoever knows which numbers were acknowledged knows what must be stored. Numbers below
 * `prefilled` are receipts that were there before the clock started. One event in a hundred is a
 * repeat, byte for byte: of a prefilled one (long ago, by chance) or of one that the same load sent
 * `distance` events earlier; which numbers are repeats depends on the number alone.
 *
 * UUIDs are version 4, random over the whole range, or version 7 with 100 events a millisecond. A
 * batch is 50 events. */
#ifndef BENCH_TOOLS_CAPTURE_H
#define BENCH_TOOLS_CAPTURE_H

#include <stdbool.h>

#include "bench/tools/meter.h"
#include "bench/tools/traffic_json.h"

#define CAPTURE_BATCH         50u
#define CAPTURE_REPEAT_ONE_IN 100u
#define CAPTURE_MS_FIRST      UINT64_C(1795996800000)
#define CAPTURE_PER_MS        100u
#define CAPTURE_VISITORS      1000000u

struct capture_ids {
    bool v7;
    uint64_t prefilled;
    uint64_t first;    /* number of this load's first event, at least `prefilled` */
    uint64_t distance; /* events; more than are in flight at a time */
};

static inline bool capture_kind(const char *text, bool *v7)
{
    *v7 = strcmp(text, "v7") == 0;
    return *v7 || strcmp(text, "random") == 0;
}

/* How many events back a repeat of the same load looks: answered long ago. */
static inline uint64_t capture_distance(uint32_t conns)
{
    return (uint64_t)CAPTURE_BATCH * (2u * conns + 16u);
}

/* The number whose event stands at number g: g itself, or what it repeats. */
static inline uint64_t capture_resolve(const struct capture_ids *ids, uint64_t g)
{
    for (;;) {
        uint64_t state = g ^ UINT64_C(0x7265706561740000);
        uint64_t chance = payload_next(&state);
        bool old = (chance >> 40 & 1u) != 0;
        if (chance % CAPTURE_REPEAT_ONE_IN != 0) {
            return g;
        }
        if (old && ids->prefilled > 0) {
            return payload_next(&state) % ids->prefilled;
        }
        if (old || g < ids->first + ids->distance) {
            return g;
        }
        g -= ids->distance;
    }
}

static inline void capture_uuid(const struct capture_ids *ids, uint64_t g, uint8_t out[16])
{
    uint64_t state = PAYLOAD_SEED ^ g * UINT64_C(0x2545f4914f6cdd1d);
    uint64_t half[2];
    half[0] = payload_next(&state);
    half[1] = payload_next(&state);
    memcpy(out, half, sizeof half);
    out[6] = (uint8_t)((ids->v7 ? 0x70u : 0x40u) | (out[6] & 15u));
    out[8] = (uint8_t)(0x80u | (out[8] & 63u));
    if (ids->v7) {
        uint64_t ms = CAPTURE_MS_FIRST + g / CAPTURE_PER_MS;
        for (unsigned i = 0; i < 6; i++) {
            out[i] = (uint8_t)(ms >> (40 - 8 * i));
        }
    }
}

static inline void capture_uuid_text(const uint8_t uuid[16], char *out)
{
    static const char digits[] = "0123456789abcdef";
    for (unsigned i = 0; i < 16; i++) {
        if (i == 4 || i == 6 || i == 8 || i == 10) {
            *out++ = '-';
        }
        *out++ = digits[uuid[i] >> 4];
        *out++ = digits[uuid[i] & 15u];
    }
}

/* Twenty events a visitor, CAPTURE_PER_MS events a millisecond, and no end. */
static inline struct traffic capture_traffic(uint64_t visitors, double identify)
{
    return (struct traffic){.seed = 1,
                            .events = visitors * 20,
                            .visitors = visitors,
                            .start_ms = CAPTURE_MS_FIRST,
                            .span_ms = visitors * 20 / CAPTURE_PER_MS + 1,
                            .identify = identify,
                            .token = TRAFFIC_NO_TOKEN};
}

/* Writes number g (resolved already) of that traffic, with the uuid that `ids` gives it. */
static inline struct traffic_event
capture_event_of(const struct traffic *t, const struct capture_ids *ids, uint64_t g, char *out)
{
    uint8_t uuid[16];
    struct traffic_event event = traffic_event(t, g, out);
    capture_uuid(ids, g, uuid);
    capture_uuid_text(uuid, out + TRAFFIC_UUID_AT);
    return event;
}

/* The same for the default traffic. It has no identify calls, since the peers keep no persons. */
static inline struct traffic_event capture_event(const struct capture_ids *ids, uint64_t g,
                                                 char *out)
{
    struct traffic t = capture_traffic(CAPTURE_VISITORS, 0);
    return capture_event_of(&t, ids, g, out);
}

/* How many different new events stand at the numbers from ids->first to end. */
static inline uint64_t capture_distinct(const struct capture_ids *ids, uint64_t end)
{
    uint64_t count = 0;
    for (uint64_t g = ids->first; g < end; g++) {
        count += capture_resolve(ids, g) == g ? 1u : 0u;
    }
    return count;
}

#endif
