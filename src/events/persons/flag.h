/* Reads a boolean option of a PostHog event. SDKs pass on whatever value the application gave. */
#ifndef PERSONS_FLAG_H
#define PERSONS_FLAG_H

#include "base/slice.h"

enum flag { FLAG_UNSET, FLAG_FALSE, FLAG_TRUE, FLAG_INVALID };

/* `value` is a JSON value, or empty. */
enum flag flag_read(struct slice value);

#endif
