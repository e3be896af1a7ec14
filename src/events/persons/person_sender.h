/* person_sender: copies changed persons and ids to ClickHouse. It is independent of event delivery,
 * and leaves ClickHouse alone until there is a person. */
#ifndef SINK_PERSON_SENDER_H
#define SINK_PERSON_SENDER_H

#include "events/clickhouse/statement.h"
#include "events/delivery/pace.h"
#include "worker/worker.h"

struct person_sender {
    const struct clickhouse_options *target;
    struct clickhouse *connection; /* the owner frees it after the worker has stopped */
    struct worker *worker;
    uint64_t next_check_ns;
    atomic_bool stale; /* any thread: check the tables now */
    struct pace pace;  /* for the embedded engine; worker_wake overrides it */
    bool has_views, warned;
};

/* A worker's step; `sender` is a struct person_sender. */
uint64_t person_sender_step(struct worker *worker, void *sender);

/* ---- person_tables.c, for the step ---- */
int person_tables_run(struct person_sender *sender, const char *sql, struct statement statement,
                      struct err *e) MUST_CHECK;
/* Creates missing tables. After a restore, or if they are not the tables that were used before, it
 * adopts their deletions and marks every row to be sent again. */
int person_tables_check(struct person_sender *sender, struct err *e) MUST_CHECK;

#endif
