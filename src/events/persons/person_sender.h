/* person_sender: copies changed persons and ids to ClickHouse. It is independent of event delivery,
 * and leaves ClickHouse alone until there is a person. */
#ifndef SINK_PERSON_SENDER_H
#define SINK_PERSON_SENDER_H

#include "events/clickhouse/script.h"
#include "events/delivery/doubt.h"
#include "events/delivery/pace.h"
#include "events/persons/link_table.h"
#include "worker/job.h"

struct person_sender {
    bool adopted; /* the tables, at their last check */
    struct job *job;
    uint64_t next_check_ns;
    struct pace pace; /* for the embedded engine; job_wake overrides it */
    /* Marks up to `passed` belong to rows that failed alone. They are sent again at recheck_ns. */
    int64_t passed;
    uint64_t recheck_ns, rechecks;
    size_t marks_max; /* lowered by failures; 0: no limit of its own */
    unsigned misses;  /* rows that failed alone since the last backoff, without being blamed */
    bool blamed;      /* a row, since `passed` was 0 */
    char failure[WORKER_ERROR_BYTES]; /* of a row that is not blamed, until another passes */
    struct doubt doubts[2];           /* of each table */
    bool has_views, warned;
    struct link_table links;
};

job_step_fn person_sender_step;

/* ---- person_tables.c, for the step ---- */
#define PERSON_TABLES_FAILED "cannot set up or update the person tables: "
/* Creates missing tables. After a restore, or if they are not the tables that were used before, it
 * adopts their deletions and marks every row to be sent again. */
int person_tables_check(struct person_sender *sender, struct err *e) MUST_CHECK;

#endif
