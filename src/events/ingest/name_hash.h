/* Stands for an event's name in responses to a key that may write events but not read them. */
#ifndef INGEST_NAME_HASH_H
#define INGEST_NAME_HASH_H

#include "base/hash.h"

/* The first 16 hexadecimal digits of the name's SHA-256, with a NUL. */
struct name_hash {
    char text[17];
};

static inline struct name_hash name_hash_of(struct slice name)
{
    struct name_hash hash = {};
    uint8_t digest[SHA256_LEN];

    sha256_once(name, digest);
    hex_encode(hash.text, digest, sizeof hash.text / 2);
    return hash;
}

#endif
