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

bool os_is_link(const char *path); /* a symbolic one */

/* Identifies a file for as long as it is open. */
struct os_file_id {
    bool known;
    uint64_t device, inode;
};

#define OS_DISPLACED_TEXT " was moved, replaced or deleted while the server ran"

/* Of the open file that `path` should name. `fd` is -1 if only a library has the descriptor. */
struct os_file_id os_file_id_of(const char *path, int fd);
/* Whether the path certainly leads to another file now, or to none. */
bool os_is_displaced(const char *path, const struct os_file_id *id);

/* Paths with the same number use up the same free space. It is the device's, except that Btrfs
 * gives each subvolume a device number of its own. Returns 0 or -errno. */
int os_space_of(const char *path, uint64_t *space) MUST_CHECK;

/* Cuts a real path down to its highest directory that has the same space. Returns 0 or -errno. */
int os_cut_to_mount_point(char *path) MUST_CHECK;

/* Whether `path` is on an overlay, as a container's own layer is. Without privileges, that layer
 * can be a FUSE file system, which counts only as the root. */
bool os_is_on_overlay(const char *path);

#define OS_DISK_NAME_BYTES 96

/* Names the file system that holds `path`, in one line that a reboot does not change. Network and
 * memory file systems are named only by their type. Returns 0 or -errno. */
int os_disk_name(const char *path, char out[OS_DISK_NAME_BYTES]) MUST_CHECK;

#endif
