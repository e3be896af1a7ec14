/* serve_disk: keeps the disk reserve allocated, and reports when it stops capture or delivery. */
#ifndef SERVER_SERVE_DISK_H
#define SERVER_SERVE_DISK_H

#include "store/store.h"

/* About once a second. `store` is NULL while the queue waits for space to open. */
void serve_disk_tick(const struct store *store, bool embedded_engine);

#endif
