/* cookie: reads the Cookie request header. */
#ifndef AUTH_COOKIE_H
#define AUTH_COOKIE_H

#include "base/slice.h"

/* Finds the next cookie that starts with prefix ("NAME="), and advances *header past it. */
bool cookie_next(struct slice *header, struct slice prefix, struct slice *value);

#endif
