/* backup_schedule: the loop of `backup --every`, for a directory and for a bucket. */
#ifndef CLI_BACKUP_SCHEDULE_H
#define CLI_BACKUP_SCHEDULE_H

#include <stdint.h>

#include "client/client.h"

struct backup_schedule {
    const char *data;
    const struct client_target *server;
    uint64_t every_ms;
    /* A run keeps a stopped server from starting. So either every run waits for the server, or the
     * first one waits `retry_s` for a server that was started at the same time. */
    bool needs_server;
    bool (*run)(void *ctx); /* false if no backup was committed */
    uint64_t (*ms_until_due)(void *ctx);
    void *ctx;
};

/* Returns only if standard output fails. */
void backup_schedule_run(const struct backup_schedule *s);
/* What is left of `gap_ms` since `started_ms`. 0 if the clock has been set back past that. */
uint64_t backup_schedule_ms_left(uint64_t started_ms, uint64_t gap_ms);

#endif
