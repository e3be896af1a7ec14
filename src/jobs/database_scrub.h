/* database_scrub: removes the text of deleted rows from tallyman.sqlite and its write-ahead log.
 * An erasure's physical pass and a project's deletion both end with it. Two scrubs may overlap. */
#ifndef JOBS_DATABASE_SCRUB_H
#define JOBS_DATABASE_SCRUB_H

#include "worker/job.h"

/* Starting again from zeros is always correct. */
struct database_scrub {
    bool emptying;  /* the store has been asked to empty the write-ahead log */
    bool rewritten; /* the whole file was, so no page in use has a remnant either */
};

/* Overwrites every free page, by filling it with a row of zeros. */
int database_scrub_fill(struct job *job, struct err *e) MUST_CHECK;
/* Frees those pages again. Returns JOB_AGAIN until the write-ahead log has been emptied. */
int database_scrub_finish(struct job *job, struct database_scrub *scrub, struct err *e) MUST_CHECK;

#endif
