/* Recognizes a key for some sources of the history, also after its revocation. Event loop only. */
#ifndef STORE_LIMITED_KEYS_H
#define STORE_LIMITED_KEYS_H

#include "store/projects/control.h"

bool control_is_limited_key(const struct control *c, struct slice text);

#endif
