/* allowance: keeps the last part of the disk for light use, so that one project's public token
 * cannot stop the others.
 *
 * In that part, a project's public keys may send a tenth of its size in a UTC day. A project that
 * asks for more is stopped until the disk has room again, whatever the day. A project has no such
 * limit while no other is active: one that has events queued, or had some delivered within 30 days.
 *
 * The day's counts are in memory. The stopped projects are also in DATA/reserve/stopped, because
 * they belong to this disk, and not to a backup or a standby. Without that file, each gets one more
 * allowance. Event loop only. */
#ifndef STORE_ALLOWANCE_H
#define STORE_ALLOWANCE_H

#include <stddef.h>

#include "store/store.h"

struct allowance {
    int64_t project;
    uint64_t day, sent_bytes;
    bool stopped;
};

struct allowances {
    struct allowance *list; /* of the projects that have sent something, or are stopped */
    size_t count, cap;
    bool loaded, unsaved;
    int64_t active[2]; /* two active projects, which is enough to know; 0 where there are fewer */
};

struct account_project;

/* Whether the job may store `bytes` more for a public key. The turn has measured the disk. */
bool allowance_covers(struct store *s, const struct account_project *p, uint64_t bytes);
/* Stops the project, and returns ERR_STORAGE_LIMIT. */
int allowance_refuse(struct store *s, int64_t project, struct err *e) MUST_CHECK;
void allowance_charge(struct store *s, int64_t project, uint64_t bytes);
/* The project has received an event, with any kind of key. */
void allowance_note_active(struct store *s, int64_t project);
/* After the disk was measured: finds the active projects, tells the disk reserve whether there are
 * any, and lets the stopped projects go on if the disk has room. */
void allowance_tick(struct store *s);

#endif
