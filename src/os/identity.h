/* identity: which file, and which file system, a path leads to. */
#ifndef OS_IDENTITY_H
#define OS_IDENTITY_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

/* Survives a rename, a reboot and another device number, but no copy of the file. */
struct os_origin {
    uint64_t inode;
    uint64_t born_ns; /* 0 if the file system does not say */
};

/* Returns 0 or -errno. */
int os_origin_of(const char *path, struct os_origin *out) MUST_CHECK;

#endif
