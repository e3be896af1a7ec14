/* backup_schedule: when `backup --every` makes the next backup. */
#ifndef CLI_BACKUP_SCHEDULE_H
#define CLI_BACKUP_SCHEDULE_H

#include <stdint.h>

#include "client/client.h"

/* For a bucket, whose schedule also backs up a stopped server: waits up to `retry_s` for one that
 * was started at the same time, and which a run would keep from starting. */
void backup_schedule_let_server_start(const char *data, const struct client_target *server);

/* Of a directory. */
struct backup_schedule {
    const char *dir, *data;
    const struct client_target *server;
    uint64_t every_ms;
    uint64_t failures; /* in a row */
};

/* Says when the first run is due, unless that is now. */
void backup_schedule_announce(const struct backup_schedule *s);
/* Blocks until a run is due and the server responds. */
void backup_schedule_wait(const struct backup_schedule *s);
/* The age at which the status calls the last backup stale, or 0 without a schedule. */
uint64_t backup_schedule_stale_ms(const struct backup_schedule *s);

#endif
