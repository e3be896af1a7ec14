/* pending: keeps the room's figure for the copies of accepted files current.
 *
 * Acceptance adds to the figure at once, and a background count lowers it as another process
 * delivers. So an outdated figure is too high, and no upload has to read the backlog. */
#ifndef FILES_INGEST_PENDING_H
#define FILES_INGEST_PENDING_H

#include "files/ingest/copies.h"

struct pending {
    struct room *room;
    struct copies_counter counter; /* belongs to the thread */
    pthread_t thread;
    bool running;
    pthread_mutex_t lock; /* of the members below; taken before the room's */
    pthread_cond_t changed;
    uint64_t first_count_deadline_ns; /* 0 unless the first count is running */
    struct room_pending total;
    struct room_pending recent; /* accepted since the latest count began */
    struct unindexed recent_files;
};

void pending_init(struct pending *p, struct room *room, struct uploads *uploads);
void pending_destroy(struct pending *p); /* once stopped */
int pending_start(struct pending *p, struct err *e) MUST_CHECK;
void pending_stop(struct pending *p);

/* Call before reserving space. After a start, waits a few seconds at most for the first count. */
void pending_wait(struct pending *p);
/* The copies that an upload needs, by its reservation or else its project. May block. */
unsigned pending_copies_of(struct pending *p, const struct upload_info *info);
/* Call when a file is accepted, before its reservation is dropped. */
void pending_add(struct pending *p, const struct upload_info *info);

#endif
