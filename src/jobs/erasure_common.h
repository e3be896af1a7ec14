/* erasure_common: what the job that hides users (user_erasures.c) shares with the one that removes
 * their bytes (erasure_passes.c). */
#ifndef JOBS_ERASURE_COMMON_H
#define JOBS_ERASURE_COMMON_H

#include "base/problem.h"
#include "store/mutations/user_erasure.h"
#include "worker/job.h"

#define ERASURE_POLL_MS    100u
#define ERASURE_SLOW_MS    1000u /* between polls of ClickHouse, and during an obstacle */
#define ERASURE_STALLED_MS 60000

/* Each job has its own subject. */
extern const struct problem_kind erasure_stalled;

/* What a step has found in its way. Any project may read the text. */
struct obstacle {
    char waiting[sizeof((struct user_erasure){0}).waiting]; /* "" if there is none */
    bool blocked;                                           /* only an operator can remove it */
    bool postponed; /* it ends by itself, which is no stall */
};

/* Returns JOB_AGAIN. */
int obstacle_set(struct obstacle *o, const char *what);
/* Call after a step that has returned r, with the error `e`. Names a hold or a failure in *o, and
 * resets the job's script. Returns JOB_AGAIN for what is no failure, and otherwise r. */
int obstacle_after_step(struct obstacle *o, struct job *job, int r, const struct err *e);
/* Names what an unfinished erasure waits for. True if it has stalled, which raises the problem. */
bool obstacle_report(const struct obstacle *o, struct job *job, const char *subject,
                     const struct user_erasure *x, const char *step);

/* Stores the report of an erasure that has had its last step. `scrubbed_all`: no page of SQLite's
 * file was left alone. ERR_GONE as for user_erasure_save. */
int erasure_conclude(struct job *job, struct user_erasure *x, bool scrubbed_all,
                     struct err *e) MUST_CHECK;

#endif
