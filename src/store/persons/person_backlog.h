/* person_backlog: events whose changes to persons are stored but not applied yet.
 *
 * A small request can cause much work on stored persons. What exceeds its job's budget commits here
 * together with the events, and is applied in slices. Deleting an event removes its entry.
 * Changes run inside a store job. */
#ifndef STORE_PERSON_BACKLOG_H
#define STORE_PERSON_BACKLOG_H

#include "store/queue/queue.h"

struct person_event {
    int64_t event_id;
    const char *project;          /* its name */
    const struct queue_event *ev; /* its text is not needed */
    struct slice properties;      /* the column of that name */
    struct slice exported;        /* its text, if that may state a person (exported_person.h) */
    bool historical;
};

/* Whether there were entries when the store opened. */
bool person_backlog_was_left(const struct store *s);
int person_backlog_add(struct store *s, const struct person_event *event, struct err *e) MUST_CHECK;
/* The id of the project's oldest entry, or 0. */
int person_backlog_first(struct store *s, int64_t project, int64_t *event_id,
                         struct err *e) MUST_CHECK;
/* Sets *project to the lowest project above it that has entries, or to 0. */
int person_backlog_next_project(struct store *s, int64_t *project, struct err *e) MUST_CHECK;
/* Calls fn for the project's oldest entries and removes them. fn returns 0 for more, 1 to stop, or
 * an error. Returns STORE_AGAIN if it stopped. */
typedef int person_backlog_fn(void *ctx, const struct person_event *event, struct err *e);
int person_backlog_take(struct store *s, int64_t project, person_backlog_fn *fn, void *ctx,
                        struct err *e) MUST_CHECK;

#endif
