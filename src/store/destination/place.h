/* place: decides whether two sets of settings deliver to the same destination. */
#ifndef STORE_DESTINATION_PLACE_H
#define STORE_DESTINATION_PLACE_H

#include "net/s3_location.h"

struct destination_place {
    const char *sink, *directory;
    const struct s3_location *s3;
};
/* Takes a project's settings, or the destination in a plan. */
#define DESTINATION_PLACE(to) ((struct destination_place){(to)->sink, (to)->directory, &(to)->s3})

/* True if files that were delivered to one are at the other. Keys, the region and the style of a
 * bucket's URL only say how it is reached. */
bool destination_same_place(struct destination_place a, struct destination_place b);

#endif
