/* Sizes and durations share one grammar. All arithmetic is in integers and checked for overflow. */
#include "base/units.h"

#include <stdckdint.h>
#include <stdio.h>
#include <strings.h>

#define MILLISECOND  UINT64_C(1000000)
#define SECOND       (1000 * MILLISECOND)
#define DAY          (86400 * SECOND)
#define DURATION_MAX (36500 * DAY)

struct unit {
    uint64_t factor;
    const char *names[6]; /* ends with NULL */
};

static const struct unit sizes[] = {
    {1, {"B", "byte", "bytes"}},
    {1000, {"KB"}},
    {1000000, {"MB"}},
    {1000000000, {"GB"}},
    {UINT64_C(1000000000000), {"TB"}},
    {UINT64_C(1) << 10, {"K", "Ki", "KiB"}},
    {UINT64_C(1) << 20, {"M", "Mi", "MiB"}},
    {UINT64_C(1) << 30, {"G", "Gi", "GiB"}},
    {UINT64_C(1) << 40, {"T", "Ti", "TiB"}},
    {0},
};

/* These are case-sensitive, because other programs read "1M" as a month. */
static const struct unit durations[] = {
    {1, {"ns"}},
    {1000, {"us", "\xc2\xb5s", "\xce\xbcs"}},
    {MILLISECOND, {"ms"}},
    {SECOND, {"s", "sec", "second", "seconds"}},
    {60 * SECOND, {"m", "min", "minute", "minutes"}},
    {3600 * SECOND, {"h", "hour", "hours"}},
    {DAY, {"d", "day", "days"}},
    {7 * DAY, {"w", "week", "weeks"}},
    {0},
};

/* Consumes the leading bytes that are in the set, or those that are not. */
static struct slice take_span(struct slice *text, const char *set, bool in_set)
{
    struct slice span = {.ptr = text->ptr};

    while (span.len < text->len &&
           (memchr(set, span.ptr[span.len], strlen(set)) != NULL) == in_set) {
        span.len++;
    }
    *text = slice_from(*text, span.len);
    return span;
}

static uint64_t find_factor(const struct unit *units, struct slice name)
{
    for (const struct unit *unit = units; unit->factor != 0; unit++) {
        for (const char *const *known = unit->names; *known != NULL; known++) {
            if (strlen(*known) == name.len &&
                (units == sizes ? strncasecmp : strncmp)(*known, name.ptr, name.len) == 0) {
                return unit->factor;
            }
        }
    }
    return 0;
}

/* Consumes one number and its unit. */
static bool take_term(struct slice *text, const struct unit *units, uint64_t default_factor,
                      uint64_t *value)
{
    struct slice whole = take_span(text, "0123456789", true);
    uint64_t factor = text->len == 0 ? default_factor : 0;
    size_t points = take_span(text, ".", true).len;
    struct slice fraction = take_span(text, "0123456789", true);
    uint64_t part = 0;

    (void)take_span(text, " ", true);
    factor = factor != 0 ? factor : find_factor(units, take_span(text, "0123456789. ", false));
    if (factor == 0 || points > 1 || whole.len + fraction.len == 0) {
        return false;
    }
    *value = 0;
    for (size_t i = 0; i < whole.len; i++) {
        if (ckd_mul(value, *value, 10) || ckd_add(value, *value, whole.ptr[i] - '0')) {
            return false;
        }
    }
    for (size_t i = fraction.len; i > 0; i--) {
        part = (part + (uint64_t)(fraction.ptr[i - 1] - '0') * factor) / 10;
    }
    return !ckd_mul(value, *value, factor) && !ckd_add(value, *value, part);
}

bool units_parse_size(struct slice text, uint64_t *bytes)
{
    return text.len > 0 && take_term(&text, sizes, 1, bytes) && text.len == 0;
}

bool units_parse_duration(struct slice text, uint64_t default_unit_ms, uint64_t *ms)
{
    uint64_t total = 0, term;

    if (text.len == 0) {
        return false;
    }
    text = slice_from(text, text.ptr[0] == '+' ? 1 : 0);
    while (take_term(&text, durations, default_unit_ms * MILLISECOND, &term) &&
           term <= DURATION_MAX - total) {
        total += term;
        if (text.len == 0) {
            *ms = (total + MILLISECOND - 1) / MILLISECOND;
            return true;
        }
        default_unit_ms = 0; /* "1h30" is ambiguous */
        (void)take_span(&text, " ", true);
    }
    return false;
}

const char *units_name_span(uint64_t seconds, char out[UNITS_SPAN_SIZE])
{
    static const struct {
        uint64_t seconds;
        const char *name;
    } spans[] = {{86400, "day"}, {3600, "hour"}, {60, "minute"}, {1, "second"}};
    size_t i = 0;

    while (seconds % spans[i].seconds != 0) {
        i++;
    }
    (void)snprintf(out, UNITS_SPAN_SIZE, "%llu %s%s",
                   (unsigned long long)(seconds / spans[i].seconds), spans[i].name,
                   seconds == spans[i].seconds ? "" : "s");
    return out;
}
