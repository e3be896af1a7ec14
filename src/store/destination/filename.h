/* filename: turns the name that an uploader declared into a name for the destination. Pure. */
#ifndef DESTINATION_FILENAME_H
#define DESTINATION_FILENAME_H

#include "store/destination/settings.h"

enum filename_option {
    FILENAME_ASCII = 1,    /* transliterate to ASCII, and never start with '_' */
    FILENAME_MARK_STEM = 2 /* end the stem with '_', to avoid a reserved name */
};

/* Writes a name of 1 to DELIVERY_FILENAME_MAX bytes that keeps the declared extension and does not
 * start with a dot. `fallback` (at most 64 safe bytes) replaces a stem of which nothing is left.
 * `options` is a set of filename_option. */
void filename_clean(struct slice declared, const char *fallback, unsigned options,
                    char out[DELIVERY_FILENAME_MAX + 1]);

/* True if filename_clean without FILENAME_ASCII allows every character of the name. */
bool filename_characters_allowed(struct slice name);

#endif
