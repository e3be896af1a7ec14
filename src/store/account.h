/* account: the counters of the queue: budgets are checked against them, status shows them.
 *
 * project_counters is the stored truth of a committed state; what a job changes is gathered here
 * and written once, when the job is kept, inside its savepoint; so counters and rows commit or
 * vanish together, and 1,000 events cost one update. Sums of the instance are in memory:
 * committed, plus this turn's kept jobs, plus the running job. */
#ifndef STORE_ACCOUNT_H
#define STORE_ACCOUNT_H

#include <stddef.h>

#include "store/allowance.h"
#include "store/disk_reserve.h"
#include "store/projects/project_limits.h"
#include "store/queue/delivered.h"
#include "store/store.h"

struct account_sums {
    int64_t pending_events, pending_bytes, receipts, rejected, quarantined;
};

/* A project that the running job touches. */
struct account_project {
    int64_t id;
    /* Stored at the job's begin. */
    int64_t events, bytes, kept, kept_bytes;
    /* Changed by this job. */
    int64_t d_events, d_bytes, d_receipts, d_rejected, d_kept, d_kept_bytes;
    struct project_limits limits;   /* with this job's events charged */
    bool importing;                 /* the rate limit does not apply */
    struct delivered_day delivered; /* not saved yet */
    bool by_public_key;             /* its events count against the allowance */
    uint64_t public_bytes;          /* what this job takes of it */
    bool made_rejected_room;
    bool deleted; /* it accepts nothing new */
    bool success; /* its delivery is recorded */
};

struct account {
    struct account_sums committed, turn, job;
    struct account_project *project; /* of the running job */
    size_t count, cap, last;
    struct project_set captured; /* for store_take_captured */
    bool any_captured;
    uint64_t disk_room; /* left for this turn, if disk_measured */
    bool disk_measured;
    bool disk_full;           /* the last measurement found no room above the reserve */
    struct disk_reserve disk; /* that measurement, for the allowances */
    struct allowances allowances;
};

/* The project's entry of the running job; valid until the next call. ERR_NOT_FOUND: no counters,
 * so no such project. */
int account_project(struct store *s, int64_t project, struct account_project **out,
                    struct err *e) MUST_CHECK;
/* Admits one more event of so many bytes, and charges it to the project's limits. Returns 0,
 * ERR_QUEUE_FULL, ERR_RATE_LIMITED or ERR_STORAGE_LIMIT. */
int account_room(struct store *s, struct account_project *p, uint64_t bytes,
                 struct err *e) MUST_CHECK;
/* Takes room for a captured row from the space above the disk reserve. ERR_LOW_SPACE, which unlike
 * ERR_NO_SPACE fails only this job. */
int account_disk_room(struct store *s, uint64_t bytes, struct err *e) MUST_CHECK;
/* Counts a row that a public key sent against the project's allowance. False if it is spent. */
bool account_take_allowance(struct store *s, struct account_project *p, uint64_t bytes);
/* The bytes that one turn may capture now. */
uint64_t account_measure_disk(struct store *s);

void account_add_event(struct store *s, struct account_project *p, int64_t bytes);
void account_remove_event(struct store *s, struct account_project *p, int64_t bytes);
/* kept: its text is stored too. */
void account_add_rejected(struct store *s, struct account_project *p, bool kept, int64_t bytes);

void account_job_begin(struct store *s);
/* Writes the job's changes. On failure the job must be undone. */
int account_job_keep(struct store *s, struct err *e) MUST_CHECK;
void account_job_undo(struct store *s);
void account_turn_begin(struct store *s);
void account_turn_keep(struct store *s);
void account_free(struct account *a);

#endif
