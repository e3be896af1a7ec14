/* shrink: returns the free pages of tallyman.sqlite to the file system after a backlog.
 *
 * A file with auto_vacuum=INCREMENTAL shrinks in background slices. An older file is converted by
 * one VACUUM at startup, because a scrub needs its pointer maps too. If space was short then, it is
 * converted while serving, once little of it is in use. Both are ordinary transactions,
 * so a crash or a full disk leaves the file as it was. */
#ifndef STORE_SHRINK_H
#define STORE_SHRINK_H

#include "store/store.h"

struct shrink {
    struct store_job job;
    bool queued;
    int quiet_ticks; /* without a backlog, since the last look; negative after a failure */
    int follow_ups;  /* looks left at which little free space is enough, as a backlog ends */
};

/* At startup, before any temporary table exists. A lack of space is not an error. */
int shrink_convert(struct store *s, struct err *e) MUST_CHECK;
/* Between turns, about once a second. */
void shrink_tick(struct store *s);
/* Withdraws a waiting job. */
void shrink_close(struct store *s);

#endif
