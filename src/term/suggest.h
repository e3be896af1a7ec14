/* suggest: finds the known name that a mistyped one most likely stands for. */
#ifndef TERM_SUGGEST_H
#define TERM_SUGGEST_H

#include "base/slice.h"

#define SUGGEST_NAME_MAX 47

/* Set `typed`, and zero the rest. */
struct suggestion {
    struct slice typed;
    char name[SUGGEST_NAME_MAX + 1]; /* empty while no candidate is close enough */
    size_t distance;
};

/* Keeps the candidate if it is close, and closer than the earlier ones. */
void suggest_consider(struct suggestion *s, struct slice candidate);
/* Counts insertions, deletions, replacements and swaps of neighbours. Neither name may be longer
 * than SUGGEST_NAME_MAX. */
size_t suggest_count_edits(struct slice a, struct slice b);

#endif
