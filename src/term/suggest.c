/* A name is close if it is a typing mistake or two away, or if the typed text is its beginning or
 * its last word. */
#include "term/suggest.h"

#include <stdio.h>

#include "base/ensure.h"

#define SHORT_NAME      5 /* up to this length, two edits make another word */
#define PREFIX_MIN      3
#define PREFIX_DISTANCE 3 /* ranks a prefix after every typing mistake */

static size_t least(size_t a, size_t b)
{
    return a < b ? a : b;
}

size_t suggest_count_edits(struct slice a, struct slice b)
{
    size_t d[SUGGEST_NAME_MAX + 1][SUGGEST_NAME_MAX + 1];

    ensure(a.len <= SUGGEST_NAME_MAX && b.len <= SUGGEST_NAME_MAX);
    for (size_t i = 0; i <= a.len; i++) {
        for (size_t j = 0; j <= b.len; j++) {
            if (i == 0 || j == 0) {
                d[i][j] = i + j;
                continue;
            }
            d[i][j] = least(least(d[i - 1][j], d[i][j - 1]) + 1,
                            d[i - 1][j - 1] + (a.ptr[i - 1] == b.ptr[j - 1] ? 0 : 1));
            if (i > 1 && j > 1 && a.ptr[i - 1] == b.ptr[j - 2] && a.ptr[i - 2] == b.ptr[j - 1]) {
                d[i][j] = least(d[i][j], d[i - 2][j - 2] + 1);
            }
        }
    }
    return d[a.len][b.len];
}

static bool is_part(struct slice typed, struct slice name)
{
    if (typed.len < PREFIX_MIN || typed.len >= name.len) {
        return false;
    }
    size_t start = name.len - typed.len;
    return slice_starts(name, typed) ||
           (name.ptr[start - 1] == '-' && slice_eq(slice_from(name, start), typed));
}

void suggest_consider(struct suggestion *s, struct slice candidate)
{
    if (s->typed.len > SUGGEST_NAME_MAX || candidate.len > SUGGEST_NAME_MAX) {
        return;
    }
    size_t distance = suggest_count_edits(s->typed, candidate);
    if (distance > (s->typed.len <= SHORT_NAME ? 1u : 2u)) {
        if (!is_part(s->typed, candidate)) {
            return;
        }
        distance = PREFIX_DISTANCE;
    }
    if (s->name[0] == '\0' || distance < s->distance) {
        (void)snprintf(s->name, sizeof s->name, "%.*s", (int)candidate.len, candidate.ptr);
        s->distance = distance;
    }
}
