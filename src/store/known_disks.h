/* known_disks: notices that the disk of a backup directory or a file destination is not mounted.
 *
 * Its mount point then shows the file system below. So a disk is absent if the directory is empty
 * or missing, and on another file system than at its last use. Any thread may call; each call
 * blocks for as long as the directory's file system does. Paths are absolute. */
#ifndef STORE_KNOWN_DISKS_H
#define STORE_KNOWN_DISKS_H

#include <stdbool.h>

#define DISK_ABSENT_TEXT "is on another disk than at its last use, and holds nothing"

/* False for a directory that has no record, or that cannot be examined. */
bool known_disk_is_absent(const char *data, const char *dir);
/* Records the file system that `dir` is on now. A failure stops no work: the next use retries. */
void known_disk_remember(const char *data, const char *dir);
/* The same, but an existing record stays. */
void known_disk_remember_new(const char *data, const char *dir);

#endif
