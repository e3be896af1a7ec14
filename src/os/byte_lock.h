/* byte_lock: any number of exclusive locks in one file, so that they need only one descriptor. */
#ifndef OS_BYTE_LOCK_H
#define OS_BYTE_LOCK_H

#include <stdint.h>

/* Locks the byte at `offset`, which need not exist, until the descriptor is closed. The file must
 * be open for writing. Returns 0, -EAGAIN if somebody else has it, or another negative errno. */
int os_byte_lock_try(int fd, int64_t offset);

#endif
